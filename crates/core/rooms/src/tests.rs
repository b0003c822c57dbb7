//! The rooms of a single node: limits, and histories in a store. The simulator tests clusters.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt as _, future::BoxFuture};
use tickwire_pubsub::{LoneNode, Payload, Stamp};

use super::{saved::UNCONFIGURED_KEEP, *};

const HISTORY: usize = 3;
const KEEP: Duration = Duration::from_secs(60);

/// What a store has.
#[derive(Debug, Default)]
struct Saved(BTreeMap<(Topic, Stamp), RoomEntry>);

impl Saved {
    /// Saves the changes of a node. Returns how many messages were written and how many deleted.
    fn save(&mut self, rooms: &Rooms) -> (usize, usize) {
        let UnsavedMessages { added, removed } = rooms.take_unsaved();
        let counts = (added.len(), removed.len());
        for message in removed.into_iter().collect::<BTreeSet<_>>() {
            assert!(self.0.remove(&message).is_some(), "only saved messages are deleted");
        }
        self.0.extend(added.into_iter().map(|(topic, entry)| ((topic, entry.stamp), entry)));
        counts
    }

    fn rooms(&self) -> Vec<(Topic, Vec<RoomEntry>)> {
        let mut rooms = BTreeMap::<_, Vec<_>>::new();
        for ((topic, _), entry) in &self.0 {
            rooms.entry(topic.clone()).or_default().push(entry.clone());
        }
        rooms.into_iter().collect()
    }

    /// Starts a node with these messages.
    fn start(&self, incarnation: u64, bounds: RoomBounds, now: Now) -> Arc<Rooms> {
        let rooms = start(incarnation, bounds);
        rooms.restore(self.rooms(), rule, now);
        rooms
    }
}

fn start(incarnation: u64, bounds: RoomBounds) -> Arc<Rooms> {
    start_with(incarnation, bounds, SavedIn::OwnStore)
}

fn start_with(incarnation: u64, bounds: RoomBounds, saved_in: SavedIn) -> Arc<Rooms> {
    let node = Arc::new(LoneNode::new(NodeId::new("a", incarnation)));
    let peers = PeerClient::new(node.clone(), node.clone());
    Arc::new(Rooms::new(PubSub::new(node), peers, Arc::new(SilentHost), bounds, saved_in))
}

#[derive(Debug)]
struct SilentHost;

impl Host for SilentHost {
    fn now(&self) -> Now {
        now()
    }

