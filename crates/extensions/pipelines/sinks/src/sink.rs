//! Sinks send rows to other systems: over HTTP, or to a message broker.
//!
//! [`Sinks`] runs one task for each [`SinkConfig`]. A task reads a batch of rows, delivers it, and confirms it to its
//! source:
//!
//! - `ticks` reads quotes and trades from the tick log, from a `cursor` on the disk. `latest` and `bars` look at the
//!   market at intervals.
//! - `sessions` reads the session log, also from a cursor.
//! - `bar_backlog` reads the bars that have left the memory before they were sent.
//! - `rows` names the columns, and `format` writes them.
//! - `delivery` (pure) finds the rows that a receiver refuses, and `refused` keeps them in a file.
//! - `http` and `broker` talk to the receiver.

mod bar_backlog;
mod bars;
mod batch;
mod broker;
mod config;
pub mod cursor;
mod delivery;
mod failure;
#[cfg(test)]
mod fixtures;
mod format;
mod http;
mod latest;
mod log_position;
pub mod metrics;
mod refused;
mod rows;
mod running;
mod sampled;
mod sessions;
mod status;
mod task;
#[cfg(test)]
mod tests;
mod ticks;

pub use self::{
    bar_backlog::{BarOrigin, StoredBars},
    config::{AllRefused, Destination, Format, HttpSettings, PointTime, SinkConfig, SinkStart, UrlSetting, What},
    delivery::{Delivery, NoRowAccepted, RefusedRow, SinkMutation},
    http::{check_headers, check_url, has_secret},
    running::{Connect, SinkParts, Sinks},
    sampled::{MarketValues, NodeValues},
    status::{SinkError, SinkState, SinkStatus},
};
