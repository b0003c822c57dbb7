//! Answers the requests of other nodes.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

use tickwire_faults::mutated;
use tickwire_pubsub::{DroppedTopics, NodeId, Topic, requests::Handlers};

use super::{
    Interruption, MaybeReady, RoomMutation, Rooms,
    cluster::{Cluster, home_in},
    positions::Positions,
    store::Room,
    wire::{Coverage, PublishToRoom, Published, ReadRoom, RoomCopy, RoomNews},
};

impl Rooms {
    /// Has the rooms answer other nodes, and follow the changes of the cluster. Does nothing on a single node.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        if self.cluster.is_none() {
            return;
        }
        let rooms = Arc::clone(self);
        handlers.serve(move |from, request: PublishToRoom| rooms.serve_publish(from, request).wait());
        let rooms = Arc::clone(self);
        handlers.serve(move |_, request: ReadRoom| rooms.serve_read(request).wait());
        let rooms = Arc::clone(self);
        handlers.serve(move |from, news: RoomNews| rooms.serve_news(from, news).wait());
        let rooms = Arc::clone(self);
        handlers.on_linked(move |peer| rooms.in_cluster().linked(peer));
        let rooms = Arc::clone(self);
        handlers.on_unlinked(move |peer| rooms.in_cluster().unlinked(peer));
        let rooms = Arc::clone(self);
        handlers.on_view_changed(move |_| rooms.in_cluster().plan(|agenda| agenda.is_review_due = true));
    }

    pub(super) fn in_cluster(&self) -> &Cluster {
        self.cluster.as_ref().expect("a single node exchanges nothing with others")
    }

    /// Orders a message even if this node does not consider itself the home. The views of two nodes differ only for moments.
    fn serve_publish(&self, from: &NodeId, request: PublishToRoom) -> MaybeReady<Published> {
        if self.admit().is_err() {
            return MaybeReady::Ready(Published::Busy);
        }
        let cluster = self.in_cluster();
        let view = cluster.peers.view();
        let now = self.host.now();
        let sent = self.order(cluster, home_in(&view, &request.topic), from, request, now);
        let published = Published::Sent(sent.stamp, now.unix_us);
        // A follower has the message when it has the answer.
        if sent.followers.is_empty() || sent.followers.contains(from) {
            return MaybeReady::Ready(published);
        }
        let confirmed = self.confirm(cluster, sent);
        MaybeReady::Waiting(Box::pin(async move { confirmed.await.map_or(Published::Unconfirmed, |()| published) }))
    }

    fn serve_read(self: &Arc<Self>, request: ReadRoom) -> MaybeReady<RoomCopy> {
        let cluster = self.in_cluster();
        self.deliver_relayed(cluster);
        let view = cluster.peers.view();
        // Only a node that considers itself the home asks others before it answers. Otherwise two nodes could ask each other forever.
        if !request.of_home || *home_in(&view, &request.topic) != self.local {
            let copy = self.store.get(&request.topic).map(|room| self.copy(&room, &request));
            return MaybeReady::Ready(RoomCopy { coverage: Coverage::Incomplete, ..copy.unwrap_or_default() });
        }
        let room = self.store.replica(request.history, &request.topic, self.host.now().instant);
        let mut state = room.state.lock();
        let (history, replica) = state.parts();
        history.entries_max = history.entries_max.max(request.history);
        replica.set_home(&self.local);
        replica.is_responsible = true;
        replica.is_stale |= !replica.seen.covers(&request.known) && !mutated(RoomMutation::OfferIgnored);
        drop(state);
        let Some(compared) = self.compared(&room) else { return MaybeReady::Ready(self.copy(&room, &request)) };
        let rooms = Arc::clone(self);
        MaybeReady::Waiting(Box::pin(async move {
            // The next round of a former home asks the new one, whose own round may wait for this answer.
            let has_other_home = || room.state.lock().parts().1.home.as_ref() != Some(&rooms.local);
            let mut compared = pin!(compared);
            poll_fn(|context| match compared.as_mut().poll(context) {
                Poll::Pending if !has_other_home() || mutated(RoomMutation::FormerHomeWaits) => Poll::Pending,
                _ => Poll::Ready(()),
            })
            .await;
            rooms.copy(&room, &request)
        }))
    }

    /// The messages that the asking node lacks.
    fn copy(&self, room: &Room, ReadRoom { history: entries_max, known, .. }: &ReadRoom) -> RoomCopy {
        let mut state = room.state.lock();
        let (history, replica) = state.parts();
        let entries = history.newest_until(history.last, *entries_max).filter(|entry| !known.contains(entry.stamp));
        let is_complete = replica.home.as_ref() == Some(&self.local) && replica.seen.covers(known);
        let coverage = if is_complete { Coverage::Complete } else { Coverage::Incomplete };
        RoomCopy { entries: entries.cloned().collect(), known: replica.seen.clone(), coverage }
    }

    fn serve_news(&self, from: &NodeId, news: RoomNews) -> MaybeReady<Coverage> {
        let cluster = self.in_cluster();
        match news {
            RoomNews::Sent { topic, known } => return self.fetch_missing(&topic, known),
            RoomNews::Dropped(dropped) => {
                cluster.unordered.lock().interrupt(|room| dropped.contains(room), Interruption::Dropped, &*self.host);
                match &dropped {
                    DroppedTopics::Listed(topics) => topics.iter().for_each(|it| self.relay_has_lost(cluster, it)),
                    DroppedTopics::Any => cluster.plan(|agenda| agenda.doubt(from)),
                }
            }
            RoomNews::Leaving => cluster.agenda.lock().farewells.extend([from.clone()]),
        }
        MaybeReady::Ready(Coverage::Complete)
    }

    /// Fetches the messages that another node has named, if this node has members and lacks any of them.
    fn fetch_missing(&self, topic: &Topic, known: Positions) -> MaybeReady<Coverage> {
        self.deliver_relayed(self.in_cluster());
        let Some(room) = self.store.get(topic) else { return MaybeReady::Ready(Coverage::Unwanted) };
        let mut state = room.state.lock();
        let (_, replica) = state.parts();
        if replica.seen.covers(&known) {
            return MaybeReady::Ready(Coverage::Complete);
        }
        if replica.listeners == 0 {
            return MaybeReady::Ready(Coverage::Unwanted);
        }
        replica.is_stale = true;
        drop(state);
        let compared = self.compared(&room);
        MaybeReady::Waiting(Box::pin(async move {
            if let Some(compared) = compared {
                compared.await;
            }
            let has_all = room.state.lock().parts().1.seen.covers(&known);
            if has_all { Coverage::Complete } else { Coverage::Incomplete }
        }))
    }
}
