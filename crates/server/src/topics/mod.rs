//! The kinds of topics. Each has a family for its readers, and a kind of channel if clients can write there.

pub(crate) mod books;
pub(crate) mod derived;
pub(crate) mod doc;
pub(crate) mod events;
pub(crate) mod messages;
pub(crate) mod occupancy;
pub(crate) mod presence;
pub(crate) mod quotes;
pub(crate) mod room;
pub(crate) mod shared;
pub(crate) mod state;
pub(crate) mod ticker;
pub(crate) mod trades;
