//! The lists of released versions: comparing them with the present, and writing those of a new release.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

/// One item a line, sorted.
pub(crate) type List = BTreeSet<String>;

/// The folder with the items that the next release adds.
const NEXT: &str = "next";

/// The folder with the released items that were removed on purpose. It is written by hand.
const WITHDRAWN: &str = "withdrawn";

/// Fails if the present list differs from those of the releases and of `next/`.
pub(crate) fn check(file: &str, present: &List) {
    assert!(!present.is_empty(), "nothing was found for {file}");
    report(&differences(file, present, |_| false));
}

/// Fails if there are differences.
pub(crate) fn report(differences: &[String]) {
    assert!(
        differences.is_empty(),
        "the public surface has changed:\n  {}\nKeep each item that the manual shows, or add its upgrade step to \
         the changelog. List a removed one in `withdrawn/`. If a new item is for users, list it with \
         `make compat`. If only our crates use it, move it into `#[doc(hidden)] pub mod unstable`.",
        differences.join("\n  ")
    );
}

/// The released lines that the present list lacks, and the lines in which `next/` is wrong. `is_available` finds items that exist without being
/// listed.
pub(crate) fn differences(file: &str, present: &List, is_available: impl Fn(&str) -> bool) -> Vec<String> {
    let written = env::var("TICKWIRE_COMPAT_WRITE").ok();
    if let Some(version) = written.as_ref().filter(|version| *version != NEXT) {
        assert_eq!(version, env!("CARGO_PKG_VERSION"), "write the lists of a release at its commit");
        write(&folder().join(version), file, present);
    }
    let withdrawn = read(&folder().join(WITHDRAWN), file);
    let mut differences = Vec::from_iter(withdrawn.intersection(present).map(|line| format!("not withdrawn: {line}")));
    for release in releases() {
        let released = &read(&release, file) - &withdrawn;
        let gone = missing_lines(&released, present, &is_available);
        let name = release.file_name().unwrap().display();
        differences.extend(gone.map(|line| format!("gone since {name}/{file}: {line}")));
    }
    let new = present - &released(file);
    let next = folder().join(NEXT);
    if written.is_some() {
        write(&next, file, &new);
    }
    differences.extend(differences_of_next(file, &new, &read(&next, file)));
    differences
}

/// The lines of this file in any release.
pub(crate) fn released(file: &str) -> List {
    releases().iter().flat_map(|release| read(release, file)).collect()
}

fn missing_lines<'a>(
    released: &'a List,
    present: &'a List,
    is_available: impl Fn(&str) -> bool,
) -> impl Iterator<Item = &'a String> {
    released.difference(present).filter(move |line| !is_available(line))
}

fn differences_of_next(file: &str, new: &List, listed: &List) -> Vec<String> {
    let unlisted = new.difference(listed).map(|line| format!("not in {NEXT}/{file}: {line}"));
    unlisted.chain(listed.difference(new).map(|line| format!("only in {NEXT}/{file}: {line}"))).collect()
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("compat")
}

/// The folders of the releases, named like their versions.
fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let is_version = |path: &PathBuf| path.file_name().unwrap().as_encoded_bytes()[0].is_ascii_digit();
    let releases: Vec<_> = entries.filter(is_version).collect();
    assert!(!releases.is_empty(), "no released lists");
    releases
}

fn read(folder: &Path, file: &str) -> List {
    fs::read_to_string(folder.join(file)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// An empty list has no file.
fn write(folder: &Path, file: &str, list: &List) {
    let path = folder.join(file);
    if !list.is_empty() {
        fs::create_dir_all(folder).unwrap();
        fs::write(path, list.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
    } else if path.exists() {
        fs::remove_file(path).unwrap();
    }
}

#[cfg(test)]
fn list(lines: &str) -> List {
    lines.split(' ').map(str::to_owned).collect()
}

#[test]
fn a_missing_line_is_found_unless_it_is_available() {
    let released = list("gone kept renamed");
    let present = list("kept new");
    assert_eq!(Vec::from_iter(missing_lines(&released, &present, |line| line == "renamed")), ["gone"]);
}

#[test]
fn next_must_list_exactly_the_new_items() {
    let found = differences_of_next("a.txt", &list("listed new"), &list("listed withdrawn"));
    assert_eq!(found, ["not in next/a.txt: new", "only in next/a.txt: withdrawn"]);
}
