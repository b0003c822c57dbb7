//! The addresses of the ports of own code.

use std::{collections::BTreeMap, net::SocketAddr};

use super::Config;

/// An entry of `listen.app` or `listen.app_tls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnAddress {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) has_tls: bool,
}

impl OwnAddress {
    /// The key of its setting.
    pub(crate) fn key(&self) -> String {
        format!("{}.{}", table(self.has_tls), self.name)
    }
}

impl Config {
    /// All addresses of own ports. Those without TLS come first.
    pub(crate) fn own_ports(&self) -> Vec<OwnAddress> {
        let of_table = |has_tls| {
            let addresses: BTreeMap<String, SocketAddr> = self.added(table(has_tls)).unwrap_or_default();
            addresses.into_iter().map(move |(name, address)| OwnAddress { name, address, has_tls })
        };
        of_table(false).chain(of_table(true)).collect()
    }
}

fn table(has_tls: bool) -> &'static str {
    if has_tls { "listen.app_tls" } else { "listen.app" }
}
