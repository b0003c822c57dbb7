//! Explains why a node cannot listen. Its ports are bound one after the other, so the error names only the first one that is taken.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
};

use tickwire_config::Config;
use tickwire_server::BuildError;

use crate::failure::Failure;

/// The addresses on which a node listens, with their settings.
pub(super) struct Ports(Vec<(&'static str, SocketAddr)>);

impl Ports {
    pub(super) fn of(config: &Config) -> Self {
        let listen = &config.listen;
        let mut ports =
            vec![("listen.http", listen.http), ("listen.grpc", listen.grpc), ("listen.admin", listen.admin)];
        if config.cluster.discovery.is_some() {
            ports.push(("listen.mesh", listen.mesh));
        }
        Self(ports)
    }

    /// The error of a node that could not be built. If ports are taken, it lists all of them and the flags that choose others.
    pub(super) fn explain(&self, error: BuildError) -> Failure {
        let taken: Vec<_> = self.0.iter().filter(|(setting, address)| is_taken(setting, *address)).collect();
        if taken.is_empty() || !matches!(error, BuildError::Bind(_) | BuildError::Cluster(_)) {
            return Failure::failed(error);
        }
        let list: Vec<_> = taken.iter().map(|(setting, address)| format!("{setting} {address}")).collect();
        let flags: Vec<_> =
            taken.iter().map(|(setting, address)| format!("--set {setting}={}:0", host(*address))).collect();
        Failure::failed(format!(
            "another process, perhaps another node, uses the address of {}\nstop that process, or choose other ports, for example any free ones: {}",
            list.join(", "),
            flags.join(" ")
        ))
    }
}

/// Whether another process uses the port. Only the nodes of a cluster also use UDP.
fn is_taken(setting: &str, address: SocketAddr) -> bool {
    let is_used = |bound: io::Result<()>| bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let udp = || setting == "listen.mesh" && is_used(UdpSocket::bind(address).map(drop));
    address.port() != 0 && (is_used(TcpListener::bind(address).map(drop)) || udp())
}

fn host(address: SocketAddr) -> String {
    match address {
        SocketAddr::V4(address) => address.ip().to_string(),
        SocketAddr::V6(address) => format!("[{}]", address.ip()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_used_ports_are_taken() {
        let used = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = used.local_addr().unwrap();
        assert!(is_taken("listen.http", address));
        assert!(!is_taken("listen.http", "127.0.0.1:0".parse().unwrap()));
        assert_eq!(host("[::1]:4000".parse().unwrap()), "[::1]");
    }
}
