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
        let read = |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
        Self::parse(&read("/etc/resolv.conf"), read("/proc/sys/kernel/hostname").trim())
    }

    /// The domain of `host_name` is searched unless the text names domains.
    fn parse(text: &str, host_name: &str) -> Self {
        let mut conf = Self::with_servers(Vec::new());
        conf.search.extend(host_name.split_once('.').and_then(|(_, domain)| search_domain(domain)));
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => conf.servers.extend(words.next().and_then(server)),
                Some("search" | "domain") => conf.search = words.filter_map(search_domain).collect(),
                Some("options") => words.for_each(|option| conf.set_option(option)),
                _ => {}
            }
        }
        conf
    }

    fn set_option(&mut self, option: &str) {
        let Some((name, value)) = option.split_once(':') else { return };
        match (name, value.parse::<u8>()) {
            ("ndots", Ok(ndots)) => self.ndots = ndots.into(),
            ("timeout", Ok(seconds)) => {
                self.timeout = Duration::from_secs(seconds.into()).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
            }
            _ => {}
        }
    }
}

fn server(word: &str) -> Option<SocketAddr> {
    Some((word.parse::<IpAddr>().ok()?, DNS_PORT).into())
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
        let conf = ResolvConf::parse(text, "host.example");
        assert_eq!(conf.servers, ["10.0.0.2:53", "[fd00::2]:53"].map(|server| server.parse().unwrap()));
        assert_eq!(search(&conf), ["my_net.internal", "svc.local"]);
        assert_eq!((conf.ndots, conf.timeout), (5, TIMEOUT_MIN));
    }

    #[test]
    fn last_list_of_domains_counts_and_the_host_name_is_the_default() {
        assert_eq!(search(&ResolvConf::parse("search a b\ndomain c", "host.example")), ["c"]);
        assert_eq!(search(&ResolvConf::parse("", "host.example")), ["example"]);
        assert_eq!(ResolvConf::parse("", "host"), ResolvConf::with_servers(Vec::new()));
    }
}
