//! `[listen]`: the addresses of all ports.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{Section, limits};
use crate::{
    ListenConfig,
    custom_listeners::{ListenerAddress, table},
    values::Setting as _,
};

pub(super) fn listen(s: &Section<'_>) -> ListenConfig {
    let mut ports = Ports { s, taken: Vec::new() };
    let listen = ListenConfig {
        http: ports.with_default("http", 4000),
        grpc: ports.with_default("grpc", 4001),
        admin: ports.with_default("admin", 4040),
        mesh: ports.with_default("mesh", 4100),
        mqtt: ports.optional("mqtt"),
        mqtts: ports.optional("mqtts"),
        coap: ports.optional("coap"),
        coaps: ports.optional("coaps"),
        custom: ports.custom(),
        tls: s.section("tls", limits::tls),
    };

    let cure = "needs a certificate; set listen.tls.cert and listen.tls.key";
    if listen.custom.iter().any(|port| port.has_tls) && listen.tls.is_none() {
        s.problem("app_tls", format!("{cure}, or use listen.app without TLS"));
    }
    if listen.mqtts.is_some() && listen.tls.is_none() {
        s.problem("mqtts", format!("{cure}, or use listen.mqtt without TLS"));
    }
    listen
}

/// Reads addresses, and refuses one that an earlier key has.
struct Ports<'a> {
    s: &'a Section<'a>,
    taken: Vec<(String, SocketAddr)>,
}

impl Ports<'_> {
    fn with_default(&mut self, key: &str, port: u16) -> SocketAddr {
        self.take(key, self.s.value(key, SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)))
    }

    fn optional(&mut self, key: &str) -> Option<SocketAddr> {
        self.s.option(key).map(|address| self.take(key, address))
    }

    fn take(&mut self, key: &str, address: SocketAddr) -> SocketAddr {
        let s = self.s;
        if let Some(other) = self.key_of(address) {
            // Report the address that the user has set. The other one is a default.
            let (at, of) = if s.has(key) { (key, other) } else { (other, key) };
            let message = format!("{} is also the address of {}; give each its own port", address.to_toml(), s.key(of));
            s.problem(at, message);
        }
        self.taken.push((key.to_owned(), address));
        address
    }

    /// The custom listeners. Those without TLS come first.
    fn custom(&mut self) -> Vec<ListenerAddress> {
        let s = self.s;
        let mut ports = Vec::new();
        for has_tls in [false, true] {
            let key = table(has_tls);
            for (name, text) in s.string_map(key) {
                let Ok(address) = text.parse() else {
                    s.problem(key, format!("{name} = {text:?} is not an address:port, for example \"0.0.0.0:7000\""));
                    continue;
                };
                if let Some(other) = self.key_of(address).map(|other| s.key(other)) {
                    s.problem(key, format!("{name} = {text:?} is also the address of {other}; give each its own port"));
                }
                self.taken.push((format!("{key}.{name}"), address));
                ports.push(ListenerAddress { name, address, has_tls });
            }
        }
        ports.sort_by_key(|port| (port.has_tls, port.name.clone()));
        ports
    }

    fn key_of(&self, address: SocketAddr) -> Option<&str> {
        self.taken.iter().find(|(_, earlier)| conflicts(*earlier, address)).map(|(key, _)| key.as_str())
    }
}

/// Whether two listeners need the same port. An unspecified address such as `0.0.0.0` uses the port on all addresses.
fn conflicts(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() != 0 && a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}
