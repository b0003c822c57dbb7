//! A simulated node with rooms.

use std::sync::Arc;

use futures_util::{future::BoxFuture, stream};
use tickwire_pubsub::{
    MemberState, NodeId, PubSub, Topic,
    requests::{Handlers, PeerClient},
    testing::Network,
};
use tickwire_rooms::{Host, Now, RoomBounds, RoomEntry, RoomEvent, Rooms, SavedIn, TICK};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    ledger::Ledger,
    link::{Links, Reader, WeakReader},
};

/// One run of a node.
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) links: Arc<Links>,
    pub(super) reader: Arc<Reader>,
    pub(super) pubsub: PubSub,
    pub(super) rooms: Arc<Rooms>,
    pub(super) host: Arc<SimulatedHost>,
    /// Cancelled when the node no longer serves clients.
    pub(super) closed: CancellationToken,
}

#[derive(Debug)]
pub(super) struct SimulatedHost {
    id: NodeId,
    ledger: Arc<Ledger>,
    /// The time of the node's wall clock at the start of the run.
    epoch_us: i64,
}

impl Host for SimulatedHost {
    fn now(&self) -> Now {
        let elapsed = i64::try_from(self.ledger.elapsed().as_micros()).unwrap();
        Now { instant: Instant::now().into_std(), unix_us: self.epoch_us + elapsed }
    }

    fn report(&self, event: RoomEvent<'_>) {
        if !matches!(event, RoomEvent::Counted(_)) {
            self.ledger.log(format_args!("{}: {event:?}", self.id));
        }
    }

    fn read_saved(&self, _: &Topic) -> BoxFuture<'static, Vec<RoomEntry>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// What differs between runs, but not between their nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeSettings {
    pub(super) bounds: RoomBounds,
    pub(super) has_relays: bool,
}

impl Node {
    /// Starts a node that has no links yet. Its clock is wrong by `skew_us`.
    pub(super) fn start(
        id: NodeId,
        network: &Arc<Network>,
        ledger: &Arc<Ledger>,
        settings: NodeSettings,
        skew_us: i64,
    ) -> Arc<Self> {
        let links = Links::new(&id, network.endpoint(&id), settings.has_relays);
        let pubsub = PubSub::new(links.clone());
        if settings.has_relays {
            pubsub.set_relayed_from(2);
        }
        let epoch_us = 1_800_000_000_000_000 + skew_us;
        let host = Arc::new(SimulatedHost { id: id.clone(), ledger: Arc::clone(ledger), epoch_us });
        let peers = PeerClient::new(links.clone(), links.clone());
        let rooms = Arc::new(Rooms::new(pubsub.clone(), peers, host.clone(), settings.bounds, SavedIn::Nowhere));
        let mut handlers = Handlers::default();
        rooms.register(&mut handlers);
        let reader = Arc::new(Reader { links: Arc::clone(&links), pubsub: pubsub.clone(), handlers });
        let inbound = Arc::new(WeakReader(Arc::downgrade(&reader)));
        network.add_node_apart_from(&network.nodes(), &id, inbound, MemberState::Joining);
        let running = Arc::clone(&rooms);
        let ticks = stream::unfold((), async |()| {
            tokio::time::sleep(TICK).await;
            Some(((), ()))
        });
        spawn(Arc::clone(&links).on_node(async move { running.run(ticks).await }));
        Arc::new(Self { id, links, reader, pubsub, rooms, host, closed: CancellationToken::new() })
    }
}

#[expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their run")]
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(tokio::spawn(task));
}
