//! One round of catching up: a follower compares its replica with the home, and the home compares its own with all other nodes.
//!
//! Each request names the positions that the node has seen. So the answer has only the missing messages, and the home learns what it lacks itself.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, Payload, RequestError, Stamp, requests::CallError};

use super::{
    Interruption, RoomEntry, RoomMessage, RoomMutation, Rooms, SavedIn, Sender,
    cluster::{Cluster, home_in},
    history::History,
    message::StampedMessage,
    publish::HOME_TIMEOUT,
    replica::Replica,
    store::Room,
    wire::{Coverage, ReadRoom, RoomCopy, RoomNews},
};

/// How long a home waits for the copies of the other nodes. Most of them have none.
const COPIES_TIMEOUT: Duration = Duration::from_millis(500);

/// A round that has begun. If it is dropped before its end, it counts as failed.
pub(super) struct Round<'a> {
    cluster: &'a Cluster,
    room: Arc<Room>,
    home: NodeId,
    request: ReadRoom,
    had_news: bool,
    reads_saved: bool,
    has_succeeded: bool,
}

impl<'a> Round<'a> {
    /// Returns `None` if the room needs no round, or has one.
    pub(super) fn begin(cluster: &'a Cluster, room: Arc<Room>) -> Option<Self> {
        let view = cluster.peers.view();
        let home = home_in(&view, &room.topic).clone();
        let is_home = home == *view.local();
        let mut state = room.state.lock();
        let (history, replica) = state.parts();
        replica.set_home(&home);
        if !replica.is_stale || replica.rounds.is_running() {
            return None;
        }
        replica.is_stale = false;
        replica.is_responsible |= is_home;
        replica.rounds.start();
        let had_news = std::mem::take(&mut replica.has_news);
        let has_lost_nodes = cluster.has_lost_nodes.load(Ordering::Relaxed);
        let reads_saved = is_home && has_lost_nodes && !std::mem::replace(&mut replica.has_read_saved, true);
        let known = replica.seen.clone();
        let request = ReadRoom { topic: room.topic.clone(), history: history.entries_max, of_home: !is_home, known };
        drop(state);
        Some(Self { cluster, room, home, request, had_news, reads_saved, has_succeeded: false })
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        let Self { cluster, room, .. } = self;
        let mut state = room.state.lock();
        let (_, replica) = state.parts();
        replica.rounds.finish();
        let has_failed = !self.has_succeeded && !mutated(RoomMutation::NoRetry);
        let is_due_again = replica.is_stale;
        replica.has_news |= has_failed && self.had_news;
        replica.is_stale |= has_failed || replica.holds_messages();
        if replica.rounds.is_awaited() || replica.holds_messages() {
            cluster.compare_now(room, replica);
        } else if is_due_again {
            cluster.compare_soon(room, replica);
        } else if has_failed && cluster.is_in_use(replica) {
            cluster.plan(|agenda| drop(agenda.failed.insert(room.topic.clone(), Arc::clone(room))));
        }
    }
}

pub(super) type NewsForFollowers = (RoomNews, Vec<NodeId>);

/// What a round has brought.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) copies: Vec<RoomCopy>,
    /// Messages from the store.
    pub(super) saved: Vec<RoomEntry>,
}

impl Rooms {
    /// Runs a round. Returns the news for the followers, if this node is the home and has got messages that they may lack.
    pub(super) async fn catch_up(&self, mut round: Round<'_>) -> Option<NewsForFollowers> {
        let cluster = round.cluster;
        let is_home = !round.request.of_home;
        let (answers, saved) = match is_home {
            true => self.read_all_nodes(&round).await,
            false => (vec![cluster.peers.ask(&round.home, &round.request, HOME_TIMEOUT).await], Vec::new()),
        };
        let has_succeeded = answers.iter().all(|answer| match answer {
            Ok(copy) => is_home || copy.coverage != Coverage::Incomplete,
            // A broken link causes another round.
            Err(error) => is_home && *error == CallError::Request(RequestError::Unreachable),
        });
        let copies: Vec<_> = answers.into_iter().flatten().collect();
        self.deliver_relayed(cluster);
        let mut state = round.room.state.lock();
        let (history, replica) = state.parts();
        round.has_succeeded = has_succeeded;
        let until = round.request.known.newest();
        let has_gained = self.merge(cluster, history, replica, Findings { copies, saved }, until);
        replica.is_live = replica.subscription.is_some();
        let is_news = is_home && (has_gained || round.had_news) && !mutated(RoomMutation::FollowersUninformed);
        let news = is_news.then(|| RoomNews::Sent { topic: history.topic.clone(), known: replica.seen.clone() });
        let news = news.map(|news| (news, cluster.followers(replica)));
        drop(state);
        news
    }

