//! The kinds of channels: what happens when a client joins a topic.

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
