//! The connections that an HTTP server passes to the workers.

use std::{io, net::TcpStream};

use rustls::ServerConnection;

use crate::{link::Link, tls::TlsLink};

/// A connection after its upgrade.
#[derive(Debug)]
pub enum Transport {
    /// A plain TCP connection.
    Tcp(TcpStream),
    /// A plain TCP connection that is already non-blocking and has `TCP_NODELAY`.
    Prepared(TcpStream),
    /// A TLS connection after its handshake.
    Tls(TcpStream, Box<ServerConnection>),
}

impl From<TcpStream> for Transport {
    fn from(stream: TcpStream) -> Self {
        Self::Tcp(stream)
    }
}

impl Transport {
    /// Prepares the connection for the worker's poll.
    pub(crate) fn into_link(self) -> io::Result<Link> {
        let ready = |stream: TcpStream| {
            stream.set_nonblocking(true).and_then(|()| stream.set_nodelay(true))?;
            Ok::<_, io::Error>(mio::net::TcpStream::from_std(stream))
        };
        Ok(match self {
            Self::Tcp(stream) => Link::Tcp(ready(stream)?),
            Self::Prepared(stream) => Link::Tcp(mio::net::TcpStream::from_std(stream)),
            Self::Tls(stream, session) => Link::Tls(Box::new(TlsLink::new(ready(stream)?, session))),
        })
    }
}
