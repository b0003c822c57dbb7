//! Applies the disconnects that this node has missed while it had no link to another node.

use std::{collections::BTreeSet, future::ready, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_pubsub::{
    DISCONNECTS_KEPT, NodeId, PastDisconnect, RecentDisconnects,
    requests::{CallError, Handlers},
};
use tokio::sync::Notify;

use super::{Clients, Disconnect, Disconnects, wire::ReadDisconnects};

/// A request reaches back further by this much, to allow for its travel time and for clocks that differ.
pub const OVERLAP: Duration = Duration::from_secs(60);

const DEADLINE: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The peers that have not been asked since their link began.
#[derive(Debug, Default)]
pub(super) struct NewPeers {
    peers: Mutex<BTreeSet<NodeId>>,
    added: Notify,
}

impl NewPeers {
    pub(super) fn add(&self, peer: &NodeId) {
        self.peers.lock().insert(peer.clone());
        self.added.notify_one();
    }
}

impl Disconnects {
    /// Answers nodes and edge nodes that catch up.
    pub fn serve_log(self: &Arc<Self>, handlers: &mut Handlers) {
        let disconnects = Arc::clone(self);
        handlers.serve(move |_, ReadDisconnects { within }| ready(disconnects.recent(within)));
    }

    pub fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn recent(&self, within: Duration) -> RecentDisconnects<Clients> {
        self.log.lock().recent(within, self.uptime())
    }

    pub fn position(&self) -> u64 {
        self.log.lock().position()
    }

    /// The disconnects after a [position](Self::position).
    pub fn news_after(&self, position: u64) -> Vec<Disconnect> {
        self.log
            .lock()
            .after(position)
            .into_iter()
            .map(|(clients, version)| Disconnect::Clients(clients, version))
            .collect()
    }

    /// Closes the connections that missed disconnects select, and returns these selections.
    pub fn catch_up(&self, recent: RecentDisconnects<Clients>) -> Vec<Clients> {
        let uptime = self.uptime();
        let mut log = self.log.lock();
        let unknown = log.merge(recent, uptime);
        let mut missed = Vec::new();
        for PastDisconnect { whose, version, .. } in unknown.into_iter().filter(|past| past.age < uptime) {
            // The node may have no links to edge nodes.
            let _ = self.news.send(Disconnect::Clients(whose.clone(), version));
            missed.push(whose);
        }
        drop(log);
        if !missed.is_empty() {
            tracing::info!(disconnects = missed.len(), "applying missed disconnects");
        }
        self.close_here(&missed);
        missed
    }

    /// Asks one peer at a time, because each answer can have some megabytes. Never ends.
    pub(super) async fn catch_up_with_peers(&self) {
        loop {
            self.new_peers.added.notified().await;
            let peers = std::mem::take(&mut *self.new_peers.peers.lock());
            for peer in peers {
                match self.peers.ask(&peer, &ReadDisconnects { within: self.unknown_time_of(&peer) }, DEADLINE).await {
                    Ok(recent) => drop(self.catch_up(recent)),
                    Err(CallError::Request(_)) if self.peers.reaches(&peer) => {
                        self.new_peers.add(&peer);
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    // The request is repeated when the peer is linked again.
                    Err(_) => {}
                }
            }
        }
    }

    /// How far back to ask a peer. One that has started after this node knows nothing new from before its own start.
    fn unknown_time_of(&self, peer: &NodeId) -> Duration {
        if peer.incarnation < self.peers.local().incarnation {
            return DISCONNECTS_KEPT;
        }
        Duration::from_micros(Moment::now().unix_us.unsigned_abs().saturating_sub(peer.incarnation)) + OVERLAP
    }
}
