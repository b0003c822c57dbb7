//! The commands that every program with a node has: the program `tickwire`, and programs that are built with the crate `tickwire`.
//!
//! This crate is an internal part of both. Its interface can change in any version.

#[doc(hidden)]
pub mod call;
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod connection;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod plain;
#[doc(hidden)]
pub mod remote;
#[doc(hidden)]
pub mod serve;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod token;
#[doc(hidden)]
pub mod version;

use std::process::ExitCode;

use crate::failure::{Failure, Outcome};

/// The last line of the help of a program.
#[doc(hidden)]
pub const EXIT_CODES: &str =
    "Exit codes: 0 success, 1 failed, 2 wrong usage or configuration, 3 server cannot be reached.";

/// Runs a command, prints its error, and returns its exit code.
#[doc(hidden)]
pub fn run(command: impl FnOnce() -> Outcome) -> ExitCode {
    // A program may have chosen another provider, which works as well.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let Err(failure) = command() else { return ExitCode::SUCCESS };
    if let Some(message) = failure.message() {
        output::print_error(message);
    }
    failure.exit_code()
}

/// Runs a command on a single thread, because commands only wait for the network.
#[doc(hidden)]
pub fn run_async(command: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(anyhow::Error::from(error).context("start the runtime")))?;
    let outcome = runtime.block_on(Box::pin(command));
    // A blocked read of standard input must not keep the process alive.
    runtime.shutdown_background();
    outcome
}
