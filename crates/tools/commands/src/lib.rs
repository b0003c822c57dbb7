//! The commands that every program with a node has: the program `tickwire`, and programs that are built with the crate `tickwire`.
//!
//! This crate is an internal part of both. Its interface can change in any version.

pub mod bench;
pub mod check;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod failure;
pub mod output;
pub mod plain;
pub mod recordings;
pub mod remote;
pub mod serve;
pub mod store;
pub mod token;
pub mod version;

use std::process::ExitCode;

use crate::failure::{Failure, Outcome};

/// The last line of the help of a program.
pub const EXIT_CODES: &str =
    "Exit codes: 0 success, 1 failed, 2 wrong usage or configuration, 3 server cannot be reached.";

/// Runs a command, prints its error, and returns its exit code.
pub fn run(command: impl FnOnce() -> Outcome) -> ExitCode {
    tickwire_trust::install_crypto_provider();
    let Err(failure) = command() else { return ExitCode::SUCCESS };
    if let Some(message) = failure.message() {
        output::print_error(message);
    }
    failure.exit_code()
}

/// Runs a command on a single thread, because commands only wait for the network.
pub fn run_async(command: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(anyhow::Error::from(error).context("start the runtime")))?;
    let outcome = runtime.block_on(Box::pin(command));
    // A blocked read of standard input must not keep the process alive.
    runtime.shutdown_background();
    outcome
}
