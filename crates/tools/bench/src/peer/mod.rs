//! Other servers, measured with the same payloads, sockets, schedule and checks as Tickwire.
//!
//! They do not number their messages, so the publisher does. The updates of each symbol have the epoch [`EPOCH`] and are numbered from 1.
//! Each subscription starts at 0, because nothing is published before all sockets have subscribed.

mod centrifugo;
mod link;
mod mqtt;
mod nats;
mod pinging;
mod socketio;
#[cfg(test)]
mod testing;

use std::{net::SocketAddr, str::FromStr, sync::Arc, time::Duration};

use self::{centrifugo::Centrifugo, mqtt::Mqtt, nats::Nats, socketio::SocketIo};
use crate::{BenchError, adapter::ServerAdapter};

/// The epoch of all updates. It is as long as an epoch of Tickwire.
const EPOCH: &str = "bench-of-peer";
/// How long a publisher waits for a server that does not respond.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Another server or protocol: `nats=ADDRESS,ADDRESS` (WebSocket port and client port), `centrifugo=ADDRESS`, `socketio=ADDRESS`, or `mqtt=ADDRESS` for any
/// MQTT server, also for Tickwire itself.
#[derive(Debug, Clone)]
pub struct Peer(pub(crate) Arc<dyn ServerAdapter>);

impl FromStr for Peer {
    type Err = BenchError;

    fn from_str(text: &str) -> Result<Self, BenchError> {
        let wrong = || {
            BenchError::Option(format!(
                "{text:?} is not a server; expected nats=WEBSOCKET,CLIENTS, centrifugo=ADDRESS, socketio=ADDRESS or mqtt=ADDRESS, \
                 for example nats=127.0.0.1:4280,127.0.0.1:4222"
            ))
        };
        let address = |text: &str| text.parse::<SocketAddr>().map_err(|_| wrong());
        let (kind, addresses) = text.split_once('=').ok_or_else(wrong)?;
        Ok(Self(match kind {
            "nats" => {
                let (socket, clients) = addresses.split_once(',').ok_or_else(wrong)?;
                Arc::new(Nats { socket: address(socket)?, clients: address(clients)? })
            }
            "centrifugo" => Arc::new(Centrifugo { socket: address(addresses)? }),
            "mqtt" => Arc::new(Mqtt { address: address(addresses)? }),
            "socketio" => Arc::new(SocketIo { socket: address(addresses)? }),
            _ => return Err(wrong()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_has_a_kind_and_its_addresses() {
        let peer: Peer = "nats=127.0.0.1:1,127.0.0.1:2".parse().unwrap();
        assert_eq!(peer.0.address().port(), 1);
        for right in ["centrifugo=127.0.0.1:1", "socketio=[::1]:1", "mqtt=127.0.0.1:1"] {
            assert!(right.parse::<Peer>().is_ok(), "{right}");
        }
        for wrong in
            ["", "nats", "nats=127.0.0.1:1", "nats=127.0.0.1,127.0.0.1:2", "other=127.0.0.1:1", "socketio=host"]
        {
            assert!(wrong.parse::<Peer>().unwrap_err().to_string().contains("is not a server"), "{wrong}");
        }
    }
}
