//! Shared subscriptions (`$share/GROUP/FILTER`), which deliver each message to one member in the cluster.
//!
//! Every node with a member gets the message, and each computes which of them delivers it, preferring nodes with
//! connected members. While members come or go, the nodes may disagree for a few milliseconds, and two members may get
//! the message. If none does, the publisher's node picks one.

use std::sync::{Arc, atomic::Ordering};

use smallvec::SmallVec;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::Sending;
use crate::{
    Broker, BrokerMutation, DropReason, Filter, Message, Qos,
    clients::{SessionCopy, SessionState, Subscriber},
    cluster::DirectoryKey,
};

/// Some shared subscriptions, each by the key of its members.
pub(crate) type GroupKeys = SmallVec<DirectoryKey, 2>;

/// The keys by which nodes know the members of a shared subscription.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Group {
    /// Announced by nodes that have members.
    pub(crate) members: DirectoryKey,
    /// Announced by nodes that have connected members.
    connected: DirectoryKey,
}

/// The state of a session in its shared subscriptions. Members with a later variant are preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupRole {
    /// The node does not hold the session.
    None,
    Offline,
    Connected,
}

/// The shared subscriptions in which a node delivers a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum GroupChoice<'a> {
    /// Those for which all nodes choose this one.
    Agreed,
    /// This one. No other subscriber gets the message.
    Only(DirectoryKey),
    /// All but these, whose members on other nodes have it.
    Except(&'a [DirectoryKey]),
}

impl Group {
    /// The group of a filter. `None` if the filter is not shared.
    pub(crate) fn of(filter: &Filter) -> Option<Self> {
        let name = [filter.group()?, filter.levels()];
        Some(Self { members: DirectoryKey::new(b'g', &name), connected: DirectoryKey::new(b'c', &name) })
    }

    /// The keys that announce a member.
    pub(crate) fn keys(&self, role: GroupRole) -> impl Iterator<Item = DirectoryKey> + use<> {
        [self.members, self.connected].into_iter().take(role as usize)
    }
}

impl Broker {
    /// Tells the other nodes if the part of a session in its shared subscriptions has changed.
    pub(crate) fn update_group_role(&self, state: &mut SessionState) {
        let role = match (state.is_held(), state.has_connection()) {
            (false, _) => GroupRole::None,
            (true, false) => GroupRole::Offline,
            (true, true) => GroupRole::Connected,
        };
        let before = std::mem::replace(&mut state.group_role, role);
        let Some(cluster) = self.cluster.as_ref().filter(|_| role != before) else { return };
        for group in state.subscriptions.iter().filter_map(|subscription| subscription.group.as_deref()) {
            for key in group.keys(role) {
                cluster.follow(key);
            }
            group.keys(before).for_each(|key| cluster.unfollow(key));
        }
    }

