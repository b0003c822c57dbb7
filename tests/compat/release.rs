//! The lists of released versions: comparing them with the present, and writing those of a new release.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

/// One item a line, sorted.
pub(crate) type List = BTreeSet<String>;

/// Fails if a line of a released list is missing in the present one.
pub(crate) fn check(file: &str, present: &List) {
    report(&missing(file, present, |_| false));
}

/// Fails if released items are missing.
pub(crate) fn report(missing: &[String]) {
    assert!(
        missing.is_empty(),
        "released items are missing; keep each under its old name:\n  {}",
        missing.join("\n  ")
    );
}

/// The released lines that the present list lacks, each with the name of its file. `is_available` finds items that exist without being
/// listed. If the lists of a new release are written, nothing is missing.
pub(crate) fn missing(file: &str, present: &List, is_available: impl Fn(&str) -> bool) -> Vec<String> {
    assert!(!present.is_empty(), "nothing was found for {file}");
    if let Some(version) = env::var_os("TICKWIRE_COMPAT_WRITE") {
        write(&folder().join(version), file, present);
        return Vec::new();
    }
    let mut missing = Vec::new();
    for release in releases() {
        let released = fs::read_to_string(release.join(file)).unwrap_or_default();
        let gone = missing_lines(&released, present).filter(|line| !is_available(line));
        let name = release.file_name().unwrap().to_string_lossy().into_owned();
        missing.extend(gone.map(|line| format!("tests/compat/{name}/{file}: {line}")));
    }
    missing
}

fn missing_lines<'a>(released: &'a str, present: &List) -> impl Iterator<Item = &'a str> {
    released.lines().filter(|line| !present.contains(*line))
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("compat")
}

/// The folders of the releases, named like their versions.
fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "no released lists");
    releases
}

fn write(folder: &Path, file: &str, present: &List) {
    fs::create_dir_all(folder).unwrap();
    let text: String = present.iter().map(|line| format!("{line}\n")).collect();
    fs::write(folder.join(file), text).unwrap();
}

#[test]
fn a_missing_line_is_found_and_a_new_one_is_allowed() {
    let present = List::from(["kept".to_owned(), "new".to_owned()]);
    assert_eq!(missing_lines("gone\nkept\n", &present).collect::<Vec<_>>(), ["gone"]);
}
