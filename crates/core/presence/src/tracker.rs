//! Connects the pure parts of presence with the network, the subscribers and the clock.

use std::{
    collections::BTreeMap,
    fmt,
    hash::BuildHasher as _,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashMap, hash_map::EntryRef};
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use tickwire_pubsub::{Broadcast, Lane, Members, NodeId, Part, Payload, Peers, PubSub, Topic, ticks_every};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    BadEntry, Count, Entry, Roster,
    entry::{Origin, read_key, write_meta},
    journal::Journal,
    metrics::Meters,
    occupancy::{Occupancy, topics_for},
    peer_replicas::{MergeResult, PeerReplicas},
    pending::{Change, PendingChanges},
    replica::{Slice, SyncCursor},
    wire::{self, BadMessage, Message},
};

/// The pause after each round of sending, in which changes are collected. The first change after a quiet period is sent at once.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// The interval of the periodic tasks.
const UPKEEP_EVERY: Duration = Duration::from_millis(250);

/// A digest is sent each time after this many upkeeps, so that peers can check their replicas.
const UPKEEPS_PER_DIGEST: u32 = 40;

/// The maximum number of slices for one peer in a round.
const SLICES_MAX: usize = 16;

/// The number of locks for the topics.
const SHARDS: usize = 64;

/// Settings of presence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PresenceConfig {
    /// How long the entries of a node are kept after its goodbye. Clients that reconnect to another node in this time do not appear to leave. With
    /// zero, the entries are removed when the sockets close.
    pub goodbye_grace: Duration,
    /// How long a topic must be empty until `vacated` is sent.
    pub vacated_after: Duration,
}

impl Default for PresenceConfig {
    fn default() -> Self {
        Self { goodbye_grace: Duration::ZERO, vacated_after: Duration::from_secs(3) }
    }
}

/// The presence entries of the whole cluster, as one node knows them. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Presence(Arc<Inner>);

struct Inner {
    origin: Origin,
    config: PresenceConfig,
    members: Arc<dyn Members>,
    peers: Arc<dyn Peers>,
    pubsub: PubSub,
    topics: [RwLock<HashMap<Topic, Roster>>; SHARDS],
    hasher: DefaultHashBuilder,
    journal: Mutex<Journal>,
    peer_cursors: Mutex<BTreeMap<NodeId, PeerCursor>>,
    peer_replicas: Mutex<PeerReplicas>,
    pending: Mutex<PendingChanges>,
    occupancy: Mutex<Occupancy>,
    /// Topics that became occupied since the last round.
    newly_occupied: Mutex<Vec<Topic>>,
    occupancy_filter: OnceLock<TopicFilter>,
    wake: Notify,
    /// Notified when a peer has sent its complete state, or is gone.
    synced: Notify,
    /// Set when the node shuts down with a grace period: dropped guards then do not remove their entries.
    keeps_entries: AtomicBool,
    diff_event: Arc<str>,
    meters: Meters,
}

type TopicFilter = Box<dyn Fn(&Topic) -> bool + Send + Sync>;

/// Publishes `occupied` and `vacated` only on the topics for which `filter` is true. The first filter stays.
pub fn filter_occupancy(presence: &Presence, filter: impl Fn(&Topic) -> bool + Send + Sync + 'static) {
    presence.0.occupancy_filter.get_or_init(|| Box::new(filter));
}

/// The progress of sending this node's changes to a peer.
#[derive(Debug)]
struct PeerCursor {
    cursor: SyncCursor,
    /// Whether the peer has a current digest, or needs no new one yet.
    is_digest_sent: bool,
}

/// An encoded slice, with the cursors before and after it.
struct EncodedSlice {
    after: SyncCursor,
    until: SyncCursor,
    is_resync: bool,
    message: Bytes,
}

/// A tracked entry. Dropping the guard removes the entry.
#[must_use = "dropping the guard removes the entry"]
pub struct PresenceGuard {
    presence: Presence,
    entry: Arc<Entry>,
}

