//! Lets clients join a room, and keeps the node subscribed for as long as they stay.

use std::{future::poll_fn, sync::Arc, time::Instant};

use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::{Stamp, Topic};

use super::{
    HistoryLimit, MaybeReady, RoomEntry, RoomMutation, Rooms,
    cluster::{Cluster, home_in},
    history::History,
    members::{Interrupt, MemberId, Members},
    store::Room,
};

/// What a client gets when it joins a room with a history.
#[derive(Debug)]
pub struct JoinedHistory<'a> {
    history: Option<&'a History>,
    entries_max: usize,
    until: Stamp,
    /// The limit that has kept older messages out.
    pub limit: Option<HistoryLimit>,
}

impl<'a> JoinedHistory<'a> {
    /// The recent messages, oldest first.
    pub fn entries(&self) -> impl Iterator<Item = &'a RoomEntry> + use<'a> {
        let entries_max = self.entries_max;
        let until = self.until;
        self.history.into_iter().flat_map(move |history| history.newest_until(until, entries_max))
    }

    /// Messages up to this position must not be sent to the client again. `None` if the room has had no message.
    #[must_use]
    pub fn floor(&self) -> Option<Stamp> {
        (self.until.seq > 0).then_some(self.until)
    }
}

/// Keeps a room in memory and subscribed to its home. Dropping the guard leaves the room.
#[derive(Debug, Default)]
#[must_use = "dropping the guard leaves the room"]
pub struct RoomGuard {
    room: Option<Arc<Room>>,
    membership: Option<Membership>,
}

#[derive(Debug)]
enum Membership {
    OfReplica(MemberId),
    Unordered(Arc<Mutex<Members<Topic>>>, MemberId),
}

impl Drop for RoomGuard {
    fn drop(&mut self) {
        if let Some(Membership::Unordered(members, id)) = &self.membership {
            members.lock().remove(*id);
        }
        let Some(room) = &self.room else { return };
        let mut state = room.state.lock();
        let Some(replica) = &mut state.replica else { return };
        if let Some(Membership::OfReplica(id)) = self.membership {
            replica.members.remove(id);
        }
        replica.listeners -= 1;
        if replica.listeners == 0 {
            // Unsubscribe before the lock is released. Otherwise the next guard could find the old subscription.
            replica.close();
        }
    }
}

impl Rooms {
    /// Subscribes this node to the messages of a room for as long as the guard exists. Nobody is informed about missed messages.
    pub fn subscribe(&self, history: usize, topic: &Topic, now: Instant) -> RoomGuard {
        let Some(cluster) = self.cluster.as_ref().filter(|_| history > 0) else {
            return RoomGuard { room: self.store.get_or_create(history, topic, now), membership: None };
        };
        let room = self.store.replica(history, topic, now);
        let view = cluster.peers.view();
        let home = home_in(&view, topic);
        let mut state = room.state.lock();
        let (known, replica) = state.parts();
        known.entries_max = known.entries_max.max(history);
        replica.set_home(home);
        replica.listeners += 1;
        if replica.subscription.is_none() {
            let subscribe = |topic: &Topic| self.pubsub.subscribe(topic, cluster.relay_sink);
            replica.subscription = replica.relay_topic.as_ref().map(subscribe);
            // This node has received no messages until now. A home has all messages without a subscription.
            replica.is_stale |= *home != self.local;
            replica.is_live = replica.is_settled() && replica.subscription.is_some();
        }
        cluster.compare_now(&room, replica);
        drop(state);
        RoomGuard { room: Some(room), membership: None }
    }

    /// Lets a client join. It must be subscribed to the topic before, or it begins with later messages.
    ///
    /// `read` gets the history, or `None` if the room has none. `interrupt` is called at most once, if the client has missed a message after that. Both
    /// run under a lock: they must not block, call the rooms or drop a guard.
    pub fn join<T: Send + 'static>(
        self: &Arc<Self>,
        history: usize,
        topic: &Topic,
        now: Instant,
        interrupt: impl FnOnce() + Send + 'static,
        read: impl FnOnce(Option<JoinedHistory<'_>>) -> T + Send + 'static,
    ) -> MaybeReady<(T, RoomGuard)> {
        let mut guard = self.subscribe(history, topic, now);
        let Some(room) = guard.room.clone() else {
            guard.membership = self.cluster.as_ref().map(|cluster| join_unordered(cluster, topic, Box::new(interrupt)));
            let limit = Some(HistoryLimit::Rooms);
            let empty = JoinedHistory { history: None, entries_max: 0, until: Stamp::default(), limit };
            return MaybeReady::Ready((read((history > 0).then_some(empty)), guard));
        };
        let Some(compared) = self.compared(&room) else {
            return MaybeReady::Ready((self.enter(&room, &mut guard, history, interrupt, read), guard));
        };
        let rooms = Arc::clone(self);
        MaybeReady::Waiting(Box::pin(async move {
            compared.await;
            (rooms.enter(&room, &mut guard, history, interrupt, read), guard)
        }))
    }

    /// Reads the history and adds the member in one step, so that no message falls between them.
    fn enter<T>(
        &self,
        room: &Room,
        guard: &mut RoomGuard,
        entries_max: usize,
        interrupt: impl FnOnce() + Send + 'static,
        read: impl FnOnce(Option<JoinedHistory<'_>>) -> T,
    ) -> T {
        let mut state = room.state.lock();
        let mut until = state.history.last;
        if let (Some(cluster), Some(replica)) = (&self.cluster, &mut state.replica) {
            if !mutated(RoomMutation::HeldMessagesInReply) {
                until = replica.delivered;
            }
            guard.membership = Some(match replica.relay_topic {
                Some(_) => Membership::OfReplica(replica.members.add((), Box::new(interrupt))),
                None => join_unordered(cluster, &room.topic, Box::new(interrupt)),
            });
        }
        let limit = self.store.limit_of(&state.history, entries_max);
        read(Some(JoinedHistory { history: Some(&state.history), entries_max, until, limit }))
    }

    /// The recent messages of a room, also if its home is another node.
    pub async fn recent(self: &Arc<Self>, history: usize, topic: &Topic) -> Vec<RoomEntry> {
        let read =
            |joined: Option<JoinedHistory<'_>>| joined.iter().flat_map(JoinedHistory::entries).cloned().collect();
        self.join(history, topic, self.host.now().instant, || (), read).wait().await.0
    }

    /// Ends when a replica has been compared with the other nodes, or when they have not answered. `None` if nothing suggests a difference.
    pub(super) fn compared(&self, room: &Arc<Room>) -> Option<impl Future<Output = ()> + Send + use<>> {
        let cluster = self.cluster.as_ref()?;
        let mut state = room.state.lock();
        let (_, replica) = state.parts();
        let round = replica.await_round()?;
        cluster.compare_now(room, replica);
        let room = Arc::clone(room);
        Some(poll_fn(move |context| room.state.lock().parts().1.rounds.poll_finished(round, context.waker())))
    }
}

fn join_unordered(cluster: &Cluster, topic: &Topic, interrupt: Interrupt) -> Membership {
    let id = cluster.unordered.lock().add(topic.clone(), interrupt);
    Membership::Unordered(Arc::clone(&cluster.unordered), id)
}
