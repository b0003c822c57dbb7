//! The protocols of devices. A gateway turns packets into calls of the broker and back, and has no rule of sessions.

pub(crate) mod coap;
pub(crate) mod followed;
pub(crate) mod mqtt;
