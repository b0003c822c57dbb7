//! The server: configuration, HTTP, gRPC, topics, telemetry and lifecycle of a node.
//!
//! Start from [`App`]: [`App::build`] creates all parts from a [`config::Config`] and binds the ports, [`App::run`] serves until the node is
//! drained. The folders are layers, which ARCHITECTURE.md lists in their order.
//!
//! This crate connects the other crates, which do not know each other.

mod access;
mod app;
pub mod auth;
pub mod config;
mod extension;
mod extensions;
mod node;
mod operate;
mod protocols;
#[doc(hidden)]
pub mod own {
    pub use crate::extensions::user_code::*;
}

mod reading;
mod runtime;
mod storage;
mod topics;
#[doc(hidden)]
pub mod unstable;

#[cfg(feature = "testing")]
pub use app::testing;
pub use app::{Addresses, App, BuildError};
pub use config::{certificates::IdentityError, network::Network};
pub use protocols::listener::BindError;
pub use runtime::{
    layout::Layout,
    lifecycle::{Failed, Stop},
    part_settings::raise_open_files,
    telemetry,
};
pub use storage::stored_data::{StoredData, StoredDataError};
pub use tickwire_store::StoreError;
