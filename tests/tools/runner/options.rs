//! The variables that change a run. Make passes them on.

use std::{env, thread};

use anyhow::{Context as _, Result};

/// With more suites at a time, each would have too few ports.
const JOBS_MAX: usize = 16;

/// The options of one run.
#[derive(Debug, Default)]
pub(crate) struct Options {
    /// `ONLY`: parts of names of tests, with `|` between them.
    pub(crate) only: Option<String>,
    /// `CRATE`: the package whose tests run.
    pub(crate) package: Option<String>,
    /// `JOBS`: how many suites run at a time.
    pub(crate) jobs: usize,
    /// `VERBOSE`: prints the output of passing tests too.
    pub(crate) is_verbose: bool,
    /// `TICKWIRE_REQUIRE_DATA`: a test that lacks data or a program fails.
    pub(crate) is_strict: bool,
}

impl Options {
    pub(crate) fn from_environment() -> Result<Self> {
        let jobs = match variable("JOBS") {
            Some(text) => {
                let jobs = text.parse().ok().filter(|jobs| (1..=JOBS_MAX).contains(jobs));
                jobs.with_context(|| format!("JOBS={text} is not a number from 1 to {JOBS_MAX}"))?
            }
            // Each Rust suite already has a thread for each core.
            None => thread::available_parallelism()?.get().min(4),
        };
        let is_on = |name| variable(name).is_some_and(|value| value != "0");
        Ok(Self {
            only: variable("ONLY"),
            package: variable("CRATE").as_deref().map(package_of),
            jobs,
            is_verbose: is_on("VERBOSE"),
            is_strict: is_on("TICKWIRE_REQUIRE_DATA"),
        })
    }

    /// Whether `ONLY` allows the Rust test with this name.
    pub(crate) fn selects(&self, test: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only.split('|').any(|part| test.contains(part)))
    }
}

/// The package of a crate, which may be named without `tickwire-`.
pub(crate) fn package_of(name: &str) -> String {
    if name.starts_with("tickwire") { name.to_owned() } else { format!("tickwire-{name}") }
}

/// An empty variable counts as missing.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

#[test]
fn only_selects_by_any_of_its_parts() {
    let options = Options { only: Some("crash::|frozen".to_owned()), ..Options::default() };
    assert_eq!(["crash::a", "b::frozen_node", "crash_c"].map(|test| options.selects(test)), [true, true, false]);
    assert!(Options::default().selects("any"));
}
