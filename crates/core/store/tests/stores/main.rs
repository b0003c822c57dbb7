//! One set of behaviour tests for all back ends, and the tests of each back end.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod behaviour;
mod damaged_rows;
mod embedded;
mod embedded_damage;
mod embedded_lost_file;
mod full_disk;
mod postgres;
mod redis;
mod redis_cluster;
mod server;
mod sharded;
mod writer;
