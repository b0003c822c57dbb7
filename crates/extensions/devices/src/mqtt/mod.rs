//! MQTT 3.1, 3.1.1 and 5.
//!
//! [`accept`] reads the first packet of a connection, and gets its session from the broker. Then a worker owns the
//! connection, and [`protocol`] handles its packets. A message for a client waits in its session until the worker takes
//! it.

mod accept;
mod all_tickers;
mod client;
mod command;
mod delivery;
mod encoding;
mod live_topics;
mod protocol;
mod publish;
mod subscribe;
mod upgrade;
mod websocket;

pub(crate) use self::{accept::Gateway, all_tickers::AllTickers, protocol::MqttWorker};

/// The number of MQTT among the protocols of a worker.
const PROTOCOL: tickwire_workers::ProtocolNumber = tickwire_workers::ProtocolNumber(1);
