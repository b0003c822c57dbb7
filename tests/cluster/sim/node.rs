//! A simulated node: the real components over the simulated network.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_cluster::testing::{Observer, PeerNotice};
use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{
    Inbound, Lane, Member, MemberState, Members, NodeId, Part, Peers as _, ProtocolViolation, PubSub, RequestError,
    View, requests::Handlers, testing::Endpoint,
};
use tickwire_sources::Sources;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{history::NodeBars, ledger::Ledger};

/// The information that nodes exchange when they are linked.
pub(crate) type NodeInfos = Arc<Mutex<BTreeMap<NodeId, Member>>>;

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) members: Arc<SimMembers>,
    pub(crate) pubsub: PubSub,
    pub(crate) market: Market,
    pub(crate) presence: Presence,
    /// Its feeds from a message broker, in scenarios that have one.
    pub(crate) sources: Option<Arc<Sources>>,
    /// Its bars, in scenarios that save them.
    pub(crate) bars: Option<Arc<NodeBars>>,
    pub(crate) handlers: Handlers,
    pub(crate) ledger: Arc<Ledger>,
    /// Whether the answers of this node wait for its earlier messages in the lane for claims.
    pub(crate) orders_answers: bool,
    /// Cancelled when the clients of the node are disconnected.
    pub(crate) disconnected: CancellationToken,
    /// Cancelled when the node stops.
    pub(crate) ended: CancellationToken,
}

/// The members of the cluster as one node knows them. In a real node, the mesh has this part.
#[derive(Debug)]
pub(crate) struct SimMembers {
    local: NodeId,
    node_infos: NodeInfos,
    observer: Mutex<Observer>,
    view: Mutex<Arc<View>>,
    /// Peers whose links were rejected.
    rejected_links: Mutex<BTreeSet<NodeId>>,
    /// The time when the last link to each peer was made.
    linked_at: Mutex<BTreeMap<NodeId, Instant>>,
}

impl SimMembers {
    pub(crate) fn new(local: &Member, node_infos: &NodeInfos) -> Arc<Self> {
        node_infos.lock().unwrap().insert(local.node.clone(), local.clone());
        let observer = Observer::new(local);
        Arc::new(Self {
            local: local.node.clone(),
            node_infos: Arc::clone(node_infos),
            view: Mutex::new(Arc::new(observer.view())),
            observer: Mutex::new(observer),
            rejected_links: Mutex::default(),
            linked_at: Mutex::default(),
        })
    }

    /// Takes the peers whose links were rejected.
    pub(crate) fn rejected_links(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.rejected_links.lock().unwrap())
    }

    /// Whether the link to a peer has held without a break since a time.
    pub(crate) fn is_linked_since(&self, peer: &NodeId, since: Instant) -> bool {
        self.is_linked(peer) && self.linked_at.lock().unwrap().get(peer).is_some_and(|&at| at < since)
    }

    /// Changes the membership state. Returns the messages for other nodes, and the new view if it has changed.
    fn update_members(
        &self,
        change: impl FnOnce(&mut Observer, Instant) -> Vec<PeerNotice>,
    ) -> (Vec<PeerNotice>, Option<Arc<View>>) {
        let mut observer = self.observer.lock().unwrap();
        let messages = change(&mut observer, Instant::now());
        let (seen, mut view) = (observer.view(), self.view.lock().unwrap());
        let has_changed = seen != **view;
        if has_changed {
            *view = Arc::new(seen);
        }
        (messages, has_changed.then(|| Arc::clone(&view)))
    }

    fn is_linked(&self, peer: &NodeId) -> bool {
        self.observer.lock().unwrap().is_linked(peer)
    }
}

impl Members for SimMembers {
    fn local(&self) -> &NodeId {
        &self.local
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.lock().unwrap())
    }
}

impl Node {
    /// Applies a change that causes no messages to other nodes.
    pub(crate) fn observe(&self, change: impl FnOnce(&mut Observer, Instant)) {
        self.update_members(|observer, now| {
            change(observer, now);
            Vec::new()
        });
    }

