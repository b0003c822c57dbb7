//! Messages that did not fit into a peer's full lane. Updates of the same topic are merged into the newest one, which counts them. Pure.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use hashbrown::HashMap;

use crate::{Broadcast, Class, NodeId, Role, Topic};

/// Waiting messages by peer. Bounded by the number of topics that each peer is interested in.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    by_peer: BTreeMap<NodeId, PeerBacklog>,
}

#[derive(Debug, Default)]
struct PeerBacklog {
    by_topic: HashMap<Topic, PendingMessages>,
    /// Topics by the time of their first waiting message.
    order: VecDeque<Topic>,
}

/// The newest message of each role, in the order in which a reader needs them.
#[derive(Debug, Default)]
struct PendingMessages {
    snapshot: Option<Arc<Broadcast>>,
    update: Option<Arc<Broadcast>>,
    status: Option<Arc<Broadcast>>,
}

impl Backlog {
    /// Whether messages wait for a peer. Newer messages must not overtake them.
    pub(crate) fn has_pending(&self, peer: &NodeId) -> bool {
        self.by_peer.contains_key(peer)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_peer.is_empty()
    }

    /// Keeps a message of a conflated topic. Returns the number of updates that were merged into it.
    pub(crate) fn conflate(&mut self, peer: &NodeId, message: &Arc<Broadcast>) -> u64 {
        let Class::Latest(role) = message.class else { return 0 };
        let backlog = match self.by_peer.get_mut(peer) {
            Some(backlog) => backlog,
            None => self.by_peer.entry(peer.clone()).or_default(),
        };
        let pending = backlog.by_topic.entry(message.topic.clone()).or_insert_with(|| {
            backlog.order.push_back(message.topic.clone());
            PendingMessages::default()
        });
        pending.add(role, message)
    }

    /// Sends the waiting messages of each peer until its lane is full again.
    pub(crate) fn flush(&mut self, mut send: impl FnMut(&NodeId, &Arc<Broadcast>) -> bool) {
        self.by_peer.retain(|peer, backlog| {
            while let Some(topic) = backlog.order.front() {
                if let Some(pending) = backlog.by_topic.get_mut(topic) {
                    for message in [&mut pending.snapshot, &mut pending.update, &mut pending.status] {
                        if message.as_ref().is_some_and(|message| !send(peer, message)) {
                            return true;
                        }
                        *message = None;
                    }
                }
                backlog.by_topic.remove(topic);
                backlog.order.pop_front();
            }
            false
        });
    }

    /// The number of waiting topics of each peer.
    #[cfg(feature = "testing")]
    pub(crate) fn sizes(&self) -> Vec<(NodeId, usize)> {
        self.by_peer.iter().map(|(peer, backlog)| (peer.clone(), backlog.order.len())).collect()
    }

    pub(crate) fn remove_peer(&mut self, peer: &NodeId) {
        self.by_peer.remove(peer);
    }
}

impl PendingMessages {
    fn add(&mut self, role: Role, message: &Arc<Broadcast>) -> u64 {
        match role {
            Role::Snapshot => *self = Self { snapshot: Some(Arc::clone(message)), ..Self::default() },
            Role::Status => self.status = Some(Arc::clone(message)),
            Role::Update => {
                let epoch = |message: &Arc<Broadcast>| message.stamp.map(|stamp| stamp.epoch);
                let merged =
                    self.update.take().filter(|older| epoch(older) == epoch(message)).map_or(0, |older| older.covers);
                self.update = Some(if merged == 0 { Arc::clone(message) } else { Arc::new(message.covering(merged)) });
                return merged.into();
            }
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::{Epoch, Payload, Stamp};

    fn message(topic: &str, role: Role, clock: u64, seq: u64) -> Arc<Broadcast> {
        let stamp = Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq };
        let topic = Topic::new(topic).unwrap();
        Arc::new(Broadcast::latest(topic, "e".into(), Payload::empty(), role, stamp, Instant::now()))
    }

    #[test]
    fn queued_updates_are_merged_and_counted() {
        let (peer, mut backlog) = (NodeId::new("b", 1), Backlog::default());
        for seq in 1..=3 {
            backlog.conflate(&peer, &message("x", Role::Update, 1, seq));
        }
        backlog.conflate(&peer, &message("y", Role::Update, 1, 9));
        backlog.conflate(&peer, &message("x", Role::Status, 1, 3));
        let (mut room, mut sent) = (1, Vec::new());
        let mut flush = |room: &mut usize, backlog: &mut Backlog| {
            backlog.flush(|_, message| {
                let fits = *room > 0;
                if fits {
                    *room -= 1;
                    sent.push((message.topic.to_string(), message.stamp.unwrap().seq, message.covers));
                }
                fits
            });
        };
        flush(&mut room, &mut backlog);
        assert!(backlog.has_pending(&peer));
        backlog.conflate(&peer, &message("x", Role::Update, 1, 4));
        room = 9;
        flush(&mut room, &mut backlog);
        assert!(backlog.is_empty());
        assert_eq!(sent, [("x".into(), 3, 3), ("x".into(), 4, 1), ("x".into(), 3, 1), ("y".into(), 9, 1)]);
    }

    #[test]
    fn snapshot_replaces_older_messages() {
        let (peer, mut backlog) = (NodeId::new("b", 1), Backlog::default());
        for (role, clock, seq) in
            [(Role::Update, 1, 5), (Role::Snapshot, 2, 0), (Role::Update, 2, 1), (Role::Update, 2, 2)]
        {
            backlog.conflate(&peer, &message("x", role, clock, seq));
        }
        let mut sent = Vec::new();
        backlog.flush(|_, message| {
            sent.push((message.stamp.unwrap().seq, message.covers));
            true
        });
        assert_eq!(sent, [(0, 1), (2, 2)]);
    }
}
