//! The argument of the connect hook.

use std::{fmt, net::SocketAddr};

use futures_util::future::BoxFuture;
use http::{HeaderMap, header, request::Parts};
use tickwire_access::{
    gate::Denied,
    identity::{ConnectHook, Unidentified},
    settings::ActiveSettings,
};
use tickwire_auth::{Principal, credential_of, unix_now};
use tickwire_channels::handshake::{OriginMismatch, Origins, Params};
use tickwire_node::protocols::http::host;
use tickwire_runtime::telemetry;

use crate::CustomCode;

/// The parts of a request by which the connect hook can identify a client.
#[derive(Clone)]
pub struct Credentials {
    pub(crate) token: Option<String>,
    pub(crate) params: Params,
    pub(crate) headers: HeaderMap,
    pub(crate) address: SocketAddr,
}

impl Credentials {
    /// The unchecked token: the `authToken` or the parameter `token` of a socket, or else the credential in `x-api-key`
    /// or `Authorization: Bearer`.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// A parameter of the query. phoenix.js sends the `params` of a socket there.
    #[must_use]
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name)
    }

    /// The value of a cookie, without any decoding.
    ///
    /// A browser also adds its cookies to the requests of foreign pages. So a page has cookies here only if it has the
    /// host of the request, or if the `origins` of a `[[socket]]` list it. `"any"` does not count.
    #[must_use]
    pub fn cookie(&self, name: &str) -> Option<&str> {
        let lines = self.headers.get_all(header::COOKIE).iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut cookies = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        cookies.find(|cookie| cookie.0 == name).map(|cookie| cookie.1)
    }

    /// The headers. Requests of [foreign pages](Self::cookie) lack `Cookie` and `Authorization`.
    #[must_use]
    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// The client's address, also behind one of `limits.trusted_proxies`.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("address", &self.address).finish_non_exhaustive()
    }
}

impl ConnectHook for CustomCode {
    fn ask<'a>(
        &'a self,
        settings: &'a ActiveSettings,
        client: &'a Unidentified<'a>,
    ) -> BoxFuture<'a, Result<Option<Principal>, Denied>> {
        Box::pin(async move {
            let token = client.token.or_else(|| credential_of(&client.head.headers));
            // Servers and operators keep their access while the program's database is down.
            if token.is_some_and(|token| settings.auth.api_key(token, unix_now()).is_ok()) {
                return Ok(None);
            }

            let mut headers = client.head.headers.clone();
            if let Err(mismatch) = check_trusted_page(settings, client.head) {
                headers.remove(header::AUTHORIZATION);
                if headers.remove(header::COOKIE).is_some() {
                    let cause =
                        format_args!("{mismatch}; if this is your web page, list it in the origins of a [[socket]]");
                    telemetry::refused("cookies_ignored", "the connect hook gets no cookies", &cause);
                }
            }

            let query = || Params::parse(client.head.uri.query().unwrap_or_default()).unwrap_or_default();
            let params = client.params.cloned().unwrap_or_else(query);
            self.identify(Credentials { token: token.map(str::to_owned), params, headers, address: client.peer }).await
        })
    }
}

/// Checks that a page may act with the cookies of its visitor: it has the host of the request, or a `[[socket]]` lists
/// it.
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

/// Requests for images, scripts and frames have no `Origin`, but the browser describes them (Fetch Metadata). A link
/// has the destination `document`.
fn is_embedded_by_other_site(headers: &HeaderMap) -> bool {
    let has = |name: &str, expected: &str| headers.get(name).is_some_and(|value| value == expected);
    !headers.contains_key(header::ORIGIN) && has("sec-fetch-site", "cross-site") && !has("sec-fetch-dest", "document")
}
