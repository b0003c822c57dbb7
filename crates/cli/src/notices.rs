//! Shows the warnings of `publish` and `replay`, and their records without a bar.

use serde_json::{Value, json};

use crate::{failure::Outcome, output, remote::Notices};

/// The most warnings that are shown. A server and a table have fewer kinds of them.
const WARNINGS_MAX: usize = 200;

/// The notices of all requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct NoticeTally(Notices);

impl NoticeTally {
    pub(crate) fn add(&mut self, notices: Notices) {
        self.0.without_bar += notices.without_bar;
        self.warn(notices.warnings);
    }

    /// Prints new warnings at once, because a pipe may never end.
    pub(crate) fn warn(&mut self, warnings: Vec<String>) {
        for warning in warnings {
            if self.0.warnings.len() < WARNINGS_MAX && !self.0.warnings.contains(&warning) {
                output::print_info(&warning);
                self.0.warnings.push(warning);
            }
        }
    }

    /// Adds the members that are not empty to a result.
    pub(crate) fn add_to(&self, mut result: Value) -> Value {
        if self.0.without_bar > 0 {
            result["without_bar"] = json!(self.0.without_bar);
        }
        if !self.0.warnings.is_empty() {
            result["warnings"] = json!(self.0.warnings);
        }
        result
    }

    pub(crate) fn print_without_bar(&self) -> Outcome {
        if self.0.without_bar == 0 {
            return Ok(());
        }
        let records = output::count(self.0.without_bar, "accepted record");
        output::print(format_args!("{records} reached no bar; see docs/bars.md#records-without-a-bar\n"))
    }
}