    /// The members that get a message: one of each group in which this node delivers it. The other groups are added to
    /// `declined`.
    pub(super) fn chosen_members<'t>(
        &self,
        mut members: Vec<&'t Subscriber>,
        message: &Message,
        choice: GroupChoice<'_>,
        declined: &mut GroupKeys,
    ) -> SmallVec<&'t Subscriber, 2> {
        let key_of = |member: &Subscriber| member.subscription.group.as_ref().map(|group| group.members);
        members.sort_by_key(|member| key_of(member));
        let turn = match message.qos {
            // A duplicate must reach the same member, because only that one can recognise it.
            Qos::ExactlyOnce if self.cluster.is_some() => (mix(message.published_us.cast_unsigned()) >> 32) as usize,
            _ => self.next_member.fetch_add(1, Ordering::Relaxed),
        };
        let mut chosen = SmallVec::new();
        for members in members.chunk_by(|one, other| key_of(one) == key_of(other)) {
            let Some(group) = members[0].subscription.group.as_deref() else { continue };
            let (member, role) = best_member(members, turn);
            match choice {
                GroupChoice::Agreed if !self.delivers(group, message, role) => declined.push(group.members),
                GroupChoice::Only(only) if only != group.members => {}
                GroupChoice::Except(served) if served.contains(&group.members) => {}
                GroupChoice::Agreed | GroupChoice::Only(_) | GroupChoice::Except(_) => chosen.push(member),
            }
        }
        chosen
    }

    /// Whether this node delivers a message to a member of the group. `role` is that of its best member.
    fn delivers(&self, group: &Group, message: &Message, role: GroupRole) -> bool {
        let Some(cluster) = self.cluster.as_ref().filter(|_| !mutated(BrokerMutation::TwoMembersServed)) else {
            return true;
        };
        let connected = cluster.directory.followers(group.connected);
        let others = match role {
            GroupRole::Connected => connected,
            GroupRole::Offline if connected.is_empty() => cluster.directory.followers(group.members),
            GroupRole::Offline | GroupRole::None => return false,
        };
        comes_first(self.peers.local(), &others, message.published_us)
    }

    /// Gives the undelivered messages of a session that has ended to other members of its shared subscriptions. The
    /// client may have those with QoS 2 that were sent, so they are not passed on (MQTT-4.8.2-5).
    pub(crate) fn pass_to_other_members(self: &Arc<Self>, ended: &SessionCopy) {
        let sent = ended.messages.sent.iter().filter_map(|(_, queued)| queued.as_ref());
        let unfinished = sent.filter(|queued| queued.qos < Qos::ExactlyOnce).chain(&ended.messages.waiting);
        for subscribed in &ended.subscriptions {
            let Some(group) = Group::of(&subscribed.filter) else { continue };
            let selected = unfinished.clone().filter(|queued| subscribed.filter.matches(&queued.message.topic));
            let mut messages: Vec<_> = selected.map(|queued| Arc::clone(&queued.message)).collect();
            messages.dedup_by(|one, other| Arc::ptr_eq(one, other));
            if messages.is_empty() || mutated(BrokerMutation::EndedMemberKeepsMessages) {
                continue;
            }
            let bytes = messages.iter().map(|message| message.len()).sum();
            let sending = self.cluster.as_ref().map(|cluster| Sending::new(self, cluster.flights.begin(), bytes));
            let broker = Arc::clone(self);
            self.spawn("mqtt session", async move {
                let _sending = sending;
                for message in messages {
                    broker.pass_to_group(&message, group).await;
                }
            });
        }
    }

    async fn pass_to_group(self: &Arc<Self>, message: &Arc<Message>, group: Group) {
        let mut nodes = vec![self.peers.local().clone()];
        if let Some(cluster) = &self.cluster {
            nodes.extend(cluster.directory.subscribed(&message.topic));
            let mut connected = cluster.directory.followers(group.connected);
            connected.extend(cluster.directory.has(group.connected).then(|| self.peers.local().clone()));
            nodes.sort_by_key(|node| !connected.contains(node));
        }
        let mut is_refused = false;
        for node in nodes {
            match self.offer_to_group(message, group.members, node).await {
                Ok(routed) if !routed.served.is_empty() => return,
                Ok(_) => {}
                Err(_) => is_refused = true,
            }
        }
        self.dropped(DropReason::Refused, usize::from(is_refused), &message.topic);
    }
}

/// The next member in turn. Members without a connection are skipped if others have one.
fn best_member<'t>(members: &[&'t Subscriber], turn: usize) -> (&'t Subscriber, GroupRole) {
    let first = turn % members.len();
    let mut best = (members[first], GroupRole::None);
    for member in members[first..].iter().chain(&members[..first]) {
        let role = member.session.state.lock().group_role;
        if role > best.1 {
            best = (member, role);
        }
        if role == GroupRole::Connected {
            break;
        }
    }
    best
}

/// Whether this node ranks first for a message, by rendezvous hashing (Thaler and Ravishankar, Using name-based
/// mappings to increase hit rates, 1998).
fn comes_first(own: &NodeId, others: &[NodeId], published_us: i64) -> bool {
    let rank = |node: &NodeId| (mix(node.fingerprint() ^ mix(published_us.cast_unsigned())), node.clone());
    let own = rank(own);
    others.iter().all(|other| rank(other) < own)
}

/// Spreads the bits of a number (the last step of SplitMix64).
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_the_nodes_delivers_each_message_and_all_get_their_share() {
        let nodes = ["a", "b", "c"].map(|name| NodeId::new(name, 1));
        let mut shares = [0; 3];
        for published_us in 0..3_000 {
            let chosen: Vec<usize> = (0..3)
                .filter(|own| {
                    let others: Vec<_> =
                        (0..3).filter(|other| other != own).map(|other| nodes[other].clone()).collect();
                    comes_first(&nodes[*own], &others, published_us)
                })
                .collect();
            assert_eq!(chosen.len(), 1);
            shares[chosen[0]] += 1;
        }
        assert!(shares.iter().all(|share| (800..1_200).contains(share)), "{shares:?}");
    }
}
