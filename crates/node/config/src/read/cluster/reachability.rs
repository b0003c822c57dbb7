//! Finds addresses at which the other nodes cannot reach this one.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use tickwire_cluster::DiscoveryConfig;

use super::Section;
use crate::{interfaces, sections::ClusterConfig, values::Setting as _};

/// Where the other nodes are, according to `cluster.discovery`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peers {
    OnThisMachine,
    /// Names that could also belong to this machine.
    Named,
    OnOtherMachines,
}

/// Reports an address that other nodes cannot reach. If a proxy or a translation of addresses could make it reachable, this is only a warning.
pub(super) fn check(s: &Section<'_>, config: &ClusterConfig, mesh: SocketAddr) {
    let Some(discovery) = &config.discovery else { return };
    let advertised = config.advertise.unwrap_or(mesh);
    if !accepts(mesh, advertised.ip()) {
        let (seen, listening) = (family(advertised), family(mesh));
        let message = format!(
            "{} is an {seen} address, but listen.mesh {} accepts only {listening}, so other nodes cannot connect. Set listen.mesh to \"[::]:{}\", or \
             advertise an {listening} address",
            advertised.to_toml(),
            mesh.to_toml(),
            mesh.port()
        );
        if interfaces::addresses(advertised.is_ipv4()).contains(&advertised.ip()) {
            s.defect("advertise", message);
        } else {
            s.warn("advertise", message);
        }
    } else if advertised.ip().is_loopback() {
        let seen = match config.advertise {
            Some(address) => format!("{} is", address.to_toml()),
            None => format!("is not set, and listen.mesh {} is", mesh.to_toml()),
        };
        let message = format!(
            "{seen} an address of this machine only, so nodes on other machines cannot connect. Set listen.mesh to \"0.0.0.0:{}\", and \
             cluster.advertise to an address that they can reach",
            mesh.port()
        );
        match peers(discovery, |ip| interfaces::addresses(ip.is_ipv4()).contains(&ip)) {
            Peers::OnThisMachine => {}
            Peers::Named => s.warn("advertise", message),
            Peers::OnOtherMachines => s.defect("advertise", message),
        }
    }
}

/// Whether a listener accepts connections to an address. `[::]` accepts both families.
fn accepts(listener: SocketAddr, address: IpAddr) -> bool {
    listener.is_ipv4() == address.is_ipv4() || listener.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
}

fn family(address: SocketAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn peers(discovery: &DiscoveryConfig, is_custom: impl Fn(IpAddr) -> bool) -> Peers {
    let peer = |name: &str| {
        let host = name.rsplit_once(':').map_or(name, |(host, _)| host);
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() || is_custom(ip) => Peers::OnThisMachine,
            Ok(_) => Peers::OnOtherMachines,
            Err(_) if host == "localhost" || host.ends_with(".localhost") => Peers::OnThisMachine,
            Err(_) => Peers::Named,
        }
    };
    match discovery {
        DiscoveryConfig::Kubernetes { .. } => Peers::OnOtherMachines,
        DiscoveryConfig::Dns { name } | DiscoveryConfig::DnsSrv { name } => peer(name),
        DiscoveryConfig::Static { seeds } => {
            let found: Vec<_> = seeds.iter().map(|seed| peer(seed)).collect();
            let has = |kind| found.contains(&kind);
            let order = [Peers::OnOtherMachines, Peers::Named];
            order.into_iter().find(|kind| has(*kind)).unwrap_or(Peers::OnThisMachine)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unspecified_ipv6_address_accepts_both_families() {
        for (listener, address, expected) in [
            ("0.0.0.0:4100", "fd00::1", false),
            ("10.0.0.5:4100", "fd00::1", false),
            ("[fd00::1]:4100", "10.0.0.5", false),
            ("[::]:4100", "10.0.0.5", true),
            ("[::]:4100", "fd00::1", true),
            ("0.0.0.0:4100", "10.0.0.5", true),
        ] {
            assert_eq!(accepts(listener.parse().unwrap(), address.parse().unwrap()), expected, "{listener} {address}");
        }
    }

    #[test]
    fn peers_are_located_by_their_addresses() {
        let own: IpAddr = "10.0.0.7".parse().unwrap();
        for (seeds, expected) in [
            (&["127.0.0.1:1", "localhost:2", "[::1]:3", "10.0.0.7:4"][..], Peers::OnThisMachine),
            (&["127.0.0.1:1", "tickwire-2:4100"], Peers::Named),
            (&["tickwire-2:4100", "10.0.0.5:4100"], Peers::OnOtherMachines),
            (&["[fd00::1]:4100"], Peers::OnOtherMachines),
            (&[], Peers::OnThisMachine),
        ] {
            let seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
            assert_eq!(peers(&DiscoveryConfig::Static { seeds }, |ip| ip == own), expected);
        }
    }
}
