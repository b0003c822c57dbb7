//! Reads and writes the packets of MQTT 3.1, 3.1.1 and 5, without I/O.
//!
//! [`Packet::read`] reads what clients send, and [`write`](mod@write) creates the server's packets. References such as
//! `MQTT-3.1.2-1` name statements of the specifications. Sessions, filters and retained messages are in
//! `tickwire-broker`, because CoAP uses them too.

mod connect;
mod dialect;
mod error;
mod packet;
mod properties;
mod reader;
mod reason;
pub mod write;

pub use connect::{Connect, ConnectStart};
pub use dialect::Dialect;
pub use error::{DecodeError, ErrorKind};
pub use packet::{Ack, Disconnect, Packet, PacketLength, Publish, Subscribe, SubscribeOptions};
pub use properties::{Properties, Property, with_user_properties};
pub use reason::{Reason, ReturnCode};
pub use tickwire_broker::{Message, Qos, RetainHandling, Version, Will};
