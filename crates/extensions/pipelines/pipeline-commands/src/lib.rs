//! The commands for tick logs, sinks and message broker feeds.

pub mod export;
pub mod rewind;
