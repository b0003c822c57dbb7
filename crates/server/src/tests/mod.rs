//! Tests of whole nodes that look at their parts. Those in the folder `tests` of this crate use only its ports.

mod aggregates;
pub(crate) mod cluster;
mod config;
mod disconnects;
mod grpc;
mod http;
mod idempotency;
mod life;
mod long_polling;
mod quotes;
mod rooms;
mod states;
