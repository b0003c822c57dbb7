//! Joins the cluster when the node starts.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tickwire_market::unstable::await_folders;
use tickwire_pubsub::MemberState;

use super::{Node, inbound::PeerMessageHandler};
use crate::cluster::ExpectedNodes;

/// The longest wait for the claims of linked peers. A peer that hangs loses its link and counts as dead sooner.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(15);

impl Node {
    /// Joins the cluster. The node learns about the other nodes and their symbols before it takes its own share. Otherwise it
    /// would begin new epochs of symbols that have an owner.
    pub(super) async fn join_cluster(&self) {
        if !self.mode.is_in_cluster() {
            return;
        }
        self.start_links();
        let timeout = self.live.load().config.cluster.join_timeout;
        self.mode.wait_for_peers().await;
        wait(timeout.max(CLAIMS_TIMEOUT), "the symbols of its peers", self.market.owners_known()).await;
        wait(timeout, "the presence of its peers", self.presence.settled()).await;
        self.mode.announce(MemberState::Ready);
    }

    /// Finds out when the cluster has formed. Call it after the store is loaded, and before the first link.
    pub(super) fn watch_formation(self: &Arc<Self>) {
        let has_other_folders = self.mode.is_in_cluster() && !self.persistence.lately_absent_nodes().is_empty();
        await_folders(&self.market, has_other_folders);
        let node = Arc::clone(self);
        let watch = async move {
            let forming =
                node.formation.watch(|| node.persistence.is_loaded(), || node.expected_nodes(has_other_folders));
            tokio::join!(forming, node.release_saved_values());
        };
        let tasks = &self.lifecycle.backend;
        tasks.spawn("formation", tasks.cancelled().clone().run_until_cancelled_owned(watch).map(drop));
    }

    /// Lets the market show its saved values when all folders are here, or when these values are marked as stale anyway.
    async fn release_saved_values(&self) {
        let _ = tokio::time::timeout(self.market.config().stale_after, async {
            tokio::select! {
                () = self.formation.formed() => {}
                () = self.lifecycle.stop.drain_requested() => {}
            }
        })
        .await;
        await_folders(&self.market, false);
    }

    /// Without `cluster.expect`, these are the nodes that this one sees, and the further ones that its folder names, or else discovery.
    fn expected_nodes(&self, has_other_folders: bool) -> ExpectedNodes {
        let live = self.live.load();
        let cluster = &live.config.cluster;
        let known = || {
            let health = self.mode.health(None);
            let further =
                if has_other_folders { self.persistence.lately_absent_nodes().len() } else { health.unseen_addresses };
            health.seen as usize + further
        };
        ExpectedNodes {
            count: cluster.expect.map_or_else(known, |count| count as usize),
            are_required: cluster.require,
        }
    }

    fn start_links(&self) {
        let rooms = Arc::clone(&self.rooms);
        self.supervise("rooms", move |cancel| Arc::clone(&rooms).run(cancel));
        let handler = Arc::new(PeerMessageHandler::new(self));
        let mode = self.mode.clone();
        self.supervise("mesh", move |cancel| mode.clone().run(handler.clone(), cancel));
    }
}

async fn wait(timeout: Duration, missing: &str, step: impl Future<Output = ()>) {
    if tokio::time::timeout(timeout, step).await.is_err() {
        tracing::warn!(?timeout, "node starts without {missing}");
    }
}
