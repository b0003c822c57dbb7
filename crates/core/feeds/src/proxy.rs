//! Chooses the HTTP proxy for a destination, and opens tunnels through it.

use std::{error::Error, fmt, path::PathBuf};

use hyper_util::client::legacy::connect::{HttpConnector, proxy::Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use reqwest::Url;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::http::Uri;
use tower::ServiceExt;

use crate::credentials::{blocking, is_pipe};
use crate::profile::read_file;

pub(crate) const LOGIN_REQUIRED: &str =
    "407 Proxy Authentication Required; check the user name and password in the proxy's URL";

/// The proxies of a feed. The default is a direct connection. `Debug` shows nothing, because the URLs can contain passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Proxy {
    for_tls: Option<String>,
    for_plain: Option<String>,
    /// In the format of `NO_PROXY`.
    exceptions: String,
    /// The file that the URL came from.
    file: Option<PathBuf>,
}

/// Why a proxy cannot be used. No text contains credentials.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// Its URL is malformed.
    #[error("the proxy's URL is invalid; write http://HOST:PORT, and percent-encode special characters in a password")]
    Url,
    /// It needs SOCKS or TLS.
    #[error(
        "the proxy's URL must begin with http://, also in HTTPS_PROXY; SOCKS and TLS to the proxy are not supported"
    )]
    Scheme,
    /// A connection through it has failed.
    #[error("through the proxy {0}: {1}")]
    Failed(Uri, String),
}

impl Proxy {
    /// One proxy for all destinations, or `none`.
    ///
    /// # Errors
    /// If the URL is not that of an HTTP proxy.
    pub fn new(url: &str) -> Result<Self, ProxyError> {
        let url = (!url.trim().eq_ignore_ascii_case("none")).then(|| normalize(url)).transpose()?;
        Ok(Self { for_tls: url.clone(), for_plain: url, exceptions: String::new(), file: None })
    }

    /// Names the file of the URL, which each new connection reads again.
    #[must_use]
    pub fn with_file(self, file: PathBuf) -> Self {
        Self { file: Some(file), ..self }
    }

    /// The proxy that the file names now. If it names none, the one that it named when the settings were loaded.
    pub(crate) async fn current(&self) -> Self {
        let Some(file) = self.file.clone() else { return self.clone() };
        let read = blocking(move || {
            if is_pipe(&file) {
                return Ok(None);
            }
            let url = read_file(&file).map_err(|error| error.to_string())?;
            Self::new(&url).map(Some).map_err(|error| error.to_string())
        });

        let read = read.await.inspect_err(|error| tracing::warn!(error, "feed cannot use the new proxy_file"));
        read.ok().flatten().unwrap_or_else(|| self.clone())
    }

    /// Follows the usual environment variables. They also serve other programs, so a wrong one fails only the connections that need it.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let get = |name: &str| {
            [&name.to_lowercase(), name].into_iter().filter_map(&lookup).find(|value| !value.trim().is_empty())
        };
        // It often names a SOCKS proxy, which feeds cannot use.
        let for_all = || get("ALL_PROXY").filter(|url| normalize(url).is_ok());
        Self {
            for_tls: get("HTTPS_PROXY").or_else(for_all),
            for_plain: get("HTTP_PROXY").or_else(for_all),
            exceptions: get("NO_PROXY").unwrap_or_default(),
            file: None,
        }
    }

    /// `None` for a direct connection.
    pub(crate) fn route(&self, url: &str) -> Result<Option<Route>, ProxyError> {
        let has_tls = url.starts_with("wss:") || url.starts_with("https:");
        let proxy = if has_tls { &self.for_tls } else { &self.for_plain };
        let target = host_and_port(url).filter(|target| !self.is_exception(target));
        let Some((proxy, target)) = proxy.as_ref().zip(target) else { return Ok(None) };
        let proxy =
            Matcher::builder().all(normalize(proxy)?).build_lossy().intercept(&target).ok_or(ProxyError::Url)?;
        Ok(Some(Route { proxy, target }))
    }

    /// The library matches domains and networks, but knows neither ports nor all uses of `*`.
    fn is_exception(&self, target: &Uri) -> bool {
        let port = format!(":{}", target.port_u16().unwrap_or_default());
        self.exceptions.split([',', ' ']).any(|entry| {
            let hosts = entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['*', '[', ']']);
            entry == "*" || Matcher::builder().all("proxy").no(hosts).build_lossy().intercept(target).is_none()
        })
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

/// The way to one destination through a proxy.
pub(crate) struct Route {
    pub(crate) proxy: Intercept,
    target: Uri,
}

impl Route {
    /// Sends `CONNECT`. The proxy resolves the name of the destination.
    pub(crate) async fn tunnel(&self) -> Result<TcpStream, ProxyError> {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let mut tunnel = Tunnel::new(self.proxy.uri().clone(), connector);
        if let Some(credentials) = self.proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Ok(tunnel.oneshot(self.target.clone()).await.map_err(|error| self.explain(root_cause(&error)))?.into_inner())
    }

    /// The library does not export the type of its errors, so only their texts tell them apart.
    pub(crate) fn explain(&self, cause: String) -> ProxyError {
        let cause = match cause.strip_prefix("tunnel error: ") {
            Some("proxy authorization required") => LOGIN_REQUIRED.to_owned(),
            Some("unsuccessful") => {
                let target = self.target.authority().map(ToString::to_string).unwrap_or_default();
                format!("it opens no tunnel to {target}; check the password, and that it allows and reaches this host")
            }
            _ => cause,
        };
        ProxyError::Failed(self.proxy.uri().clone(), cause)
    }
}

pub(crate) fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn host_and_port(url: &str) -> Option<Uri> {
    let url = Url::parse(url).ok()?;
    format!("http://{}:{}", url.host_str()?, url.port_or_known_default()?).parse().ok()
}

fn normalize(text: &str) -> Result<String, ProxyError> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{}", text.trim())).map_err(|_| ProxyError::Url)?;
    if url.scheme() != "http" {
        return Err(ProxyError::Scheme);
    }
    // An unescaped `/`, `?` or `#` in a password would turn the credentials into the host, which errors show.
    let ends_with_host = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    ends_with_host.then(|| url.into()).ok_or(ProxyError::Url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_choose_the_proxy_by_scheme_and_destination() {
        for (url, exceptions, expected) in [
            ("wss://a.test/x", "", Some("tls")),
            ("https://a.test", "b.test,a.test:80", Some("tls")),
            ("ws://aa.test", "a.test", Some("other")),
            ("wss://x.a.test", "b.test, A.test", None),
            ("wss://x.a.test", "*.a.test:443", None),
            ("ws://127.0.0.9:1", "127.0.0.0/24", None),
            ("ws://127.0.0.9", "*", None),
            ("ws://[::1]", "[::1]", None),
        ] {
            let variables =
                [("https_proxy", "tls:1"), ("HTTP_PROXY", ""), ("ALL_PROXY", "other"), ("NO_PROXY", exceptions)];
            let proxy = Proxy::from_variables(|name| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned()));
            let route = proxy.route(url).unwrap();
            assert_eq!(route.as_ref().and_then(|route| route.proxy.uri().host()), expected, "{url} {exceptions}");
        }
    }
}
