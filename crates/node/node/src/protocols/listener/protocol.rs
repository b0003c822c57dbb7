//! Ports that do not speak HTTP. The listener handles their limits, PROXY headers and TLS, and then passes each
//! connection on.

use std::{fmt, io, sync::Arc};

use futures_util::future::BoxFuture;
use tickwire_access::admission::Connection;
use tickwire_auth::common_name;
use tickwire_channels::Transport;
use tickwire_workers::{Adopting, Pool};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::Instant,
};
use tokio_rustls::server::TlsStream;

use super::rewind::RewindStream;

/// Serves the connections of a port.
pub trait PortProtocol: Send + Sync + fmt::Debug {
    /// Serves a connection, which counts for the limits until `connection` is dropped. The client's first message is
    /// due at `until`.
    fn serve(&self, stream: AcceptedStream, connection: Connection, until: Instant) -> BoxFuture<'_, ()>;

    /// Whether connections may begin with a header of the PROXY protocol.
    fn has_proxy_protocol(&self) -> bool;

    /// The workers that own the connections, if clients always speak first. Only such a protocol needs the two methods
    /// below.
    fn workers(&self) -> Option<&Pool> {
        None
    }

    /// Takes a connection without TLS straight from the accept loop, which saves a task when many clients reconnect.
    fn take_over(
        self: Arc<Self>,
        stream: mio::net::TcpStream,
        _read: &[u8],
        _connection: &Connection,
        _adopting: &mut Adopting<'_>,
    ) -> Takeover {
        Takeover::Declined(stream)
    }

    /// Tells a client that there are too many connections.
    fn refuse(&self, _stream: AcceptedStream) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { Ok(()) })
    }
}

/// The result of [`PortProtocol::take_over`].
pub enum Takeover {
    /// A worker has the connection.
    Done,
    /// The login must continue in a task.
    Later(BoxFuture<'static, ()>),
    /// The first message is not complete.
    Declined(mio::net::TcpStream),
}

/// A connection with or without TLS.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// A connection after its PROXY header and its TLS handshake.
pub enum AcceptedStream {
    /// With the bytes that have been read from it already.
    Plain(TcpStream, Vec<u8>),
    Tls(Box<TlsStream<TcpStream>>),
}

impl AcceptedStream {
    /// The name in the client's certificate.
    pub fn certificate(&self) -> Option<String> {
        let Self::Tls(stream) = self else { return None };
        common_name(stream.get_ref().1.peer_certificates()?.first()?)
    }

    /// The connection from its first byte.
    pub async fn into_bytes(self) -> Box<dyn ByteStream> {
        match self {
            Self::Plain(stream, read) => Box::new(RewindStream::of_tcp(read.into(), stream).await),
            Self::Tls(stream) => stream,
        }
    }

    /// Takes out the bytes that have been read, and lends the rest of the connection.
    pub fn take_read(&mut self) -> (Vec<u8>, &mut dyn ByteStream) {
        match self {
            Self::Plain(stream, read) => (std::mem::take(read), stream),
            Self::Tls(stream) => (Vec::new(), stream),
        }
    }

    /// The connection for a worker. Call [`take_read`](Self::take_read) first.
    pub fn into_transport(self) -> io::Result<Transport> {
        match self {
            Self::Plain(stream, _) => stream.into_std().map(Transport::Tcp),
            Self::Tls(stream) => {
                let (stream, session) = stream.into_inner();
                stream.into_std().map(|stream| Transport::Tls(stream, Box::new(session)))
            }
        }
    }
}
