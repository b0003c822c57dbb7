//! CoAP without I/O (RFC 7252, 7641, 7959, 7967, 8323 and 9175).
//!
//! [`packet`] reads and writes messages, and [`dtls`] encrypts datagrams. A [`Server`] is the gateway to the broker: it
//! takes the messages of all clients of a node, and returns those to send. Its [`Host`] provides credentials,
//! permissions, tickers and rooms.

pub mod dtls;
mod host;
pub mod metrics;
mod mutation;
pub mod packet;
mod peer;
mod refusal;
mod server;

pub use host::{Followed, Host, LiveTopic, Permit};
pub use mutation::CoapMutation;
pub use peer::{Peer, Transport};
pub use refusal::{Refusal, RefusalKind};
pub use server::{ClientReport, Output, Server, Settings, end_logins};

/// An address that is not verified gets at most this many times the bytes that it has sent (RFC 9175, section 2.4).
const AMPLIFICATION_MAX: usize = 3;