    fn report(&self, _: RoomEvent<'_>) {}

    fn read_saved(&self, _: &Topic) -> BoxFuture<'static, Vec<RoomEntry>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

fn now() -> Now {
    Now { instant: Instant::now(), unix_us: 1_800_000_000_000_000 }
}

impl Now {
    fn after(self, time: Duration) -> Self {
        Self { instant: self.instant + time, unix_us: self.unix_us + i64::try_from(time.as_micros()).unwrap() }
    }
}

fn rule(topic: &Topic) -> Option<Retention> {
    topic.starts_with("room:").then_some(Retention { history: HISTORY, history_keep: KEEP })
}

fn topic(name: &str) -> Topic {
    Topic::new(name).unwrap()
}

fn publish(rooms: &Arc<Rooms>, room: &str, event: &str, now: Now) {
    publish_bytes(rooms, room, event, 1, now);
}

fn publish_bytes(rooms: &Arc<Rooms>, room: &str, event: &str, bytes: usize, now: Now) {
    let message = RoomMessage { event: event.into(), payload: Payload::Json("1".repeat(bytes).into()) };
    let sent = rooms.publish(HISTORY, &topic(room), message, None, now);
    assert!(matches!(sent, MaybeReady::Ready(Ok(()))), "a single node has no other node to ask");
}

fn entries(rooms: &Rooms, room: &str) -> Vec<RoomEntry> {
    let Some(room) = rooms.store.get(&topic(room)) else { return Vec::new() };
    let history = &room.state.lock().history;
    history.newest_until(history.last, HISTORY).cloned().collect()
}

fn events(rooms: &Rooms, room: &str) -> Vec<String> {
    entries(rooms, room).iter().map(|entry| entry.event.to_string()).collect()
}

#[test]
fn history_keeps_newest_messages_within_room_limits() {
    let rooms = start(1, RoomBounds { room_bytes_max: 4096, ..RoomBounds::default() });
    for event in ["a", "b", "c", "d"] {
        publish(&rooms, "room:1", event, now());
    }
    assert_eq!(events(&rooms, "room:1"), ["b", "c", "d"]);
    publish_bytes(&rooms, "room:1", "large", 4000, now());
    assert_eq!(events(&rooms, "room:1"), ["large"]);
    publish(&rooms, "room:1", "small", now());
    assert_eq!(events(&rooms, "room:1"), ["small"]);
    // A history has no gaps, so a message that is too large to be kept also removes all messages before it.
    publish_bytes(&rooms, "room:1", "too large", 5000, now());
    assert_eq!(events(&rooms, "room:1"), [""; 0]);
}

#[test]
fn history_that_another_node_has_shortened_names_the_limit() {
    let bounds = |room_bytes_max| RoomBounds { room_bytes_max, ..RoomBounds::default() };
    let home = start(1, bounds(4096));
    for event in ["a", "b", "c"] {
        publish_bytes(&home, "room:1", event, 1500, now());
    }
    let limit_of_copy = |room_bytes_max| {
        let copy = start(2, bounds(room_bytes_max));
        copy.restore(vec![(topic("room:1"), entries(&home, "room:1"))], rule, now());
        let joined = copy.join(HISTORY, &topic("room:1"), Instant::now(), || (), |joined| joined.unwrap().limit);
        joined.wait().now_or_never().unwrap().0
    };
    assert_eq!(limit_of_copy(4096), Some(HistoryLimit::RoomBytes));
    assert_eq!(limit_of_copy(1 << 20), None);
}

#[test]
fn history_accepts_new_messages_when_total_memory_is_full() {
    let rooms = start(1, RoomBounds { bytes_max: 4096, room_bytes_max: 4096, ..RoomBounds::default() });
    publish_bytes(&rooms, "room:large", "large", 3700, now());
    for event in ["a", "b", "c", "d"] {
        publish_bytes(&rooms, "room:small", event, 12, now());
    }
    let small = events(&rooms, "room:small");
    assert_eq!(small.last().map(String::as_str), Some("d"), "{small:?}");
    assert!(rooms.memory() <= 4096);
}

#[test]
fn history_continues_after_a_restart_with_later_positions() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    publish(&rooms, "room:1", "a", now);
    publish(&rooms, "room:1", "b", now);
    assert_eq!((saved.save(&rooms), saved.save(&rooms)), ((2, 0), (0, 0)));
    let before = saved.rooms();
    // The clock of the machine may have gone back.
    let now = Now { unix_us: now.unix_us - 1_000_000, ..now };
    let rooms = saved.start(2, RoomBounds::default(), now);
    assert_eq!(saved.save(&rooms), (0, 0), "restored messages are saved already");
    publish(&rooms, "room:1", "c", now);
    assert_eq!(events(&rooms, "room:1"), ["a", "b", "c"]);
    saved.save(&rooms);
    assert_eq!(saved.rooms()[0].1[..2], before[0].1);
}

#[test]
fn store_loses_messages_that_no_history_has() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    for event in ["a", "b", "c", "d"] {
        publish(&rooms, "room:1", event, now);
    }
    assert_eq!(saved.save(&rooms), (3, 0), "the first message was removed before it was saved");
    publish(&rooms, "room:1", "e", now);
    assert_eq!(saved.save(&rooms), (1, 1));
    rooms.sweep(now.after(KEEP / 2).instant, |_| Some(KEEP));
    assert_eq!(saved.save(&rooms), (0, 0));
    rooms.sweep(now.after(KEEP).instant, |_| Some(KEEP));
    assert_eq!(saved.save(&rooms), (0, 3));
}