impl Presence {
    /// Creates a tracker without entries. Other nodes only learn about entries while [`run`](Self::run) runs.
    #[must_use]
    pub fn new(members: Arc<dyn Members>, peers: Arc<dyn Peers>, pubsub: PubSub, config: PresenceConfig) -> Self {
        Self(Arc::new(Inner {
            origin: Origin::of(members.local()),
            peer_replicas: Mutex::new(PeerReplicas::new(config.goodbye_grace)),
            occupancy: Mutex::new(Occupancy::new(config.vacated_after)),
            config,
            members,
            peers,
            pubsub,
            topics: std::array::from_fn(|_| RwLock::default()),
            hasher: DefaultHashBuilder::default(),
            journal: Mutex::default(),
            peer_cursors: Mutex::default(),
            pending: Mutex::default(),
            newly_occupied: Mutex::default(),
            occupancy_filter: OnceLock::new(),
            wake: Notify::new(),
            synced: Notify::new(),
            keeps_entries: AtomicBool::new(false),
            diff_event: "presence_diff".into(),
            meters: Meters::new(),
        }))
    }

    /// Adds an entry for a key on a topic. `meta` is metadata for other clients and must serialize to a JSON object.
    ///
    /// # Errors
    /// If the metadata is not a JSON object, or if the key or the metadata is too long.
    pub fn track(&self, topic: &Topic, key: &str, meta: &(impl Serialize + ?Sized)) -> Result<PresenceGuard, BadEntry> {
        let (key, meta) = (read_key(key)?, write_meta(meta)?);
        let origin = self.0.origin;
        let make = |version| Entry { topic: topic.clone(), key, meta, origin, version, previous: 0 };
        let entry = self.0.journal.lock().add(make);
        self.apply([Change::Joined(Arc::clone(&entry))]);
        Ok(PresenceGuard { presence: self.clone(), entry })
    }

    /// A snapshot of all entries on a topic, in the whole cluster.
    #[must_use]
    pub fn roster(&self, topic: &Topic) -> Roster {
        self.0.shard(topic).read().get(topic).cloned().unwrap_or_default()
    }

    /// The number of keys and entries on a topic. Takes constant time.
    #[must_use]
    pub fn count(&self, topic: &Topic) -> Count {
        self.0.shard(topic).read().get(topic).map(Roster::count).unwrap_or_default()
    }

    /// Whether a topic is occupied: it has entries, or had some a short time ago, so that no `vacated` event was sent yet.
    #[must_use]
    pub fn is_occupied(&self, topic: &Topic) -> bool {
        let topics = self.0.shard(topic).read();
        topics.contains_key(topic) || self.0.occupancy.lock().was_recently_occupied(topic)
    }

    /// Call this before the node shuts down. With a [grace period](PresenceConfig::goodbye_grace), the other nodes then keep the entries of this node
    /// until the period is over.
    pub fn say_goodbye(&self) {
        self.0.keeps_entries.store(!self.0.config.goodbye_grace.is_zero(), Ordering::Relaxed);
    }

    /// A link to a peer is up.
    pub fn linked(&self, peer: &NodeId) {
        let cursor = self.0.peer_replicas.lock().linked(peer, Instant::now());
        self.request_changes(peer, cursor);
    }

    /// A link to a peer is broken.
    pub fn unlinked(&self, peer: &NodeId) {
        self.0.peer_cursors.lock().remove(peer);
        self.0.peer_replicas.lock().unlinked(peer, Instant::now());
        self.0.synced.notify_waiters();
        self.0.wake.notify_one();
    }

    /// Waits until all linked peers have sent their complete state. Clients should not join before: they would see known users leave and join again.
    pub async fn settled(&self) {
        loop {
            let synced = self.0.synced.notified();
            if self.0.peer_replicas.lock().are_synced() {
                return;
            }
            synced.await;
        }
    }

    /// The set of live nodes has changed.
    pub fn view_changed(&self) {
        self.0.wake.notify_one();
    }

