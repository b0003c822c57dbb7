//! Reads `/etc/resolv.conf` as the C library does: a word that cannot be used is skipped, and the rest of the file still applies.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use hickory_resolver::proto::rr::Name;

const DNS_PORT: u16 = 53;

/// The time that a server has for an answer: the default of the C library, and its highest value. A shorter `timeout` in the file is ignored,
/// because the next server is asked long before.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// The settings of the system's resolver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ResolvConf {
    /// In the order of their priority.
    pub(super) servers: Vec<SocketAddr>,
    /// The domains that are appended to short names.
    pub(super) search: Vec<Name>,
    /// A name with fewer dots is short.
    pub(super) ndots: usize,
    pub(super) timeout: Duration,
}

impl ResolvConf {
    /// The default settings with these servers.
    pub(super) const fn with_servers(servers: Vec<SocketAddr>) -> Self {
        Self { servers, search: Vec::new(), ndots: 1, timeout: TIMEOUT_MIN }
    }

    /// The current settings of the system. A missing file has no servers.
    pub(super) fn of_system() -> Self {
        let text = std::fs::read("/etc/resolv.conf").unwrap_or_default();
        Self::parse(&text, resolv_conf::Config::new().get_system_domain())
    }

    /// The domain of this host is searched unless the text names domains.
    fn parse(text: &[u8], host_domain: Option<String>) -> Self {
        let (file, _skipped) = resolv_conf::Config::parse_with_errors(text);
        let names_domains = file.get_search().is_some() || file.get_domain().is_some();
        let domains = file.get_last_search_or_domain().cloned().chain(if names_domains { None } else { host_domain });

        Self {
            servers: file.nameservers.iter().map(|server| (IpAddr::from(server), DNS_PORT).into()).collect(),
            search: domains.filter_map(|domain| search_domain(&domain)).collect(),
            ndots: file.ndots as usize,
            timeout: Duration::from_secs(file.timeout.into()).clamp(TIMEOUT_MIN, TIMEOUT_MAX),
        }
    }
}

fn search_domain(word: &str) -> Option<Name> {
    Name::from_str_relaxed(word).ok().filter(|name| name.num_labels() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(conf: &ResolvConf) -> Vec<String> {
        conf.search.iter().map(Name::to_ascii).collect()
    }

    #[test]
    fn unusable_words_do_not_affect_the_rest() {
        let text = "# written by hand\nnameserver 10.0.0.2 # first\nnameserver none\nnameserver fd00::2\r\n\
                    search ~. . my_net.internal -- svc.local\noptions timeout:0 attempts:0 ndots:5 trust-ad ndots:x\nlookup file\n";
        let conf = ResolvConf::parse(text.as_bytes(), Some("example".into()));
        assert_eq!(conf.servers, ["10.0.0.2:53", "[fd00::2]:53"].map(|server| server.parse().unwrap()));
        assert_eq!(search(&conf), ["my_net.internal", "svc.local"]);
        assert_eq!((conf.ndots, conf.timeout), (5, TIMEOUT_MIN));
    }

    #[test]
    fn last_list_of_domains_counts_and_the_host_name_is_the_default() {
        assert_eq!(search(&ResolvConf::parse(b"search a b\ndomain c", Some("example".into()))), ["c"]);
        assert_eq!(search(&ResolvConf::parse(b"", Some("example".into()))), ["example"]);
        assert_eq!(ResolvConf::parse(b"", None), ResolvConf::with_servers(Vec::new()));
    }
}
