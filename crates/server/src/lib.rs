//! Composes a node from the core and the extensions, runs it, reloads it and drains it.
//!
//! Start from [`App`]: [`App::build`] creates all parts from a [`Config`](tickwire_config::Config) and binds the ports,
//! and [`App::run`] serves until the node is drained.

mod app;
#[cfg(test)]
mod tests;

#[cfg(feature = "testing")]
pub use app::testing;
pub use app::{Addresses, App, BuildError, is_damaged_row};
pub use tickwire_config::{certificates::IdentityError, network::Network};
pub use tickwire_node::protocols::listener::BindError;
pub use tickwire_runtime::{
    layout::Layout,
    lifecycle::{Failed, Stop},
    part_settings::raise_open_files,
    telemetry,
};
pub use tickwire_storage::stored_data::{
    ExportSummary, StoredData, StoredDataError, check_export_syntax, verify_export,
};
pub use tickwire_store::StoreError;
