//! The addresses of a node.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// Below the range that operating systems use for outgoing connections, so that no other process takes the port of a node while it restarts.
/// Suites that run at the same time each get a part in `TEST_PORTS`.
static PORTS: LazyLock<Range<u16>> = LazyLock::new(|| {
    let Ok(range) = std::env::var("TEST_PORTS") else { return 10_000..32_000 };
    let (first, end) = range.split_once("..").expect("TEST_PORTS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
});

/// The addresses of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// WebSockets and the HTTP API.
    pub http: SocketAddr,
    /// gRPC.
    pub grpc: SocketAddr,
    /// Health and metrics.
    pub admin: SocketAddr,
    /// Connections between nodes.
    pub mesh: SocketAddr,
    /// The address that its peers use: `mesh`, unless there is a relay in between.
    pub advertised: SocketAddr,
}

impl Place {
    /// Free ports on loopback.
    #[must_use]
    pub fn free() -> Self {
        Self::each(Ipv4Addr::LOCALHOST.into(), [(); 4].map(|()| free_port()))
    }

    /// The default ports, at an IP address that only this node uses.
    #[must_use]
    pub fn alone_at(ip: IpAddr) -> Self {
        Self::each(ip, [4000, 4001, 4040, 4100])
    }

    /// These ports on loopback: HTTP, gRPC, administration, mesh.
    #[must_use]
    pub fn local(ports: [u16; 4]) -> Self {
        Self::each(Ipv4Addr::LOCALHOST.into(), ports)
    }

    /// Whether all ports are free.
    #[must_use]
    pub fn is_free(&self) -> bool {
        [self.http, self.grpc, self.admin, self.mesh].into_iter().all(is_free)
    }

    fn each(ip: IpAddr, ports: [u16; 4]) -> Self {
        let [http, grpc, admin, mesh] = ports.map(|port| SocketAddr::new(ip, port));
        Self { http, grpc, admin, mesh, advertised: mesh }
    }
}

/// A port on loopback that is free for TCP and UDP. Each call returns another one, because the port may not be used at once.
#[must_use]
pub fn free_port() -> u16 {
    static NEXT: LazyLock<AtomicUsize> = LazyLock::new(|| AtomicUsize::new(fastrand::usize(..PORTS.len())));
    let next = || PORTS.start + u16::try_from(NEXT.fetch_add(1, Relaxed) % PORTS.len()).expect("it is a port");
    let mut ports = std::iter::repeat_with(next).take(1_000);
    ports.find(|port| is_free((Ipv4Addr::LOCALHOST, *port).into())).expect("one of 1,000 ports is free")
}

fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}
