//! Decides which clients are admitted, and which permissions they have.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod admission;
pub mod authorizer;
pub mod disconnect;
pub mod event_source;
pub mod gate;
pub mod identity;
pub mod mount;
pub mod permissions;
pub mod revocations;
pub mod sessions;
pub mod settings;
pub mod singletons;
pub mod topic_names;
