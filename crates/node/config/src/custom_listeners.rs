//! The addresses of custom listeners.

use std::net::SocketAddr;

/// An entry of `listen.app` or `listen.app_tls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerAddress {
    pub name: String,
    pub address: SocketAddr,
    pub has_tls: bool,
}

impl ListenerAddress {
    /// The key of its setting.
    pub fn key(&self) -> String {
        format!("listen.{}.{}", table(self.has_tls), self.name)
    }
}

/// The key of the table in `[listen]`.
pub(super) fn table(has_tls: bool) -> &'static str {
    if has_tls { "app_tls" } else { "app" }
}
