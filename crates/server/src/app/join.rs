//! Joins the cluster when the node starts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tickwire_node::extension::{AwaitsDirectories, Phase};
use tickwire_pubsub::{MemberState, NodeId};
use tickwire_runtime::cluster::ExpectedNodes;
use tickwire_store::StoreError;
use tickwire_topics::room::Rooms;

use super::inbound::PeerMessageHandler;
use crate::app::Server;

/// How long a state waits for nodes that have crashed together. A supervisor starts them again sooner.
const LOST_FOLDERS_WAIT: Duration = Duration::from_secs(15);

/// The longest wait for the claims of linked peers. A peer that hangs loses its link and counts as dead sooner.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(15);

impl Server {
    /// Joins the cluster. The node learns about the other nodes and their symbols before it takes its own share. Otherwise it
    /// would begin new epochs of symbols that have an owner.
    pub(super) async fn join_cluster(&self) {
        if !self.mode.is_in_cluster() {
            return;
        }
        self.start_links();
        let timeout = self.settings.load().config.cluster.join_timeout;
        self.mode.wait_for_peers().await;
        wait(timeout.max(CLAIMS_TIMEOUT), "the symbols of its peers", self.market.owners_known()).await;
        wait(timeout, "the presence of its peers", self.presence.settled()).await;
        self.mode.announce(MemberState::Ready);
    }

    /// Loads the store. Its values wait for the folders of the other nodes. Call it before the first link.
    pub(super) async fn load_saved(self: &Arc<Self>) -> Result<(), StoreError> {
        let are_awaited = Arc::new(AtomicBool::new(true));
        let awaits = (self.mode.is_in_cluster() && self.persistence.has_data_directory()).then(|| {
            let observer = Arc::downgrade(&self.observer);
            let at_start = Arc::clone(&are_awaited);
            Arc::new(move |peers: &[NodeId], has_content: bool| {
                // Two nodes have each topic, so one loss hides none.
                let may_be_lost = || observer.upgrade().is_some_and(|it| it.lost_lately(peers, LOST_FOLDERS_WAIT) >= 2);
                at_start.load(Ordering::Relaxed) || (!has_content && may_be_lost())
            }) as AwaitsDirectories
        });
        self.enter(Phase::Loading(awaits.as_ref())).await;
        self.persistence.load_at_start().await?;
        self.watch_formation(are_awaited);
        Ok(())
    }

    fn watch_formation(self: &Arc<Self>, are_directories_awaited: Arc<AtomicBool>) {
        let former_peers = self.persistence.lately_absent_nodes();
        let has_other_directories = self.mode.is_in_cluster() && !former_peers.is_empty();
        self.market.set_former_peers(former_peers);

        // A data directory that names no peers may have replaced a lost one.
        let are_awaited = has_other_directories
            || (self.mode.is_in_cluster() && self.persistence.has_data_directory() && !self.sees_expected_nodes());
        self.market.await_folders(are_awaited);
        are_directories_awaited.store(are_awaited, Ordering::Relaxed);
        let node = Arc::clone(self);
        let watch = async move {
            let forming =
                node.formation.watch(|| node.persistence.is_loaded(), || node.expected_nodes(has_other_directories));
            tokio::join!(forming, node.release_saved_values(has_other_directories, &are_directories_awaited));
        };
        let tasks = &self.lifecycle.backend;
        tasks.spawn("formation", tasks.cancelled().clone().run_until_cancelled_owned(watch).map(drop));
    }

    /// Shows saved prices and states when all folders are here, or when these prices are marked as stale anyway.
    async fn release_saved_values(&self, has_other_directories: bool, are_directories_awaited: &AtomicBool) {
        let all_here = async {
            self.formation.completed().await;
            self.market.joins_ended().await;
        };
        let _ = tokio::time::timeout(self.market.config().stale_after, async {
            tokio::select! {
                () = all_here => {}
                () = self.new_cluster_seen(), if !has_other_directories => {}
                () = self.lifecycle.stop.drain_requested() => {}
            }
        })
        .await;
        self.market.await_folders(false);
        are_directories_awaited.store(false, Ordering::Relaxed);
    }

    fn sees_expected_nodes(&self) -> bool {
        self.settings
            .load()
            .config
            .cluster
            .expect
            .is_none_or(|count| self.peers.view().members().len() >= count as usize)
    }

    /// Resolves when all nodes are there, unless one has lost its data directory. A new cluster must take old trades as soon as it is ready.
    async fn new_cluster_seen(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        while !self.sees_expected_nodes() || !self.persistence.nodes_with_losses(None).is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Without `cluster.expect`, these are the nodes that this one sees, and the further ones that its data directory names, or else discovery.
    fn expected_nodes(&self, has_other_directories: bool) -> ExpectedNodes {
        let settings = self.settings.load();
        let cluster = &settings.config.cluster;
        let known = || {
            let health = self.mode.health(None);
            let further = if has_other_directories {
                self.persistence.lately_absent_nodes().len()
            } else {
                health.unseen_addresses
            };
            health.seen as usize + further
        };
        ExpectedNodes {
            count: cluster.expect.map_or_else(known, |count| count as usize),
            are_required: cluster.require,
            are_guessed: cluster.expect.is_none() && !has_other_directories,
        }
    }

    fn start_links(&self) {
        self.supervise("rooms", &self.rooms, Rooms::run);
        let handler = Arc::new(PeerMessageHandler::new(self));
        self.supervise("mesh", &self.mode, move |mode, cancel| mode.run(handler.clone(), cancel));
    }
}

async fn wait(timeout: Duration, missing: &str, step: impl Future<Output = ()>) {
    if tokio::time::timeout(timeout, step).await.is_err() {
        tracing::warn!(?timeout, "node starts without {missing}");
    }
}
