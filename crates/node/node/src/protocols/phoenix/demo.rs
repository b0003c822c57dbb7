//! The demo endpoint, which only runs if `demo.enabled` is set.

use std::{fmt, sync::Arc, time::Instant};

use tickwire_access::{gate, settings::SettingsHandle};
use tickwire_channels::{CloseReason, Pattern, Router, Workers};
use tickwire_config::Config;
pub(crate) use tickwire_demo::{Connect, connect};
use tickwire_presence::Presence;
use tickwire_pubsub::{Broadcast, NodeId, Payload, PubSub, Sink, SinkId, Subscription, Topic};

/// The routes of the demo endpoint, which take precedence over all others. Without `demo.enabled` there are none.
pub fn routes(config: &Config, presence: &Presence) -> Router {
    let router = Router::new();
    if !config.demo.enabled {
        return router;
    }
    tracing::warn!(
        "demo.enabled is set: anyone who reaches the public port can broadcast on every topic, disconnect sockets and crash channels without \
         a key; never enable it in production"
    );
    let hidden: Vec<_> = config.channels.iter().map(|rule| rule.pattern.to_string()).filter(|rule| has(rule)).collect();
    if !hidden.is_empty() {
        tracing::info!(?hidden, "topics of the demo endpoint hide these [[channel]] rules");
    }
    tickwire_demo::routes(router, presence, gate::connect_token)
}

/// The topics of these routes.
pub fn patterns(config: &Config) -> Vec<Pattern> {
    let texts: &[&str] = if config.demo.enabled { &tickwire_demo::PATTERNS[..] } else { &[] };
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

/// The topic on which nodes with the demo endpoint ask each other to close sockets. It is internal, so clients cannot
/// join it.
const DISCONNECTS: &str = "\u{1}\u{1}demo:disconnect";

/// Closes the sockets with an id on this node and on all others that run the demo endpoint. Nodes without it are not
/// affected, because the demo endpoint needs no key.
pub(crate) fn disconnect(workers: &Workers, pubsub: &PubSub, local: &NodeId, id: String) {
    let payload = Payload::Binary(id.clone().into_bytes().into());
    close(workers, id);
    let message = Broadcast::lossless(disconnects(), (&*local.name).into(), payload, Instant::now());
    pubsub.broadcast(&[Arc::new(message)]);
}

fn close(workers: &Workers, id: String) {
    workers.close_where(move |socket| socket.id.as_deref() == Some(&id), CloseReason::Disconnected);
}

fn disconnects() -> Topic {
    Topic::new(DISCONNECTS).expect("the topic is short")
}

/// Closes sockets of this node when another node asks for it, until it is dropped.
#[derive(Debug)]
pub(crate) struct DisconnectGuard {
    pubsub: PubSub,
    sink: SinkId,
    subscription: Option<Subscription>,
}

impl DisconnectGuard {
    /// `None` if the node starts without the demo endpoint.
    pub(crate) fn new(settings: &SettingsHandle, workers: &Workers, pubsub: &PubSub, local: &NodeId) -> Option<Self> {
        if !settings.load().config.demo.enabled {
            return None;
        }
        let requests =
            DisconnectRequests { settings: settings.clone(), workers: workers.clone(), local: local.clone() };
        let sink = pubsub.attach(Arc::new(requests));
        let subscription = Some(pubsub.subscribe(&disconnects(), sink));
        Some(Self { pubsub: pubsub.clone(), sink, subscription })
    }
}

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        drop(self.subscription.take());
        self.pubsub.detach(self.sink);
    }
}

struct DisconnectRequests {
    settings: SettingsHandle,
    workers: Workers,
    local: NodeId,
}

impl fmt::Debug for DisconnectRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DisconnectRequests").finish_non_exhaustive()
    }
}

impl Sink for DisconnectRequests {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        // A reload can turn the demo endpoint off.
        if !self.settings.load().config.demo.enabled {
            return;
        }
        for message in batch.iter().filter(|message| *message.event != *self.local.name) {
            if let Payload::Binary(id) = &message.payload {
                close(&self.workers, String::from_utf8_lossy(id).into_owned());
            }
        }
    }
}

/// Whether a topic belongs to the demo endpoint. This also works for patterns: a pattern, read as a topic, matches
/// itself.
pub(crate) fn has(topic: &str) -> bool {
    tickwire_demo::PATTERNS.iter().any(|pattern| pattern.parse().is_ok_and(|pattern: Pattern| pattern.matches(topic)))
}
