//! What operators can ask about the sockets and topics of a node.

use std::net::SocketAddr;

pub use tickwire_workers::survey::{
    SocketMemory, SocketNumber, SocketOrder, SocketQuery, TopicOrder, TopicQuery, TopicReport, UserOrder, UserQuery,
    UserReport,
};

use crate::{serializer::WireFormat, worker::Workers};

/// A socket and its client.
pub type SocketReport = tickwire_workers::survey::SocketReport<ClientReport>;

/// A socket that was closed.
pub type ClosedSocket = tickwire_workers::survey::ClosedSocket<ClientReport>;

/// The client of a socket, without its parameters, because one of them may be a token.
#[derive(Debug, Clone)]
pub struct ClientReport {
    /// Its address.
    pub peer: SocketAddr,
    /// The user that it has authenticated as.
    pub user: Option<String>,
    /// The identifier for disconnecting it.
    pub id: Option<String>,
    /// The version of its protocol.
    pub format: WireFormat,
    /// How it is connected: `websocket`, `websocket over TLS` or `longpoll`.
    pub transport: &'static str,
}

impl ClientReport {
    /// `None` for clients of other protocols.
    fn new(client: tickwire_workers::survey::ClientReport) -> Option<Self> {
        let tickwire_workers::survey::ClientReport { peer, user, id, protocol, transport } = client;
        let format = WireFormat::ALL.into_iter().find(|format| format.protocol() == protocol)?;
        let transport = match transport {
            "tcp" => "websocket",
            "tls" => "websocket over TLS",
            other => other,
        };
        Some(Self { peer, user, id, format, transport })
    }
}

impl Workers {
    /// The last 1,000 sockets that were closed, the newest first.
    #[must_use]
    pub fn closed_sockets(&self) -> Vec<ClosedSocket> {
        self.pool().closed_sockets().into_iter().filter_map(|socket| socket.with_client(ClientReport::new)).collect()
    }

    /// Closes a socket with 1001 `disconnected`. Returns whether its worker exists.
    pub fn disconnect(&self, socket: SocketNumber) -> bool {
        self.pool().disconnect(socket)
    }

    /// The users that come first in the order of the query. Sockets without a user are left out.
    pub async fn users(&self, query: UserQuery) -> Vec<UserReport> {
        self.pool().users(query).await
    }

    /// The memory of all sockets.
    pub async fn memory(&self) -> SocketMemory {
        self.pool().memory().await
    }

    /// The sockets that come first in the order of the query, without those of other protocols. Workers look at some sockets in each of their
    /// turns, so that this delays nothing.
    pub async fn sockets(&self, query: SocketQuery) -> Vec<SocketReport> {
        let sockets = self.pool().sockets(query).await;
        sockets.into_iter().filter_map(|socket| socket.with_client(ClientReport::new)).collect()
    }

    /// The topics that come first in the order of the query.
    pub async fn topics(&self, query: TopicQuery) -> Vec<TopicReport> {
        self.pool().topics(query).await
    }
}
