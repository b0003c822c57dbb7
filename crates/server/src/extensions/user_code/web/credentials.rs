//! The argument of the connect hook.

use std::{fmt, net::SocketAddr};

use http::{HeaderMap, header};
use tickwire_channels::handshake::Params;

/// The parts of a request by which the connect hook can identify a client.
#[derive(Clone)]
pub struct Credentials {
    pub(crate) token: Option<String>,
    pub(crate) params: Params,
    pub(crate) headers: HeaderMap,
    pub(crate) address: SocketAddr,
}

impl Credentials {
    /// The unchecked token: the `authToken` or the parameter `token` of a socket, or else the credential in `x-api-key` or `Authorization: Bearer`.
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
    /// A browser also adds its cookies to the requests of foreign pages. So a page has cookies here only if it has the host of the request, or if
    /// the `origins` of a `[[socket]]` list it. `"any"` does not count.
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
