//! Shared helpers of the tests: real server processes, test data, and waiting for conditions.
//!
//! ```no_run
//! # async fn example() {
//! use tickwire_tests::Process;
//!
//! let server = Process::start(&["drain.spread=1s"]).await;
//! server.publish(serde_json::json!([{"symbol": "EURUSD", "bid": "1.10"}])).await;
//! # }
//! ```
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking and prints what it skips"
)]

pub mod cluster;
pub mod data;
pub mod databases;
mod eventually;
pub mod fixtures;
pub mod folders;
pub mod load;
pub mod names;
pub mod network;
mod process;
pub mod relay;
pub mod socket;
pub mod target;
pub mod versions;
pub mod workspace;

pub use eventually::{PATIENCE, eventually, eventually_or, soon};
pub use process::{PUBLISH_KEY, Process, Signal, TOKEN_SECRET, binary, command, ready_addresses};
