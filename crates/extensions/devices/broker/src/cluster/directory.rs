//! Tells each node which other nodes have a session or a subscriber.
//!
//! Every node announces *keys*, and the others remember them. There is one key for each session, one for all
//! subscriptions that begin with the same two levels, and one for those with a wildcard in these levels. So a message
//! goes only to nodes that may have a subscriber, and a session is found without asking every node. A key is a hash of
//! only eight bytes, because every node keeps the keys of up to a million devices.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use futures_channel::oneshot;
use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use ring::digest::{Context, SHA256};
use tickwire_pubsub::NodeId;

use crate::{
    Filter, Message, SessionId,
    wait::{Released, WaitGuard},
};

/// The hash of a session, a topic prefix or a shared subscription. A collision only causes unnecessary messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct DirectoryKey(pub(crate) u64);

/// The keys of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// Announcements are queued under this lock, so that they are sent in the order of the changes.
    pub(super) own: Mutex<OwnKeys>,
    /// The linked nodes that have announced their keys.
    others: RwLock<BTreeMap<NodeId, HashSet<DirectoryKey>>>,
}

/// The keys of this node.
#[derive(Debug, Default)]
pub(super) struct OwnKeys {
    /// How many sessions and subscriptions need each key.
    keys: HashMap<DirectoryKey, u32>,
    /// Keys that have changed since the other nodes were told.
    changed: HashSet<DirectoryKey>,
    /// New keys that the other nodes have not confirmed yet, each with the round that announces it.
    on_their_way: HashMap<DirectoryKey, u64>,
    last_round: u64,
    /// Tasks that wait for the next round.
    waiting: Vec<WaitGuard>,
    /// The linked nodes. They were told everything when they were linked.
    pub(super) told: BTreeSet<NodeId>,
}

/// The changes that are announced together.
#[derive(Debug)]
pub(super) struct Round {
    number: u64,
    pub(super) added: Vec<DirectoryKey>,
    pub(super) removed: Vec<DirectoryKey>,
    _waiting: Vec<WaitGuard>,
}

impl DirectoryKey {
    /// `kind` separates different things with the same name.
    pub(crate) fn new(kind: u8, name: &[&str]) -> Self {
        let mut context = Context::new(&SHA256);
        context.update(&[kind]);
        for part in name {
            context.update(part.as_bytes());
            context.update(&[0]);
        }
        Self(context.finish().as_ref().iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte)))
    }

    /// The key of a session.
    pub(crate) fn session(id: &SessionId) -> Self {
        Self::new(b's', &[&id.owner, &id.client_id])
    }

    /// The key of the subscriptions with the same first two levels as this topic.
    fn interest(topic: &str) -> Self {
        let mut levels = topic.splitn(3, '/');
        let (first, second) = (levels.next().unwrap_or_default(), levels.next());
        match second {
            Some(second) => Self::new(b't', &[first, second]),
            None => Self::new(b't', &[first]),
        }
    }

    /// The key of all subscriptions with a wildcard in the first two levels.
    fn wildcard() -> Self {
        Self::new(b'w', &[])
    }

    /// The key of a subscription.
    pub(crate) fn filter(filter: &Filter) -> Self {
        let mut levels = filter.levels().splitn(3, '/').take(2);
        // `a/#` also selects `a`.
        let is_open = levels.any(|level| matches!(level, "+" | "#"));
        if is_open { Self::wildcard() } else { Self::interest(filter.levels()) }
    }
}

impl OwnKeys {
    /// Returns whether the key is new.
    pub(super) fn follow(&mut self, key: DirectoryKey) -> bool {
        let count = self.keys.entry(key).or_default();
        *count += 1;
        let is_new = *count == 1;
        if is_new {
            self.changed.insert(key);
        }
        is_new
    }

    /// Returns whether the key is gone.
    pub(super) fn unfollow(&mut self, key: DirectoryKey) -> bool {
        let Some(count) = self.keys.get_mut(&key) else { return false };
        *count -= 1;
        let is_gone = *count == 0;
        if is_gone {
            self.keys.remove(&key);
            self.changed.insert(key);
        }
        is_gone
    }

    /// Whether a linked node may not know a key of this one.
    pub(super) fn is_unconfirmed(&self, key: DirectoryKey) -> bool {
        self.changed.contains(&key) || self.on_their_way.contains_key(&key)
    }

    pub(super) fn all(&self) -> Vec<DirectoryKey> {
        self.keys.keys().copied().collect()
    }

    /// Resolves when the next round is confirmed.
    pub(super) fn next_confirmation(&mut self) -> Released {
        let (guard, released) = oneshot::channel();
        self.waiting.push(guard);
        released
    }

