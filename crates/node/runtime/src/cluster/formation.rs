//! Whether the cluster has formed. After a stop of all nodes, the first one knows only a part of the sessions, values and states.

use std::{sync::Arc, time::Duration};

use tickwire_pubsub::requests::{CallError, Handlers, PeerClient};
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
    /// Whether only discovery names them. An address can be a spare one.
    pub are_guessed: bool,
}

#[derive(Debug)]
pub struct Formation {
    peers: PeerClient,
    progress: watch::Sender<Progress>,
    /// Whether the cluster has formed, or lacks only guessed nodes.
    has_known_nodes: CancellationToken,
    /// Tells [`watch`](Self::watch) that the node has started.
    started: Notify,
}

impl Formation {
    pub fn new(peers: PeerClient) -> Self {
        let progress = watch::Sender::new(Progress { is_started: false, is_formed: peers.is_single_node() });
        Self { peers, progress, has_known_nodes: CancellationToken::new(), started: Notify::new() }
    }

    /// It stays `true` when nodes are lost later.
    pub fn is_formed(&self) -> bool {
        self.progress.borrow().is_formed
    }

    pub async fn formed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.progress.subscribe().wait_for(|progress| progress.is_formed).await;
    }

    /// Clients wait only for this. A site also waits for guessed nodes, because its queue can wait.
    pub fn has_known_nodes(&self) -> bool {
        self.is_formed() || self.has_known_nodes.is_cancelled()
    }

    pub async fn known_nodes(&self) {
        self.has_known_nodes.run_until_cancelled(self.formed()).await;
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

    /// Asks the peers until the cluster has formed. A node counts when it has started and its store `is_loaded`.
    pub async fn watch(&self, is_loaded: impl Fn() -> bool, expected: impl Fn() -> ExpectedNodes) {
        self.started.notified().await;
        let began = Instant::now();
        while !self.is_formed() {
            let own = Progress { is_started: is_loaded(), is_formed: false };
            self.progress.send_replace(own);
            let mut nodes = self.progress_of_peers().await;
            nodes.push(own);
            let ExpectedNodes { count, are_required, are_guessed } = expected();
            if are_guessed {
                self.has_known_nodes.cancel();
            }
            if is_complete(&nodes, count) {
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
        self.progress.send_replace(Progress { is_started: true, is_formed: true });
    }

    async fn progress_of_peers(&self) -> Vec<Progress> {
        let answers = self.peers.ask_others(&ReadProgress, ANSWER_TIMEOUT).await;
        let progress = |answer: Result<Progress, CallError>| match answer {
            // A node of version 0.4.0 waits for nobody.
            Err(CallError::NotUnderstood) => Progress { is_started: true, is_formed: true },
            answer => answer.unwrap_or_default(),
        };
        answers.into_iter().map(|peer| progress(peer.answer)).collect()
    }
}

/// A node that joins a running cluster does not wait for the nodes that this cluster lacks.
fn is_complete(nodes: &[Progress], expected: usize) -> bool {
    nodes.iter().any(|node| node.is_formed) || nodes.iter().filter(|node| node.is_started).count() >= expected
}

#[test]
fn cluster_is_complete_when_all_nodes_have_started_or_one_has_seen_that() {
    let starting = Progress::default();
    let waiting = Progress { is_started: true, ..starting };
    let running = Progress { is_formed: true, ..waiting };
    let peers = [&[][..], &[waiting], &[waiting, starting], &[waiting, waiting], &[running]];
    assert_eq!(peers.map(|peers| is_complete(&[peers, &[waiting]].concat(), 3)), [false, false, false, true, true]);
}
