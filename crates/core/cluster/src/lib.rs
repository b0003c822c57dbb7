//! Cluster membership, and the transport between nodes.
//!
//! Start from [`Cluster`]: it finds peers, keeps a link to each of them, and implements [`Peers`](tickwire_pubsub::Peers) and
//! [`Members`](tickwire_pubsub::Members) for the rest of the node. Received messages and membership changes go to the node's
//! [`Inbound`](tickwire_pubsub::Inbound).
//!
//! This crate deliberately never decodes a payload. Each part of a node defines its own messages.

mod anonymous_tls;
pub mod balance;
mod config;
mod delay;
mod dial;
mod dial_schedule;
pub mod discovery;
mod encryption;
mod folders;
mod forwarding;
mod gossip;
mod handshake;
mod heartbeat;
mod indirect;
mod indirect_schedule;
mod last_release;
mod link;
mod link_failures;
mod link_listener;
mod link_reports;
mod membership;
mod membership_task;
mod mesh;
pub mod metrics;
mod network;
mod node;
mod outbox;
mod piggyback;
mod proof;
mod report;
mod secrets;
mod sending;
pub mod singleton;
mod start_wait;
#[cfg(feature = "testing")]
pub mod testing;
mod tls;
mod validity;
mod wire;

pub use config::{ClusterConfig, DiscoveryConfig, MeshTls};
pub use delay::LinkMutation;
pub use folders::{FolderMarks, FolderMutation, FolderRecord, FolderRecords, FolderRegister, MARK_INTERVAL_US};
pub use last_release::clear_links::EncryptionMutation;
pub use link_failures::LinkFailure;
pub use membership::is_too_old;
pub use network::{Datagrams, Duplex, Listener, Network};
pub use node::{Cluster, StartError};
pub use report::{ClusterReport, DiscoveryReport, LinkReport, MemberReport};
pub use secrets::Secrets;
pub use tls::TlsError;
pub use validity::Validity;

#[cfg(test)]
mod tests;
