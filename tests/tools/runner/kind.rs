//! Which run a Rust test belongs to. The reason in its `#[ignore = "…"]` decides.

use std::{collections::BTreeMap, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::programs::stdout_of;

/// The kind of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// It needs nothing.
    Plain,
    /// It needs another program, root or the last release.
    Tools,
    /// It is slow.
    Faults,
    /// It is the body of a process that a test starts.
    Subprocess,
}

/// How the reasons begin.
const REASONS: [(&str, Kind); 3] =
    [("needs ", Kind::Tools), ("make test-faults", Kind::Faults), ("started by ", Kind::Subprocess)];

impl Kind {
    pub(crate) fn of_reason(reason: &str) -> Option<Self> {
        REASONS.into_iter().find(|(start, _)| reason.starts_with(start)).map(|(_, kind)| kind)
    }
}

/// All tests of a program, by name.
pub(crate) fn tests_of(executable: &Path) -> Result<BTreeMap<String, Kind>> {
    let list = |filter| -> Result<Vec<String>> {
        let lines = stdout_of(Command::new(executable).args(["--list", filter]))?;
        Ok(lines.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    };
    let mut tests: BTreeMap<_, _> = list("--include-ignored")?.into_iter().map(|name| (name, Kind::Plain)).collect();
    let ignored = list("--ignored")?;
    if ignored.is_empty() {
        return Ok(tests);
    }
    // The list has no reasons. A run of only the ignored tests prints them.
    let output = stdout_of(Command::new(executable).arg("--exact").args(&ignored))?;
    for name in ignored {
        let kind = kind_in(&output, &name)?;
        tests.insert(name, kind);
    }
    Ok(tests)
}

fn kind_in(output: &str, test: &str) -> Result<Kind> {
    let start = format!("test {test} ... ignored, ");
    let reason = output.lines().find_map(|line| line.strip_prefix(&start));
    reason.and_then(Kind::of_reason).with_context(|| {
        format!("no suite would run {test}; begin its reason with one of {:?}", REASONS.map(|(start, _)| start))
    })
}

#[test]
fn ignored_test_without_a_known_reason_is_an_error() {
    let output = "test a ... ignored, needs Redis\ntest b ... ignored, make test-faults: slow\n\
        test c ... ignored, flaky\ntest d ... ignored\n";
    let kinds = ["a", "b", "c", "d"].map(|test| kind_in(output, test).ok());
    assert_eq!(kinds, [Some(Kind::Tools), Some(Kind::Faults), None, None]);
}
