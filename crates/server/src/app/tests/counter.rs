//! An extension that only the tests have, with a topic, a route, a stored row and a drain step.
//!
//! `count:NAME` counts upwards on a node as long as the topic has readers there. `GET /drains` says how often the node has been drained.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use axum::{Router, extract::State, routing::get};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use tickwire_access::settings::Precedence;
use tickwire_market::Answer;
use tickwire_node::{
    Node,
    extension::{Extension, Phase},
    operate::observe::Observable,
};
use tickwire_pubsub::{Broadcast, Epoch, Pattern, Payload, PubSub, Role, Stamp, Topic};
use tickwire_runtime::{lifecycle::Check, saved_rows::SavedRows};
use tickwire_store::{Change, Entry, StoreStamp};
use tickwire_topics::reading::{OpenRequest, Opened, Opening, ReadError, Subject, TopicType};
use tokio_util::sync::CancellationToken;

use super::nodes::{ALL_NODES, READER_KEY, RunningNode};
use crate::{
    app::{
        build::lower::{Hooks, Runtime},
        extensions::Registration,
    },
    tests::cluster::eventually,
};

const PREFIX: &str = "count:";
const DRAINS_KEY: &[u8] = b"counter/drains";

#[derive(Debug)]
pub(super) struct Counters {
    pubsub: PubSub,
    node: Arc<str>,
    topics: Mutex<HashMap<Topic, Counter>>,
    drains: AtomicU64,
}

#[derive(Debug, Default)]
struct Counter {
    count: u64,
    /// Each reader holds a clone.
    readers: Arc<()>,
}

impl Counters {
    pub(super) fn add(runtime: &Runtime, hooks: &mut Hooks) -> Registration {
        let counters = Arc::new(Self {
            pubsub: runtime.pubsub.clone(),
            node: Arc::clone(&runtime.peers.local().name),
            topics: Mutex::default(),
            drains: AtomicU64::new(0),
        });
        hooks.topic_types.push(Arc::clone(&counters) as _);
        Box::new(|node, registry| {
            node.supervise("counters", &counters, Self::run);
            let drains = async |State(counters): State<Arc<Self>>| counters.drains.load(Relaxed).to_string();
            registry.http.routers.push(Router::new().route("/drains", get(drains)).with_state(Arc::clone(&counters)));
            registry.rows.push(Box::new(CounterRows(Arc::clone(&counters))));
            registry.extensions.push(counters);
        })
    }

    async fn run(self: Arc<Self>, cancel: CancellationToken) {
        while !cancel.is_cancelled() {
            self.count();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn count(&self) {
        let mut messages = Vec::new();
        for (topic, counter) in self.topics.lock().iter_mut().filter(|(_, it)| Arc::strong_count(&it.readers) > 1) {
            counter.count += 1;
            let (value, stamp) = self.value("counted", counter);
            let message = Broadcast::latest(
                topic.clone(),
                "count".into(),
                Payload::Json(value),
                Role::Update,
                stamp,
                Instant::now(),
            );
            messages.push(Arc::new(message));
        }
        self.pubsub.dispatch(&messages);
    }

    fn value(&self, member: &str, counter: &Counter) -> (Bytes, Stamp) {
        let epoch = Epoch { clock: 1, incarnation: 1, node: 1 };
        (json!({member: counter.count, "node": &*self.node}).to_string().into(), Stamp { epoch, seq: counter.count })
    }
}

impl TopicType for Counters {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        vec![(Pattern::Prefix(PREFIX.into()), Precedence::BeforeCatchAll)]
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        let is_word = name[PREFIX.len()..].chars().all(char::is_alphabetic);
        if is_word {
            Ok(Subject::Itself)
        } else {
            Err(ReadError::invalid_name(name, "invalid_topic", "expected letters"))
        }
    }

    fn open(&self, request: OpenRequest<'_>) -> Opening {
        let mut topics = self.topics.lock();
        let counter = topics.entry(request.permit.topic().clone()).or_default();
        let (value, floor) = self.value("start", counter);
        Answer::Ready(Ok(Opened::new(value, floor, Arc::clone(&counter.readers))))
    }
}

impl Extension for Counters {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Phase::MovingTopics = phase {
                // The step takes time, so it would miss the last save if the drain did not wait for it.
                node.lifecycle.departure.step("counters", tokio::time::sleep(Duration::from_millis(50))).await;
                self.drains.fetch_add(1, Relaxed);
            }
        })
    }
}

impl Observable for Counters {
    fn checks(&self) -> Vec<Check> {
        vec![Check::new("counters", None)]
    }
}

#[derive(Debug)]
struct CounterRows(Arc<Counters>);

impl SavedRows for CounterRows {
    fn prefix(&self) -> &'static [u8] {
        b"counter/"
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        saved.iter().for_each(|row| self.0.drains.store(row.stamp.seq, Relaxed));
        0
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        let stamp = StoreStamp { seq: self.0.drains.load(Relaxed), ..StoreStamp::default() };
        Vec::from_iter(is_last.then(|| Change::Put { key: DRAINS_KEY.into(), stamp, value: Bytes::new() }))
    }
}

/// The other tests of this folder read its topic by every protocol.
#[tokio::test(flavor = "multi_thread")]
async fn extension_adds_a_route_a_stored_row_a_drain_step_and_a_check() {
    tickwire_trust::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tickwire.toml");
    let store = format!("store = {{kind = 'embedded', path = '{}'}}", folder.path().join("data").display());
    std::fs::write(&file, format!("{ALL_NODES}{store}\nauth.key = [{{name = 'reader', secret = '{READER_KEY}'}}]"))
        .unwrap();
    for drains in ["0", "1", "2"] {
        let running = RunningNode::start(file.clone(), None).await;
        eventually("the store is loaded", async || running.node.persistence.is_loaded()).await;
        let read = async |url: String| running.client.get(url).send().await.unwrap().text().await.unwrap();
        assert_eq!(read(running.url("/drains")).await, drains);
        let checks = read(format!("http://{}/readyz?verbose", running.addresses.admin)).await;
        assert!(checks.contains("[+] counters ok"), "{checks}");
        running.node.lifecycle.stop.drain();
        running.ended.await.unwrap().unwrap();
    }
}
