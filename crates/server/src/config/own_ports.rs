//! The addresses of the ports of own code.

use std::net::SocketAddr;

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
        format!("listen.{}.{}", table(self.has_tls), self.name)
    }
}

/// The key of the table in `[listen]`.
pub(super) fn table(has_tls: bool) -> &'static str {
    if has_tls { "app_tls" } else { "app" }
}
