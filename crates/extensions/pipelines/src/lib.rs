//! Pipelines connect Tickwire to other data systems:
//!
//! - *Feeds* read quotes and trades from message brokers: Kafka, NATS and RabbitMQ (`docs/sources.md`).
//! - The *tick log* keeps every accepted quote and trade on the node's disk (`docs/tick-log.md`), and the *session log*
//!   records when users were connected.
//! - *Sinks* send both logs, latest values and bars to databases and message brokers (`docs/sinks.md`).
//!
//! The crate `sources` has the feeds, `sinks` the logs and sinks, and `connectors` the clients of the message brokers.
//! This crate plugs them into a node, which first opens its [`Logs`] and later calls [`register`].
//!
//! A record of a message broker takes this path:
//!
//! 1. The node that reads its partition decodes it, and derives each quote's `publisher` and `pseq` from the offset.
//!    The quotes go to the owners of their symbols.
//! 2. The owner passes each quote to its tick log, even a duplicate. A thread writes and syncs the ticks every 100 ms.
//! 3. With `ack = "logged"`, the reading node keeps the quotes until their owners confirm the sync, and offers them
//!    again if an owner is lost. Then it commits the offset.
//! 4. Each sink reads the synced ticks of its own node from its cursor, and sends one batch at a time.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod admin;
pub mod check;
mod extension;
mod logs;
mod metrics;
pub mod rewind;
mod session_records;
pub mod settings;
mod sink_bars;
mod views;

pub use self::{
    extension::register,
    logs::{Logs, OpenError},
};
