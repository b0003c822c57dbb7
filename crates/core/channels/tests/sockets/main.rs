//! Tests with real sockets and workers. They check the exact bytes and their order.

#![expect(clippy::unwrap_used, clippy::panic, reason = "these are tests, helpers included")]

mod delivery;
mod faults;
mod lifecycle;
mod limited;
mod model;
mod polling;
mod protocol;
mod renewal;
mod shortcut;
mod support;
mod survey;
