//! Identifies the clients of sockets, reads and own routes: by the program's connect hook, or by their token or API key.

use std::net::SocketAddr;

use axum::http::{HeaderMap, header, request::Parts};
use tickwire_auth::unstable::credential_of;
use tickwire_channels::handshake::{OriginMismatch, Origins, Params};

use super::host;
use crate::{
    access::{gate::Denied, settings::ActiveSettings},
    auth::{Principal, unix_now},
    extensions::user_code::{Credentials, UserCode},
    runtime::telemetry,
};

/// A request whose sender is not known yet.
pub(crate) struct Unidentified<'a> {
    pub(crate) head: &'a Parts,
    pub(crate) peer: SocketAddr,
    /// The token of a socket. It comes before the headers.
    pub(crate) token: Option<&'a str>,
    /// The parameters of a socket. `None` for the whole query.
    pub(crate) params: Option<&'a Params>,
}

impl<'a> Unidentified<'a> {
    pub(crate) fn request(head: &'a Parts, peer: SocketAddr) -> Self {
        Self { head, peer, token: None, params: None }
    }

    pub(crate) async fn identify(
        self,
        settings: &ActiveSettings,
        user_code: Option<&UserCode>,
    ) -> Result<Principal, Denied> {
        if let Some(user_code) = user_code.filter(|user_code| user_code.has_connect_hook())
            // Nodes without a hook must not pay for the size of this future.
            && let Some(principal) = Box::pin(self.ask_hook(settings, user_code)).await?
        {
            return Ok(principal);
        }
        match self.token {
            Some(token) => settings.identify_token(token, self.peer.ip()).await,
            None => settings.identify_request(&self.head.headers, Some(self.peer.ip())).await,
        }
    }

    async fn ask_hook(&self, settings: &ActiveSettings, user_code: &UserCode) -> Result<Option<Principal>, Denied> {
        let token = self.token.or_else(|| credential_of(&self.head.headers));
        // Servers and operators keep their access while the program's database is down.
        if token.is_some_and(|token| settings.auth.api_key(token, unix_now()).is_ok()) {
            return Ok(None);
        }
        let mut headers = self.head.headers.clone();
        if let Err(mismatch) = check_trusted_page(settings, self.head) {
            headers.remove(header::AUTHORIZATION);
            if headers.remove(header::COOKIE).is_some() {
                let cause =
                    format_args!("{mismatch}; if this is your web page, list it in the origins of a [[socket]]");
                telemetry::refused("cookies_ignored", "the connect hook gets no cookies", &cause);
            }
        }
        let query = || Params::parse(self.head.uri.query().unwrap_or_default()).unwrap_or_default();
        let params = self.params.cloned().unwrap_or_else(query);
        user_code.identify(Credentials { token: token.map(str::to_owned), params, headers, address: self.peer }).await
    }
}

/// Checks that a page may act with the cookies of its visitor: it has the host of the request, or a `[[socket]]` lists it.
pub(crate) fn check_trusted_page(settings: &ActiveSettings, head: &Parts) -> Result<(), OriginMismatch> {
    if is_embedded_by_other_site(&head.headers) {
        return Err(OriginMismatch { seen: "cross-site".to_owned(), expected: "an Origin header".to_owned() });
    }
    let host = host(&head.headers, &head.uri);
    head.headers.get_all(header::ORIGIN).iter().try_for_each(|origin| {
        let check = |rule: &Origins| rule.check(Some(origin.as_bytes()), host.as_deref());
        let mut rules = settings.mounts.iter().map(|mount| &mount.rules.origins);
        if rules.any(|rule| *rule != Origins::Any && check(rule).is_ok()) { Ok(()) } else { check(&Origins::SameHost) }
    })
}

/// Requests for images, scripts and frames have no `Origin`, but the browser describes them (Fetch Metadata). A link has the destination `document`.
fn is_embedded_by_other_site(headers: &HeaderMap) -> bool {
    let has = |name: &str, expected: &str| headers.get(name).is_some_and(|value| value == expected);
    !headers.contains_key(header::ORIGIN) && has("sec-fetch-site", "cross-site") && !has("sec-fetch-dest", "document")
}
