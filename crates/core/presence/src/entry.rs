//! A presence entry: a key on a topic, with metadata of the application.

use serde::Serialize;
use serde_json::value::to_raw_value;
use tickwire_pubsub::{Epoch, EpochTag, NodeId, Topic, json::append_members};

/// The maximum length of a key in bytes.
const KEY_BYTES_MAX: usize = 1_024;

/// The maximum length of the metadata in bytes. Every client on the topic receives it, and every node stores it.
const META_BYTES_MAX: usize = 16 << 10;

/// The reason why an entry is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadEntry {
    /// The key is too long.
    #[error("the presence key has {seen} bytes, the maximum is {KEY_BYTES_MAX}")]
    Key {
        /// The length of the key in bytes.
        seen: usize,
    },
    /// The metadata is not a JSON object.
    #[error("presence metadata must be a JSON object, such as {{\"device\": \"web\"}}")]
    NoObject,
    /// The metadata is too long.
    #[error("the presence metadata has {seen} bytes, the maximum is {META_BYTES_MAX}")]
    Meta {
        /// The length of the metadata in bytes.
        seen: usize,
    },
    /// The metadata cannot be encoded as JSON.
    #[error("presence metadata cannot be encoded as JSON: {0}")]
    Unwritable(#[from] serde_json::Error),
}

/// A key on a topic. Entries are immutable: an update replaces the entry with a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The topic.
    pub topic: Topic,
    /// The key, usually a user's name. Several entries of a topic may have the same key.
    pub key: Box<str>,
    /// Metadata of the application: a JSON object.
    pub meta: Box<str>,
    pub(crate) origin: Origin,
    /// The number of the change that created the entry, unique on its node.
    pub(crate) version: u64,
    /// The version of the entry that this one replaced, or 0.
    pub(crate) previous: u64,
}

/// The node that owns an entry, in 16 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Origin {
    node: u64,
    incarnation: u64,
}

impl Origin {
    pub(crate) fn of(node: &NodeId) -> Self {
        Self { node: node.fingerprint(), incarnation: node.incarnation }
    }
}

impl Entry {
    /// The entry's name for clients (`phx_ref`). It is the same on every node, and unique.
    #[must_use]
    pub fn reference(&self) -> EpochTag {
        self.tag(self.version)
    }

    /// The [`reference`](Self::reference) of the entry that this one replaced.
    #[must_use]
    pub fn previous_reference(&self) -> Option<EpochTag> {
        (self.previous != 0).then(|| self.tag(self.previous))
    }

    /// Versions are unique per node incarnation, as epochs are. So the tag of an epoch with these fields is unique too.
    fn tag(&self, version: u64) -> EpochTag {
        Epoch { clock: version, incarnation: self.origin.incarnation, node: self.origin.node }.tag()
    }

    /// Its memory in bytes. The topic is shared.
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.meta.len()
    }

    /// Sorts by key, and in the same order on every node.
    pub(crate) fn sort_key(&self) -> (&str, Origin, u64) {
        (&self.key, self.origin, self.version)
    }

    /// Writes the entry as clients receive it. The references come last, so that they override members of the same name in the metadata.
    pub(crate) fn write_json(&self, out: &mut Vec<u8>) {
        append_members(out, self.meta.as_bytes(), |out| {
            out.extend_from_slice(b"\"phx_ref\":\"");
            out.extend_from_slice(self.reference().as_str().as_bytes());
            if let Some(previous) = self.previous_reference() {
                out.extend_from_slice(b"\",\"phx_ref_prev\":\"");
                out.extend_from_slice(previous.as_str().as_bytes());
            }
            out.push(b'"');
        });
    }
}

/// Checks the length of a key.
pub(crate) fn read_key(key: &str) -> Result<Box<str>, BadEntry> {
    if key.len() > KEY_BYTES_MAX { Err(BadEntry::Key { seen: key.len() }) } else { Ok(key.into()) }
}

/// Encodes and checks metadata.
pub(crate) fn write_meta(meta: &(impl Serialize + ?Sized)) -> Result<Box<str>, BadEntry> {
    let meta = to_raw_value(meta)?;
    let text = meta.get().trim();
    match text {
        _ if !text.starts_with('{') => Err(BadEntry::NoObject),
        _ if text.len() > META_BYTES_MAX => Err(BadEntry::Meta { seen: text.len() }),
        _ => Ok(text.into()),
    }
}
