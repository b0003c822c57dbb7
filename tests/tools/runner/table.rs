//! The table of all suites, `tests/suites.toml`.

use serde::Deserialize;

use crate::kind::Kind;

/// All suites and long runs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    #[serde(rename = "suite")]
    pub(crate) suites: Vec<Suite>,
    #[serde(rename = "long_run")]
    pub(crate) long_runs: Vec<LongRun>,
}

/// Tests that run one after the other. The head of the table explains the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Suite {
    pub(crate) name: String,
    pub(crate) about: String,
    #[serde(default)]
    pub(crate) group: Group,
    #[serde(default)]
    pub(crate) programs: Vec<String>,
    #[serde(default = "plain")]
    pub(crate) kinds: Vec<Kind>,
    pub(crate) command: Option<String>,
    #[serde(default)]
    pub(crate) needs: Vec<String>,
    #[serde(default)]
    pub(crate) crates: Vec<String>,
    #[serde(default)]
    pub(crate) alone: bool,
    pub(crate) minutes: u64,
}

fn plain() -> Vec<Kind> {
    vec![Kind::Plain]
}

impl Suite {
    /// Whether its command can pick tests by name.
    pub(crate) fn takes_only(&self) -> bool {
        let readers = ["$ONLY", "tests/run-node", "tests/core/packages/"];
        self.command.as_ref().is_some_and(|command| readers.iter().any(|reader| command.contains(reader)))
    }
}

/// The suites of one target of make.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Group {
    #[default]
    WithoutTools,
    WithTools,
    Faults,
}

/// A run that takes too long for CI.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LongRun {
    pub(crate) about: String,
    pub(crate) command: String,
}

impl Table {
    pub(crate) fn read() -> Self {
        toml::from_str(include_str!("../../suites.toml")).expect("a test reads the table")
    }

    /// Whether a suite runs the tests of this kind in a program.
    pub(crate) fn covers(&self, program: &String, kind: Kind) -> bool {
        // The tests that need tools belong into CI, even if `make test-faults` repeats them.
        let mut suites = self.suites.iter().filter(|suite| (suite.group == Group::Faults) == (kind == Kind::Faults));
        kind == Kind::Subprocess || suites.any(|suite| suite.programs.contains(program) && suite.kinds.contains(&kind))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path};

    use super::*;

    #[test]
    fn each_test_program_is_in_exactly_one_suite_of_make_test() {
        let suites = Table::read().suites.into_iter().filter(|suite| suite.group == Group::WithoutTools);
        let mut listed: Vec<_> = suites.flat_map(|suite| suite.programs).collect();
        listed.sort_unstable();
        let existing: BTreeSet<_> = crate::programs::all().unwrap().into_iter().map(|program| program.name).collect();
        assert_eq!(listed, Vec::from_iter(existing));
    }

    #[test]
    fn listed_crates_and_make_targets_exist() {
        let table = Table::read();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        let packages: BTreeSet<_> =
            crate::programs::packages().unwrap().into_iter().map(|package| package.name).collect();
        for name in table.suites.iter().flat_map(|suite| &suite.crates) {
            assert!(packages.contains(&crate::options::package_of(name)), "{name}");
        }
        let makefile = std::fs::read_to_string(root.join("Makefile")).unwrap();
        for target in table.suites.iter().flat_map(|suite| &suite.needs) {
            assert!(makefile.contains(&format!(".PHONY: {target}\n")), "{target}");
        }
        for run in &table.long_runs {
            let target = run.command.split(' ').nth(1).unwrap();
            assert!(makefile.contains(&format!(".PHONY: {target}\n")), "{}", run.command);
        }
    }
}