    async fn read_all_nodes(&self, round: &Round<'_>) -> (Vec<Result<RoomCopy, CallError>>, Vec<RoomEntry>) {
        let peers = &round.cluster.peers;
        let nodes = if mutated(RoomMutation::CopiesUnread) { Vec::new() } else { peers.links().nodes() };
        let copies: Vec<_> = nodes.iter().map(|node| peers.ask(node, &round.request, COPIES_TIMEOUT)).collect();
        let reads_saved = round.reads_saved && self.store.saved_in == SavedIn::SharedStore;
        let saved = async { if reads_saved { self.host.read_saved(&round.room.topic).await } else { Vec::new() } };
        join(join_all(copies), saved).await
    }

    /// Adds messages of other nodes and of the store. Members get them if that keeps the order, and are interrupted otherwise. Held messages up to
    /// `until` wait no longer. Returns whether anything was new.
    pub(super) fn merge(
        &self,
        cluster: &Cluster,
        history: &mut History,
        replica: &mut Replica,
        Findings { copies, saved }: Findings,
        mut until: Stamp,
    ) -> bool {
        let now = self.host.now();
        let was_empty = history.len() == 0;
        let mut has_gained = false;
        let mut interruption = None;
        let entries = copies.iter().flat_map(|copy| &copy.entries).map(|entry| (entry, false));
        for (entry, is_saved) in entries.chain(saved.iter().map(|entry| (entry, true))) {
            self.epochs.observe(entry.stamp.epoch);
            until = until.max(entry.stamp);
            if history.has(entry.stamp) {
                continue;
            }
            let mut entry = entry.clone();
            if !mutated(RoomMutation::AnswerPinned) {
                // A slice would keep the whole answer in memory.
                entry.payload = Bytes::copy_from_slice(&entry.payload);
            }
            if !replica.seen.contains(entry.stamp) {
                has_gained = true;
                replica.seen.insert(entry.stamp);
                let refusal = self.hold_fetched(cluster, history, replica, &entry, now.instant);
                interruption = interruption.or(refusal);
            }
            self.store.merge(history, entry, is_saved);
        }
        for RoomCopy { known, .. } in &copies {
            self.epochs.observe(known.newest().epoch);
            until = until.max(known.newest());
            if !replica.seen.covers(known) {
                has_gained = true;
                known.ranges().iter().for_each(|range| replica.seen.insert_range(*range));
                interruption = interruption.or(replica.is_live.then_some(Interruption::Gap));
            }
        }
        history.last = history.last.max(replica.seen.newest());
        if has_gained {
            history.set_age(now, was_empty);
        }
        self.store.trim(history);
        match interruption {
            Some(Interruption::Late) if mutated(RoomMutation::LateMessageSilent) => {}
            Some(Interruption::Gap) if mutated(RoomMutation::UnkeptMessageSilent) => {}
            Some(cause) => replica.interrupt(cause, &cluster.outlet),
            None if replica.is_live => {}
            None => replica.delivered = replica.seen.newest(),
        }
        replica.release(until, false, &cluster.outlet);
        has_gained
    }

    /// Holds a fetched message for the members. Returns the reason if they cannot get it.
    fn hold_fetched(
        &self,
        cluster: &Cluster,
        history: &History,
        replica: &mut Replica,
        entry: &RoomEntry,
        now: Instant,
    ) -> Option<Interruption> {
        if !replica.is_live {
            return None;
        }
        if entry.stamp < replica.delivered {
            return Some(Interruption::Late);
        }
        // Its sender may be a member here, and must not get it.
        if entry.sender == Sender::UNKNOWN {
            return Some(Interruption::Gap);
        }
        let message = RoomMessage { event: Arc::clone(&entry.event), payload: Payload::Json(entry.payload.clone()) };
        let sender = if mutated(RoomMutation::OwnMessageReturned) { Sender::UNKNOWN } else { entry.sender };
        let message = StampedMessage { message, stamp: entry.stamp, sender, ts: entry.ts };
        let message = message.into_broadcast(&history.topic, &self.local, now);
        (!replica.hold(entry.stamp, message, &cluster.outlet)).then_some(Interruption::Backlog)
    }
}
