//! A message of a topic, as a subscriber gets it.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use tickwire_devices::messages::with_n;
use tickwire_market::{TICKER_PREFIX, TRADES_EVENT, TRADES_PREFIX};
use tickwire_pubsub::{Delivery, Topic, json::append_members};
use tickwire_runtime::telemetry;

use crate::{Error, Payload, Quote, Trade};

/// A message of a topic. It has the name and the payload that a Phoenix client on this topic gets.
#[derive(Debug, Clone)]
pub struct Event {
    pub(super) topic: Topic,
    pub(super) name: Arc<str>,
    pub(super) payload: Payload,
    pub(super) n: u64,
    pub(super) is_missed: bool,
}

impl Event {
    /// The topic, such as `ticker:EURUSD`.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The name, such as `update`, `trades` or `change`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The content.
    #[must_use]
    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// The number of updates, changes or trades that this event stands for. For [missed](Self::is_missed) ones, 0 means
    /// that it is not known.
    #[must_use]
    pub fn n(&self) -> u64 {
        self.n
    }

    /// Whether this is the node's event `missed`, which stands in the place of lost messages. The subscription
    /// continues.
    ///
    /// The payload has `topic`, `n`, and the `reason`: `slow_consumer`, or `messages_missed` after a fault. It can also
    /// have a new `snapshot`.
    #[must_use]
    pub fn is_missed(&self) -> bool {
        self.is_missed
    }

    /// The value in an `update` or a `snapshot` of a ticker. `None` for other events.
    ///
    /// # Errors
    /// If a number has more than 28 digits.
    pub fn quote(&self) -> Result<Option<Quote>, Error> {
        #[derive(Deserialize)]
        struct Snapshot {
            quote: Option<Quote>,
        }
        Ok(match self.name() {
            _ if !self.topic.starts_with(TICKER_PREFIX) => None,
            "update" => Some(self.payload.parse()?),
            "snapshot" => self.payload.parse::<Snapshot>()?.quote,
            _ => None,
        })
    }

    /// The single trades in an event of `trades:SYMBOL`, oldest first. Empty for other events.
    ///
    /// # Errors
    /// If a number has more than 28 digits.
    pub fn trades(&self) -> Result<Vec<Trade>, Error> {
        #[derive(Deserialize)]
        struct Message {
            trades: Vec<Trade>,
        }
        let has_trades = self.topic.starts_with(TRADES_PREFIX) && self.name() == TRADES_EVENT;
        Ok(if has_trades { self.payload.parse::<Message>()?.trades } else { Vec::new() })
    }

    pub(super) fn delivered(topic: &Topic, Delivery { message, n }: Delivery) -> Self {
        let payload = match message.merged_payload(n) {
            Some(merged) => Payload(merged),
            None if n > 1 => Payload::json(with_n(message.payload.bytes().clone(), n)),
            None => Payload(message.payload.clone()),
        };
        Self { topic: topic.clone(), name: Arc::clone(&message.event), payload, n, is_missed: false }
    }

    /// Tells a subscriber that it was too slow for `n` messages.
    pub(super) fn dropped(topic: &Topic, n: u64) -> Self {
        Self::missed(topic, "slow_consumer", n)
    }

    /// Tells a subscriber that a fault may have lost messages, at least `n`.
    pub(super) fn lost(topic: &Topic, n: u64) -> Self {
        Self::missed(topic, "messages_missed", n)
    }

    pub(super) fn with_snapshot(self, snapshot: &Payload) -> Self {
        let mut json = Vec::new();
        append_members(&mut json, self.payload.bytes(), |json| {
            json.extend_from_slice(b"\"snapshot\":");
            json.extend_from_slice(snapshot.bytes());
        });
        Self { payload: Payload::json(json.into()), ..self }
    }

    fn missed(topic: &Topic, reason: &'static str, n: u64) -> Self {
        telemetry::refused(reason, "custom code may have missed messages", &format_args!("topic {:?}", topic.as_str()));
        let payload = json!({"topic": topic.as_str(), "reason": reason, "n": n}).into();
        Self { topic: topic.clone(), name: "missed".into(), payload, n, is_missed: true }
    }
}
