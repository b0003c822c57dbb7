//! Compares the present with the lists of the last release, and extends them at the next one.

use std::{collections::BTreeSet, env, fs};

use crate::sources;

/// One item a line, sorted.
pub(crate) type List = BTreeSet<String>;

/// Fails if the present list lacks a released item.
pub(crate) fn check(file: &str, present: &List) {
    check_with_hidden(file, present, |_| false);
}

/// Like [`check`], where `is_hidden` finds the items that still work, but that the present list does not show.
pub(crate) fn check_with_hidden(file: &str, present: &List, is_hidden: impl Fn(&str) -> bool) {
    let path = format!("tests/compat/released/{file}");
    let released: List = sources::read(&path).lines().map(str::to_owned).collect();
    assert!(!released.is_empty(), "{path} is empty");

    let gone = missing_lines(&released, present, is_hidden);
    assert!(
        gone.is_empty(),
        "these items of the last release are gone:\n  {}\nKeep them, or delete them from {path} and add the upgrade \
         step to the changelog.",
        gone.join("\n  ")
    );

    if env::var_os("TICKWIRE_COMPAT_WRITE").is_some() {
        let text: String = released.union(present).map(|line| format!("{line}\n")).collect();
        fs::write(sources::root().join(path), text).unwrap();
    }
}

fn missing_lines<'a>(released: &'a List, present: &'a List, is_hidden: impl Fn(&str) -> bool) -> Vec<&'a str> {
    released.difference(present).map(String::as_str).filter(|line| !is_hidden(line)).collect()
}

#[test]
fn only_a_released_item_that_is_neither_listed_nor_hidden_is_missing() {
    let released = List::from(["gone", "hidden", "kept"].map(str::to_owned));
    let present = List::from(["kept", "new"].map(str::to_owned));
    assert_eq!(missing_lines(&released, &present, |line| line == "hidden"), ["gone"]);
}
