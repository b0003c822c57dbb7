//! Pipelines connect the ticker with other data systems: feeds from Kafka, NATS and RabbitMQ, the tick log, and sinks.
//!
//! The crates `sources` and `sinks` have the rules, and `connectors` has the clients of the message brokers. A record takes this way:
//!
//! 1. The node that reads its partition decodes it, and gives each quote a `publisher` and a `pseq` from the offset. The quotes go to their owners.
//! 2. An owner passes each quote to its tick log while it holds the shard, even a duplicate. A thread writes and syncs the ticks every 100 ms.
//! 3. With `ack = "logged"`, the reader keeps the quotes until their owners confirm the sync, and offers them again if an owner is lost. Then it
//!    commits the offset.
//! 4. Each sink reads the ticks of its own node from its cursor, and sends one batch at a time.
//!
//! Readers of the tick log get only synced ticks, and a position that they have seen is never used again.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod admin;
pub mod extension;
pub mod rewind;
mod session_records;
mod sink_bars;
mod views;
