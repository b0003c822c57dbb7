//! Shared states and documents are topics that several clients change at the same time: records in [`state`], and Yjs documents in [`doc`].
//!
//! The crate `state` has the replicated log, and the crate `yjs` handles documents as bytes. Neither does I/O; [`replication`] runs them. Each topic
//! has a *home*, the node that orders its changes, and *backups*, one of which becomes the home after a failure. A change takes this way:
//!
//! 1. A channel checks it, and submits it to the log of its topic. On other nodes than the home, the log forwards it.
//! 2. The home applies it, and sends it to the backups and to all nodes with clients. It replies when the backups have it.
//! 3. Each node sends its clients the changes since its last message. A slow client gets one message for everything that it has missed.
//! 4. A reply that names a position leaves after the events up to that position.
//!
//! The ADRs *shared-topics* and *replies-to-conditions* have the rules for failures and splits.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod doc;
pub mod extension;
pub mod replication;
pub(crate) mod rows;
pub mod state;
