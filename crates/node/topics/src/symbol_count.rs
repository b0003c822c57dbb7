//! The topic `$symbols:count`, which tells a client when to read the list of symbols again.
//!
//! Every node knows the names of all symbols of its cluster, so each one counts them for its own readers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hashbrown::HashSet;
use serde_json::json;
use tickwire_access::settings::Precedence;
use tickwire_market::Answer;
use tickwire_pubsub::{Broadcast, Pattern, Payload, PubSub, Topic, ticks_every};
use tickwire_runtime::lifecycle::Lifecycle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    quotes::Quotes,
    reading::{OpenRequest, Opened, Opening, ReadError, Subject, TopicType},
};

const TOPIC: &str = "$symbols:count";
const EVENT: &str = "count";
const COUNT_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct SymbolCountTopicType {
    quotes: Arc<Quotes>,
    pubsub: PubSub,
    /// Each reader holds a receiver. Without readers, nothing is counted and the value is `None`.
    count: watch::Sender<Option<usize>>,
}

impl SymbolCountTopicType {
    pub fn start(quotes: &Arc<Quotes>, pubsub: &PubSub, Lifecycle { backend, stop, .. }: &Lifecycle) -> Arc<Self> {
        let topic_type =
            Arc::new(Self { quotes: Arc::clone(quotes), pubsub: pubsub.clone(), count: watch::Sender::new(None) });
        let running = Arc::clone(&topic_type);
        let cancel = backend.cancelled().clone();
        backend.supervise("symbol count", stop, move || Arc::clone(&running).run(cancel.clone()));
        topic_type
    }

    async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let topic = Topic::new(TOPIC).expect("the constant is a valid topic");
        let mut ticks = ticks_every(COUNT_EVERY);
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            let count = if self.count.is_closed() { None } else { self.count_symbols().await };
            if let Some((before, count)) = self.count.send_replace(count).zip(count)
                && count != before
            {
                let json = Payload::Json(payload(count));
                let message = Broadcast::lossless(topic.clone(), EVENT.into(), json, Instant::now());
                self.pubsub.dispatch(&[Arc::new(message)]);
            }
        }
    }

    /// A large market takes milliseconds, for which no socket should wait.
    async fn count_symbols(&self) -> Option<usize> {
        let market = self.quotes.market.clone();
        let settings = self.quotes.settings.get()?.load();
        let count = move || {
            let symbols = market.known_symbols();
            symbols.iter().filter(|symbol| settings.is_for_readers_of_all(symbol, false)).collect::<HashSet<_>>().len()
        };
        tokio::task::spawn_blocking(count).await.ok()
    }
}

impl TopicType for SymbolCountTopicType {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        vec![(Pattern::Exact(TOPIC.into()), Precedence::BeforeCatchAll)]
    }

    fn resolve(&self, _: &str) -> Result<Subject, ReadError> {
        Ok(Subject::AllSymbols)
    }

    fn open(&self, _: OpenRequest<'_>) -> Opening {
        let mut count = self.count.subscribe();
        Answer::Waiting(Box::pin(async move {
            let first = count.wait_for(Option::is_some).await.ok().and_then(|count| *count).map(payload);
            Ok(Opened { first, lease: Some(Box::new(count)), ..Opened::default() })
        }))
    }

    fn opens_at_edge_nodes(&self) -> bool {
        true
    }
}

fn payload(count: usize) -> Bytes {
    json!({ "count": count }).to_string().into()
}
