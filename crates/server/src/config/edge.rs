//! Returns `[edge]` and the keys of sites from the recorded settings, as `added` does for other settings.

use std::{
    collections::{BTreeMap, HashMap},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use tickwire_pubsub::Pattern;

use super::{Config, Entry, Origin, added::value_of, layers::read_secret, parse_duration, parse_size};

/// `[edge]`.
#[derive(Debug, Clone)]
pub(crate) struct EdgeConfig {
    /// The URLs of the core's gRPC port.
    pub(crate) core: Vec<String>,
    key_file: String,
    pub(crate) ca: Option<PathBuf>,
    /// The topics that are followed without clients.
    pub(crate) follow: Vec<Pattern>,
    pub(crate) interval: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) path: Option<PathBuf>,
    /// The topics that go to the core. `None`: those that the key may publish.
    pub(crate) send: Option<Vec<Pattern>>,
    pub(crate) queue_bytes: u64,
    pub(crate) drops_oldest: bool,
}

impl EdgeConfig {
    /// Reads the key of the site. Blocks.
    pub(crate) fn read_key(&self) -> Result<String, String> {
        read_site_key(&self.key_file)
    }
}

/// The key in a file, without what editors put around it.
pub(super) fn read_site_key(path: &str) -> Result<String, String> {
    read_secret(path).map(|key| key.trim_start_matches('\u{feff}').trim().to_owned())
}

/// The lists of an `[[auth.key]]` with the scope `edge`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SiteKey {
    pub(crate) allow: Arc<[Pattern]>,
    pub(crate) publish: Arc<[Pattern]>,
    pub(crate) devices: Arc<[Pattern]>,
}

/// Whether one of the patterns matches a name.
pub(crate) fn is_listed(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

fn patterns(texts: Vec<String>) -> Vec<Pattern> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

impl Config {
    /// `[edge]`, if this is an edge node.
    pub(crate) fn edge(&self) -> Option<EdgeConfig> {
        Some(EdgeConfig {
            core: self.added("edge.core")?,
            key_file: self.added("edge.key_file")?,
            ca: self.added("edge.ca"),
            follow: patterns(self.added("edge.follow")?),
            interval: parse_duration(&self.added::<String>("edge.interval")?)?,
            heartbeat: parse_duration(&self.added::<String>("edge.heartbeat")?)?,
            path: self.added("edge.path"),
            send: self.added("edge.send").map(patterns),
            queue_bytes: parse_size(&self.added::<String>("edge.queue_bytes")?)?,
            drops_oldest: self.added::<String>("edge.when_full")? == "drop",
        })
    }

    /// The keys of sites, by their names.
    pub(crate) fn site_keys(&self) -> BTreeMap<String, SiteKey> {
        let of_keys = self.entries.iter().filter(|entry| entry.key.starts_with("auth.key["));
        let entries: HashMap<&str, &Entry> = of_keys.map(|entry| (&*entry.key, entry)).collect();
        let site = |key: &str| {
            let entry = |name: &str| entries.get(&*format!("{key}.{name}")).copied();
            let list = |name| Some(Arc::from(patterns(value_of(entry(name)?)?)));
            let site = SiteKey { allow: list("allow")?, publish: list("publish")?, devices: list("devices")? };
            Some((value_of(entry("name")?)?, site))
        };
        entries.keys().filter_map(|key| key.strip_suffix(".allow")).filter_map(site).collect()
    }

    /// Whether a source sets this setting.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.key == key && entry.origin != Origin::Default)
    }

    /// Whether [`channels`](Self::channels) are entries of the operator, and not the built-in ones.
    pub(crate) fn has_channel_entries(&self) -> bool {
        let kinds =
            self.entries.iter().filter(|entry| entry.key.starts_with("channel[") && entry.key.ends_with(".kind"));
        kinds.filter(|entry| entry.origin != Origin::Default).any(|entry| entry.value.as_deref() != Some("\"app\""))
    }
}
