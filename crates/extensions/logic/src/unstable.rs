//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::commit::{
    CommitError, CommitMutation, Draft, Due, Position, Read, Receipt, StateHost, Step, TIMER_KEY, TURNS_STATE, Ticket,
    Timer, Turn, Write,
};
pub use crate::health::HookFailures;
use crate::{Compiled, Manifest};
pub use crate::{
    derived::{
        ChangeCause, Computation, ComputationLimits, ComputedQuote, FormulaCalls, FormulaNeeds, Formulas, GroupId,
        InputChange, InputFollower,
    },
    runner::uncomputed_symbols,
};

/// Whether a script gets the messages of devices as bytes, also if they are valid JSON.
#[must_use]
pub fn takes_bytes(manifest: &Manifest) -> bool {
    manifest.takes_bytes()
}

/// Like [`Compiled::changes_states`], but it also finds `local put = state.put`. It finds comments too, so it must not refuse a script.
#[must_use]
pub fn may_change_states(script: &Compiled) -> bool {
    script.may_change_states
}

/// Whether a script seems to check for numbers, and has not set `large_numbers`. This is only good enough for a warning.
#[must_use]
pub fn may_miss_large_numbers(script: &Compiled) -> bool {
    script.may_miss_large_numbers()
}