    /// Applies a change, sends the resulting messages, and reports a new view to the components.
    pub(crate) fn update_members(&self, change: impl FnOnce(&mut Observer, Instant) -> Vec<PeerNotice>) {
        let (messages, view) = self.members.update_members(change);
        for (peer, message) in messages {
            if self.endpoint.send(&peer, Lane::Control, Part::Server, message).is_err() {
                self.endpoint.relink(&peer);
            }
        }
        if let Some(view) = view {
            let shown = |Member { node, linked, .. }: &Member| {
                let name = format!("{node}#{}", node.incarnation);
                if *linked { name } else { format!("({name})") }
            };
            let seen: Vec<_> = view.members().iter().map(shown).collect();
            self.ledger.log(&format!("{} sees {}", self.id, seen.join(" ")));
            self.market.view_changed(&view);
            self.presence.view_changed();
            self.bars.iter().for_each(|_| self.handlers.view_changed(&view));
        }
    }

    /// Announces a new lifecycle state.
    pub(crate) fn announce(&self, state: MemberState) {
        if let Some(info) = self.members.node_infos.lock().unwrap().get_mut(&self.id) {
            info.state = state;
        }
        self.update_members(|observer, _| observer.announce(state));
    }
}

impl Inbound for Node {
    fn linked(&self, peer: &NodeId) {
        let Some(info) = self.members.node_infos.lock().unwrap().get(peer).cloned() else { return };
        self.update_members(|observer, now| observer.linked(now, &info).unwrap_or_default());
        if !self.members.is_linked(peer) {
            self.members.rejected_links.lock().unwrap().insert(peer.clone());
            return;
        }
        self.members.linked_at.lock().unwrap().insert(peer.clone(), Instant::now());
        self.pubsub.peer_up(peer);
        self.market.linked(peer);
        self.presence.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        if !self.members.is_linked(peer) {
            return;
        }
        self.update_members(|observer, now| observer.unlinked(now, peer));
        self.pubsub.peer_down(peer);
        self.market.unlinked(peer);
        self.presence.unlinked(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        if !self.members.is_linked(from) {
            return Ok(());
        }
        match part {
            Part::Market => self.market.receive(from, batch).map_err(|error| ProtocolViolation(error.to_string())),
            Part::Presence => self.presence.receive(from, batch).map_err(|error| ProtocolViolation(error.to_string())),
            Part::PubSub => {
                self.pubsub.receive_messages(from, lane, batch);
                Ok(())
            }
            // In the simulation, this part carries the messages of the mesh.
            Part::Server => {
                for message in batch {
                    self.observe(|observer, now| observer.receive(now, from, message));
                }
                Ok(())
            }
        }
    }

    fn request(&self, from: &NodeId, lane: Lane, part: Part, bytes: Bytes) -> BoxFuture<'static, Bytes> {
        if !self.members.is_linked(from) {
            return Box::pin(std::future::pending());
        }
        if part == Part::Server {
            return self.handlers.request(from, bytes);
        }
        let answer = self.market.handle_request(from, bytes);
        if !self.orders_answers || lane != Lane::Control {
            return answer;
        }
        let endpoint = Arc::clone(&self.endpoint);
        let from = from.clone();
        Box::pin(async move { if is_flushed(&endpoint, &from, lane).await { answer.await } else { Bytes::new() } })
    }

    fn view_changed(&self, _: &Arc<View>) {
        // Ignored: the simulated nodes detect members on their own.
    }
}

/// Waits until the messages in a lane have arrived. `false` if the link breaks first.
async fn is_flushed(endpoint: &Endpoint, to: &NodeId, lane: Lane) -> bool {
    loop {
        match endpoint.request(to, lane, Part::Server, Bytes::new(), Duration::from_secs(60)).await {
            Err(RequestError::Full) => tokio::time::sleep(Duration::from_millis(1)).await,
            answer => return answer.is_ok(),
        }
    }
}
