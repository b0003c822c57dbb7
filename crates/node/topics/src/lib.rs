//! The topics that clients read, such as tickers, trades, order books, bars and rooms.
//!
//! Each kind of topic implements [`reading::TopicType`], through which all protocols read it. If Phoenix clients can
//! write to it, it also implements [`tickwire_channels::Kind`].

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
