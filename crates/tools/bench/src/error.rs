//! Errors of a measurement.

use std::{io, net::SocketAddr};

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The server cannot be reached.
    #[error("cannot connect to {address}: {problem}; is the server running?")]
    Unreachable {
        /// The address.
        address: String,
        /// The reason.
        problem: String,
    },
    /// The server refused a request.
    #[error("{address}: {problem}")]
    Refused {
        /// The address.
        address: String,
        /// The response.
        problem: String,
    },
    /// An option is invalid.
    #[error("{0}")]
    Option(String),
    /// This machine lacks a resource that the load needs.
    #[error("{what}: {source}")]
    Machine {
        /// What the bench tried to do.
        what: &'static str,
        /// The error of the system.
        source: io::Error,
    },
    /// A time limit was reached.
    #[error("{0}")]
    TimedOut(String),
}

impl BenchError {
    /// Converts the error of a failed connection.
    pub fn unreachable(address: SocketAddr) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Unreachable { address: address.to_string(), problem: error.to_string() }
    }

    /// Turns an error of this machine into a failure of the step `what`.
    pub fn machine(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Machine { what, source }
    }
}
