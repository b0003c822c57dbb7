//! Saves the histories of rooms, with one row for each message.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_access::settings::SettingsHandle;
use tickwire_market::Moment;
use tickwire_pubsub::{Epoch, Stamp, Topic};
use tickwire_rooms::{Retention, RoomEntry, UnsavedMessages, decode_saved_entry, encode_saved_entry};
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};
use tickwire_topics::room::{ReadSaved, Rooms, to_now};

/// The keys begin with it, followed by the topic, [`TOPIC_END`] and the position of the message.
pub(super) const PREFIX: &[u8] = b"room/";

/// A byte that no topic contains, because it does not occur in UTF-8.
const TOPIC_END: u8 = 0xff;

/// The rooms of a node.
#[derive(Debug, Clone)]
pub struct RoomRows {
    rooms: Arc<Rooms>,
    settings: SettingsHandle,
    /// The changes that wait to be encoded.
    collected: Arc<Mutex<Option<UnsavedMessages>>>,
}

impl RoomRows {
    pub fn new(rooms: Arc<Rooms>, settings: SettingsHandle) -> Self {
        Self { rooms, settings, collected: Arc::default() }
    }
}

impl SavedRows for RoomRows {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        self.rooms.read_saved_with(reader(Arc::clone(store)));
        let load = async {
            let saved = store.scan(PREFIX).try_concat().await?;
            let this = self.clone();
            // Clients may already use the node. A panic counts as one unreadable row.
            Ok(tokio::task::spawn_blocking(move || this.restore(saved)).await.unwrap_or(1))
        };
        load.boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        let (rooms, unreadable) = group(&saved);
        let settings = self.settings.load();
        let retention = |topic: &Topic| {
            settings.room_rule(topic).map(|rule| Retention { history: rule.history, history_keep: rule.history_keep })
        };
        self.rooms.rules.restore(rooms, retention, to_now(Moment::now()));
        unreadable
    }

    fn save_again(&self) {
        self.rooms.rules.save_again();
    }

    fn collect_unsaved(&self) {
        // While the store does not work, later changes stay in the histories, which have limits.
        self.collected.lock().get_or_insert_with(|| self.rooms.rules.take_unsaved());
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        let collected = self.collected.lock().take();
        // The rooms may have changed again since they were collected.
        let rest = is_last.then(|| self.rooms.rules.take_unsaved());
        collected.into_iter().chain(rest).flat_map(changes).collect()
    }
}

fn changes(UnsavedMessages { added, removed }: UnsavedMessages) -> impl Iterator<Item = Change> {
    let delete = |(topic, stamp)| Change::Delete { key: key(&topic, stamp), stamp: store_stamp(stamp) };
    let put = |(topic, message): (Topic, RoomEntry)| Change::Put {
        key: key(&topic, message.stamp),
        stamp: store_stamp(message.stamp),
        value: encode_saved_entry(&message),
    };
    // A message can come back from another node after it was removed, so the new messages follow.
    removed.into_iter().map(delete).chain(added.into_iter().map(put))
}

/// Collects the messages of each room, also if several databases share them. Returns how many rows are unreadable, too.
fn group(saved: &[Entry]) -> (Vec<(Topic, Vec<RoomEntry>)>, usize) {
    let mut rooms: HashMap<&str, Vec<RoomEntry>> = HashMap::new();
    let mut unreadable = 0;
    for row in saved {
        match decode(row) {
            Some((topic, message)) => rooms.entry(topic).or_default().push(message),
            None => unreadable += 1,
        }
    }
    let rooms = rooms.into_iter().filter_map(|(topic, mut messages)| {
        messages.sort_unstable_by_key(|message| message.stamp);
        Some((Topic::new(topic).ok()?, messages))
    });
    (rooms.collect(), unreadable)
}

/// Reads single rooms later, when their former leader has left the cluster.
fn reader(store: Arc<dyn Store>) -> ReadSaved {
    Arc::new(move |topic| {
        let (store, prefix) = (Arc::clone(&store), prefix_of(topic));
        let read = async move {
            let rows: Vec<Entry> = store.scan(&prefix).try_concat().await.unwrap_or_default();
            rows.iter().filter_map(decode).map(|(_, message)| message).collect()
        };
        read.boxed()
    })
}

fn prefix_of(topic: &Topic) -> Vec<u8> {
    [PREFIX, topic.as_bytes(), &[TOPIC_END]].concat()
}

fn key(topic: &Topic, stamp: Stamp) -> bytes::Bytes {
    [&*prefix_of(topic), &store_stamp(stamp).to_bytes()].concat().into()
}

/// The topic of a row, and its message.
pub(super) fn decode(row: &Entry) -> Option<(&str, RoomEntry)> {
    let (topic, position) = row.key.strip_prefix(PREFIX)?.split_last_chunk::<{ StoreStamp::LEN }>()?;
    let topic = std::str::from_utf8(topic.strip_suffix(&[TOPIC_END])?).ok()?;
    let StoreStamp { clock, incarnation, node, seq } = StoreStamp::from_bytes(position)?;
    let stamp = Stamp { epoch: Epoch { clock, incarnation, node }, seq };
    Some((topic, decode_saved_entry(stamp, &row.value)?))
}

fn store_stamp(Stamp { epoch: Epoch { clock, incarnation, node }, seq }: Stamp) -> StoreStamp {
    StoreStamp { clock, incarnation, node, seq }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tickwire_rooms::Sender;
    use tickwire_store::KEY_BYTES_MAX;

    use super::*;

    #[test]
    fn row_contains_the_room_and_the_message() {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: u64::MAX, node: 3 }, seq: 4 };
        let message = RoomEntry {
            stamp,
            event: "shout".into(),
            payload: Bytes::from_static(b"{}"),
            ts: 5,
            sender: Sender::UNKNOWN,
        };
        for name in [String::new(), "room:a/b".to_owned(), "ü".repeat(Topic::MAX_BYTES / 2)] {
            let topic = Topic::new(&name).unwrap();
            let row = Entry { key: key(&topic, stamp), stamp: store_stamp(stamp), value: encode_saved_entry(&message) };
            assert!(row.key.len() <= KEY_BYTES_MAX);
            assert_eq!(decode(&row), Some((&*name, message.clone())));
            assert_eq!(decode(&Entry { key: row.key.slice(..row.key.len() - 1), ..row }), None);
        }
    }

    #[test]
    fn rows_of_a_room_are_found_without_those_of_longer_names() {
        let topic = |name| Topic::new(name).unwrap();
        assert!(key(&topic("room:1"), Stamp::default()).starts_with(&prefix_of(&topic("room:1"))));
        assert!(!key(&topic("room:12"), Stamp::default()).starts_with(&prefix_of(&topic("room:1"))));
    }

    #[test]
    fn messages_of_a_room_are_collected_in_their_order() {
        let row = |topic, seq, value: &'static [u8]| {
            let stamp = Stamp { seq, ..Stamp::default() };
            Entry { key: key(&Topic::new(topic).unwrap(), stamp), stamp: store_stamp(stamp), value: value.into() }
        };
        let rows = [row("a", 2, b""), row("b", 1, b""), row("a", 1, b""), row("b", 2, b"\xff")];
        let (mut rooms, unreadable) = group(&rows);
        rooms.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let seqs = |messages: &[RoomEntry]| messages.iter().map(|message| message.stamp.seq).collect::<Vec<_>>();
        let rooms: Vec<_> = rooms.iter().map(|(topic, messages)| (topic.as_str(), seqs(messages))).collect();
        assert_eq!((rooms, unreadable), (vec![("a", vec![1, 2]), ("b", vec![1])], 1));
    }
}
