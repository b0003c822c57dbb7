//! The connection of a socket, as the worker reads and writes it.

use std::{
    any::Any,
    io::{self, IoSlice, Read, Write},
    net::Shutdown,
    time::Instant,
};

use mio::{Interest, Registry, Token, net::TcpStream};

use crate::tls::TlsLink;

/// Replaces the connection of a client that has none of its own, such as one that asks for its messages with separate requests. Its client's
/// messages reach the [`Protocol`](crate::Protocol) as commands.
pub trait CustomLink: Any + Send {
    /// Takes whole frames.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if it accepts no data now. [`Worker::write_soon`](crate::Worker::write_soon) must follow when it does.
    fn write(&mut self, frames: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Ends a write of all available data. Returns whether the link is known to accept no more data, so that further writes are useless.
    fn finish_write(&mut self) -> bool;

    /// The time at which the client must be considered gone if it does nothing until then.
    fn idle_at(&mut self, now: Instant) -> Instant;

    /// The name of the transport for operators.
    fn name(&self) -> &'static str;
}

/// The connection to a client.
pub(crate) enum Link {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A TLS connection.
    Tls(Box<TlsLink>),
    /// Anything else.
    Custom(Box<dyn CustomLink>),
}

impl Link {
    /// Registers the connection with the worker's poll.
    ///
    /// # Errors
    /// If the connection cannot be polled.
    pub(crate) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        match self {
            Self::Custom(_) => Ok(()),
            Self::Tcp(stream) => registry.register(stream, token, Interest::READABLE | Interest::WRITABLE),
            Self::Tls(link) => registry.register(link.stream(), token, Interest::READABLE | Interest::WRITABLE),
        }
    }

    /// Removes the connection from the poll. Errors do not matter, because the connection is closed anyway.
    pub(crate) fn deregister(&mut self, registry: &Registry) {
        let _ = match self {
            Self::Tcp(stream) => registry.deregister(stream),
            Self::Tls(link) => registry.deregister(link.stream()),
            Self::Custom(_) => Ok(()),
        };
    }

    /// Sets the size of the kernel's send buffer.
    pub(crate) fn set_send_buffer(&self, bytes: usize) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => socket2::SockRef::from(stream).set_send_buffer_size(bytes),
            Self::Tls(link) => socket2::SockRef::from(link.socket()).set_send_buffer_size(bytes),
            Self::Custom(_) => Ok(()),
        }
    }

    /// Ends a write of all available data. Returns whether the link is known to accept no more data, so that further writes are useless.
    pub(crate) fn finish_write(&mut self) -> bool {
        match self {
            Self::Tcp(_) | Self::Tls(_) => false,
            Self::Custom(link) => link.finish_write(),
        }
    }

    /// The custom link, if this is one.
    pub(crate) fn as_custom(&mut self) -> Option<&mut dyn CustomLink> {
        match self {
            Self::Tcp(_) | Self::Tls(_) => None,
            Self::Custom(link) => Some(&mut **link),
        }
    }

    /// The name of the transport for operators.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Tcp(_) => "tcp",
            Self::Tls(_) => "tls",
            Self::Custom(link) => link.name(),
        }
    }

    pub(crate) fn is_custom(&self) -> bool {
        matches!(self, Self::Custom(_))
    }

    /// Whether there may be data to read that the poll does not report.
    pub(crate) fn has_more(&self) -> bool {
        matches!(self, Self::Tls(link) if link.has_more())
    }

    /// Whether the link has buffered data that the outbox does not contain any more.
    pub(crate) fn wants_write(&self) -> bool {
        matches!(self, Self::Tls(link) if link.wants_write())
    }

    /// Whether the kernel has accepted buffered data since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        match self {
            Self::Tls(link) => link.take_progress(),
            Self::Tcp(_) | Self::Custom(_) => false,
        }
    }

    /// Closes the sending side. If this fails, the connection is lost, and the next read reports that.
    pub(crate) fn finish(&mut self) {
        let _ = match self {
            Self::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Self::Tls(link) => link.finish(),
            Self::Custom(_) => Ok(()),
        };
    }
}

impl Read for Link {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.read(into),
            Self::Tls(link) => link.read(into),
            // Messages from its client arrive as commands.
            Self::Custom(_) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl Write for Link {
    /// A single buffer is written with `send`, which is cheaper for the kernel than `writev`.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.write(bytes),
            Self::Tls(link) => link.write(bytes),
            Self::Custom(link) => link.write(&[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, frames: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.write_vectored(frames),
            Self::Tls(link) => link.write_vectored(frames),
            Self::Custom(link) => link.write(frames),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.flush(),
            Self::Tls(link) => link.flush(),
            Self::Custom(_) => Ok(()),
        }
    }
}
