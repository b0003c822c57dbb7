//! The kinds of topics. Each has a family for its readers, and a kind of channel if clients can write there.

pub(crate) mod aggregates;
pub(crate) mod books;
pub(crate) mod events;
pub(crate) mod occupancy;
pub(crate) mod presence;
pub(crate) mod quotes;
pub(crate) mod room;
pub(crate) mod rows;
pub(crate) mod symbol_count;
pub(crate) mod ticker;
pub(crate) mod trades;
pub(crate) mod watchlist;
