//! Items that only the crates of Tickwire use. They may change in any release.

use crate::Compiled;
pub use crate::{
    commit::{
        CommitError, CommitMutation, Draft, Due, Position, Read, Receipt, StateHost, Step, TIMER_KEY, TURNS_STATE,
        Ticket, Timer, Turn, Write,
    },
    derived::{
        ChangeCause, Computation, ComputationLimits, ComputedQuote, FormulaCalls, FormulaNeeds, Formulas, GroupId,
        InputChange, InputFollower,
    },
    health::HookFailures,
};

impl Compiled {
    /// Like [`Compiled::changes_states`], but it also finds `local put = state.put`. It finds comments too, so it must
    /// not refuse a script.
    #[must_use]
    pub fn may_change_states(&self) -> bool {
        self.may_change_states
    }
}
