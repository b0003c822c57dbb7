//! A node with the real broker, and its store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tickwire_broker::{
    Broker, BrokerParts, Credential, Event, Filter, Host, Limits, Message, Route, Row, RowChange, SavedPermissions,
    Storage, StorageError, StoreKind,
};
use tickwire_pubsub::{
    NodeId, Topic,
    requests::{Handlers, PeerClient},
    testing::Network,
};

use super::{
    ledger::Run,
    links::{Links, Process},
};

pub(super) const LIMITS: Limits = Limits {
    sessions: 100,
    session_expiry_max: 86_400,
    session_messages: 1_000,
    session_bytes: 1 << 20,
    queued_messages: 100_000,
    queued_bytes: 1 << 30,
    missed_bytes: 1 << 24,
    retained: 100,
    retained_bytes: 1 << 20,
    filters: 10,
};

/// One run of a node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) broker: Arc<Broker>,
    pub(crate) process: Arc<Process>,
    pub(crate) links: Arc<Links>,
    _handlers: Arc<Handlers>,
}

/// How the nodes of a cluster are set up.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) store: Option<StoreKind>,
    pub(super) limits: Limits,
    /// How far the clock of a node may be ahead.
    pub(super) skew_ms: u64,
}

impl Node {
    pub(super) fn new(run: &Arc<Run>, network: &Arc<Network>, id: NodeId, setup: &Setup) -> Self {
        let process = Arc::<Process>::default();
        let links = Links::new(network.endpoint(&id), Arc::clone(&process));
        let host = SimHost {
            run: Arc::clone(run),
            process: Arc::clone(&process),
            started_ms: run.now_ms(),
            ahead_us: 1_000 * run.number(0..setup.skew_ms + 1).cast_signed(),
        };
        let broker = Broker::new(BrokerParts {
            host: Arc::new(host),
            peers: PeerClient::new(Arc::clone(&links) as _, Arc::clone(&links) as _),
            limits: setup.limits.clone(),
            has_gateways: true,
            overruns_slow_clients: false,
            store: setup.store,
        });
        let mut handlers = Handlers::default();
        broker.register(&mut handlers);
        let handlers = Arc::new(handlers);
        links.handlers.get_or_init(|| Arc::downgrade(&handlers));
        Self { id, broker, process, links, _handlers: handlers }
    }
}

#[derive(Debug)]
struct SimHost {
    run: Arc<Run>,
    process: Arc<Process>,
    started_ms: u64,
    ahead_us: i64,
}

/// The credential of a client is its name. Everybody may read everything.
impl Host for SimHost {
    fn now_ms(&self) -> u64 {
        self.run.now_ms() - self.started_ms
    }

    fn unix_us(&self) -> i64 {
        self.run.unix_us() + self.ahead_us
    }

    fn random(&self) -> u64 {
        self.run.number(0..u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        self.process.spawn(task);
    }

    fn expected_nodes(&self) -> usize {
        super::world::NODES
    }

    fn name_of(&self, credential: &Credential) -> Option<Arc<str>> {
        credential.downcast_ref::<String>().map(|name| name.as_str().into())
    }

    fn route(&self, _: &Credential, _: &Filter) -> Option<Route> {
        Some(Route::Session)
    }

    fn may_read(&self, _: &Credential, _: &str) -> bool {
        true
    }

    fn save_permissions(&self, _: &Credential) -> SavedPermissions {
        SavedPermissions::default()
    }

    fn restore_permissions(&self, owner: &str, _: SavedPermissions) -> Credential {
        Arc::new(owner.to_owned())
    }

    fn offline_messages(&self, _: &str) -> usize {
        3
    }

    fn broadcast(&self, message: &Message, _: Option<&Topic>) -> bool {
        if message.payload.starts_with(b"offline") && self.process.activity() != super::links::Activity::Dead {
            let payload = String::from_utf8(message.payload.to_vec()).unwrap();
            self.run.tell(format_args!("will {payload}"));
            let mut ledger = self.run.ledger();
            let step = ledger.next_step();
            ledger.wills.push((payload, step));
        }
        false
    }

    fn symbols(&self, _: u64) -> Vec<String> {
        Vec::new()
    }

    fn report(&self, event: Event<'_>) {
        if let Event::Dropped { reason, messages, .. } = event {
            self.run.tell(format_args!("{event:?}"));
            self.run.ledger().dropped.push((reason, messages));
        }
    }
}

/// A store in memory, which needs some milliseconds for everything.
#[derive(Debug)]
pub(super) struct Disk {
    run: Arc<Run>,
    rows: Mutex<BTreeMap<Bytes, (Row, u64)>>,
}

impl Disk {
    pub(super) fn new(run: &Arc<Run>) -> Arc<Self> {
        Arc::new(Self { run: Arc::clone(run), rows: Mutex::default() })
    }

    pub(super) fn rows(&self, prefix: &[u8]) -> Vec<Row> {
        self.rows.lock().values().filter(|(row, _)| row.key.starts_with(prefix)).map(|(row, _)| row.clone()).collect()
    }

    fn apply(&self, change: RowChange) {
        let mut rows = self.rows.lock();
        match change {
            RowChange::Put { row, seq } => {
                if rows.get(&row.key).is_none_or(|(known, known_seq)| (known.clock, *known_seq) <= (row.clock, seq)) {
                    rows.insert(row.key.clone(), (row, seq));
                }
            }
            RowChange::Delete { key, clock } => {
                if rows.get(&key).is_some_and(|(known, _)| known.clock <= clock) {
                    rows.remove(&key);
                }
            }
        }
    }
}

impl Storage for Disk {
    fn scan(&self, prefix: &[u8]) -> BoxStream<'_, Result<Vec<Row>, StorageError>> {
        let prefix = prefix.to_vec();
        let page = async move {
            self.run.pause(0..3).await;
            Ok(self.rows(&prefix))
        };
        stream::once(page).boxed()
    }

    fn commit(&self, changes: Vec<RowChange>) -> BoxFuture<'_, Result<BTreeSet<Bytes>, StorageError>> {
        Box::pin(async move {
            self.run.pause(1..5).await;
            changes.into_iter().for_each(|change| self.apply(change));
            Ok(BTreeSet::new())
        })
    }
}
