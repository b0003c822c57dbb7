//! Checks the origin of web pages. Without this check, a foreign page could connect with the credentials of its visitor.

use std::{fmt, net::IpAddr, str::FromStr};

/// The origins that may connect. Requests without an `Origin` header do not come from a browser and are always accepted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Origins {
    /// All origins.
    Any,
    /// Pages of the host in the request's `Host` header. Scheme and port do not matter.
    #[default]
    SameHost,
    /// Origins that match one of the rules.
    List(Vec<OriginRule>),
}

/// Allows some origins: `https://host[:port]` (by default the scheme's standard port), `//host` (any scheme and port), or `//*.host` (the host
/// itself and all its subdomains).
///
/// Two rules depend on the `Host` header of the request. `same-host` allows the pages of this host. `loopback` allows the pages of every loopback
/// host, such as `localhost` and `[::1]`, if the request names a loopback host too. Scheme and port do not matter for both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginRule(Allowed);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Allowed {
    SameHost,
    Loopback,
    Named(NamedOrigin),
}

/// The origins of a host that a rule names.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NamedOrigin {
    scheme: Option<String>,
    /// In lower case, without the `*.`.
    host: String,
    subdomains: bool,
    port: Option<u16>,
}

/// The text is not a valid [`OriginRule`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{seen:?} is not an origin: expected https://host, https://host:port, //host or //*.host, without a path, or same-host or loopback"
)]
pub struct OriginRuleError {
    /// The text.
    pub seen: String,
}

/// The origin of the page is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("origin {seen:?} is not allowed: expected {expected}")]
pub struct OriginMismatch {
    /// The start of the `Origin` header.
    pub seen: String,
    /// The allowed origins.
    pub expected: String,
}

/// The maximum number of characters of a header that an error message repeats, to keep log lines short.
const SHOWN_MAX: usize = 200;

impl Origins {
    /// Checks the `Origin` header of a request, against its `Host` header or the list of rules.
    ///
    /// # Errors
    /// If the origin is not allowed.
    pub fn check(&self, origin: Option<&[u8]>, host: Option<&[u8]>) -> Result<(), OriginMismatch> {
        let Some(origin) = origin else { return Ok(()) };
        let seen = std::str::from_utf8(origin).ok().map(without_path).and_then(Origin::parse);
        let own_host = host.and_then(|host| Some(split_port(std::str::from_utf8(host).ok()?)?.0));
        let allowed = match (self, &seen) {
            (Self::Any, _) => true,
            (_, None) => false,
            (Self::SameHost, Some(seen)) => Allowed::SameHost.allows(seen, own_host),
            (Self::List(rules), Some(seen)) => rules.iter().any(|rule| rule.0.allows(seen, own_host)),
        };
        if allowed {
            return Ok(());
        }
        let expected = match self {
            Self::List(rules) => rules.iter().map(|rule| rule.0.describe(own_host)).collect::<Vec<_>>().join(" or "),
            _ => Allowed::SameHost.describe(own_host),
        };
        Err(OriginMismatch { seen: truncated(&String::from_utf8_lossy(origin)), expected })
    }
}

fn truncated(text: &str) -> String {
    text.chars().take(SHOWN_MAX).collect()
}

/// An origin without the path that some clients add to it. Browsers never do, but libraries for Go and for phones send the URL of a page.
fn without_path(origin: &str) -> &str {
    let authority = origin.find("//").map_or(0, |slashes| slashes + 2);
    let len = origin[authority..].find(['/', '?', '#']).unwrap_or(origin.len() - authority);
    &origin[..authority + len]
}

/// An `Origin` header or the text of a rule: `scheme://host[:port]`.
struct Origin<'a> {
    /// Empty in rules that allow any scheme.
    scheme: &'a str,
    host: &'a str,
    /// The given port, or the scheme's standard port.
    port: Option<u16>,
}

impl<'a> Origin<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, authority) = match text.strip_prefix("//") {
            Some(authority) => ("", authority),
            None => text.split_once("://").filter(|(scheme, _)| !scheme.is_empty())?,
        };
        let (host, port) = split_port(authority)?;
        let scheme_is_valid = scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        if host.is_empty() || !scheme_is_valid {
            return None;
        }
        let port = port.or_else(|| match scheme.to_ascii_lowercase().as_str() {
            "http" | "ws" => Some(80),
            "https" | "wss" => Some(443),
            _ => None,
        });
        Some(Self { scheme, host, port })
    }
}

