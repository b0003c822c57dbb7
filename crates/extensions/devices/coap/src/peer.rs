//! The other end of an exchange.

use std::net::SocketAddr;

/// How the messages of a client travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Transport {
    /// Datagrams. Anybody can send them with any address.
    Udp,
    /// Datagrams after a DTLS handshake.
    Dtls,
    /// A TCP connection.
    Tcp,
    /// A TLS connection.
    Tls,
}

/// An endpoint of a client: a UDP address, or one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Peer {
    /// The address of the client.
    pub address: SocketAddr,
    /// How its messages travel.
    pub transport: Transport,
    /// The number of the connection. 0 with UDP.
    pub link: u32,
    /// Identifies the local address to which the client sends its datagrams. Responses must come from that address.
    pub local: u8,
}

impl Transport {
    /// Whether the transport repeats and orders messages. They have no type and no message id then.
    #[must_use]
    pub fn is_reliable(self) -> bool {
        matches!(self, Self::Tcp | Self::Tls)
    }

    /// Whether others cannot read the messages.
    #[must_use]
    pub fn is_secure(self) -> bool {
        matches!(self, Self::Dtls | Self::Tls)
    }

    /// The name for operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Dtls => "dtls",
            Self::Tcp => "tcp",
            Self::Tls => "tls",
        }
    }
}
