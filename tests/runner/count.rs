//! Counts the tests in the output of a suite.

use std::{fmt, ops::AddAssign};

/// How many tests have passed, have failed and were skipped.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
}

impl Count {
    /// Reads the output of `cargo test --show-output`, or TAP.
    pub(crate) fn read(output: &str) -> Self {
        if lines(output, "test result: ").next().is_some() {
            Self::of_cargo(output)
        } else if lines(output, "# pass ").next().is_some() {
            Self::of_totals(output)
        } else {
            Self::of_list(output)
        }
    }

    /// Cargo counts a test that returns early as passed. Such a test prints why: it lacks something, or it belongs to a long run.
    fn of_cargo(output: &str) -> Self {
        let sum = |word: &str| -> u64 {
            let parts = lines(output, "test result: ").flat_map(|line| line.split(['.', ';']));
            parts.filter_map(|part| part.trim().strip_suffix(word)?.parse::<u64>().ok()).sum()
        };
        let skipped = skips(output).count() as u64;
        let left_out = lines(output, "left out: ").count() as u64;
        Self { passed: sum(" passed").saturating_sub(skipped + left_out), failed: sum(" failed"), skipped }
    }

    /// The runner of Node.js nests tests, and prints totals at the end.
    fn of_totals(output: &str) -> Self {
        let sum = |start| lines(output, start).filter_map(|number| number.parse::<u64>().ok()).sum::<u64>();
        Self { passed: sum("# pass "), failed: sum("# fail ") + sum("# cancelled "), skipped: sum("# skipped ") }
    }

    /// A flat list has one line for each test.
    fn of_list(output: &str) -> Self {
        let skipped = lines(output, "ok ").filter(|line| line.contains("# SKIP")).count() as u64;
        let passed = lines(output, "ok ").count() as u64 - skipped;
        Self { passed, failed: lines(output, "not ok ").count() as u64, skipped }
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// The reasons that skipped Rust tests have printed.
pub(crate) fn skips(output: &str) -> impl Iterator<Item = &str> {
    lines(output, "skipped: ")
}

/// The rest of each line that has this start.
fn lines<'a>(output: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    output.lines().filter_map(move |line| line.strip_prefix(start))
}

#[test]
fn tests_are_counted_in_each_format() {
    let cargo = "skipped: a: no data\nleft out: b: make test-faults runs it\n\
        test result: ok. 7 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out; finished in 2.71s\n\
        test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.10s\n";
    let node = "ok 1 - a\n    ok 1 - inner\n# pass 6\n# fail 1\n# cancelled 1\n# skipped 1\n";
    let list = "ok 1 - a\nok 2 - b # SKIP no root\nnot ok 3 - c\n";
    assert_eq!(Count::read(cargo), Count { passed: 6, failed: 2, skipped: 1 });
    assert_eq!(Count::read(node), Count { passed: 6, failed: 2, skipped: 1 });
    assert_eq!(Count::read(list), Count { passed: 1, failed: 1, skipped: 1 });
}
