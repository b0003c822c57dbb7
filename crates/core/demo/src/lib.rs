//! The demo endpoint: channels that can produce every behaviour of the protocol. Conformance suites use it, and it shows how a client
//! reacts. The crate's `README.md` lists its topics and events.
//!
//! [`routes`] adds its topics to a router, and [`connect`] accepts or refuses connections. The demo uses only the public API of
//! `tickwire-channels` and `tickwire-presence`, and is their largest example. It has [`Kind`](tickwire_channels::Kind)s that accept, refuse
//! or crash, and channels that reply at once or later, in JSON or in bytes, and that end in every possible way.
//!
//! It has no access control: all clients may do everything on its topics.
//!
//! ```
//! use tickwire_channels::Router;
//!
//! # use std::sync::Arc;
//! # use tickwire_presence::{Presence, PresenceConfig};
//! # use tickwire_pubsub::{LoneNode, NodeId, PubSub};
//! # let node = Arc::new(LoneNode::new(NodeId::new("a", 1)));
//! # let presence = Presence::new(node.clone(), node.clone(), PubSub::new(node), PresenceConfig::default());
//! let router = tickwire_demo::routes(Router::new(), &presence, |_socket| None);
//! assert!(router.find("room:anything").is_some() && router.find("lobby").is_some());
//! assert!(router.find("lobby:2").is_none());
//! ```

mod playground;
mod realtime;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tickwire_channels::{Context, Payload, Router, SocketInfo, Status, channel::reason_payload, handshake::Params};

use tickwire_presence::Presence;

use self::{playground::Playground, realtime::Realtime};

/// Returns the token of a socket, which each application stores in its own way. The demo shows it only to the client of that socket.
pub type TokenOf = fn(&SocketInfo) -> Option<&str>;

/// Adds the topics of the demo endpoint to a router, after the existing ones.
#[must_use]
pub fn routes(router: Router, presence: &Presence, token_of: TokenOf) -> Router {
    let playground = Arc::new(Playground { presence: presence.clone(), token_of });
    PATTERNS.into_iter().fold(router, |router, pattern| {
        let route = pattern.parse().expect("the patterns are constants that a test parses");
        match pattern.starts_with("realtime:") {
            true => router.route(route, Arc::new(Realtime { presence: presence.clone() })),
            false => router.route(route, Arc::clone(&playground) as Arc<dyn tickwire_channels::Kind>),
        }
    })
}

/// The patterns of the topics that [`routes`] adds.
pub const PATTERNS: [&str; 3] = ["room:*", "lobby", "realtime:*"];

/// Whether a connection is accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Connect {
    /// Accept the connection.
    Accept {
        /// The id of the socket, by which it can be disconnected.
        id: Option<String>,
    },
    /// Refuse the connection with status 403.
    Refuse,
}

/// Accepts or refuses a connection by its parameters. `reject=error` and `reject=reason` refuse it. `socket_id=X` sets the id
/// `users_socket:X`.
#[must_use]
pub fn connect(params: &Params) -> Connect {
    match params.get("reject") {
        Some("error" | "reason") => Connect::Refuse,
        _ => Connect::Accept { id: params.get("socket_id").map(|id| format!("users_socket:{id}")) },
    }
}

fn json(value: &Value) -> Payload {
    Payload::Json(Bytes::from(value.to_string()))
}

/// Replies with an error.
fn refuse(context: &mut Context<'_>, reason: &str) {
    context.reply(Status::Error, reason_payload(reason));
}

/// Parses a JSON payload. Returns `None` if it does not match `T`.
fn parse<T: serde::de::DeserializeOwned>(payload: &Payload) -> Option<T> {
    match payload {
        Payload::Json(text) => serde_json::from_slice(text).ok(),
        Payload::Binary(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use tickwire_presence::PresenceConfig;
    use tickwire_pubsub::{LoneNode, NodeId, PubSub};

    use super::*;

    #[test]
    fn only_demo_topics_are_routed() {
        let node = Arc::new(LoneNode::new(NodeId::new("a", 1)));
        let presence = Presence::new(node.clone(), node.clone(), PubSub::new(node), PresenceConfig::default());
        let router = routes(Router::new(), &presence, |_| None);
        for topic in ["room:", "room:a:b", "lobby", "realtime:x"] {
            assert!(router.find(topic).is_some(), "{topic}");
        }
        for topic in ["room", "Room:a", "lobby2", "ticker:EURUSD", "nosuch:a", "phoenix", ""] {
            assert!(router.find(topic).is_none(), "{topic}");
        }
    }

    #[test]
    fn parameters_refuse_a_connection_or_set_its_id() {
        let decide = |query: &str| connect(&Params::parse(query).unwrap());
        let accept = |id: Option<&str>| Connect::Accept { id: id.map(str::to_owned) };
        assert_eq!(decide("vsn=2.0.0&token=x"), accept(None));
        assert_eq!(decide("socket_id=42"), accept(Some("users_socket:42")));
        assert_eq!(decide("socket_id=%C3%A9+x&reject=no"), accept(Some("users_socket:é x")));
        assert_eq!(decide("reject=error"), Connect::Refuse);
        assert_eq!(decide("socket_id=1&reject=reason"), Connect::Refuse);
    }
}
