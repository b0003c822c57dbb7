//! MQTT 3.1.1 and 5 without input and output.
//!
//! [`Packet::read`] reads what clients send, and [`write`](mod@write) creates what a server answers. Names in parentheses such as `MQTT-3.1.2-1` are the
//! statements of the specifications.
//!
//! Messages, filters and sessions are the same for all protocols of devices, and come from `tickwire-broker`. A [`Session`] keeps the messages of one
//! client until it has them. [`FilterTree`] finds the subscribers of a topic, and [`Retained`] the newest message of each topic.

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
pub use tickwire_broker::{
    Delivery, Filter, FilterError, FilterTree, Found, LEVELS_MAX, Message, MessageId, Qos, Queued, RetainHandling,
    Retained, SavedSession, Session, SessionLimits, Version, Will, fingerprint, has_too_many_levels, is_valid_topic,
};
