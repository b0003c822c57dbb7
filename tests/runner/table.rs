//! The table of all suites, `tests/suites.toml`.

use serde::Deserialize;

/// All suites and long runs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    #[serde(rename = "suite")]
    pub(crate) suites: Vec<Suite>,
    #[serde(rename = "long_run")]
    pub(crate) long_runs: Vec<LongRun>,
}

/// Tests that one command runs. The head of the table explains the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Suite {
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) command: String,
    #[serde(default)]
    pub(crate) crates: Vec<String>,
    #[serde(default)]
    pub(crate) tools: Vec<String>,
    pub(crate) build: Option<String>,
    pub(crate) minutes: u64,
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
        toml::from_str(include_str!("../suites.toml")).expect("a test reads the table")
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path, process::Command};

    use serde_json::Value;

    use super::*;

    /// The names of the workspace's programs of integration tests.
    fn test_programs() -> BTreeSet<String> {
        let output = Command::new(env!("CARGO")).args(["metadata", "--no-deps", "--format-version=1"]).output();
        let workspace: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        let packages = workspace["packages"].as_array().unwrap();
        let targets = packages.iter().flat_map(|package| package["targets"].as_array().unwrap());
        let tests = targets.filter(|target| target["kind"][0] == "test");
        tests.map(|target| target["name"].as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn each_test_program_is_in_exactly_one_suite() {
        let table = Table::read();
        let words: Vec<_> = table.suites.iter().flat_map(|suite| suite.command.split_whitespace()).collect();
        let mut listed: Vec<_> = words.windows(2).filter(|pair| pair[0] == "--test").map(|pair| pair[1]).collect();
        // Node.js has an option of the same name.
        listed.retain(|name| !name.starts_with("--"));
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter(test_programs()));
    }

    #[test]
    fn listed_crates_and_make_targets_exist() {
        let table = Table::read();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for name in table.suites.iter().flat_map(|suite| &suite.crates) {
            assert!(root.join("crates").join(name).is_dir(), "{name}");
        }
        let makefile = std::fs::read_to_string(root.join("Makefile")).unwrap();
        for target in table.suites.iter().filter_map(|suite| suite.build.as_ref()) {
            assert!(makefile.contains(&format!(".PHONY: {target}\n")), "{target}");
        }
        for run in &table.long_runs {
            assert!(makefile.contains(&run.command.replace("make ", ".PHONY: ")), "{}", run.command);
        }
    }
}
