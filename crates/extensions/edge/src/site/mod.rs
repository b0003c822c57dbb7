//! This node as an edge node.
//!
//! Everything local runs as on a single node: sessions, own channels, tasks and timers. The market, the states and the readers of bars get their
//! values from the core through [`EdgeNode`].

mod disconnects;
mod grpc;
mod outgoing;
mod queue;
mod requests;
mod saved;
mod tickers;
mod uplink;

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use ::metrics::gauge;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tickwire_broker::CoreQueue;
use tickwire_config::edge::EdgeConfig;
use tickwire_edge_rules::{FromSite, Rules, SendLimits, SitePacket};
use tickwire_market::MarketConfig;
use tickwire_pubsub::{Member, MemberState, NodeId, PubSub, View};
use tickwire_runtime::lifecycle::Check;
use tokio::sync::{Notify, mpsc, watch};

use self::{outgoing::Outgoing, queue::DiskQueue, requests::RecentReads, saved::Saved, tickers::Followed};
use super::{calls::Calls, metrics, relay::RelayedTopics};

/// The connection of an edge node with the core, and its copies of the core's values.
#[derive(Debug)]
pub struct EdgeNode {
    this: Weak<Self>,
    config: EdgeConfig,
    /// How long a join waits for the core.
    timeout: Duration,
    /// This node, and one that stands for the whole core.
    view: Arc<View>,
    core: NodeId,
    pub(super) pubsub: PubSub,
    followed: Mutex<Followed>,
    pub(super) relayed: Mutex<RelayedTopics>,
    has_new_interest: Notify,
    is_linked: AtomicBool,
    /// The way to the active link.
    link: Mutex<Option<mpsc::Sender<SitePacket>>>,
    calls: Arc<Calls>,
    recent_reads: Mutex<RecentReads>,
    /// `None` until the core has sent them for the first time.
    rules: watch::Sender<Option<Arc<Rules>>>,
    /// `None` with a core of version 0.4.0.
    limits: watch::Sender<Option<SendLimits>>,
    /// `None` without `edge.path`, like the queue.
    saved: Option<Saved>,
    queue: Option<Arc<DiskQueue>>,
    line: Mutex<Line>,
    /// The site has all disconnects until this time. `None` before its first link.
    caught_up_at: Mutex<Option<Instant>>,
}

/// The state of the line, for operators.
#[derive(Debug, Clone, Default)]
struct Line {
    /// The nodes of the core that have a link.
    active: Option<String>,
    standby: Option<String>,
    round_trip: Duration,
    clock_ahead_us: i64,
    /// Whether the values are stale because the line is too far behind.
    is_late: bool,
    last_error: Option<String>,
}

impl EdgeNode {
    /// Opens the folder of the node. Blocks.
    pub fn open(config: EdgeConfig, market: &MarketConfig, local: NodeId, pubsub: PubSub) -> io::Result<Arc<Self>> {
        metrics::start_counters();
        let open =
            |path: &std::path::Path| DiskQueue::open(&path.join("queue"), config.queue_bytes, config.drops_oldest);
        // The queue locks the folder.
        let queue = config.path.as_deref().map(open).transpose()?;
        let saved = config.path.clone().map(Saved::new);
        let core = NodeId::new(if *local.name == *"core" { "the core" } else { "core" }, 0);
        let member =
            |node: &NodeId| Member { node: node.clone(), state: MemberState::Ready, zone: "".into(), linked: true };
        Ok(Arc::new_cyclic(|this| Self {
            this: this.clone(),
            config,
            timeout: market.owner_timeout,
            view: Arc::new(View::new(local.clone(), vec![member(&local), member(&core)])),
            core,
            pubsub,
            followed: Mutex::new(Followed::new(market.clone())),
            relayed: Mutex::default(),
            has_new_interest: Notify::new(),
            is_linked: AtomicBool::new(false),
            link: Mutex::default(),
            calls: Arc::default(),
            recent_reads: Mutex::default(),
            rules: watch::Sender::new(saved.as_ref().and_then(Saved::read_rules).map(Arc::new)),
            limits: watch::Sender::new(saved.as_ref().and_then(Saved::read_limits)),
            saved,
            queue,
            line: Mutex::default(),
            caught_up_at: Mutex::default(),
        }))
    }

    /// The rules of the core, and their later changes.
    pub fn rules(&self) -> watch::Receiver<Option<Arc<Rules>>> {
        self.rules.subscribe()
    }

    /// Takes the messages for the core from the broker.
    pub(crate) fn outgoing(&self) -> Arc<dyn CoreQueue> {
        Arc::new(Outgoing {
            chosen: self.config.send.clone(),
            rules: self.rules(),
            limits: self.limits.subscribe(),
            queue: self.queue.clone(),
        })
    }

    /// Writes the last messages to the queue. Blocks.
    pub fn close(&self) {
        if let Some(queue) = &self.queue {
            queue.close();
        }
    }

    /// Returns whether the active link has taken the message.
    fn send(&self, message: FromSite) -> bool {
        self.link.lock().as_ref().is_some_and(|link| link.try_send(message.into_packet()).is_ok())
    }

    fn queued(&self) -> u64 {
        self.queue.as_ref().map_or(0, |queue| queue.waiting())
    }

    /// A cut does not make the node unready, because it still serves its clients.
    pub fn checks(&self) -> Vec<Check> {
        let line = self.line.lock().clone();
        let cause = line.last_error.map(|error| format!(": {error}")).unwrap_or_default();
        let has_rules = self.rules.borrow().is_some();
        let core = Check::new("core", (!has_rules).then(|| format!("has not sent its rules yet{cause}")));
        let core = core.with_note((has_rules && line.active.is_none()).then(|| format!("the link is down{cause}")));
        let queue = self.queue.as_ref().map(|queue| Check::optional("queue for the core", queue.error()));
        std::iter::once(core).chain(queue).collect()
    }

    /// Updates the gauges. Call it when metrics are read.
    pub(crate) fn sample(&self) {
        let line = self.line.lock().clone();
        gauge!(metrics::UPLINKS).set(line.active.iter().chain(&line.standby).count() as f64);
        gauge!(metrics::ROUND_TRIP).set(line.round_trip.as_secs_f64());
        gauge!(metrics::CLOCK_AHEAD).set(line.clock_ahead_us as f64 / 1e6);
        gauge!(metrics::LATE).set(u8::from(line.is_late));
        gauge!(metrics::TOPICS).set(self.followed.lock().mirror.count() as f64);
        gauge!(metrics::QUEUED).set(self.queued() as f64);
        gauge!(metrics::QUEUE_FILL).set(self.queue.as_ref().map_or(0.0, |queue| queue.fill()));
    }

    /// Its row in the view `sites`.
    pub(crate) fn row(&self) -> Value {
        let line = self.line.lock().clone();
        json!({
            "edge": &*self.view.local().name,
            "node": line.active.as_deref().unwrap_or("-"),
            "state": if self.is_linked.load(Relaxed) { "active" } else { "cut" },
            "round_trip_ms": (!line.round_trip.is_zero()).then_some(line.round_trip.as_secs_f64() * 1e3),
            "topics": self.followed.lock().mirror.count(),
            "queued": self.queued(),
            "clock_ahead_ms": line.clock_ahead_us / 1_000,
            "version": env!("CARGO_PKG_VERSION"),
            "last_error": line.last_error,
        })
    }
}
