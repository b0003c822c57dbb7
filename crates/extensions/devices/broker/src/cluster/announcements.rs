//! Announces this node's directory keys to the others. Each node must confirm an announcement, or its link is reset.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, RequestError, requests::CallError};

use super::{Cluster, DirectoryKey, Request, links::ANSWER_TIMEOUT};
use crate::{
    Broker, BrokerMutation,
    clients::{ClientSession, SessionState},
    wait::Released,
};

/// The shortest time between two announcements. The changes of this time go out together.
const INTERVAL: Duration = Duration::from_millis(2);
/// How many keys one message has.
const KEYS_PER_MESSAGE: usize = 50_000;

impl Cluster {
    /// Announces a key until [`unfollow`](Self::unfollow) is called as often. Returns whether the other nodes may not
    /// know it yet.
    pub(crate) fn follow(&self, key: DirectoryKey) -> bool {
        let mut own = self.directory.own.lock();
        if own.follow(key) {
            self.announcement.wake();
        }
        own.is_unconfirmed(key)
    }

    pub(crate) fn unfollow(&self, key: DirectoryKey) {
        if self.directory.own.lock().unfollow(key) {
            self.announcement.wake();
        }
    }
}

impl Broker {
    /// Tells the other nodes that a session is here, and its part in shared subscriptions.
    pub(crate) fn announce_session(&self, session: &ClientSession, state: &mut SessionState) {
        self.update_group_role(state);
        if let (Some(cluster), Some(key)) = (&self.cluster, session.directory_key)
            && !std::mem::replace(&mut state.is_announced, true)
        {
            cluster.follow(key);
        }
    }

    pub(crate) fn withdraw_session(&self, session: &ClientSession, state: &mut SessionState) {
        if let (Some(cluster), Some(key)) = (&self.cluster, session.directory_key)
            && std::mem::take(&mut state.is_announced)
            && !mutated(BrokerMutation::DirectoryKeyLeaks)
        {
            cluster.unfollow(key);
        }
    }

    /// The other nodes that have a copy of a session, or still forward its messages.
    pub(crate) fn other_holders(&self, session: &ClientSession) -> Vec<NodeId> {
        match (&self.cluster, session.directory_key) {
            (Some(cluster), Some(key)) => cluster.directory.followers(key),
            _ => Vec::new(),
        }
    }

    /// Resolves when all linked nodes know the keys that this node has now. `None` on a single node.
    pub(crate) fn confirmation(&self) -> Option<Released> {
        let cluster = self.cluster.as_ref()?;
        let confirmed = cluster.directory.own.lock().next_confirmation();
        cluster.announcement.wake();
        Some(confirmed)
    }

    /// Resolves when all linked nodes know that a session is here. `None` if they do.
    pub(crate) fn session_confirmation(&self, session: &ClientSession) -> Option<Released> {
        let is_unconfirmed = self.cluster.as_ref()?.directory.own.lock().is_unconfirmed(session.directory_key?);
        if is_unconfirmed { self.confirmation() } else { None }
    }

    /// Announces changes until the node stops. Rounds overlap, so a slow node delays only the confirmations.
    pub(crate) async fn run_announcements(self: &Arc<Self>, cluster: &Cluster) {
        loop {
            cluster.announcement.woken().await;
            if self.announce_changes(cluster) {
                self.host.sleep(INTERVAL).await;
            }
        }
    }

    /// Returns whether there were any.
    fn announce_changes(self: &Arc<Self>, cluster: &Cluster) -> bool {
        let mut own = cluster.directory.own.lock();
        let Some(round) = own.begin_round() else { return false };
        let request = Request::Announce { is_first: false, added: round.added.clone(), removed: round.removed.clone() };
        let told: Vec<_> = own.told.iter().map(|node| self.tell(node, &request)).collect();
        drop(own);
        let broker = Arc::clone(self);
        self.spawn("mqtt directory", async move {
            join_all(told).await;
            broker.cluster.iter().for_each(|cluster| cluster.directory.own.lock().end_round(&round));
        });
        true
    }

    /// Tells a node that was just linked everything. Resolves when it knows it.
    pub(super) fn announce_all(&self, cluster: &Cluster, node: &NodeId) -> impl Future<Output = Vec<()>> + use<> {
        let mut own = cluster.directory.own.lock();
        own.told.insert(node.clone());
        let mut pages: Vec<_> = own.all().chunks(KEYS_PER_MESSAGE).map(<[_]>::to_vec).collect();
        if pages.is_empty() {
            pages.push(Vec::new());
        }
        let told = pages.into_iter().enumerate().map(|(index, added)| {
            self.tell(node, &Request::Announce { is_first: index == 0, added, removed: Vec::new() })
        });
        join_all(told)
    }

    /// Announces something to one node. If that fails, the node is linked again, and then gets everything.
    fn tell(&self, node: &NodeId, request: &Request) -> impl Future<Output = ()> + use<> {
        let told = self.peers.ask(node, request, ANSWER_TIMEOUT);
        let peers = self.peers.clone();
        let node = node.clone();
        async move {
            if let Err(CallError::Request(RequestError::Full | RequestError::Timeout)) = told.await {
                peers.links().relink(&node);
            }
        }
    }
}
