//! The server: configuration, HTTP, gRPC, topics, telemetry and lifecycle of a node.
//!
//! Start from [`App`]: [`App::build`] creates all parts from a [`config::Config`] and binds the ports, [`App::run`] serves until the node is
//! drained. `topics` decides what happens when a client joins a topic. `http`, `grpc` and `admin` have the endpoints.
//!
//! This crate connects the other crates, which do not know each other. It has no protocol and no market logic of its own.

mod access;
mod admin;
mod admission;
mod app;
pub mod auth;
mod bar_history;
mod certificates;
mod cluster;
mod compute;
pub mod config;
mod demo;
mod disconnect;
mod edge;
mod effects;
mod event_source;
mod events;
mod feeds;
mod gateways;
mod grpc;
mod http;
mod idempotency;
mod layout;
mod lifecycle;
mod listener;
mod live;
mod logic;
mod memory;
mod memory_budget;
mod messages;
mod metrics;
mod mount;
mod observe;
#[doc(hidden)]
pub mod own;
mod part_settings;
mod persistence;
mod problem;
mod quotes;
mod renewal;
mod rewind;
mod saved_rows;
mod scripts;
mod singletons;
mod sink_bars;
mod stored_data;
mod streams;
pub mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod tls;
mod topic_names;
mod topics;
mod traces;
#[doc(hidden)]
pub mod unstable;

pub use app::{Addresses, App, BuildError};
pub use certificates::IdentityError;
pub use config::network::Network;
pub use layout::Layout;
pub use lifecycle::{Failed, Stop};
pub use listener::BindError;
pub use part_settings::raise_open_files;
pub use stored_data::{StoredData, StoredDataError};
pub use tickwire_store::StoreError;
