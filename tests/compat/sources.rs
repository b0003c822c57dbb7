//! The work tree whose surface is listed.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use tickwire_tests::workspace::CRATES;

/// The root of the work tree.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The text of a file of the work tree.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The Rust files of all crates, except tests. Each has its path within `crates`, and its text.
pub(crate) fn rust_files() -> Vec<(PathBuf, String)> {
    let crates = root().join("crates");
    let mut found = Vec::new();
    let mut open: Vec<_> = CRATES.values().map(|folder| folder.join("src")).collect();
    while let Some(folder) = open.pop() {
        for path in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() && name != "tests" {
                open.push(path);
            } else if name.ends_with(".rs") && name != "tests.rs" {
                let text = fs::read_to_string(&path).unwrap();
                let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
                found.push((path.strip_prefix(&crates).unwrap().to_owned(), code.to_owned()));
            }
        }
    }
    found
}

/// Whether the code of the server contains this name as a text literal.
pub(crate) fn is_in_code(name: &str) -> bool {
    static CODE: LazyLock<String> = LazyLock::new(|| rust_files().into_iter().map(|(_, text)| text).collect());
    CODE.contains(&format!("\"{name}\""))
}
