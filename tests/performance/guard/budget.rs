//! The budgets: how much each kind of work may cost.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::{callgrind::Count, scenarios::Scenario};

/// The budgets of all scenarios.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Budgets {
    /// The allowed difference between a cost and its budget, in percent.
    tolerance: f64,
    #[serde(default)]
    cost: BTreeMap<String, Budget>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct Budget {
    instructions: f64,
    writes: f64,
    /// Overrides the common tolerance.
    tolerance: Option<f64>,
    /// Overrides [`WRITES_SLACK`], for work that takes so long that the wake-ups of timers matter.
    writes_slack: Option<f64>,
    /// A fixed limit. No allocation at all means that the guard does not know the allocator, and fails too.
    allocations_below: Option<f64>,
}

/// How a cost compares with its budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Within,
    /// Cheaper by more than the tolerance. This is not an error, but the budget should be lowered to protect the gain.
    Below,
    /// More expensive by more than the tolerance, or without a budget.
    Above,
}

/// Ignores differences in writes per piece below this value: one wake-up more or less in a thousand pieces is random.
const WRITES_SLACK: f64 = 0.02;

impl Budgets {
    pub(crate) fn load(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("read {}", path.display()))
    }

    /// Compares a cost with its budget. Also returns a line for the report.
    pub(crate) fn compare(&self, name: &str, cost: Count) -> (Verdict, String) {
        let Some(budget) = self.cost.get(name) else {
            return (Verdict::Above, format!("{name}: {}, and no budget", show(cost)));
        };
        let tolerance = budget.tolerance.unwrap_or(self.tolerance) / 100.0;
        let slack = (budget.writes * tolerance).max(budget.writes_slack.unwrap_or(WRITES_SLACK));
        let above = cost.instructions > budget.instructions * (1.0 + tolerance) || cost.writes > budget.writes + slack;
        let below = cost.instructions < budget.instructions * (1.0 - tolerance) || cost.writes < budget.writes - slack;
        let allocates = budget.allocations_below.map(|limit| cost.allocations >= limit || cost.allocations <= 0.0);
        let verdict = match (above || allocates == Some(true), below) {
            (true, _) => Verdict::Above,
            (_, true) => Verdict::Below,
            _ => Verdict::Within,
        };
        let change = 100.0 * (cost.instructions / budget.instructions - 1.0);
        let budget = Count { instructions: budget.instructions, writes: budget.writes, ..Count::default() };
        let mut line =
            format!("{name}: {}; budget {} ± {:.0} %, {change:+.1} %", show(cost), show(budget), tolerance * 100.0);
        if allocates.is_some() {
            line = format!("{line}; {:.2} allocations", cost.allocations);
        }
        if verdict == Verdict::Below {
            line.push_str("; cheaper than its budget: make guard REWRITE=1 keeps that");
        }
        (verdict, line)
    }

    /// Replaces a budget with this cost, and returns a line that describes the change.
    pub(crate) fn set(&mut self, name: &str, cost: Count) -> String {
        let before = self.cost.get(name).copied();
        let tolerance = before.and_then(|before| before.tolerance);
        let writes_slack = before.and_then(|before| before.writes_slack);
        let allocations_below = before.and_then(|before| before.allocations_below);
        // Rounded to the reliable digits, so that the file only changes when the cost does.
        let (instructions, writes) = (cost.instructions.round(), (cost.writes * 1000.0).round() / 1000.0);
        self.cost.insert(name.to_owned(), Budget { instructions, writes, tolerance, writes_slack, allocations_below });
        let before = before.map_or_else(
            || "no budget before".to_owned(),
            |before| {
                format!(
                    "before: {}",
                    show(Count { instructions: before.instructions, writes: before.writes, ..Count::default() })
                )
            },
        );
        format!("{} ({before})", show(cost))
    }

    /// Writes the file in the order of the scenarios. Budgets without a scenario are dropped.
    pub(crate) fn save(&self, path: &Path, scenarios: &[Scenario]) -> Result<()> {
        let mut text = format!(
            "# What one piece of work may cost the server: see CONTRIBUTING.md, Instruction budgets. Written by `make guard REWRITE=1`.\n\n\
             # By how much, in percent, a cost may differ; a [cost.*] may have one of its own.\ntolerance = {}\n",
            self.tolerance
        );
        for scenario in scenarios {
            let Some(budget) = self.cost.get(scenario.name) else { continue };
            write!(
                text,
                "\n# {}\n[cost.{}]\ninstructions = {}\nwrites = {}\n",
                scenario.what, scenario.name, budget.instructions, budget.writes
            )?;
            if let Some(tolerance) = budget.tolerance {
                writeln!(text, "tolerance = {tolerance}")?;
            }
            if let Some(limit) = budget.allocations_below {
                writeln!(text, "allocations_below = {limit}")?;
            }
            if let Some(writes_slack) = budget.writes_slack {
                writeln!(text, "writes_slack = {writes_slack}")?;
            }
        }
        fs::write(path, text).with_context(|| format!("write {}", path.display()))
    }
}

