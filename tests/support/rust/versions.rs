//! Released versions. `tests/tools/install/versions` builds the last one from its commit.

use std::path::PathBuf;

use serde::Deserialize;

/// A released version.
#[derive(Debug, Clone)]
pub struct Version {
    /// The name that `tickwire version` prints.
    pub name: String,
    /// Its binary.
    pub program: PathBuf,
}

/// The newest version in `tests/compat/versions.toml`. `make test-all` tests the upgrade from it.
///
/// # Panics
/// If it is not built.
#[must_use]
pub fn newest_release() -> Version {
    let name = names().pop().expect("versions.toml lists a release");
    let program = crate::target::programs().with_file_name("versions").join(&name).join("tickwire");
    assert!(program.is_file(), "{} is missing: `make last-release` builds it", program.display());
    Version { name, program }
}

/// The names in `tests/compat/versions.toml`, oldest first.
#[must_use]
pub fn names() -> Vec<String> {
    #[derive(Deserialize)]
    struct Released {
        version: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        name: String,
    }
    let Released { version } = toml::from_str(include_str!("../../compat/versions.toml")).unwrap();
    version.into_iter().map(|entry| entry.name).collect()
}
