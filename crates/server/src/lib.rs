//! Composes a node from the core and the extensions, runs it, reloads it and drains it.
//!
//! Start from [`App`]: [`App::build`] creates all parts from a [`Config`](tickwire_config::Config) and binds the ports,
//! and [`App::run`] serves until the node is drained.

mod app;
#[cfg(test)]
mod tests;

#[cfg(feature = "testing")]
pub use app::testing;
pub use app::{Addresses, App, BuildError, EXTENSIONS, is_damaged_row};
pub use tickwire_runtime::lifecycle::{Failed, Stop};
