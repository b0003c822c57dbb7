//! The settings of an edge node, and the keys of sites.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tickwire_pubsub::Pattern;
use tickwire_store::SizeLimit;
use tickwire_trust::ClientTls;

use super::layers::{BYTE_ORDER_MARK, read_secret};

/// `[edge]`.
#[derive(Debug, Clone)]
pub struct EdgeConfig {
    /// The URLs of the core's gRPC port.
    pub core: Vec<String>,
    pub(super) key_file: String,
    /// `edge.tls`, or `edge.ca`.
    pub tls: ClientTls,
    /// The topics that are followed without clients.
    pub follow: Vec<Pattern>,
    pub interval: Duration,
    pub heartbeat: Duration,
    pub path: Option<PathBuf>,
    /// The topics that go to the core. `None`: those that the key may publish.
    pub send: Option<Vec<Pattern>>,
    pub queue_bytes: SizeLimit,
    pub drops_oldest: bool,
}

impl EdgeConfig {
    /// Reads the key of the site. Blocks.
    pub fn read_key(&self) -> Result<String, String> {
        read_site_key(&self.key_file)
    }
}

/// The key in a file, without what editors put around it.
pub(super) fn read_site_key(path: &str) -> Result<String, String> {
    read_secret(path).map(|key| key.trim_start_matches(BYTE_ORDER_MARK).trim().to_owned())
}

/// The lists of an `[[auth.key]]` with the scope `edge`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteKey {
    pub allow: Arc<[Pattern]>,
    pub publish: Arc<[Pattern]>,
    pub devices: Arc<[Pattern]>,
}

/// Whether one of the patterns matches a name.
pub fn is_listed(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

/// The patterns in the list `allow` of a site that apply to rooms. A bare `*` does not, because rooms can be private conversations.
pub fn rooms_in(allow: &[Pattern]) -> impl Iterator<Item = &Pattern> {
    allow.iter().filter(|pattern| **pattern != Pattern::all())
}
