//! The engines and the rules of scripts in Luau and WebAssembly. This crate does no I/O, so nodes, the simulator and
//! `tickwire logic test` all run the same code. `tickwire-scripts` connects it to a node.
//!
//! - A file is [`Compiled`] once. Each thread starts an [`Instance`] of it, and gives it [`Call`]s. A call changes
//!   nothing by itself: it returns an [`Answer`] and [`Effects`], which the caller applies.
//! - [`Versions`] decides which versions of a script run.
//! - [`Budget`], [`Pauses`] and [`FailureCount`] keep a bad script from harming others.
//! - [`Draft`], [`Turn`] and [`Receipt`] form the protocol that makes a call's changes to shared states atomic across
//!   the cluster.
//! - [`Computation`] decides when computed symbols are computed, and from which values.
//! - [`TestRunner`] runs a script without a server.
//!
//! Without the feature `engines`, every file is refused.

// The engines are the only users of some parts.
#![cfg_attr(not(feature = "engines"), allow(dead_code))]

mod answer;
mod budget;
mod call;
mod commit;
mod computed;
mod decimal;
mod effects;
mod engine;
mod failure;
mod health;
mod json;
#[cfg(feature = "engines")]
mod luau;
mod manifest;
mod quote;
mod recorded;
mod scope;
mod test_runner;
#[cfg(test)]
#[cfg(feature = "engines")]
mod tests;
mod versions;
#[cfg(feature = "engines")]
mod wasm;

pub use self::{
    answer::Answer,
    budget::{Budget, thread_time},
    call::{Call, Client, ClientKind, Hook},
    commit::{
        CommitError, CommitMutation, Draft, Due, Position, Read, Receipt, StateHost, Step, TIMER_KEY, TURNS_STATE,
        Ticket, Timer, Turn, Write,
    },
    computed::{
        ChangeCause, Computation, ComputationLimits, ComputedQuote, FormulaCalls, FormulaNeeds, Formulas, GroupId,
        InputChange, InputFollower,
    },
    effects::{Effect, Effects, StateChange},
    engine::{Compiled, FILE_BYTES_MAX, Instance, Limits, NO_ENGINES, STACK_BYTES},
    failure::{Failure, FailureKind},
    health::{FailureCount, Pauses},
    manifest::{Manifest, find_cycle, is_name},
    quote::{QuoteQueue, QuoteValue},
    scope::{Record, StateReader},
    test_runner::TestRunner,
    versions::{KeptVersion, LogicMutation, Percentage, VersionChange, VersionError, VersionId, Versions},
};