#[test]
fn silence_counts_across_restarts() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    publish(&rooms, "room:old", "a", now);
    publish(&rooms, "other:1", "a", now);
    publish(&rooms, "room:new", "a", now.after(KEEP / 2));
    saved.save(&rooms);
    let later = now.after(KEEP);
    let rooms = saved.start(2, RoomBounds::default(), later);
    assert_eq!((events(&rooms, "room:old").len(), events(&rooms, "room:new").len()), (0, 1));
    assert_eq!(saved.save(&rooms), (0, 1), "a room without a setting keeps its messages for now");
    rooms.sweep(later.after(KEEP / 2).instant, |_| Some(KEEP));
    assert_eq!(saved.save(&rooms), (0, 1), "the silence before the restart counts");
    let rooms = saved.start(3, RoomBounds::default(), now.after(UNCONFIGURED_KEEP));
    assert_eq!(saved.save(&rooms), (0, 1));
}

#[test]
fn newest_rooms_are_restored_if_memory_is_short() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    for seconds in [3, 1, 5, 2, 4] {
        publish(&rooms, &format!("room:{seconds}"), "a", now.after(Duration::from_secs(seconds)));
    }
    saved.save(&rooms);
    let one = saved.0.values().next().unwrap().cost();
    for bounds in [
        RoomBounds { rooms_max: 2, ..RoomBounds::default() },
        RoomBounds { bytes_max: one * 2, ..RoomBounds::default() },
    ] {
        let rooms = saved.start(2, bounds, now.after(Duration::from_secs(6)));
        let restored: Vec<_> = (1..=5).filter(|room| !events(&rooms, &format!("room:{room}")).is_empty()).collect();
        assert_eq!(restored, [4, 5]);
        assert_eq!(rooms.take_unsaved().removed.len(), 3);
    }
}

/// The store can answer late, when clients have written already.
#[test]
fn late_messages_of_the_store_complete_the_history() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    publish(&rooms, "room:1", "a", now);
    publish(&rooms, "room:1", "b", now);
    saved.save(&rooms);
    let later = now.after(Duration::from_secs(1));
    let rooms = start(2, RoomBounds::default());
    publish(&rooms, "room:1", "c", later);
    publish(&rooms, "room:1", "d", later);
    rooms.restore(saved.rooms(), rule, later);
    rooms.restore(saved.rooms(), rule, later);
    assert_eq!(events(&rooms, "room:1"), ["b", "c", "d"]);
    saved.save(&rooms);
    assert_eq!(saved.0.len(), 3);
}

/// A message that is too large for the history removes all messages before it.
#[test]
fn saved_messages_do_not_return_before_a_gap() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    publish(&rooms, "room:1", "a", now);
    saved.save(&rooms);
    let rooms =
        start(2, RoomBounds { room_bytes_max: saved.0.values().next().unwrap().cost(), ..RoomBounds::default() });
    publish(&rooms, "room:1", "large", now.after(Duration::from_secs(1)));
    rooms.restore(saved.rooms(), rule, now);
    assert_eq!(events(&rooms, "room:1"), [""; 0]);
    saved.save(&rooms);
    assert_eq!(saved.rooms(), []);
}

#[test]
fn lost_messages_are_saved_again() {
    let mut saved = Saved::default();
    let now = now();
    let rooms = start(1, RoomBounds::default());
    publish(&rooms, "room:1", "a", now);
    publish(&rooms, "room:2", "b", now);
    saved.save(&rooms);
    saved.0.clear();
    rooms.save_again();
    assert_eq!((saved.save(&rooms), saved.save(&rooms)), ((2, 0), (0, 0)));
}

#[test]
fn nothing_waits_to_be_saved_without_a_store() {
    let rooms = start_with(1, RoomBounds::default(), SavedIn::Nowhere);
    publish(&rooms, "room:1", "a", now());
    assert_eq!(rooms.take_unsaved(), UnsavedMessages { added: Vec::new(), removed: Vec::new() });
}
