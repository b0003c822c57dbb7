//! The commands for devices: `tickwire device`, and the load generator `tickwire bench coap`.

pub mod bench;
pub mod device;