fn show(count: Count) -> String {
    format!("{} instructions, {:.3} writes", thousands(count.instructions), count.writes)
}

fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && digit != '-' && (digits.len() - index) % 3 == 0 && !out.ends_with('-') {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios;

    fn budgets() -> Budgets {
        toml::from_str(
            "tolerance = 5\n[cost.a]\ninstructions = 1000\nwrites = 1.0\n\
             [cost.b]\ninstructions = 1000\nwrites = 0.001\ntolerance = 20\n\
             [cost.c]\ninstructions = 1000\nwrites = 1.0\nwrites_slack = 0.5\n",
        )
        .unwrap()
    }

    #[test]
    fn cost_above_budget_and_tolerance_is_above() {
        let verdict =
            |name, instructions, writes| budgets().compare(name, Count { instructions, writes, ..Count::default() }).0;
        assert_eq!(verdict("a", 1049.0, 1.0), Verdict::Within);
        assert_eq!(verdict("a", 1051.0, 1.0), Verdict::Above);
        assert_eq!(verdict("a", 949.0, 1.0), Verdict::Below);
        // An additional system call cannot be compensated by fewer instructions.
        assert_eq!(verdict("a", 500.0, 2.0), Verdict::Above);
        assert_eq!(verdict("a", 1000.0, 0.5), Verdict::Below);
        assert_eq!(verdict("b", 1190.0, 0.015), Verdict::Within);
        assert_eq!(verdict("b", 1210.0, 0.001), Verdict::Above);
        assert_eq!(verdict("b", 1000.0, 0.1), Verdict::Above);
        assert_eq!(verdict("c", 1000.0, 1.4), Verdict::Within);
        assert_eq!(verdict("c", 1000.0, 1.6), Verdict::Above);
        // A scenario without a budget fails.
        assert_eq!(verdict("unknown", 1.0, 0.0), Verdict::Above);
    }

    #[test]
    fn new_budget_is_saved_with_its_tolerance() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("budget.toml");
        let mut budgets = budgets();
        let name = scenarios::ALL[0].name;
        let budget = Budget { writes_slack: Some(0.5), ..budgets.cost["b"] };
        budgets.cost = BTreeMap::from([(name.to_owned(), budget), ("gone".to_owned(), budgets.cost["a"])]);
        let cost = Count { instructions: 12345.6, writes: 0.0625, ..Count::default() };
        assert!(budgets.set(name, cost).contains("12,346 instructions, 0.062 writes (before: 1,000"));
        budgets.save(&path, scenarios::ALL).unwrap();
        let read = Budgets::load(&path).unwrap();
        assert_eq!((read.cost.len(), read.cost[name].tolerance), (1, Some(20.0)));
        assert_eq!(read.cost[name].writes_slack, Some(0.5));
        assert_eq!(read.compare(name, cost).0, Verdict::Within);
    }

    /// The budget file in the repository must contain every scenario. Otherwise the guard would fail without a change of the cost.
    #[test]
    fn every_scenario_has_a_budget() {
        let budgets =
            Budgets::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("performance/budget/instructions.toml")).unwrap();
        let scenarios: Vec<_> = scenarios::ALL.iter().map(|scenario| scenario.name).collect();
        assert!(scenarios.iter().all(|name| budgets.cost.contains_key(*name)), "{scenarios:?}");
        assert_eq!(scenarios.len(), budgets.cost.len());
    }
}
