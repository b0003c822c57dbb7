//! The rules for sessions, messages and rooms in a cluster.
//!
//! This crate is internal. It has no sockets, no runtime and no clock: `server` and the simulator give it events and the time.

pub mod rooms;
