//! With the arguments of `tests/features`, the tests of any crate use the same build of each library.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::BTreeSet, process::Command};

/// The packages that cargo would build, each with its features.
fn packages(selection: &str) -> BTreeSet<String> {
    // Without a target, cargo merges a library with its copy for macros, and lists the dependencies of only one of them.
    let options = "--target=host-tuple --locked --prefix=none --format='{p} [{f}]'";
    let tree = format!("cargo tree $(tests/features) {selection} {options}");
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
    let mut bash = Command::new("bash");
    let output = bash.args(["-c", &tree]).env("CARGO_TERM_COLOR", "never").current_dir(root).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn smallest_selection_has_the_features_of_the_whole_workspace() {
    let smallest = packages("");
    assert!(smallest.iter().any(|package| package.starts_with("tokio ")), "{smallest:?}");
    let mut missing = &packages("--workspace --exclude=tickwire-fuzz") - &smallest;
    // These have no features that others could lack.
    missing.retain(|package| !(package.starts_with("tickwire-") && package.ends_with("[]")));
    assert!(missing.is_empty(), "add to tests/tools/all-features/Cargo.toml what needs these: {missing:#?}");
}
