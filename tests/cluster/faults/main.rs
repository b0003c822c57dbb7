//! Faults that a cluster must survive, tested with real processes under load. `make test-faults` also runs the slow tests.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking and prints what it measures"
)]

mod abuse;
mod attraction;
mod balancers;
mod bars;
mod crash;
mod crowd;
mod deploy;
mod devices;
mod encryption;
mod fleet;
mod freeze;
mod growth;
mod handover;
mod market;
mod moves;
mod partition;
mod presence;
mod readiness;
mod rooms;
mod rotation;
mod scene;
mod shared;
mod start;
mod streams;
mod trades;
mod upgrade;
