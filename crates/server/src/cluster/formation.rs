//! Whether the cluster has formed. After a stop of all nodes, the first one knows only a part of the sessions, values and states.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tickwire_pubsub::requests::{CallError, Handlers, PeerClient};
use tokio::time::Instant;

use super::wire::{Progress, ReadProgress};
use crate::lifecycle::Health;

/// A node that never returns must not block the others.
const WAIT_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes that make a cluster complete.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExpectedNodes {
    /// Including this node.
    pub(crate) count: usize,
    /// `cluster.require`
    pub(crate) are_required: bool,
}

#[derive(Debug)]
pub(crate) struct Formation {
    peers: PeerClient,
    health: Health,
    is_formed: AtomicBool,
}

impl Formation {
    pub(crate) fn new(peers: PeerClient, health: Health) -> Self {
        Self { is_formed: AtomicBool::new(peers.is_single_node()), peers, health }
    }

    /// It stays `true` when nodes are lost later.
    pub(crate) fn is_formed(&self) -> bool {
        self.is_formed.load(Relaxed)
    }

    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let formation = Arc::clone(self);
        handlers.serve(move |_, ReadProgress| {
            std::future::ready(Progress { is_started: formation.health.is_started(), is_formed: formation.is_formed() })
        });
    }

    /// Asks the peers until the cluster has formed. Call it when this node has started.
    pub(crate) async fn watch(&self, expected: impl Fn() -> ExpectedNodes) {
        let began = Instant::now();
        while !self.is_formed() {
            let peers = self.progress_of_peers().await;
            let ExpectedNodes { count, are_required } = expected();
            if is_complete(&peers, count) {
                break;
            }
            if !are_required && began.elapsed() >= WAIT_MAX {
                tracing::warn!(expected = count, "not all nodes have started; sites are served without their data");
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.is_formed.store(true, Relaxed);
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
fn is_complete(peers: &[Progress], expected: usize) -> bool {
    peers.iter().any(|peer| peer.is_formed) || 1 + peers.iter().filter(|peer| peer.is_started).count() >= expected
}

#[test]
fn cluster_is_complete_when_all_nodes_have_started_or_one_has_seen_that() {
    let starting = Progress::default();
    let waiting = Progress { is_started: true, ..starting };
    let running = Progress { is_formed: true, ..waiting };
    let peers = [&[][..], &[waiting], &[waiting, starting], &[waiting, waiting], &[running]];
    assert_eq!(peers.map(|peers| is_complete(peers, 3)), [false, false, false, true, true]);
}
