//! The address of a client behind any number of trusted proxies.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use http::{HeaderMap, HeaderName};
use tickwire_config::network::Network;

/// The proxies whose forwarding header is trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TrustedProxies {
    networks: Vec<Network>,
    /// The header to which each proxy appends the address of its caller, such as `X-Forwarded-For`.
    header: HeaderName,
}

/// The client according to the connection and its forwarding header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForwardedFor {
    /// The connection does not come from a trusted proxy, so its peer is the client.
    Direct,
    /// A trusted proxy names this client.
    Client(SocketAddr),
    /// A trusted proxy names no client, as in its own health checks.
    Unnamed,
    /// A trusted proxy sent a header that does not end in an address.
    Malformed,
}

/// The client of a request that came from a proxy in `10.0.0.0/8` or `fd00::/16` with these headers, if they name one.
#[cfg(feature = "testing")]
pub fn forwarded_for(values: &[&[u8]]) -> Option<SocketAddr> {
    let name = HeaderName::from_static("x-forwarded-for");
    let networks = ["10.0.0.0/8", "fd00::/16"].iter().filter_map(|text| text.parse().ok()).collect();
    let mut headers = HeaderMap::new();
    for value in values.iter().filter_map(|value| http::HeaderValue::from_bytes(value).ok()) {
        headers.append(name.clone(), value);
    }
    match TrustedProxies::new(networks, name).client(SocketAddr::from(([10, 0, 0, 1], 443)), &headers) {
        ForwardedFor::Client(address) => Some(address),
        ForwardedFor::Direct | ForwardedFor::Unnamed | ForwardedFor::Malformed => None,
    }
}

impl TrustedProxies {
    pub(crate) fn new(networks: Vec<Network>, header: HeaderName) -> Self {
        Self { networks, header }
    }

    /// Whether an address belongs to a trusted proxy.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.networks.iter().any(|network| network.contains(&address))
    }

    /// The client of a request that came over a connection from `peer`. Each proxy appends the address of its caller,
    /// so the last address that is not a trusted proxy is the client. Everything before it was written by the client
    /// and cannot be trusted.
    pub(crate) fn client(&self, peer: SocketAddr, headers: &HeaderMap) -> ForwardedFor {
        if !self.contains(peer.ip()) {
            return ForwardedFor::Direct;
        }
        let mut nearest = ForwardedFor::Unnamed;
        for value in headers.get_all(&self.header).iter().rev() {
            for hop in value.as_bytes().rsplit(|byte| *byte == b',') {
                match std::str::from_utf8(hop).ok().and_then(|hop| hop_address(hop.trim())) {
                    None => return ForwardedFor::Malformed,
                    Some(address) if !self.contains(address.ip()) => return ForwardedFor::Client(address),
                    // If all addresses are trusted proxies, the farthest one is the client.
                    Some(address) => nearest = ForwardedFor::Client(address),
                }
            }
        }
        nearest
    }
}

/// An address with or without a port, because proxies write both forms.
fn hop_address(text: &str) -> Option<SocketAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 0)).or_else(|_| text.parse::<SocketAddr>());
    address.ok().map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()))
}

/// The unit that limits by address count: an IPv4 address, or the /64 of an IPv6 address, because a client can use any
/// address of its /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct AddressKey(IpAddr);

impl From<IpAddr> for AddressKey {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V4(address) => IpAddr::V4(address),
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies() -> TrustedProxies {
        let networks = ["10.0.0.0/8", "fd00::/16", "192.168.1.7"].map(|text| text.parse().unwrap());
        TrustedProxies::new(networks.to_vec(), HeaderName::from_static("x-forwarded-for"))
    }

    fn read(peer: &str, values: &[&[u8]]) -> ForwardedFor {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append("x-forwarded-for", http::HeaderValue::from_bytes(value).unwrap());
        }
        proxies().client(peer.parse().unwrap(), &headers)
    }

    fn client(text: &str) -> ForwardedFor {
        ForwardedFor::Client(text.parse().unwrap())
    }

    #[test]
    fn last_untrusted_hop_is_the_client() {
        for (values, expected) in [
            (&[b"203.0.113.9".as_slice()][..], "203.0.113.9:0"),
            (&[b"1.1.1.1, 203.0.113.9"], "203.0.113.9:0"),
            (&[b"1.1.1.1, 203.0.113.9, 10.1.2.3,fd00::5"], "203.0.113.9:0"),
            (&[b"1.1.1.1", b"203.0.113.9", b"10.1.2.3"], "203.0.113.9:0"),
            (&[b"203.0.113.9:443"], "203.0.113.9:443"),
            (&[b"2001:db8::1"], "[2001:db8::1]:0"),
            (&[b"[2001:db8::1]"], "[2001:db8::1]:0"),
            (&[b"[2001:db8::1]:8080"], "[2001:db8::1]:8080"),
            (&[b"::ffff:203.0.113.9"], "203.0.113.9:0"),
            // The client may have written anything in front.
            (&[b"<script>, 203.0.113.9"], "203.0.113.9:0"),
            // A health check from the internal network.
            (&[b"10.9.9.9, 10.1.1.1"], "10.9.9.9:0"),
        ] {
            assert_eq!(read("10.0.0.1:5", values), client(expected));
        }
    }

    #[test]
    fn header_of_untrusted_peer_is_ignored() {
        assert_eq!(read("203.0.113.1:5", &[b"1.1.1.1"]), ForwardedFor::Direct);
        assert_eq!(read("192.168.1.8:5", &[b"1.1.1.1"]), ForwardedFor::Direct);
        assert_eq!(read("192.168.1.7:5", &[b"1.1.1.1"]), client("1.1.1.1:0"));
        assert_eq!(read("[::ffff:10.0.0.1]:5", &[b"1.1.1.1"]), client("1.1.1.1:0"));
        assert_eq!(read("10.0.0.1:5", &[]), ForwardedFor::Unnamed);
    }

    #[test]
    fn header_that_does_not_end_in_an_address_is_malformed() {
        for value in
            ["", "unknown", "1.1.1.1,", "1.1.1", "\"1.1.1.1\"", "for=1.1.1.1", "1.1.1.1 2.2.2.2", "[::1", "1.1.1.1:x"]
        {
            assert_eq!(read("10.0.0.1:5", &[value.as_bytes()]), ForwardedFor::Malformed, "{value:?}");
        }
        assert_eq!(read("10.0.0.1:5", &[b"\xff\xfe"]), ForwardedFor::Malformed);
    }

    #[test]
    fn ipv6_clients_are_limited_by_their_64_prefix() {
        let key = |text: &str| AddressKey::from(text.parse::<IpAddr>().unwrap());
        assert_eq!(key("2001:db8:1:2::1"), key("2001:db8:1:2:ffff::9"));
        assert_ne!(key("2001:db8:1:2::1"), key("2001:db8:1:3::1"));
        assert_ne!(key("203.0.113.9"), key("203.0.113.8"));
        assert_eq!(key("203.0.113.9"), key("::ffff:203.0.113.9"));
    }
}
