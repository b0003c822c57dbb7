//! Recognizes a formula that fails only because an input has no bid and ask yet. Without `optional_sides`, a formula
//! may rely on both.

use std::collections::BTreeSet;

use tickwire_quotes::Symbol;

use crate::{Answer, Call, Effects, Failure, FailureKind};

/// The engines name this setting in the error for an absent side.
const SETTING: &str = "optional_sides";

/// The symbols that any version of a script has computed from last prices alone. They need no bid and ask, so their
/// failures are real.
#[derive(Debug, Default)]
pub struct FormulaNeeds(BTreeSet<Symbol>);

impl FormulaNeeds {
    /// Takes the result of each call. Returns a message if the formula only waits for a quote.
    pub fn missing_sides(&mut self, call: &Call, result: &Result<(Answer, Effects), Failure>) -> Option<String> {
        let Call::Derive { symbol, inputs } = call else { return None };
        let input = &inputs.iter().find(|input| input.has_only_last())?.symbol;
        if let Ok((Answer::Quote(_), _)) = result {
            self.0.insert(symbol.clone());
        }
        let Failure { kind, message } = result.as_ref().err()?;
        (*kind == FailureKind::Error && message.contains(SETTING) && !self.0.contains(symbol))
            .then(|| format!("{symbol} is not computed while {input} lacks bid or ask: {message}"))
    }
}
