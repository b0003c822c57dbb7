//! The entries of one topic.

use std::sync::Arc;

use smallvec::SmallVec;
use tickwire_pubsub::Payload;

use crate::Entry;

/// The maximum number of entries in a chunk. If a clone of the roster exists, a change copies one chunk of pointers.
const CHUNK_MAX: usize = 128;

type Chunk = Vec<Arc<Entry>>;

/// All entries of a topic, sorted by key.
///
/// A clone is a snapshot. It shares memory with the original, and reading it does not block changes.
#[derive(Debug, Clone, Default)]
pub struct Roster {
    /// No chunk is empty.
    chunks: SmallVec<Arc<Chunk>, 1>,
    count: Count,
}

/// The number of keys and entries on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Count {
    /// Distinct keys.
    pub keys: usize,
    /// Entries. A key may have several.
    pub entries: usize,
}

impl Roster {
    /// The number of keys and entries.
    #[must_use]
    pub fn count(&self) -> Count {
        self.count
    }

    /// All entries. Those of the same key are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// A page of at most `keys_max` keys after the key `after`, in the format of [`to_state`](Self::to_state). Also returns the last key of the page
    /// if more keys follow.
    #[must_use]
    pub fn page(&self, after: Option<&str>, keys_max: usize) -> (String, Option<&str>) {
        let (mut keys, mut last, mut page) = (0, None, Vec::new());
        for entry in self.after(after) {
            if last != Some(&*entry.key) {
                if keys == keys_max {
                    return (write_page(&page), last);
                }
                (keys, last) = (keys + 1, Some(&*entry.key));
            }
            page.push(entry);
        }
        (write_page(&page), None)
    }

    /// The entries of all keys after this one, or all entries.
    fn after(&self, key: Option<&str>) -> impl Iterator<Item = &Arc<Entry>> {
        let follows = move |entry: &Arc<Entry>| key.is_none_or(|key| &*entry.key > key);
        let chunk = self.chunks.partition_point(|chunk| chunk.last().is_some_and(|last| !follows(last)));
        self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter()).skip_while(move |entry| !follows(entry))
    }

    /// The entries of one key.
    pub fn of(&self, key: &str) -> impl Iterator<Item = &Arc<Entry>> {
        let chunk = self.chunks.partition_point(|chunk| chunk.last().is_some_and(|last| &*last.key < key));
        let from =
            self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter()).skip_while(move |entry| &*entry.key < key);
        from.take_while(move |entry| &*entry.key == key)
    }

    /// Whether a key has an entry.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.of(key).next().is_some()
    }

    /// The payload of `presence_state`: `{key: {"metas": [meta…]}}`.
    #[must_use]
    pub fn to_state(&self) -> Payload {
        let mut out = Vec::with_capacity(2 + self.count.entries * 96);
        write_keys(&mut out, self.iter());
        Payload::Json(out.into())
    }

    pub(crate) fn insert(&mut self, entry: Arc<Entry>) {
        self.count.entries += 1;
        self.count.keys += usize::from(!self.has(&entry.key));
        if self.chunks.is_empty() {
            self.chunks.push(Arc::new(vec![entry]));
            return;
        }
        let index = self.chunk_of(&entry).min(self.chunks.len() - 1);
        let chunk = Arc::make_mut(&mut self.chunks[index]);
        let position = chunk.partition_point(|other| other.sort_key() < entry.sort_key());
        chunk.insert(position, entry);
        if chunk.len() > CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            self.chunks.insert(index + 1, Arc::new(upper));
        }
    }

    pub(crate) fn remove(&mut self, entry: &Entry) {
        let index = self.chunk_of(entry);
        let Some(chunk) = self.chunks.get_mut(index) else { return };
        let Ok(position) = chunk.binary_search_by(|other| other.sort_key().cmp(&entry.sort_key())) else { return };
        let chunk = Arc::make_mut(chunk);
        chunk.remove(position);
        if chunk.is_empty() {
            self.chunks.remove(index);
        }
        self.count.entries -= 1;
        self.count.keys -= usize::from(!self.has(&entry.key));
    }

    /// The first chunk whose last entry is not before this one.
    fn chunk_of(&self, entry: &Entry) -> usize {
        self.chunks.partition_point(|chunk| chunk.last().is_some_and(|last| last.sort_key() < entry.sort_key()))
    }
}

fn write_page(entries: &[&Arc<Entry>]) -> String {
    let mut out = Vec::new();
    write_keys(&mut out, entries.iter().copied());
    String::from_utf8(out).expect("JSON is UTF-8")
}

/// Writes entries in the format for clients. Entries with the same key must be adjacent.
pub(crate) fn write_keys<'a>(out: &mut Vec<u8>, entries: impl Iterator<Item = &'a Arc<Entry>>) {
    let mut last: Option<&str> = None;
    out.push(b'{');
    for entry in entries {
        if last == Some(&entry.key) {
            out.push(b',');
        } else {
            if last.is_some() {
                out.extend_from_slice(b"]},");
            }
            serde_json::to_writer(&mut *out, &*entry.key).expect("encoding a string into memory cannot fail");
            out.extend_from_slice(b":{\"metas\":[");
            last = Some(&entry.key);
        }
        entry.write_json(out);
    }
    out.extend_from_slice(if last.is_some() { b"]}}" } else { b"}" });
}

#[cfg(test)]
mod tests;
