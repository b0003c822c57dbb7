//! The kinds of topics. Each has a topic type for its readers, and a kind of channel if clients can write there.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod aggregates;
pub mod books;
pub mod events;
pub mod occupancy;
pub mod presence;
pub mod quotes;
pub mod reading;
pub mod room;
pub mod rows;
pub mod symbol_count;
pub mod ticker;
pub mod trades;
pub mod watchlist;
