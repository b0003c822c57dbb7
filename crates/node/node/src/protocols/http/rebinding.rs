//! Protects a trial on a developer's machine from DNS rebinding.
//!
//! A web page can point its own name at 127.0.0.1, and the browser then lets it read a node on loopback. Only the
//! header `Host` shows that. Proxies forward their own names, so only a node with the development key is checked.

use std::net::IpAddr;

use axum::http::{HeaderMap, Uri, uri::Authority};
use tickwire_config::{Config, DevKey};
use tickwire_runtime::{telemetry, telemetry::truncated};

use super::host;
use crate::protocols::problem::HttpProblem;

/// The host of a request that must be refused.
pub(super) fn foreign_host(config: &Config, headers: &HeaderMap, uri: &Uri) -> Option<Vec<u8>> {
    DevKey::is_wanted(config).then(|| host(headers, uri)).flatten().filter(|host| !is_local(host))
}

pub(super) fn refusal(host: &[u8]) -> HttpProblem {
    let host = String::from_utf8_lossy(host);
    telemetry::refused("host_not_allowed", "request refused", &truncated(&host));
    let detail = "A node without an API key answers only to its IP address and to localhost. To run it behind a proxy, \
                  add an [[auth.key]].";
    HttpProblem::forbidden("host_not_allowed", detail)
}

/// Whether no name server can decide where a host leads. RFC 6761 reserves `localhost` and the names below it.
fn is_local(host: &[u8]) -> bool {
    let Ok(authority) = Authority::try_from(host) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    let top_level = name.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    name.parse::<IpAddr>().is_ok() || top_level.eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_local() {
        for host in ["127.0.0.1:4000", "[::1]:4000", "[::1]", "LocalHost", "app.localhost:4000", "localhost.:4000"] {
            assert!(is_local(host.as_bytes()), "{host}");
        }
        for host in ["evil.example:4000", "localhost.evil.example", "127.0.0.1.evil.example", "notlocalhost", ""] {
            assert!(!is_local(host.as_bytes()), "{host}");
        }
    }
}
