//! Lets several clients edit the same data. A *state* maps keys to JSON records, and a *document* is edited with Yjs.
//! `docs/shared.md` describes both for users.
//!
//! # Where things are
//!
//! The two crates inside this folder do no I/O, so the simulator can run them under faults. `state` has the replicated
//! log, and `yjs` handles documents as bytes. This crate connects them with a node:
//!
//! | Module | Job |
//! | --- | --- |
//! | [`extension`] | Registers everything below with the node. Start here. |
//! | [`replication`] | Runs the logs of both kinds, and carries their requests between nodes. |
//! | [`state`] | The Phoenix channel and the HTTP and gRPC routes of states. |
//! | [`doc`] | The Phoenix channel of documents, and the sockets of `y-websocket` and Hocuspocus. |
//! | `rows` | Saves both kinds in the store. |
//! | [`settings`] | The keys of channel rules for both kinds, and `[examples]`. |
//! | `examples` | The example pages, whose sources are in the folder `page`. |
//! | [`metrics`] | What operators see. |
//!
//! # The way of a change
//!
//! Each topic has a *leader*, the node that orders its changes, and *backups*, one of which takes over if it fails.
//!
//! 1. A channel checks the change and submits it to its topic's log, which forwards it to the leader.
//! 2. The leader applies it, and sends it to the backups and to all nodes with clients. It replies once the backups
//!    have the change.
//! 3. Each node sends its clients the changes since its last message. A slow client gets one conflated message for
//!    everything that it has missed.
//! 4. The sender gets its reply only after the events up to the position in that reply, because it may use this
//!    position in its next condition.
//!
//! After a network partition, the copies of both sides are merged.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod doc;
mod examples;
pub mod extension;
pub mod metrics;
pub mod replication;
mod rows;
pub mod settings;
pub mod state;
