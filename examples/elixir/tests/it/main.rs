//! Runs the examples on three nodes, and tests the promises of the crate `tickwire`.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod async_channels;
mod books;
mod calls;
mod channels;
mod connect;
mod creation;
mod examples;
mod folder;
mod guide;
mod ports;
mod probe;
mod processes;
mod quotes;
mod routes;
mod settings;
mod subscribers;
mod tasks;
mod telemetry;
mod trades;
// The template is not a member of the workspace, so its test runs here.
#[path = "../../../../template/src/app.rs"]
mod template;
