//! Scripts in Luau and WebAssembly: their hooks, limits and versions. This crate does no I/O.
//!
//! A file is [`Compiled`] once. Each thread makes an [`Instance`] of it, and gives it [`Call`]s. A call changes nothing: it returns an [`Answer`] and
//! [`Effects`], which the caller applies. [`Versions`] decides which version runs, [`Pauses`], [`FailureCount`] and [`Budget`] keep a bad script
//! from harming others, and [`Runner`] runs a script without a server.
//!
//! This crate is internal to the server. Without the feature `engines`, every file is refused.

// The engines are the only users of some parts.
#![cfg_attr(not(feature = "engines"), allow(dead_code))]

mod answer;
mod budget;
mod call;
mod commit;
mod decimal;
mod derived;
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
mod runner;
mod scope;
#[cfg(test)]
#[cfg(feature = "engines")]
mod tests;
mod unstable;
pub use self::unstable::*;
mod versions;
#[cfg(feature = "engines")]
mod wasm;

pub use self::{
    answer::Answer,
    budget::{Budget, thread_time},
    call::{Call, Client, ClientKind, Hook},
    effects::{Effect, Effects, StateChange},
    engine::{Compiled, FILE_BYTES_MAX, Instance, Limits, NO_ENGINES, STACK_BYTES},
    failure::{Failure, FailureKind},
    health::{FailureCount, Pauses},
    manifest::{Manifest, find_cycle, is_name},
    quote::{QuoteTurns, QuoteValue},
    runner::Runner,
    scope::{Record, StateReader},
    versions::{KeptVersion, LogicMutation, Share, VersionChange, VersionError, VersionId, Versions},
};
