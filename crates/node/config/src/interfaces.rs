//! Finds the addresses of this machine.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// The addresses at which other machines may reach this one: either all IPv4 addresses, or the global IPv6 addresses. Empty on systems other than
/// Linux, which do not list them in files.
pub(super) fn addresses(ipv4: bool) -> Vec<IpAddr> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    if ipv4 { parse_fib_trie(&read("/proc/net/fib_trie")) } else { parse_if_inet6(&read("/proc/net/if_inet6")) }
}

/// In the routing tree, the line after each local address is `/32 host LOCAL`.
fn parse_fib_trie(tree: &str) -> Vec<IpAddr> {
    let mut found: Vec<_> = tree
        .lines()
        .zip(tree.lines().skip(1))
        .filter(|(_, next)| next.contains("/32 host LOCAL"))
        .filter_map(|(line, _)| line.trim().strip_prefix("|-- ")?.parse::<Ipv4Addr>().ok())
        .filter(|address| !address.is_loopback())
        .map(IpAddr::V4)
        .collect();
    // The file contains one tree for each routing table, so addresses are repeated.
    found.sort_unstable();
    found.dedup();
    found
}

/// Each line has the address as 32 hexadecimal digits, the interface number, the prefix length, the scope (0 is global), flags and the interface
/// name.
fn parse_if_inet6(table: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut fields = line.split_whitespace();
        let address = u128::from_str_radix(fields.next()?, 16).ok()?;
        (fields.nth(2)? == "00").then_some(IpAddr::V6(Ipv6Addr::from(address)))
    };
    table.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_and_loopback_are_not_own_addresses() {
        let tree = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        /0 universe UNICAST\n     +-- 10.1.0.0/16 2 0 2\n        |-- 10.1.0.0\n           \
                    /16 link UNICAST\n        |-- 10.1.0.7\n           /32 host LOCAL\n     |-- 127.0.0.1\n        /32 host LOCAL\nLocal:\n  |-- 10.1.0.7\n     \
                    /32 host LOCAL\n";
        assert_eq!(parse_fib_trie(tree), ["10.1.0.7".parse::<IpAddr>().unwrap()]);
        let table = "00000000000000000000000000000001 01 80 10 80       lo\nfe800000000000000000000000000001 02 40 20 80     eth0\n\
                     fd000000000000000000000000000007 02 40 00 80     eth0\n";
        assert_eq!(parse_if_inet6(table), ["fd00::7".parse::<IpAddr>().unwrap()]);
        assert!(parse_fib_trie("").is_empty() && parse_if_inet6("x\n").is_empty());
    }
}
