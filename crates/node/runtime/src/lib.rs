//! The parts that every node needs in order to run: threads, memory, the cluster, logs and metrics.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod cluster;
pub mod compute;
pub(crate) mod freed_memory;
pub mod grpc_client;
pub mod idempotency;
pub mod layout;
pub mod lifecycle;
pub mod memory;
pub mod memory_budget;
pub mod metrics;
pub mod opaque;
pub mod part_settings;
pub mod saved_rows;
pub mod telemetry;
pub mod tls;
pub mod traces;
