//! Feeds from message brokers, the tick log and sinks.

pub(crate) mod admin;
pub(crate) mod rewind;
pub(crate) mod sink_bars;
pub(crate) mod views;
