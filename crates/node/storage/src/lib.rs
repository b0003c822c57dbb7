//! Saves the data of a node, and reads it back.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod bar_history;
pub mod persistence;
pub mod stored_data;
