//! Tests with several nodes on real sockets.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_pubsub::{
    Inbound, Lane, MemberState, Members as _, NodeId, Part, Peers as _, ProtocolViolation, RequestError, SendError,
    View,
};
use tokio::{sync::Notify, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{Cluster, ClusterConfig, DiscoveryConfig, Network, Secrets, network::SystemNetwork};

mod counts;
mod encryption;
mod foreign_clients;
mod links;
mod own_addresses;
mod reachability;
mod refusals;
mod tls;

/// A call of [`Inbound`].
#[derive(Debug, Clone, PartialEq, Eq)]
enum InboundEvent {
    Linked(NodeId),
    Unlinked(NodeId),
    Message(NodeId, Lane, Part, Bytes),
    Request(NodeId, Lane, Part, Bytes),
    View(Arc<View>),
    Resumed,
}

const VERSION: &str = "1.2.3";

/// Records all calls. A request is answered with its own body, except for "never", which gets no answer. The message "nonsense" is a
/// protocol violation. A request that begins with "slow" keeps its thread until `gate` is set.
#[derive(Default)]
struct RecordingInbound {
    events: Mutex<Vec<InboundEvent>>,
    changed: Notify,
    gate: OnceLock<()>,
}

impl RecordingInbound {
    fn note(&self, events: impl IntoIterator<Item = InboundEvent>) {
        self.events.lock().extend(events);
        self.changed.notify_waiters();
    }

    /// How often this event has occurred.
    fn count(&self, expected: &InboundEvent) -> usize {
        self.events.lock().iter().filter(|events| *events == expected).count()
    }

    /// Waits until the recorded events meet a condition.
    async fn wait_for<T>(&self, what: &str, found: impl Fn(&[InboundEvent]) -> Option<T>) -> T {
        let waiting = async {
            loop {
                let mut changed = std::pin::pin!(self.changed.notified());
                changed.as_mut().enable();
                if let Some(found) = found(&self.events.lock()) {
                    return found;
                }
                changed.await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(20), waiting).await;
        waited.unwrap_or_else(|_| {
            panic!("expected {what}, but got {:?}", self.events.lock().iter().take(50).collect::<Vec<_>>())
        })
    }

    async fn until_event(&self, expected: &InboundEvent) {
        self.wait_for(&format!("{expected:?}"), |events| events.contains(expected).then_some(())).await;
    }
}

impl RecordingInbound {
    /// The messages of one lane, in order.
    fn messages_of(events: &[InboundEvent], wanted: Lane) -> Vec<&Bytes> {
        let body = |events| match events {
            &InboundEvent::Message(_, lane, _, ref body) if lane == wanted => Some(body),
            _ => None,
        };
        events.iter().filter_map(body).collect()
    }
}

impl Inbound for RecordingInbound {
    fn linked(&self, peer: &NodeId) {
        self.note([InboundEvent::Linked(peer.clone())]);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.note([InboundEvent::Unlinked(peer.clone())]);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        if batch.iter().any(|message| message == "nonsense") {
            return Err(ProtocolViolation("nonsense".to_owned()));
        }
        self.note(batch.iter().map(|message| InboundEvent::Message(from.clone(), lane, part, message.clone())));
        Ok(())
    }

    fn request(&self, from: &NodeId, lane: Lane, part: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        if request.starts_with(b"slow") {
            tokio::task::block_in_place(|| self.gate.wait());
        }
        self.note([InboundEvent::Request(from.clone(), lane, part, request.clone())]);
        if request == "never" { Box::pin(std::future::pending()) } else { Box::pin(std::future::ready(request)) }
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.note([InboundEvent::View(Arc::clone(view))]);
    }

    fn resumed(&self, _: Duration) {
        self.note([InboundEvent::Resumed]);
    }
}

/// A node that runs until it is dropped.
struct Node {
    cluster: Cluster,
    inbound: Arc<RecordingInbound>,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

fn config(name: &str, seeds: &[SocketAddr]) -> ClusterConfig {
    ClusterConfig {
        node: NodeId::new(name, 1),
        zone: "".into(),
        version: VERSION,
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: None,
        secrets: Secrets::new("test", Some(b"a secret of the tests"), None),
        tls: None,
        discovery: DiscoveryConfig::Static { seeds: seeds.iter().map(ToString::to_string).collect() },
        poll_interval: Duration::from_secs(10),
        join_timeout: Duration::from_secs(5),
    }
}

async fn start(config: ClusterConfig) -> Node {
    start_in(Arc::new(SystemNetwork), config).await
}

async fn start_in(network: Arc<dyn Network>, config: ClusterConfig) -> Node {
    let cluster = Cluster::bind_in(network, config).await.unwrap();
    let (inbound, cancel, mut tasks) =
        (Arc::new(RecordingInbound::default()), CancellationToken::new(), JoinSet::new());
    tasks.spawn(cluster.clone().run(Arc::clone(&inbound) as Arc<dyn Inbound>, cancel.clone()));
    cluster.announce(MemberState::Ready);
    Node { cluster, inbound, cancel, tasks }
}

impl Node {
    fn id(&self) -> NodeId {
        self.cluster.local().clone()
    }

    /// Waits until both nodes are linked.
    async fn links_with(&self, other: &Self) {
        self.inbound.until_event(&InboundEvent::Linked(other.id())).await;
        other.inbound.until_event(&InboundEvent::Linked(self.id())).await;
    }

    /// Waits for a view with exactly these nodes.
    async fn sees(&self, expected: &[&Self]) {
        let mut names: Vec<_> = expected.iter().map(|node| node.id()).collect();
        names.sort();
        let is_so = |events: &InboundEvent| match events {
            InboundEvent::View(view) => {
                Some(view.members().iter().map(|member| member.node.clone()).collect::<Vec<_>>() == names)
            }
            _ => None,
        };
        self.inbound
            .wait_for(&format!("view of {names:?}"), |events| events.iter().rev().find_map(is_so)?.then_some(()))
            .await;
    }

    /// Waits until this node knows the state of another one.
    async fn sees_state(&self, other: &Self, state: MemberState) {
        let is_so = |events: &InboundEvent| match events {
            InboundEvent::View(view) => view.member(&other.id()).is_some_and(|member| member.state == state),
            _ => false,
        };
        self.inbound
            .wait_for(&format!("{} {state:?}", other.id()), |events| events.iter().any(is_so).then_some(()))
            .await;
    }

    /// Ends the node without a goodbye, like a killed process. The system closes its sockets.
    async fn crash(mut self) {
        self.cancel.cancel();
        self.tasks.shutdown().await;
    }

    async fn end(mut self) {
        self.cancel.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
    }
}
