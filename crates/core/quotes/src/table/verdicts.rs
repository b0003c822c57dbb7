//! Counts what has happened to the rows of tables, for the report to the user.

use std::{collections::BTreeMap, fmt};

/// The most examples of one rule.
const EXAMPLES_MAX: usize = 3;

/// What happens to a row. A rule continues the words "repaired 2 rows" or "skipped 1 row", such as "without prices".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The row is used as it is written.
    Taken,
    /// The row follows a vendor's convention, and is used after this rule has changed it.
    Repaired(&'static str),
    /// The row is left out by this rule.
    Skipped(&'static str),
}

/// The number of rows with each verdict, and the first examples of each rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdicts(BTreeMap<Verdict, (u64, Vec<String>)>);

impl Verdicts {
    /// Counts a row. `place`, such as `line 7`, is formatted only if it becomes an example.
    pub fn add(&mut self, verdict: Verdict, place: impl fmt::Display) {
        let (rows, examples) = self.0.entry(verdict).or_default();
        *rows += 1;
        if verdict != Verdict::Taken && examples.len() < EXAMPLES_MAX {
            examples.push(place.to_string());
        }
    }

    /// The number of rows with this verdict and rule.
    #[must_use]
    pub fn rows(&self, verdict: Verdict) -> u64 {
        self.0.get(&verdict).map_or(0, |(rows, _)| *rows)
    }

    /// The numbers of taken, repaired and skipped rows.
    #[must_use]
    pub fn totals(&self) -> [u64; 3] {
        self.0.iter().fold([0; 3], |[taken, repaired, skipped], (verdict, (rows, _))| match verdict {
            Verdict::Taken => [taken + rows, repaired, skipped],
            Verdict::Repaired(_) => [taken, repaired + rows, skipped],
            Verdict::Skipped(_) => [taken, repaired, skipped + rows],
        })
    }

    /// One line for each rule, such as `skipped 2 rows without prices (line 7; line 9)`.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(verdict, (rows, examples))| {
            let (verb, rule) = match verdict {
                Verdict::Taken => return None,
                Verdict::Repaired(rule) => ("repaired", rule),
                Verdict::Skipped(rule) => ("skipped", rule),
            };
            let noun = if *rows == 1 { "row" } else { "rows" };
            let more = if *rows > examples.len() as u64 { "; …" } else { "" };
            Some(format!("{verb} {rows} {noun} {rule} ({}{more})", examples.join("; ")))
        })
    }
}
