//! Waits until all expected nodes have started and loaded their stores.
//!
//! After a stop of the whole cluster, the first node that returns knows only a part of the saved sessions, values and
//! states.

use std::{sync::Arc, time::Duration};

use tickwire_pubsub::requests::{Handlers, PeerClient};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::wire::{Progress, ReadProgress};

/// A node that never returns must not block the others.
const WAIT_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes that make a cluster complete.
#[derive(Debug, Clone, Copy)]
pub struct ExpectedNodes {
    /// Including this node.
    pub count: usize,
    /// `cluster.require`
    pub are_required: bool,
    /// Whether the count is only that of the addresses from discovery, of which some may have no node.
    pub are_guessed: bool,
}

/// The start of the cluster as one node sees it.
#[derive(Debug)]
pub struct Formation {
    peers: PeerClient,
    progress: watch::Sender<Progress>,
    /// Cancelled if the number of nodes is only [guessed](ExpectedNodes::are_guessed).
    has_known_nodes: CancellationToken,
    /// Tells [`watch`](Self::watch) that the node has started.
    started: Notify,
}

impl Formation {
    pub fn new(peers: PeerClient) -> Self {
        let progress = watch::Sender::new(Progress { is_started: false, is_complete: peers.is_single_node() });
        Self { peers, progress, has_known_nodes: CancellationToken::new(), started: Notify::new() }
    }

    /// Whether all expected nodes have started, or the wait for them has ended. It stays `true` when nodes are lost
    /// later.
    pub fn is_complete(&self) -> bool {
        self.progress.borrow().is_complete
    }

    /// Resolves when the start is complete.
    pub async fn completed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.progress.subscribe().wait_for(|progress| progress.is_complete).await;
    }

    /// Whether the start is complete, or the missing nodes are only guessed. Clients wait only for this. Edge nodes
    /// wait for the complete start, because they can keep their messages queued.
    pub fn has_known_nodes(&self) -> bool {
        self.is_complete() || self.has_known_nodes.is_cancelled()
    }

    pub async fn known_nodes(&self) {
        self.has_known_nodes.run_until_cancelled(self.completed()).await;
    }

    /// Says that this node has joined its peers.
    pub fn note_start(&self) {
        self.started.notify_one();
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let formation = Arc::clone(self);
        handlers.serve(move |_, ReadProgress| std::future::ready(*formation.progress.borrow()));
    }

    /// Asks the peers until the start is complete. A node counts when it has started and its store `is_loaded`.
    pub async fn watch(&self, is_loaded: impl Fn() -> bool, expected: impl Fn() -> ExpectedNodes) {
        self.started.notified().await;
        let began = Instant::now();
        while !self.is_complete() {
            let own = Progress { is_started: is_loaded(), is_complete: false };
            self.progress.send_replace(own);
            let mut nodes = self.progress_of_peers().await;
            nodes.push(own);
            let ExpectedNodes { count, are_required, are_guessed } = expected();
            if are_guessed {
                self.has_known_nodes.cancel();
            }
            if have_all_started(&nodes, count) {
                break;
            }
            if (!are_required || nodes.len() >= count) && began.elapsed() >= WAIT_MAX {
                tracing::warn!(
                    expected = count,
                    "not all nodes have started with their store; the node goes on without their data"
                );
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.progress.send_replace(Progress { is_started: true, is_complete: true });
    }

    async fn progress_of_peers(&self) -> Vec<Progress> {
        let answers = self.peers.ask_others(&ReadProgress, ANSWER_TIMEOUT).await;
        answers.into_iter().map(|peer| peer.answer.unwrap_or_default()).collect()
    }
}

/// A node that joins a running cluster does not wait for the nodes that this cluster lacks.
fn have_all_started(nodes: &[Progress], expected: usize) -> bool {
    nodes.iter().any(|node| node.is_complete) || nodes.iter().filter(|node| node.is_started).count() >= expected
}

#[test]
fn cluster_is_complete_when_all_nodes_have_started_or_one_has_seen_that() {
    let starting = Progress::default();
    let waiting = Progress { is_started: true, ..starting };
    let running = Progress { is_complete: true, ..waiting };
    let peers = [&[][..], &[waiting], &[waiting, starting], &[waiting, waiting], &[running]];
    assert_eq!(
        peers.map(|peers| have_all_started(&[peers, &[waiting]].concat(), 3)),
        [false, false, false, true, true]
    );
}
