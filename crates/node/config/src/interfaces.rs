//! Finds the addresses of this machine.

use std::net::IpAddr;

/// The IPv4 or the IPv6 addresses at which other machines may reach this one. Link-local ones are left out.
pub(super) fn addresses(ipv4: bool) -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let reachable = interfaces.iter().filter(|interface| !interface.is_loopback() && !interface.is_link_local());

    let mut addresses: Vec<_> = reachable.map(|interface| interface.ip()).filter(|ip| ip.is_ipv4() == ipv4).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}
