//! What a node's configuration says about reaching it from the same machine.

use std::path::Path;

use tickwire_auth::unix_now;
use tickwire_config::{ApiKeyConfig, Config, ListenConfig, Scope};

use super::Port;
use crate::{
    remote::{USUAL_SOCKET, Url},
    serve::with_reachable_ip,
};

#[derive(Debug, Clone)]
pub(super) struct ConfiguredNode {
    listen: ListenConfig,
    /// Empty for the usual one.
    socket_path: String,
    keys: Vec<ApiKeyConfig>,
}

impl ConfiguredNode {
    pub(super) fn of(config: Config) -> Self {
        let has_usual_socket = config.sockets.iter().any(|socket| socket.path == USUAL_SOCKET);
        let socket_path = match config.sockets.first() {
            Some(socket) if !has_usual_socket => socket.path.clone(),
            _ => String::new(),
        };
        Self { listen: config.listen, socket_path, keys: config.auth.keys }
    }

    /// `None` if the system chooses the port.
    pub(super) fn address(&self, port: Port) -> Option<Url> {
        let has_tls = self.listen.tls.is_some() && port != Port::Admin;
        let (scheme, address, path) = match port {
            Port::Public => ("http", self.listen.http, self.socket_path.as_str()),
            Port::Grpc => ("grpc", self.listen.grpc, ""),
            Port::Admin => ("http", self.listen.admin, ""),
        };
        if address.port() == 0 {
            return None;
        }

        let address = with_reachable_ip(address);
        let url = match has_tls {
            // Certificates usually contain names, not addresses.
            true if address.ip().is_loopback() => format!("{scheme}s://localhost:{}{path}", address.port()),
            true => format!("{scheme}s://{address}{path}"),
            false => format!("{scheme}://{address}{path}"),
        };
        Url::parse(&url).ok()
    }

    pub(super) fn certificate(&self) -> Option<&Path> {
        self.listen.tls.as_ref().map(|tls| tls.cert.as_path())
    }

    /// A valid key with this scope and as few others as possible. Keys without scopes come last, because those of edge
    /// locations look the same and cannot read everything.
    pub(super) fn key(&self, scope: Option<Scope>) -> Option<String> {
        let now = unix_now();
        let valid = self.keys.iter().filter(|key| key.expires.is_none_or(|expires| now < expires));
        let fitting = valid.filter(|key| scope.is_none_or(|scope| key.scopes.contains(&scope)));
        let key =
            fitting.min_by_key(|key| (key.scopes.is_empty(), key.scopes.contains(&Scope::Admin), key.scopes.len()))?;
        Some(String::from_utf8_lossy(key.secret.expose().trim_ascii()).into_owned())
    }
}
