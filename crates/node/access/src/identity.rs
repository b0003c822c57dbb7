//! Identifies the clients of sockets, reads and custom routes: by the connect hook of custom code, or by their token or
//! API key.

use std::net::SocketAddr;

use axum::http::request::Parts;
use futures_util::future::BoxFuture;
use tickwire_auth::Principal;
use tickwire_channels::handshake::Params;

use crate::{gate::Denied, settings::ActiveSettings};

/// Identifies clients in a way of its own, such as by a session cookie.
pub trait ConnectHook: Send + Sync + std::fmt::Debug {
    /// `None` if the node must check the credentials itself.
    fn ask<'a>(
        &'a self,
        settings: &'a ActiveSettings,
        client: &'a Unidentified<'a>,
    ) -> BoxFuture<'a, Result<Option<Principal>, Denied>>;
}

/// A request whose sender is not known yet.
pub struct Unidentified<'a> {
    pub head: &'a Parts,
    pub peer: SocketAddr,
    /// The token of a socket. It takes precedence over the headers.
    pub token: Option<&'a str>,
    /// The parameters of a socket. `None` for the whole query.
    pub params: Option<&'a Params>,
}

impl<'a> Unidentified<'a> {
    pub fn request(head: &'a Parts, peer: SocketAddr) -> Self {
        Self { head, peer, token: None, params: None }
    }

    pub async fn identify(
        self,
        settings: &ActiveSettings,
        hook: Option<&dyn ConnectHook>,
    ) -> Result<Principal, Denied> {
        if let Some(hook) = hook
            && let Some(principal) = hook.ask(settings, &self).await?
        {
            return Ok(principal);
        }
        match self.token {
            Some(token) => settings.identify_token(token, self.peer.ip()).await,
            None => settings.identify_request(&self.head.headers, Some(self.peer.ip())).await,
        }
    }
}
