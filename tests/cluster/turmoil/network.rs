//! Implements the mesh's network with turmoil's sockets.
//!
//! Turmoil's TCP keeps packets in order and reports closed connections, but it does not retransmit. A lost packet stops its connection for
//! good, and the nodes have to detect that by missing heartbeats.

use std::{future::pending, io, net::SocketAddr};

use tickwire_cluster::{Datagrams, Duplex, Listener, Network};
use tokio::time::Instant;
use turmoil::net::{TcpListener, TcpStream, UdpSocket};

/// The simulated network of the current turmoil host.
#[derive(Debug)]
pub(crate) struct SimulatedNetwork;

#[tonic::async_trait]
impl Network for SimulatedNetwork {
    /// Turmoil also reports a refused connection if the first packet was lost. A node would take that as evidence that its peer is gone, so
    /// these cases are filtered out: a packet lost on its way out is reported before any time has passed, and one lost later is reported
    /// once but not a second time.
    async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Duplex>> {
        let mut is_refused = false;
        loop {
            let called = Instant::now();
            match TcpStream::connect(to).await {
                Ok(stream) => return Ok(Box::new(stream)),
                Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => return Err(error),
                Err(_) if called.elapsed().is_zero() => return pending().await,
                Err(error) if is_refused => return Err(error),
                Err(_) => is_refused = true,
            }
        }
    }

    async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(SimulatedListener(TcpListener::bind(at).await?)))
    }

    async fn bind(&self, at: SocketAddr) -> io::Result<Box<dyn Datagrams>> {
        Ok(Box::new(SimulatedDatagrams(UdpSocket::bind(at).await?)))
    }
}

struct SimulatedListener(TcpListener);

#[tonic::async_trait]
impl Listener for SimulatedListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&self) -> io::Result<(Box<dyn Duplex>, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Box::new(stream), from))
    }
}

struct SimulatedDatagrams(UdpSocket);

#[tonic::async_trait]
impl Datagrams for SimulatedDatagrams {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.0.send_to(datagram, to).await
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }
}
