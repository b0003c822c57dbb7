//! The side of the edge location: this node as an edge node.
//!
//! Everything local runs as on a single node, such as sessions, custom channels, tasks and timers. The market, the
//! shared states and the readers of bars get their values from the core cluster through [`EdgeNode`].

mod disconnects;
mod grpc;
mod outgoing;
mod queue;
mod requests;
mod rules;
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
use tickwire_config::Config;
use tickwire_edge_rules::{EdgePacket, FromEdge, Rules, SendLimits};
use tickwire_pubsub::{Member, MemberState, NodeId, PubSub, View};
use tickwire_runtime::lifecycle::Check;
use tokio::sync::{Notify, mpsc, watch};

use self::{outgoing::Outgoing, queue::DiskQueue, requests::RecentReads, saved::Saved, tickers::Followed};
use super::{calls::Calls, metrics, relay::RelayedTopics};
use crate::settings::{EdgeConfig, EdgeSettings};

/// The connection of an edge node with the core cluster, and its copies of the core cluster's values.
#[derive(Debug)]
pub struct EdgeNode {
    this: Weak<Self>,
    config: EdgeConfig,
    /// How long a join waits for the core cluster.
    timeout: Duration,
    /// This node, and one that stands for the whole core cluster.
    view: Arc<View>,
    core: NodeId,
    pub(super) pubsub: PubSub,
    followed: Mutex<Followed>,
    pub(super) relayed: Mutex<RelayedTopics>,
    has_new_interest: Notify,
    is_linked: AtomicBool,
    /// Sends packets over the active link.
    link: Mutex<Option<mpsc::Sender<EdgePacket>>>,
    calls: Arc<Calls>,
    recent_reads: Mutex<RecentReads>,
    /// `None` until the core cluster has sent them for the first time.
    rules: watch::Sender<Option<Arc<Rules>>>,
    /// `None` until the core cluster has sent them for the first time.
    limits: watch::Sender<Option<SendLimits>>,
    /// `None` without `edge.path`, like the queue.
    saved: Option<Saved>,
    queue: Option<Arc<DiskQueue>>,
    link_status: Mutex<LinkStatus>,
    /// The edge node has applied all disconnects up to this time. `None` before its first link.
    caught_up_at: Mutex<Option<Instant>>,
}

/// The state of the links to the core cluster, for operators.
#[derive(Debug, Clone, Default)]
struct LinkStatus {
    /// The core nodes of the active link and of the standby link.
    active: Option<String>,
    standby: Option<String>,
    round_trip: Duration,
    clock_ahead_us: i64,
    /// Whether the values are stale because the link is too far behind.
    is_late: bool,
    last_error: Option<String>,
}

impl EdgeNode {
    /// Opens the data directory in `edge.path`. Returns `None` unless this is an edge node. Blocks.
    pub fn open(node_config: &Config, local: NodeId, pubsub: PubSub) -> io::Result<Option<Arc<Self>>> {
        let Some(config) = node_config.extension::<EdgeSettings>().edge.clone() else { return Ok(None) };
        let market = &node_config.market;
        metrics::start_counters();

        let open =
            |path: &std::path::Path| DiskQueue::open(&path.join("queue"), config.queue_bytes, config.drops_oldest);
        // The queue locks the directory.
        let queue = config.path.as_deref().map(open).transpose()?;
        let saved = config.path.clone().map(Saved::new);

        let core = NodeId::new(if *local.name == *"core" { "the core" } else { "core" }, 0);
        let member =
            |node: &NodeId| Member { node: node.clone(), state: MemberState::Ready, zone: "".into(), linked: true };

        Ok(Some(Arc::new_cyclic(|this| Self {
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
            link_status: Mutex::default(),
            caught_up_at: Mutex::default(),
        })))
    }

    /// The queue into which the MQTT broker puts the messages for the core cluster.
    pub(crate) fn outgoing(&self) -> Arc<dyn CoreQueue> {
        Arc::new(Outgoing {
            chosen: self.config.send.clone(),
            rules: self.rules.subscribe(),
            limits: self.limits.subscribe(),
            queue: self.queue.clone(),
        })
    }

    /// Writes the last messages to the queue. Blocks.
    pub(crate) fn close(&self) {
        if let Some(queue) = &self.queue {
            queue.close();
        }
    }

    /// Returns whether the active link has taken the message.
    fn send(&self, message: FromEdge) -> bool {
        self.link.lock().as_ref().is_some_and(|link| link.try_send(message.into_packet()).is_ok())
    }

    fn queued(&self) -> u64 {
        self.queue.as_ref().map_or(0, |queue| queue.waiting())
    }

    /// An outage does not make the node unready, because it still serves its clients.
    pub(crate) fn checks(&self) -> Vec<Check> {
        let link_status = self.link_status.lock().clone();
        let cause = link_status.last_error.map(|error| format!(": {error}")).unwrap_or_default();
        let has_rules = self.rules.borrow().is_some();
        let core = Check::new("core", (!has_rules).then(|| format!("has not sent its rules yet{cause}")));
        let core =
            core.with_note((has_rules && link_status.active.is_none()).then(|| format!("the link is down{cause}")));
        let queue = self.queue.as_ref().map(|queue| Check::optional("queue for the core", queue.error()));
        std::iter::once(core).chain(queue).collect()
    }

    /// Updates the gauges. Call it when metrics are read.
    pub(crate) fn sample(&self) {
        let link_status = self.link_status.lock().clone();
        gauge!(metrics::UPLINKS).set(link_status.active.iter().chain(&link_status.standby).count() as f64);
        gauge!(metrics::ROUND_TRIP).set(link_status.round_trip.as_secs_f64());
        gauge!(metrics::CLOCK_AHEAD).set(link_status.clock_ahead_us as f64 / 1e6);
        gauge!(metrics::LATE).set(u8::from(link_status.is_late));
        gauge!(metrics::TOPICS).set(self.followed.lock().mirror.count() as f64);
        gauge!(metrics::QUEUED).set(self.queued() as f64);
        gauge!(metrics::QUEUE_FILL).set(self.queue.as_ref().map_or(0.0, |queue| queue.fill()));
    }

    /// Its row in the view `sites`.
    pub(crate) fn row(&self) -> Value {
        let link_status = self.link_status.lock().clone();
        json!({
            "edge": &*self.view.local().name,
            "node": link_status.active.as_deref().unwrap_or("-"),
            "state": if self.is_linked.load(Relaxed) { "active" } else { "cut" },
            "round_trip_ms": (!link_status.round_trip.is_zero()).then_some(link_status.round_trip.as_secs_f64() * 1e3),
            "topics": self.followed.lock().mirror.count(),
            "queued": self.queued(),
            "clock_ahead_ms": link_status.clock_ahead_us / 1_000,
            "version": env!("CARGO_PKG_VERSION"),
            "last_error": link_status.last_error,
        })
    }
}
