//! Bars, statistics, rankings and lists of quotes. An edge node computes none of them. It asks the core cluster, and
//! caches the responses for an outage.

mod at_core;
mod at_edge;
mod bar_cache;
mod last_answers;
mod wire;

pub use self::wire::ReadHistory;
pub(crate) use self::{at_core::serve, at_edge::CoreReads};