    /// Takes messages from a peer.
    ///
    /// # Errors
    /// If a message is malformed.
    pub fn receive(&self, from: &NodeId, batch: &[Bytes]) -> Result<(), BadMessage> {
        let origin = Origin::of(from);
        for message in batch {
            match wire::decode(message, origin)? {
                Some(Message::Slice(slice)) => self.merge(from, &slice),
                Some(Message::Cursor(cursor)) => {
                    self.0.peer_cursors.lock().insert(from.clone(), PeerCursor { cursor, is_digest_sent: false });
                    self.0.wake.notify_one();
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Sends changes to subscribers and peers until cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        let mut upkeep = ticks_every(UPKEEP_EVERY);
        let mut upkeeps = 0_u32;
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                // This comes before `wake`, which may always be ready on a busy node.
                _ = upkeep.tick() => {
                    upkeeps = upkeeps.wrapping_add(1);
                    self.run_upkeep(upkeeps.is_multiple_of(UPKEEPS_PER_DIGEST));
                }
                () = self.0.wake.notified() => {}
            }
            let has_more = [self.expire_nodes(), self.send_diffs(), self.send_to_peers()].contains(&true);
            self.publish_occupied();
            if has_more {
                self.0.wake.notify_one();
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }

    /// Applies changes to the rosters and queues them for the subscribers. If an entry was replaced, its leave is in the same diff as the join of the
    /// new one.
    fn apply(&self, changes: impl IntoIterator<Item = Change>) {
        let inner = &*self.0;
        let changes: Vec<_> = changes.into_iter().inspect(|change| inner.apply_change(change)).collect();
        let mut pending = inner.pending.lock();
        changes.into_iter().for_each(|change| pending.push(change));
        drop(pending);
        inner.wake.notify_one();
    }

    fn merge(&self, from: &NodeId, slice: &Slice) {
        let mut peer_replicas = self.0.peer_replicas.lock();
        let MergeResult { changes, request_from } = peer_replicas.merge(from, slice, Instant::now());
        // The lock is held, so that later slices of the same node are applied after this one.
        self.apply(changes.joined.into_iter().map(Change::Joined).chain(changes.left.into_iter().map(Change::Left)));
        drop(peer_replicas);
        if slice.digest.is_some() {
            self.0.synced.notify_waiters();
        }
        if let Some(cursor) = request_from {
            self.request_changes(from, cursor);
        }
    }

    /// Returns whether more entries may have to be removed.
    fn expire_nodes(&self) -> bool {
        let mut peer_replicas = self.0.peer_replicas.lock();
        let expired = peer_replicas.expire_nodes(&self.0.members.view(), Instant::now());
        if expired.is_empty() {
            return false;
        }
        self.apply(expired.into_iter().map(Change::Left));
        true
    }

    /// Requests the changes of a peer after the cursor. [`run_upkeep`](Self::run_upkeep) repeats unanswered requests.
    fn request_changes(&self, peer: &NodeId, cursor: SyncCursor) {
        let _ = self.0.peers.send(peer, Lane::Presence, Part::Presence, wire::encode_cursor(cursor));
    }

    fn run_upkeep(&self, is_time_for_digests: bool) {
        let unanswered = self.0.peer_replicas.lock().unanswered(Instant::now());
        unanswered.into_iter().for_each(|(peer, cursor)| self.request_changes(&peer, cursor));
        if is_time_for_digests {
            self.0.peer_cursors.lock().values_mut().for_each(|peer_cursor| peer_cursor.is_digest_sent = false);
        }
        self.publish_occupied();
        while let Some(topic) = self.next_vacated() {
            self.publish_occupancy(&topic, "vacated");
        }
    }

    fn next_vacated(&self) -> Option<Topic> {
        self.0.occupancy.lock().vacated(Instant::now())
    }

    /// Returns whether more diffs are waiting.
    fn send_diffs(&self) -> bool {
        let (diffs, has_more) = {
            let mut pending = self.0.pending.lock();
            (pending.take_diffs(|topic| self.0.pubsub.is_wanted_here(topic)), !pending.is_empty())
        };
        let now = Instant::now().into_std();
        let diff =
            |(topic, payload)| Arc::new(Broadcast::lossless(topic, Arc::clone(&self.0.diff_event), payload, now));
        let diffs: Vec<_> = diffs.into_iter().map(diff).collect();
        self.0.pubsub.dispatch(&diffs);
        has_more
    }

    fn publish_occupied(&self) {
        let topics = std::mem::take(&mut *self.0.newly_occupied.lock());
        topics.iter().for_each(|topic| self.publish_occupancy(topic, "occupied"));
    }

    /// Sends the event to local subscribers only: every node knows the whole cluster and does the same.
    fn publish_occupancy(&self, topic: &Topic, event: &str) {
        let wanted = topics_for(topic).filter(|name| self.0.pubsub.is_wanted_here(name));
        let wanted = wanted.filter(|name| self.0.occupancy_filter.get().is_none_or(|filter| filter(name)));
        let payload = Payload::Json(serde_json::json!({"topic": topic.as_str()}).to_string().into());
        let now = Instant::now().into_std();
        let messages: Vec<_> =
            wanted.map(|name| Arc::new(Broadcast::lossless(name, event.into(), payload.clone(), now))).collect();
        self.0.pubsub.dispatch(&messages);
    }

    /// Returns whether there is more to send.
    fn send_to_peers(&self) -> bool {
        let mut encoded = None;
        let mut peer_cursors = self.0.peer_cursors.lock();
        // `fold` and not `any`: a peer whose lane is full must not stop the others.
        peer_cursors
            .iter_mut()
            .fold(false, |has_more, (peer, peer_cursor)| self.send_to_peer(peer, peer_cursor, &mut encoded) || has_more)
    }

    /// Sends slices to a peer until it has everything, its lane is full, or it has used its share of the round. Most peers have the same cursor, so
    /// the last `encoded` slice usually fits the next peer as well.
    fn send_to_peer(&self, peer: &NodeId, peer_cursor: &mut PeerCursor, encoded: &mut Option<EncodedSlice>) -> bool {
        for _ in 0..SLICES_MAX {
            if encoded.as_ref().is_none_or(|encoded| encoded.after != peer_cursor.cursor) {
                *encoded = self.next_slice(peer_cursor);
            }
            let Some(encoded) = encoded else { return false };
            if encoded.until == peer_cursor.cursor && peer_cursor.is_digest_sent {
                return false;
            }
            if self.0.peers.send(peer, Lane::Presence, Part::Presence, encoded.message.clone()).is_err() {
                return true;
            }
            if encoded.is_resync && peer_cursor.cursor.entries > 0 {
                self.0.meters.resyncs.increment(1);
            }
            *peer_cursor = PeerCursor { cursor: encoded.until, is_digest_sent: true };
        }
        true
    }

    fn next_slice(&self, peer_cursor: &PeerCursor) -> Option<EncodedSlice> {
        let journal = self.0.journal.lock();
        let slice =
            journal.next(peer_cursor.cursor).or_else(|| (!peer_cursor.is_digest_sent).then(|| journal.digest_only()));
        drop(journal);
        slice.map(|slice| EncodedSlice {
            after: peer_cursor.cursor,
            until: SyncCursor { entries: slice.version, removals: slice.removals },
            is_resync: slice.is_resync,
            message: wire::encode_slice(&slice),
        })
    }
}

impl Inner {
    fn apply_change(&self, change: &Change) {
        let mut topics = self.shard(&change.entry().topic).write();
        match change {
            Change::Joined(entry) => {
                self.meters.joined(entry);
                let roster = topics.entry_ref(&entry.topic).or_default();
                roster.insert(Arc::clone(entry));
                if roster.count().entries == 1 && self.occupancy.lock().joined(&entry.topic) {
                    self.newly_occupied.lock().push(entry.topic.clone());
                }
            }
            Change::Left(entry) => {
                let EntryRef::Occupied(mut roster) = topics.entry_ref(&entry.topic) else { return };
                self.meters.left(entry);
                roster.get_mut().remove(entry);
                if roster.get().count().entries == 0 {
                    roster.remove();
                    self.occupancy.lock().emptied(&entry.topic, Instant::now());
                }
            }
        }
    }

    fn shard(&self, topic: &Topic) -> &RwLock<HashMap<Topic, Roster>> {
        // The map inside the shard uses another hash key, so these bits are independent of its buckets.
        &self.topics[usize::from(self.hasher.hash_one(topic).to_le_bytes()[0]) % SHARDS]
    }
}

impl PresenceGuard {
    /// The tracked entry.
    #[must_use]
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Replaces the metadata. Other clients see one change, and no leave.
    ///
    /// # Errors
    /// If the metadata is not a JSON object, or is too long. The old metadata is then kept.
    pub fn update(&mut self, meta: &(impl Serialize + ?Sized)) -> Result<(), BadEntry> {
        let meta = write_meta(meta)?;
        let Entry { topic, key, origin, version: previous, .. } = &*self.entry;
        let (topic, key, origin, previous) = (topic.clone(), key.clone(), *origin, *previous);
        let make = |version| Entry { topic, key, meta, origin, version, previous };
        let entry = self.presence.0.journal.lock().replace(previous, make);
        let old = std::mem::replace(&mut self.entry, Arc::clone(&entry));
        self.presence.apply([Change::Joined(entry), Change::Left(old)]);
        Ok(())
    }
}

impl Drop for PresenceGuard {
    fn drop(&mut self) {
        if !self.presence.0.keeps_entries.load(Ordering::Relaxed) {
            self.presence.0.journal.lock().remove(self.entry.version);
            self.presence.apply([Change::Left(Arc::clone(&self.entry))]);
        }
    }
}

impl fmt::Debug for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Presence").field("node", self.0.members.local()).finish_non_exhaustive()
    }
}

impl fmt::Debug for PresenceGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PresenceGuard").field(&self.entry).finish()
    }
}
