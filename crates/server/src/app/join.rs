//! Joins the cluster when the node starts.

use std::{sync::Arc, time::Duration};

use tickwire_pubsub::MemberState;

use super::{Node, inbound::PeerMessageHandler};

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
