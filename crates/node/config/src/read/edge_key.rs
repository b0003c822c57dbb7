//! The lists of the `[[auth.key]]` of an edge location.

use tickwire_pubsub::Pattern;

use crate::{Section, Setting as _, TreeNode, edge::EdgeKey};

/// Reads patterns of topics. MQTT clients write `plant/paris/#` for `plant:paris/*`.
pub fn topics(node: &TreeNode) -> Result<Vec<Pattern>, String> {
    let read = |text: &String| {
        let name = match text.find([':', '/']) {
            Some(first) if text[first..].starts_with('/') => text.replacen('/', ":", 1),
            _ => text.clone(),
        };
        let name = name.strip_suffix('#').map_or_else(|| name.clone(), |prefix| format!("{prefix}*"));
        if name.split(['/', ':']).any(|level| level == "+") {
            return Err(format!("contains {text:?}, but + is not possible here; end the pattern with * instead"));
        }
        Pattern::parse_strict(&name).map_err(|error| format!("contains {text:?}, which {error}"))
    };
    Vec::<String>::read(node)?.iter().map(read).collect()
}

/// Reads the lists of the `[[auth.key]]` of an edge location.
pub(super) fn edge_key(s: &Section<'_>) -> EdgeKey {
    let allow = s.value_by("allow", Vec::new(), topics, Vec::to_toml);
    let publish = s.value_by("publish", Vec::new(), topics, Vec::to_toml);
    let devices = s.value("devices", Vec::<Pattern>::new());
    if allow.is_empty() && publish.is_empty() && devices.is_empty() {
        s.warn("allow", "is empty, so this edge location can read nothing; for all tickers, set it to [\"ticker:*\"]");
    }
    EdgeKey { allow: allow.into(), publish: publish.into(), devices: devices.into() }
}