    /// `None` if nothing has changed and nobody waits.
    pub(super) fn begin_round(&mut self) -> Option<Round> {
        if self.changed.is_empty() && self.waiting.is_empty() {
            return None;
        }
        self.last_round += 1;
        let changed = std::mem::take(&mut self.changed).into_iter();
        let (added, removed): (Vec<_>, _) = changed.partition(|key| self.keys.contains_key(key));
        self.on_their_way.extend(added.iter().map(|key| (*key, self.last_round)));
        Some(Round { number: self.last_round, added, removed, _waiting: std::mem::take(&mut self.waiting) })
    }

    /// Ends a round, after each node has confirmed it or lost its link.
    pub(super) fn end_round(&mut self, round: &Round) {
        for key in &round.added {
            if self.on_their_way.get(key) == Some(&round.number) {
                self.on_their_way.remove(key);
            }
        }
        if self.on_their_way.is_empty() {
            self.on_their_way = HashMap::new();
        }
    }
}

impl Directory {
    /// The number of keys of all nodes.
    pub(crate) fn len(&self) -> usize {
        let own = self.own.lock().keys.len();
        own + self.others.read().values().map(HashSet::len).sum::<usize>()
    }

    /// Whether this node has a key.
    pub(crate) fn has(&self, key: DirectoryKey) -> bool {
        self.own.lock().keys.contains_key(&key)
    }

    /// The other nodes that have a key.
    pub(crate) fn followers(&self, key: DirectoryKey) -> Vec<NodeId> {
        let others = self.others.read();
        others.iter().filter(|(_, keys)| keys.contains(&key)).map(|(node, _)| node.clone()).collect()
    }

    /// The linked nodes that have announced their keys. Nodes of 0.7.0 do that only if they have gateways.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.others.read().keys().cloned().collect()
    }

    /// The nodes that need a message.
    pub(crate) fn nodes_for(&self, message: &Message) -> Vec<NodeId> {
        // Each node keeps the retained messages.
        if message.retain { self.nodes() } else { self.subscribed(&message.topic) }
    }

    /// The nodes that may have a subscription to a topic.
    pub(crate) fn subscribed(&self, topic: &str) -> Vec<NodeId> {
        static WILDCARD: LazyLock<DirectoryKey> = LazyLock::new(DirectoryKey::wildcard);
        let others = self.others.read();
        if others.values().all(HashSet::is_empty) {
            return Vec::new();
        }
        let interest = DirectoryKey::interest(topic);
        let has = |keys: &HashSet<DirectoryKey>| keys.contains(&interest) || keys.contains(&*WILDCARD);
        others.iter().filter(|(_, keys)| has(keys)).map(|(node, _)| node.clone()).collect()
    }

    /// Remembers the keys of another node. `is_first` replaces all that was known.
    pub(super) fn learn(&self, node: &NodeId, is_first: bool, added: Vec<DirectoryKey>, removed: &[DirectoryKey]) {
        let mut others = self.others.write();
        if is_first {
            others.insert(node.clone(), HashSet::new());
        }
        // A node that has said goodbye may still announce changes.
        let Some(keys) = others.get_mut(node) else { return };
        for key in removed {
            keys.remove(key);
        }
        keys.extend(added);
        if keys.len() < keys.capacity() / 4 {
            keys.shrink_to(2 * keys.len());
        }
    }

    /// Forgets the keys of a node, and returns them.
    pub(super) fn forget(&self, node: &NodeId) -> Option<HashSet<DirectoryKey>> {
        self.others.write().remove(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that has the key of a filter gets every message that the filter selects.
    #[test]
    fn directory_has_a_key_for_each_filter_and_message() {
        for (filter, message) in
            [("a/b/#", "a/b"), ("a/b/#", "a/b/c/d"), ("a/b", "a/b"), ("a", "a"), ("a/b/+/d", "a/b/c/d"), ("/a", "/a")]
        {
            let filter = Filter::new(filter).unwrap();
            assert!(filter.matches(message));
            assert_eq!(DirectoryKey::filter(&filter), DirectoryKey::interest(message), "{filter}");
        }
        for filter in ["#", "a/#", "a/+", "+/b/c", "$share/g/+/b"] {
            assert_eq!(DirectoryKey::filter(&Filter::new(filter).unwrap()), DirectoryKey::wildcard(), "{filter}");
        }
        assert_eq!(DirectoryKey::filter(&Filter::new("$share/g/a/b/c").unwrap()), DirectoryKey::interest("a/b/x"));
    }
}
