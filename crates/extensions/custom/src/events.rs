//! Publishes the events of custom code as events of the cluster.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_node::Core;
use tickwire_runtime::telemetry::Throttle;
use tickwire_topics::{events, room::Rooms};

use super::{Node, NodeRuntime};

const DETAIL_BYTES_MAX: usize = 1_000;

pub(super) struct Events {
    node: Arc<str>,
    rooms: Arc<Rooms>,
    node_runtime: NodeRuntime,
    throttles: Mutex<BTreeMap<&'static str, Throttle>>,
}

impl Events {
    pub(super) fn new(core: &Core, node_runtime: NodeRuntime) -> Self {
        Self {
            node: Arc::clone(&core.peers.local().name),
            rooms: Arc::clone(&core.rooms),
            node_runtime,
            throttles: Mutex::default(),
        }
    }

    /// Publishes an event that stands for `count` cases. The caller limits the rate.
    pub(super) fn publish(&self, name: &'static str, detail: &str, count: u64) {
        let detail = &detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)];
        let publish = events::publish_one(Arc::clone(&self.rooms), name, &self.node, detail, count);
        self.node_runtime.spawn("app event", publish);
    }
}

impl Node {
    /// Publishes an event for operators, on the topic `events:cluster` and in `tickwire observe events`.
    ///
    /// Each name is published at most once a second. The `count` of the next event includes the skipped ones.
    pub fn event(&self, name: &'static str, detail: impl Display) {
        let events = &self.0.events;
        let throttle = || Throttle::new(Duration::from_secs(1));
        let passed = events.throttles.lock().entry(name).or_insert_with(throttle).pass(Instant::now());
        if let Some(held_back) = passed {
            events.publish(name, &detail.to_string(), held_back + 1);
        }
    }
}
