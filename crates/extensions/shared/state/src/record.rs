//! One record of a state.

use std::sync::Arc;

use crate::change::Writer;

/// A JSON text.
pub type Json = Arc<str>;

/// Which of two versions of a record is later. The time comes first, because the two sides of a network partition
/// number their changes independently.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// Microseconds since the Unix epoch.
    pub at_us: i64,
    /// The fingerprint of the leader that has accepted it.
    pub node: u64,
}

/// The value of a key, or a tombstone if it was dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The value.
    pub content: Content,
    /// The position of the newest change.
    pub seq: u64,
    /// The position at which the record was created, replaced or dropped as a whole. 0 if it was withdrawn, which means
    /// that it is gone only because the leader lacks it.
    pub put_seq: u64,
    /// Decides between two sides of a network partition.
    pub version: Version,
    /// The client that it belongs to, if the rule for its key needs one.
    pub owner: Option<Arc<Writer>>,
    /// Whether it ends with the channel of its owner.
    pub ends_with_owner: bool,
    /// When it ends, in microseconds since the Unix epoch.
    pub expires_us: Option<i64>,
}

/// The value of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The record was dropped.
    Dropped,
    /// An object, with its fields sorted by name.
    Fields(Vec<Field>),
    /// Any other value.
    Plain(Json),
}

/// A field of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// The name.
    pub name: Arc<str>,
    /// The value. `None`: the field was removed.
    pub value: Option<Json>,
    /// The position of its newest change.
    pub seq: u64,
}

/// The number of removed fields that a record remembers. With more, slow clients get the whole record.
const REMOVED_FIELDS_MAX: usize = 64;

impl Content {
    /// An object with these fields. Of two with the same name, the last one counts.
    pub fn fields(fields: impl IntoIterator<Item = (Arc<str>, Json)>) -> Self {
        let fields = fields.into_iter().map(|(name, value)| Field { name, value: Some(value), seq: 0 });
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by(|one, other| one.name.cmp(&other.name));
        fields.reverse();
        fields.dedup_by(|earlier, later| earlier.name == later.name);
        fields.reverse();
        Self::Fields(fields)
    }

    /// The length of its JSON.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Dropped => 0,
            Self::Plain(json) => json.len(),
            Self::Fields(fields) => 2 + fields.iter().map(Field::len).sum::<usize>(),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Dropped => out.extend_from_slice(b"null"),
            Self::Plain(json) => out.extend_from_slice(json.as_bytes()),
            Self::Fields(fields) => write_fields(out, fields.iter().filter(|field| field.value.is_some())),
        }
    }

    /// Sets and removes fields. Returns whether the record was replaced as a whole, because it had no fields before.
    pub(crate) fn patch(&mut self, patch: &[(Arc<str>, Option<Json>)], seq: u64) -> bool {
        let Self::Fields(fields) = self else {
            let set = patch.iter().filter_map(|(name, value)| Some((Arc::clone(name), Arc::clone(value.as_ref()?))));
            *self = Self::fields(set);
            return true;
        };
        for (name, value) in patch {
            match fields.binary_search_by(|field| field.name.cmp(name)) {
                Ok(index) if fields[index].value == *value => {}
                Ok(index) => {
                    let field = &mut fields[index];
                    (field.value, field.seq) = (value.clone(), seq);
                }
                Err(_) if value.is_none() => {}
                Err(index) => fields.insert(index, Field { name: Arc::clone(name), value: value.clone(), seq }),
            }
        }
        let removed = fields.iter().filter(|field| field.value.is_none()).count();
        if removed > REMOVED_FIELDS_MAX {
            fields.retain(|field| field.value.is_some());
        }
        removed > REMOVED_FIELDS_MAX
    }
}

impl Field {
    /// The length of the field in JSON, with quotes, colon and comma.
    fn len(&self) -> usize {
        self.name.len() + 4 + self.value.as_ref().map_or(0, |value| value.len())
    }
}

impl Record {
    /// Whether the record exists.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.content != Content::Dropped
    }

    /// Its value.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut json = Vec::with_capacity(self.content.len());
        self.content.write(&mut json);
        json
    }

    pub(crate) fn ends_with(&self, writer: Option<&Arc<Writer>>) -> bool {
        let is_same =
            |owner: &Arc<Writer>| writer.is_some_and(|it| (it.node, it.channel) == (owner.node, owner.channel));
        self.ends_with_owner && self.owner.as_ref().is_some_and(is_same)
    }

    /// The fields that have changed after a position. `None` if the whole record is necessary.
    pub(crate) fn patch_since(&self, after: u64) -> Option<impl Iterator<Item = &Field>> {
        match &self.content {
            Content::Fields(fields) if self.put_seq <= after => {
                Some(fields.iter().filter(move |field| field.seq > after))
            }
            _ => None,
        }
    }
}

/// Writes an object. Removed fields are `null`.
pub(crate) fn write_fields<'a>(out: &mut Vec<u8>, fields: impl Iterator<Item = &'a Field>) {
    out.push(b'{');
    for (index, field) in fields.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_text(out, &field.name);
        out.push(b':');
        out.extend_from_slice(field.value.as_ref().map_or(b"null", |value| value.as_bytes()));
    }
    out.push(b'}');
}

pub(crate) fn write_text(out: &mut Vec<u8>, text: &str) {
    // Writing to memory cannot fail.
    let _ = serde_json::to_writer(out, text);
}
