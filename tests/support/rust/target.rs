//! Finds the programs that are built or installed for the tests.

use std::{env, path::PathBuf};

/// The folder with the programs of this test's profile, such as `target/debug`.
#[must_use]
pub fn programs() -> PathBuf {
    let test = env::current_exe().unwrap();
    let folder = test.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    folder.expect("cargo has built this test").to_owned()
}

/// The folder in which `make test-tools` installs other programs.
#[must_use]
pub fn tools() -> PathBuf {
    env::var_os("TICKWIRE_TOOLS").map_or_else(|| programs().with_file_name("tools"), PathBuf::from)
}
