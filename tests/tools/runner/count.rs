//! Counts the tests in the output of a command.

use std::{fmt, ops::AddAssign};

use crate::kind::Kind;

/// How many tests have passed, have failed and have not run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    /// The reason of each test that lacked something.
    pub(crate) skipped: Vec<String>,
    /// Tests of Node.js that only `make test-faults` runs.
    pub(crate) left_out: usize,
}

impl Count {
    /// Reads the output of Rust tests with `--show-output`, or TAP. `is_filtered` says that a pattern has picked the tests.
    pub(crate) fn read(output: &str, is_filtered: bool) -> Self {
        if lines(output, "test result: ").next().is_some() {
            Self::of_rust(output)
        } else {
            Self::of_tap(output, is_filtered)
        }
    }

    /// Rust counts a test that returns early as passed. Such a test prints its reason.
    fn of_rust(output: &str) -> Self {
        let sum = |word: &str| -> usize {
            let parts = lines(output, "test result: ").flat_map(|line| line.split(['.', ';']));
            parts.filter_map(|part| part.trim().strip_suffix(word)?.parse::<usize>().ok()).sum()
        };
        let skipped: Vec<_> = lines(output, "skipped: ").map(str::to_owned).collect();
        Self { passed: sum(" passed").saturating_sub(skipped.len()), failed: sum(" failed"), skipped, left_out: 0 }
    }

    fn of_tap(output: &str, is_filtered: bool) -> Self {
        let has_totals = lines(output, "# pass ").next().is_some();
        let mut count = if has_totals { Self::of_totals(output) } else { Self::of_list(output) };
        let results = output.lines().filter_map(|line| line.trim_start().strip_prefix("ok ")?.split_once(" - "));
        for (test, reason) in results.filter_map(|(_, result)| result.split_once(" # SKIP")) {
            match reason.trim() {
                "" | "test name does not match pattern" if is_filtered => {}
                reason if Kind::of_reason(reason) == Some(Kind::Faults) => count.left_out += 1,
                reason => count.skipped.push(format!("{test}: {reason}")),
            }
        }
        count
    }

    /// The runner of Node.js nests tests, and prints totals at the end. It counts a file that has run no test as passed.
    fn of_totals(output: &str) -> Self {
        let sum = |start| lines(output, start).filter_map(|number| number.parse::<usize>().ok()).sum::<usize>();
        let empty_files = lines(output, "ok ").filter(|line| line.ends_with(".test.mjs")).count();
        let passed = sum("# pass ").saturating_sub(empty_files);
        Self { passed, failed: sum("# fail ") + sum("# cancelled "), ..Self::default() }
    }

    /// A flat list has one line for each test.
    fn of_list(output: &str) -> Self {
        let passed = lines(output, "ok ").filter(|line| !line.contains("# SKIP")).count();
        Self { passed, failed: lines(output, "not ok ").count(), ..Self::default() }
    }
}

impl AddAssign<&Self> for Count {
    fn add_assign(&mut self, other: &Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped.extend_from_slice(&other.skipped);
        self.left_out += other.left_out;
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped.len())
    }
}

/// The rest of each line that has this start.
fn lines<'a>(output: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    output.lines().filter_map(move |line| line.strip_prefix(start))
}

#[test]
fn tests_are_counted_in_each_format() {
    let rust = "skipped: a: no data\n\
        test result: ok. 1 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out; finished in 2.71s\n\
        test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.10s\n";
    let node = "ok 1 - b\n    ok 1 - a # SKIP no data\n# pass 1\n# fail 1\n# cancelled 1\n# skipped 1\n";
    let list = "ok 1 - b\nok 2 - a # SKIP no data\nnot ok 3 - c\nnot ok 4 - d\n";
    for output in [rust, node, list] {
        let expected = Count { passed: 1, failed: 2, skipped: vec!["a: no data".to_owned()], left_out: 0 };
        assert_eq!(Count::read(output, false), expected, "{output}");
    }
}

#[test]
fn test_that_did_not_run_has_not_passed() {
    let node = "ok 1 - a # SKIP test name does not match pattern\nok 2 - b.test.mjs\n\
        ok 3 - c # SKIP make test-faults: slow\n# pass 1\n";
    assert_eq!(Count::read(node, true), Count { left_out: 1, ..Count::default() });
}
