//! Saves the shared topics, with rows that the content of each kind defines, and one row for the position of each
//! topic.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_pubsub::Topic;
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_state::Update;
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use super::replication::{Content, Row, SavedTopic, SharedTopics, UnsavedTopic, decode_update, encode_position};

/// Separates the topic's name from the suffix in a key. This byte never occurs in UTF-8.
const TOPIC_END: u8 = 0xff;

/// The key suffix of the row with a topic's position. Rows are saved in the order of their keys, and this one sorts
/// last, so that a saved position never refers to rows that are missing.
const POSITION: &[u8] = &[0xff];

/// The shared topics of one kind.
#[derive(Debug)]
pub(crate) struct SharedRows<C: Content> {
    topics: Arc<SharedTopics<C>>,
    /// Whether all nodes use the same store. Then the leader of a topic saves it, and the next leader reads it when it
    /// needs it.
    is_shared: bool,
    /// The changes that wait to be encoded.
    collected: Mutex<Vec<UnsavedTopic<C>>>,
}

impl<C: Content> SharedRows<C> {
    pub(crate) fn new(topics: Arc<SharedTopics<C>>, is_shared: bool) -> Self {
        if is_shared {
            topics.share_store();
        }
        Self { topics, is_shared, collected: Mutex::default() }
    }
}

impl<C: Content> SavedRows for SharedRows<C> {
    fn prefix(&self) -> &'static [u8] {
        C::ROWS
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        if self.is_shared {
            let store = Arc::clone(store);
            self.topics.read_saved_with(Arc::new(move |topic| read::<C>(Arc::clone(&store), topic).boxed()));
            return async { Ok(0) }.boxed();
        }
        async { Ok(self.restore(store.scan(C::ROWS).try_concat().await?)) }.boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        let mut topics: HashMap<Topic, Vec<Entry>> = HashMap::new();
        let mut unreadable = 0;
        for row in saved {
            match topic_of::<C>(&row.key) {
                Some(topic) => topics.entry(topic).or_default().push(row),
                None => unreadable += 1,
            }
        }
        for (topic, rows) in topics {
            let count = rows.len();
            match decode::<C>(&topic, rows) {
                Some(saved) => self.topics.restore(&topic, saved),
                None => unreadable += count,
            }
        }
        unreadable
    }

    fn is_saved_when_full(&self) -> bool {
        true
    }

    fn save_again(&self) {
        self.topics.save_again();
    }

    fn collect_unsaved(&self) {
        let mut collected = self.collected.lock();
        // While the store does not work, later changes stay in the topics.
        if collected.is_empty() {
            *collected = self.topics.take_unsaved(false);
        }
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        let mut collected = std::mem::take(&mut *self.collected.lock());
        if is_last {
            collected.extend(self.topics.take_unsaved(true));
        }
        collected.iter().flat_map(changes).collect()
    }
}

/// Whether a row of shared topics can be read.
pub(crate) fn is_readable<C: Content>(row: &Entry) -> bool {
    topic_of::<C>(&row.key).is_some_and(|topic| match rest_of::<C>(&row.key, &topic) {
        Some(POSITION) => decode_update::<C>(row.value.clone()).is_some(),
        Some(rest) => C::decode_rows(vec![(Bytes::copy_from_slice(rest), row.value.clone())]).is_some(),
        None => false,
    })
}

fn changes<C: Content>(topic: &UnsavedTopic<C>) -> impl Iterator<Item = Change> {
    let last = topic.position.last;
    let clock = topic.position.last_at_us.unsigned_abs();
    let newest = StoreStamp { clock, incarnation: last.epoch.incarnation, node: last.epoch.node, seq: last.seq };
    let rows = C::encode_unsaved(&topic.content, newest).into_iter().map(|Row { key, stamp, value }| {
        let key = key_of::<C>(&topic.name, &key);
        match value.filter(|_| !topic.is_removed) {
            Some(value) => Change::Put { key, stamp, value },
            None => Change::Delete { key, stamp },
        }
    });
    let key = key_of::<C>(&topic.name, POSITION);
    let position = match topic.is_removed {
        true => Change::Delete { key, stamp: newest },
        false => Change::Put { key, stamp: newest, value: encode_position(&topic.position) },
    };
    rows.chain([position])
}

fn key_of<C: Content>(topic: &Topic, rest: &[u8]) -> Bytes {
    [C::ROWS, topic.as_bytes(), &[TOPIC_END], rest].concat().into()
}

fn topic_of<C: Content>(key: &[u8]) -> Option<Topic> {
    let name = key.strip_prefix(C::ROWS)?.split(|byte| *byte == TOPIC_END).next()?;
    Topic::new(std::str::from_utf8(name).ok()?).ok()
}

fn rest_of<'k, C: Content>(key: &'k [u8], topic: &Topic) -> Option<&'k [u8]> {
    key.strip_prefix(C::ROWS)?.strip_prefix(topic.as_bytes())?.strip_prefix(&[TOPIC_END])
}

/// The saved content of a topic. `None` if a row cannot be read.
fn decode<C: Content>(topic: &Topic, rows: Vec<Entry>) -> Option<SavedTopic<C>> {
    let (mut position, mut content) = (None, Vec::with_capacity(rows.len()));
    for row in rows {
        match rest_of::<C>(&row.key, topic)? {
            POSITION => position = Some(decode_update::<C>(row.value)?),
            rest => content.push((Bytes::copy_from_slice(rest), row.value)),
        }
    }
    let rows = content.iter().map(|(rest, _)| rest.clone()).collect();
    Some(SavedTopic { update: Update { part: C::decode_rows(content)?, ..position? }, rows })
}

async fn read<C: Content>(store: Arc<dyn Store>, topic: Topic) -> Result<Option<SavedTopic<C>>, StoreError> {
    let rows = store.scan(&key_of::<C>(&topic, b"")).try_concat().await?;
    let count = rows.len();
    let saved = decode(&topic, rows);
    if saved.is_none() && count > 0 {
        tracing::error!(%topic, rows = count, "the store has rows of this topic that cannot be read; it begins without them");
    }
    Ok(saved)
}
