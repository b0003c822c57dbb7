//! A family that only the tests have. `count:NAME` counts upwards on a node as long as the topic has readers there.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;
use tickwire_market::Answer;
use tickwire_pubsub::{Broadcast, Epoch, Pattern, Payload, PubSub, Role, Stamp, Topic};
use tokio_util::task::TaskTracker;

use crate::{
    access::settings::Precedence,
    app::families::FamilyParts,
    reading::{Family, OpenRequest, Opened, Opening, ReadError, Subject},
};

const PREFIX: &str = "count:";

#[derive(Debug)]
pub(super) struct Counters {
    pubsub: PubSub,
    node: Arc<str>,
    topics: Mutex<HashMap<Topic, Counter>>,
}

#[derive(Debug, Default)]
struct Counter {
    count: u64,
    /// Each reader holds a clone.
    readers: Arc<()>,
}

impl Counters {
    pub(super) fn start(parts: &FamilyParts) -> Arc<dyn Family> {
        let node = (*parts.peers.local().name).into();
        let counters = Arc::new(Self { pubsub: parts.pubsub.clone(), node, topics: Mutex::default() });
        TaskTracker::new().spawn(Self::run(Arc::downgrade(&counters)));
        counters
    }

    async fn run(counters: Weak<Self>) {
        while let Some(counters) = counters.upgrade() {
            counters.count();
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

impl Family for Counters {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        vec![(Pattern::Prefix(PREFIX.into()), Precedence::AfterEntries)]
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
