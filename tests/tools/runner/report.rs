//! Prints the results of a run, and decides whether it has passed.

use std::{collections::BTreeMap, fs};

use anyhow::{Result, ensure};

use crate::{
    count::Count,
    job::Outcome,
    kind::Kind,
    options::Options,
    table::{Group, Suite, Table},
};

/// Reasons for which even a strict run may skip a test: `make test-all` cannot provide these things.
const ALLOWED_SKIPS: [&str; 4] =
    ["bench/install-peers", "only root", "podman does not work", "a server that is no longer supported"];

pub(crate) fn start(suite: &Suite) {
    println!("running {}: {} (up to {} min)", suite.name, suite.about, suite.minutes);
}

/// Prints the result of a suite in one piece, because others run at the same time.
pub(crate) fn end(suite: &Suite, outcome: &Outcome, options: &Options) {
    let output = if options.is_verbose {
        String::from_utf8_lossy(&fs::read(&outcome.log).unwrap_or_default()).into_owned()
    } else {
        without_successes(&outcome.failures)
    };
    let seconds = outcome.time.as_secs();
    let slow = if seconds > suite.minutes * 60 { ", longer than tests/suites.toml allows" } else { "" };
    let skips: String = outcome.count.skipped.iter().map(|reason| format!("\n    skipped: {reason}")).collect();
    println!("{output}  {}: {}, in {seconds} s{slow}{skips}", suite.name, outcome.count);
}

/// The output without the names and the printed lines of passing Rust tests.
fn without_successes(output: &str) -> String {
    let mut is_success = false;
    let is_shown = |line: &&str| {
        is_success = *line == "successes:" || (is_success && *line != "failures:" && !line.starts_with("test result:"));
        !is_success && !line.ends_with(" ... ok")
    };
    output.lines().filter(is_shown).map(|line| format!("{line}\n")).collect()
}

/// Lists the suites and long runs that `make test` does not run.
pub(crate) fn other_suites(table: &Table) {
    println!("\nLeft out, because they need other programs. `make test-all` installs these, and runs all suites:");
    for suite in table.suites.iter().filter(|suite| suite.group == Group::WithTools) {
        println!("  {:<22}{}", suite.name, suite.about);
    }
    println!("Left out, because they take long:");
    for run in &table.long_runs {
        println!("  {:<22}{}", run.command, run.about);
    }
    println!();
}

/// Prints the totals. Returns whether the run has passed.
pub(crate) fn summary(outcomes: &[Outcome], options: &Options) -> Result<bool> {
    let mut total = Count::default();
    for outcome in outcomes {
        total += &outcome.count;
        if outcome.count.failed > 0 {
            println!("failed: {}; its whole output is in {}", outcome.suite, outcome.log.display());
        }
    }
    let is_forbidden = |reason: &mut String| options.is_strict && !ALLOWED_SKIPS.iter().any(|it| reason.contains(it));
    for reason in total.skipped.extract_if(.., is_forbidden) {
        println!("failed, because TICKWIRE_REQUIRE_DATA allows no such skip: {reason}");
        total.failed += 1;
    }
    let others = [
        ("make test-all", left_out(outcomes, Kind::Tools)),
        ("make test-faults", left_out(outcomes, Kind::Faults) + total.left_out),
    ];
    for (command, count) in others.into_iter().filter(|(_, count)| *count > 0) {
        println!("tests of these suites that are left out for `{command}`: {count}");
    }
    ensure!(
        total.passed + total.failed > 0,
        "no test has run: all were skipped, or ONLY, CRATE and SUITES select none"
    );
    println!("{total}");
    Ok(total.failed == 0)
}

/// The number of Rust tests of this kind that no suite has run.
fn left_out(outcomes: &[Outcome], kind: Kind) -> usize {
    let mut tests: BTreeMap<_, _> = outcomes.iter().flat_map(|outcome| &outcome.left_out).collect();
    for test in outcomes.iter().flat_map(|outcome| &outcome.started) {
        tests.remove(test);
    }
    tests.into_values().filter(|other| **other == kind).count()
}

#[test]
fn test_is_left_out_once_unless_another_suite_runs_it() {
    let slow = ("slow".to_owned(), Kind::Faults);
    let outcomes = [
        Outcome { left_out: [slow.clone(), ("redis".to_owned(), Kind::Tools)].into(), ..Outcome::default() },
        Outcome { left_out: [slow].into(), started: vec!["redis".to_owned()], ..Outcome::default() },
    ];
    assert_eq!([Kind::Tools, Kind::Faults].map(|kind| left_out(&outcomes, kind)), [0, 1]);
    assert_eq!(left_out(&outcomes[..1], Kind::Tools), 1);
}

#[test]
fn run_fails_without_tests_and_with_a_forbidden_skip() {
    let passes = |reason: &str, is_strict| {
        let count = Count { passed: 1, skipped: vec![reason.to_owned()], ..Count::default() };
        summary(&[Outcome { count, ..Outcome::default() }], &Options { is_strict, ..Options::default() }).unwrap()
    };
    assert!(passes("no data", false));
    assert!(!passes("no data", true));
    assert!(passes("only root can", true));
    assert!(summary(&[Outcome::default()], &Options::default()).is_err());
}
