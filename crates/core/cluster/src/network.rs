//! Opens the sockets of a mesh. A simulation can replace the network of the operating system.

use std::{
    fmt::Debug,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use async_trait::async_trait;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream, UdpSocket},
};

/// Opens the sockets of a mesh.
#[async_trait]
pub trait Network: Debug + Send + Sync {
    /// Connects to another node. The error [`ConnectionRefused`](io::ErrorKind::ConnectionRefused) means that no process listens on the
    /// port. The mesh takes it as evidence that the node is gone.
    async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Duplex>>;

    /// Listens for connections. Port 0 selects any free port.
    async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Binds a socket for datagrams.
    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>>;

    /// Whether a network interface of this machine has the address. A simulated machine has only the address that it uses.
    fn is_local(&self, _address: IpAddr) -> bool {
        false
    }
}

/// A connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Accepts connections.
#[async_trait]
pub trait Listener: Send + Sync {
    /// The bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Waits for the next connection, and returns it with the peer's address. Safe to cancel.
    async fn accept(&self) -> io::Result<(Box<dyn Duplex>, SocketAddr)>;
}

/// Sends and receives datagrams.
#[async_trait]
pub trait Datagrams: Send + Sync {
    /// The bound address.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends a datagram.
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize>;

    /// Waits for the next datagram, and returns its length and its sender. Safe to cancel.
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
}

/// The network of the operating system.
#[derive(Debug)]
pub(crate) struct SystemNetwork;

#[async_trait]
impl Network for SystemNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Duplex>> {
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(TcpListener::bind(at).await?))
    }

    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(UdpSocket::bind(at).await?))
    }

    /// Asks the system from which address it would send to this one. For an address of its own, that is the address itself. Nothing is sent.
    fn is_local(&self, address: IpAddr) -> bool {
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let route = || {
            let socket = std::net::UdpSocket::bind((any, 0))?;
            // The port does not matter, but some systems refuse 0.
            socket.connect((address, 9))?;
            socket.local_addr()
        };
        route().is_ok_and(|from: SocketAddr| from.ip() == address)
    }
}

#[async_trait]
impl Listener for TcpListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    async fn accept(&self) -> io::Result<(Box<dyn Duplex>, SocketAddr)> {
        let (stream, from) = self.accept().await?;
        // This fails if the peer has closed the connection already. The next read reports that.
        let _ = stream.set_nodelay(true);
        Ok((Box::new(stream), from))
    }
}

#[async_trait]
impl Datagrams for UdpSocket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.send_to(datagram, to).await
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (length, from) = self.recv_from(buffer).await?;
        // A dual-stack socket reports IPv4 peers as IPv6 addresses, which differ from the addresses in the membership.
        Ok((length, SocketAddr::new(from.ip().to_canonical(), from.port())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_the_machine_are_local() {
        for (address, is_local) in [("127.0.0.1", true), ("192.0.2.1", false), ("2001:db8::1", false)] {
            assert_eq!(SystemNetwork.is_local(address.parse().unwrap()), is_local, "{address}");
        }
    }
}
