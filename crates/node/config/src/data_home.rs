//! Where a node keeps its data if `store.path` is not set.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
};

use tickwire_store::StoreConfig;

use super::StoreSettings;

impl StoreSettings {
    /// The data directory, if the store is embedded.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        let Some(StoreConfig::Embedded(config)) = &self.place else { return None };
        Some(&config.path)
    }
}

/// The place for data that the environment names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DataHome {
    /// The directory that systemd or a container gives to one service.
    Service(PathBuf),
    /// The directory for all nodes of a user.
    User(PathBuf),
}

impl DataHome {
    /// Relative paths are ignored, as the XDG Base Directory Specification asks.
    pub(super) fn of(env: &[(String, String)]) -> Option<Self> {
        let value = |wanted: &str| env.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
        let absolute = |text: &str| Path::new(text).is_absolute().then(|| PathBuf::from(text));

        // systemd separates several directories with colons.
        if let Some(directory) = value("STATE_DIRECTORY").and_then(|list| absolute(list.split(':').next()?)) {
            return Some(Self::Service(directory));
        }

        let in_home = || Some(absolute(value("HOME")?)?.join(".local/share"));
        let shared = value("XDG_DATA_HOME").and_then(absolute).or_else(in_home)?;
        Some(Self::User(shared.join("tickwire")))
    }

    /// The nodes of a user are told apart by their HTTP addresses, which survive a restart and a new host name. With
    /// port 0, the address says nothing, so the node's name counts.
    pub(super) fn directory_of(&self, http: SocketAddr, node: &str) -> PathBuf {
        let parent = match self {
            Self::Service(directory) => return directory.clone(),
            Self::User(parent) => parent,
        };

        let name = match http.port() {
            0 => format!("node-{node}"),
            port if is_usual_address(http.ip()) => format!("port-{port}"),
            port => format!("port-{port}-{}", http.ip()),
        };
        parent.join(name.replace(['/', ':'], "-"))
    }
}

/// A node keeps its directory when it is opened to the network.
fn is_usual_address(ip: IpAddr) -> bool {
    ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Sources};

    fn directory(env: &[(&str, &str)], http: &str) -> Option<PathBuf> {
        let env = Vec::from_iter(env.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        DataHome::of(&env).map(|home| home.directory_of(http.parse().unwrap(), "../a:4100"))
    }

    #[test]
    fn service_directory_comes_before_those_of_the_user() {
        let env = [("STATE_DIRECTORY", "/state:/other"), ("XDG_DATA_HOME", "/data"), ("HOME", "/anna")];
        let found = [0, 1, 2, 3].map(|unset| directory(&env[unset..], "127.0.0.1:4000"));

        let expected = ["/state", "/data/tickwire/port-4000", "/anna/.local/share/tickwire/port-4000"];
        assert_eq!(found[..3], expected.map(|path| Some(PathBuf::from(path))));
        assert_eq!(found[3], None);
        assert_eq!(directory(&[("STATE_DIRECTORY", ""), ("XDG_DATA_HOME", "data"), ("HOME", "")], "[::]:1"), None);
    }

    #[test]
    fn invented_prices_have_their_own_directory() {
        let directory = |feeds: &str| {
            let env = vec![("STATE_DIRECTORY".to_owned(), "/state".to_owned())];
            let sources = Sources { env, sets: vec![format!("feed=[{feeds}]")], ..Sources::default() };
            Config::load(sources, &[]).unwrap().store.directory().unwrap().to_owned()
        };

        assert_eq!(directory("{kind='simulated'}"), Path::new("/state/demo"));
        for feeds in ["", "{kind='simulated'}, {kind='binance', symbols=['BTCUSDT']}"] {
            assert_eq!(directory(feeds), Path::new("/state"), "{feeds}");
        }
    }

    #[test]
    fn each_address_has_its_own_directory() {
        for (http, name) in [
            ("0.0.0.0:4000", "port-4000"),
            ("[::1]:4000", "port-4000"),
            ("127.0.0.1:5000", "port-5000"),
            ("127.0.0.2:4000", "port-4000-127.0.0.2"),
            ("127.0.0.1:0", "node-..-a-4100"),
        ] {
            assert_eq!(directory(&[("XDG_DATA_HOME", "/data")], http), Some(Path::new("/data/tickwire").join(name)));
        }
    }
}
