//! Finds the crates of the product, for tests that read their sources.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// The folder of each crate, by its name without `tickwire-`.
pub static CRATES: LazyLock<BTreeMap<String, PathBuf>> = LazyLock::new(|| {
    let mut crates = BTreeMap::new();
    let mut folders = vec![Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("crates")];
    while let Some(folder) = folders.pop() {
        // The folder of an extension is a crate, and contains further ones.
        let children = fs::read_dir(&folder).into_iter().flatten().map(|entry| entry.unwrap().path());
        if folder.join("Cargo.toml").is_file() {
            folders.extend(children.filter(|child| child.join("Cargo.toml").is_file()));
            crates.insert(folder.file_name().unwrap().display().to_string(), folder);
        } else {
            folders.extend(children);
        }
    }
    crates
});
