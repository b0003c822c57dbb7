//! MQTT 3.1.1 and 5 for devices and messages.
//!
//! [`accept`] reads the first packet of a connection and finds its session. Then a worker owns the connection, and [`protocol`] handles its packets.
//! The [`Hub`] knows all sessions, subscriptions and retained messages of the node. A message for a client waits in its session until the worker of its
//! connection takes it.
//!
//! `ticker/EURUSD` is the topic `ticker:EURUSD` of all other protocols. Its `[[channel]]` sets its kind. Only topics of the kind `topic` have sessions and
//! retained messages here. Tickers and rooms send their messages to the socket directly, as they do to Phoenix clients.

pub(crate) mod accept;
mod adoption;
mod all_tickers;
mod arrivals;
mod catch_up;
mod channel;
pub(crate) mod client;
mod cluster;
mod command;
mod delivery;
mod devices;
mod directory;
mod drain;
mod encoding;
mod hub;
mod live_topics;
pub(crate) mod metrics;
mod missed;
mod moves;
mod protocol;
mod publish;
mod rights;
mod rows;
mod rows_wire;
mod saver;
mod session;
mod sessions;
mod shared;
mod subscribe;
mod subscriptions;
mod timers;
mod user_messages;
mod websocket;
pub(crate) mod wire;

pub(crate) use self::{
    accept::Gateway,
    adoption::MqttRows,
    channel::MessagesKind,
    devices::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, CommandOutcome, is_device_name},
    hub::{Hub, HubParts},
    protocol::MqttWorker,
    rows::PREFIX as ROWS,
    rows_wire::is_readable as is_readable_row,
    saver::Saver,
};

/// The number of MQTT among the protocols of a worker.
const PROTOCOL: tickwire_workers::ProtocolNumber = tickwire_workers::ProtocolNumber(1);
