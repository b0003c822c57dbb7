//! `listen.app` and `listen.app_tls`: the addresses of the ports of own code, by their names.

use std::net::SocketAddr;

use super::{Section, conflicts};

/// Which ports of own code are set.
#[derive(Debug, Default)]
pub(super) struct OwnPorts {
    pub(super) has_any: bool,
    pub(super) has_tls: bool,
}

/// Checks both tables. `others` are the other addresses of `[listen]`.
pub(super) fn addresses(s: &Section<'_>, others: &[(&str, SocketAddr)]) -> OwnPorts {
    let mut taken: Vec<_> = others.iter().map(|(key, address)| (s.key(key), *address)).collect();
    let mut ports = OwnPorts::default();
    for table in ["app", "app_tls"] {
        for (name, text) in s.string_map(table) {
            ports.has_any = true;
            ports.has_tls |= table == "app_tls";
            let Ok(address) = text.parse() else {
                s.problem(table, format!("{name} = {text:?} is not an address:port, for example \"0.0.0.0:7000\""));
                continue;
            };
            if let Some((other, _)) = taken.iter().find(|(_, other)| conflicts(*other, address)) {
                s.problem(table, format!("{name} = {text:?} is also the address of {other}; give each its own port"));
            }
            taken.push((format!("{}.{name}", s.key(table)), address));
        }
    }
    ports
}
