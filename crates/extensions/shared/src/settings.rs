//! Reads `[examples]`, and the keys of the `[[channel]]` rules for states and documents. `default.toml` documents them
//! for users.

use std::time::Duration;

use tickwire_access::settings::ActiveSettings;
use tickwire_config::{Config, DAY, ExtensionSettings, RulesOfKind, Section, Size, secs};
use tickwire_pubsub::Pattern;

use crate::examples;

/// The largest state or document. Nodes send it to each other in one message, which can have 64 MiB.
const BYTES_MAX: usize = 48 << 20;

/// The settings of this extension. They all change with a reload.
#[derive(Debug)]
pub struct SharedSettings {
    /// `examples.enabled`
    pub has_examples: bool,
    states: RulesOfKind,
    documents: RulesOfKind,
}

/// The settings of a channel rule for its states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateConfig {
    /// The shortest time between two messages to a client. The changes in between are merged.
    pub tick: Duration,
    /// A state without clients is removed when its newest change has this age.
    pub keep: Duration,
    /// The size of one record in bytes.
    pub record_bytes: usize,
    /// The number of records.
    pub records: usize,
    /// The size of all records in bytes.
    pub bytes: usize,
    /// The rules for keys. The first one that matches applies.
    pub keys: Vec<KeyConfig>,
}

/// The settings of a channel rule for its documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DocConfig {
    /// The size of a document in bytes.
    pub bytes: usize,
    /// A document without clients is removed when its newest change has this age. `None`: it stays.
    pub keep: Option<Duration>,
}

/// A rule for the records of some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyConfig {
    /// The keys, such as `player:*`.
    pub pattern: Pattern,
    /// The clients that may change these records.
    pub write: KeyAccess,
    /// Whether a record ends when the client leaves that has written it last.
    pub ends_with_client: bool,
    /// How long a record exists after its last change.
    pub ttl: Option<Duration>,
}

/// The clients that may change a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// All clients that may send on the topic.
    Anyone,
    /// The client that has created the record.
    Owner,
    /// No client, only servers.
    Nobody,
}

impl StateConfig {
    pub const DEFAULT: Self = Self {
        tick: Duration::ZERO,
        keep: Duration::MAX,
        record_bytes: 64 << 10,
        records: 10_000,
        bytes: 4 << 20,
        keys: Vec::new(),
    };

    /// The settings of a state. `None` if the topic is not a state.
    pub fn of<'a>(settings: &'a ActiveSettings, topic: &str) -> Option<&'a Self> {
        settings.channel_of(topic)?.rule.settings.get()
    }
}

impl DocConfig {
    pub(crate) const DEFAULT: Self = Self { bytes: 10 << 20, keep: None };

    /// The settings of a document. `None` if the topic is not a document.
    pub(crate) fn of(settings: &ActiveSettings, topic: &str) -> Option<Self> {
        settings.channel_of(topic)?.rule.settings.get().copied()
    }
}

impl ExtensionSettings for SharedSettings {
    const SECTIONS: &'static [&'static str] = &["examples"];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, core: &Config, _running: Option<&Config>) -> Self {
        let has_examples = root.section("examples", |s| s.value("enabled", false));
        if has_examples {
            core.warn_of_public_topics(root, "examples.enabled");
        }

        Self {
            has_examples,
            states: RulesOfKind::read(root, "state", state),
            documents: RulesOfKind::read(root, "doc", document),
        }
    }

    fn apply_to(&self, core: &mut Config) {
        self.states.attach_to(&mut core.channels);
        self.documents.attach_to(&mut core.channels);
        if self.has_examples {
            examples::add_to(core);
        }
    }
}

fn state(s: &Section<'_>) -> StateConfig {
    let default = StateConfig::DEFAULT;
    let bytes = |key, default, max| s.between(key, Size(default), Size(1 << 10), Size(max)).0;
    StateConfig {
        tick: s.between("tick", default.tick, Duration::ZERO, secs(60)),
        keep: keep(s).unwrap_or(default.keep),
        record_bytes: bytes("record_bytes", default.record_bytes, 16 << 20),
        records: s.between("records", default.records, 1, 1_000_000),
        bytes: bytes("bytes", default.bytes, BYTES_MAX),
        keys: s.sections("keys", key).into_iter().flatten().flatten().collect(),
    }
}

fn document(s: &Section<'_>) -> DocConfig {
    DocConfig {
        keep: keep(s),
        bytes: s.between("bytes", Size(DocConfig::DEFAULT.bytes), Size(1 << 10), Size(BYTES_MAX)).0,
    }
}

/// How long a state or document stays without clients and changes. `None` is for ever.
fn keep(s: &Section<'_>) -> Option<Duration> {
    let keep = s.between("keep", Duration::ZERO, Duration::ZERO, 3_660 * DAY);
    (!keep.is_zero()).then_some(keep)
}

/// Reads one entry of `[[channel.keys]]`.
fn key(s: &Section<'_>) -> Option<KeyConfig> {
    const ACCESS: [(&str, KeyAccess); 3] =
        [("anyone", KeyAccess::Anyone), ("owner", KeyAccess::Owner), ("nobody", KeyAccess::Nobody)];

    let pattern = s.option::<Pattern>("pattern");
    if !s.has("pattern") {
        s.problem("pattern", "is missing, for example \"player:*\"");
    }

    let write = s.choice("write", KeyAccess::Anyone, &ACCESS);
    let ends_with_client = s.value("ends_with_client", false);
    let ttl = s.between("ttl", Duration::ZERO, Duration::ZERO, 366 * DAY);
    Some(KeyConfig { pattern: pattern?, write, ends_with_client, ttl: (!ttl.is_zero()).then_some(ttl) })
}