/// Splits `host[:port]`. IPv6 addresses are in brackets, which belong to the host.
fn split_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let host_end = match authority.starts_with('[') {
        true => authority.find(']')? + 1,
        false => authority.find(':').unwrap_or(authority.len()),
    };
    let (host, rest) = authority.split_at(host_end);
    if host.contains(['/', '\\', '?', '#', '@', ' ']) {
        return None;
    }
    let port = match rest.strip_prefix(':') {
        Some(port) => Some(port.bytes().all(|byte| byte.is_ascii_digit()).then(|| port.parse().ok())??),
        None if rest.is_empty() => None,
        None => return None,
    };
    Some((host, port))
}

/// Whether a host always means this machine. Browsers resolve all names below `localhost` to it (RFC 6761 §6.3).
fn is_loopback(host: &str) -> bool {
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(address) = address.parse::<IpAddr>() {
        return address.to_canonical().is_loopback();
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    name.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
}

impl Allowed {
    fn allows(&self, origin: &Origin<'_>, own_host: Option<&str>) -> bool {
        match self {
            Self::SameHost => own_host.is_some_and(|own| own.eq_ignore_ascii_case(origin.host)),
            // A request for a public name has come through a proxy, so its page runs on another machine.
            Self::Loopback => own_host.is_some_and(is_loopback) && is_loopback(origin.host),
            Self::Named(named) => named.allows(origin),
        }
    }

    /// Describes the allowed origins in an error message.
    fn describe(&self, own_host: Option<&str>) -> String {
        match (self, own_host) {
            (Self::SameHost, Some(own)) => format!("the request's own host {:?}", truncated(own)),
            (Self::SameHost, None) => "the request's own host, but it has no valid Host header".to_owned(),
            (Self::Loopback, _) => "a loopback host in both Origin and Host".to_owned(),
            (Self::Named(named), _) => named.to_string(),
        }
    }
}

impl NamedOrigin {
    fn allows(&self, origin: &Origin<'_>) -> bool {
        let scheme = self.scheme.as_deref().is_none_or(|scheme| scheme.eq_ignore_ascii_case(origin.scheme));
        let port = if self.scheme.is_some() {
            self.port == origin.port
        } else {
            self.port.is_none_or(|port| Some(port) == origin.port)
        };
        scheme && port && self.allows_host(origin.host)
    }

    fn allows_host(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        match host.strip_suffix(&self.host) {
            Some("") => true,
            Some(below) => self.subdomains && below.ends_with('.'),
            None => false,
        }
    }
}

impl FromStr for OriginRule {
    type Err = OriginRuleError;

    fn from_str(text: &str) -> Result<Self, OriginRuleError> {
        match text {
            "same-host" => Ok(Self(Allowed::SameHost)),
            "loopback" => Ok(Self(Allowed::Loopback)),
            _ => NamedOrigin::parse(text).map(Allowed::Named).map(Self),
        }
    }
}

impl NamedOrigin {
    fn parse(text: &str) -> Result<Self, OriginRuleError> {
        let error = || OriginRuleError { seen: text.to_owned() };
        let origin = Origin::parse(text.strip_suffix('/').unwrap_or(text)).ok_or_else(error)?;
        let any_scheme = origin.scheme.is_empty();
        let (host, subdomains) = match origin.host.strip_prefix("*.") {
            Some(host) if any_scheme => (host, true),
            _ => (origin.host, false),
        };
        if host.is_empty() || host.contains('*') {
            return Err(error());
        }
        Ok(Self {
            scheme: (!any_scheme).then(|| origin.scheme.to_ascii_lowercase()),
            host: host.to_ascii_lowercase(),
            subdomains,
            port: origin.port,
        })
    }
}

impl fmt::Display for OriginRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Allowed::SameHost => f.write_str("same-host"),
            Allowed::Loopback => f.write_str("loopback"),
            Allowed::Named(named) => named.fmt(f),
        }
    }
}

impl fmt::Display for NamedOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.scheme.as_ref().map_or(String::new(), |scheme| format!("{scheme}:"));
        let below = if self.subdomains { "*." } else { "" };
        write!(f, "{scheme}//{below}{}", self.host)?;
        let usual = match self.scheme.as_deref() {
            Some("http" | "ws") => Some(80),
            Some("https" | "wss") => Some(443),
            _ => None,
        };
        match self.port {
            Some(port) if Some(port) != usual => write!(f, ":{port}"),
            _ => Ok(()),
        }
    }
}
