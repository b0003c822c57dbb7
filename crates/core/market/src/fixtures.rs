//! Fixtures for the tests of this crate.

use std::sync::Arc;

use tickwire_pubsub::{Broadcast, Class, Epoch, LoneNode, NodeId, PubSub, Role, Sink, Stamp};

use crate::{
    Clock, Market, MarketConfig, MarketSeams, PublisherMark, Quote, QuoteFields, Symbol, publication::Publications,
};

pub(crate) fn symbol(name: &str) -> Symbol {
    Symbol::new(name).unwrap()
}

/// A quote with a bid, changed by `set`.
pub(crate) fn quote_with(name: &str, bid: u64, set: impl FnOnce(&mut QuoteFields)) -> Quote {
    let mut fields = QuoteFields::new(symbol(name));
    fields.bid = Some(bid.to_string().parse().unwrap());
    set(&mut fields);
    Quote::new(fields).unwrap()
}

pub(crate) fn quote(name: &str, bid: u64) -> Quote {
    quote_with(name, bid, |_| {})
}

pub(crate) fn mark(publisher: &str, pseq: u64) -> PublisherMark {
    PublisherMark { publisher: publisher.into(), pseq }
}

pub(crate) fn epoch(clock: u64) -> Epoch {
    Epoch { clock, incarnation: 1, node: 1 }
}

/// A market without a cluster, its pubsub, and its clock, which is manual.
pub(crate) fn lone_market(config: MarketConfig) -> (Market, PubSub, Clock) {
    let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
    let pubsub = PubSub::new(node.clone());
    let clock = Clock::manual();
    let seams = MarketSeams {
        members: node.clone(),
        peers: node,
        pubsub: pubsub.clone(),
        clock: clock.clone(),
        bars: None,
        taps: Vec::new(),
        recorder: None,
    };
    (Market::new(config, seams), pubsub, clock)
}

/// The value of a key in a JSON payload as text. Empty if the key is missing.
pub(crate) fn json_field(payload: &[u8], key: &str) -> String {
    let json: serde_json::Value = serde_json::from_slice(payload).unwrap();
    match &json[key] {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The folder with recorded data. If it is not configured, prints a note and returns `None`.
pub(crate) fn recorded_data() -> Option<std::path::PathBuf> {
    if let Some(path) = std::env::var_os("TICKWIRE_DATA").filter(|path| !path.is_empty()) {
        return Some(path.into());
    }
    assert!(
        std::env::var_os("TICKWIRE_REQUIRE_DATA").is_none_or(|value| value != "1"),
        "TICKWIRE_DATA is required and not set"
    );
    println!("skipped: TICKWIRE_DATA not set");
    None
}

/// A message that a subscriber got.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) role: Role,
    pub(crate) payload: bytes::Bytes,
    pub(crate) stamp: Stamp,
}

#[derive(Debug, Default)]
struct Subscriber(parking_lot::Mutex<Vec<Publication>>);

impl Sink for Subscriber {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        for message in batch {
            let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { continue };
            self.0.lock().push(Publication { role, payload: message.payload.bytes().clone(), stamp });
        }
    }
}

/// Changes a shard. Also returns the messages that a subscriber of these symbols gets.
pub(crate) fn published<T>(symbols: &[&str], act: impl FnOnce(&mut Publications<'_>) -> T) -> (T, Vec<Publication>) {
    thread_local! {
        /// A shard keeps its recipients, so it must always have the same hub.
        static HUB: PubSub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
    }
    let (pubsub, subscriber) = (HUB.with(PubSub::clone), Arc::new(Subscriber::default()));
    let sink = pubsub.attach(Arc::clone(&subscriber) as _);
    let subscriptions: Vec<_> = symbols.iter().map(|it| pubsub.subscribe(&symbol(it).ticker_topic(), sink)).collect();
    let mut out = Publications::new(&pubsub, std::time::Instant::now(), 0);
    let result = act(&mut out);
    out.list.publish();
    drop(subscriptions);
    pubsub.detach(sink);
    (result, std::mem::take(&mut subscriber.0.lock()))
}
