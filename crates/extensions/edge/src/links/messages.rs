//! Checks the messages from the queue of an edge node, and publishes them once and in order.

use std::{
    ops::Range,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::json;
use tickwire_access::permissions::{Action, TopicOwner};
use tickwire_broker::{Message, Published, Qos, Refusal, has_too_many_levels, is_valid_topic};
use tickwire_config::ChannelKind;
use tickwire_devices::messages::{mqtt_channel_of, name_of};
use tickwire_edge_rules::{Batch, Confirmation, FromCore, QueuedMessage, Receipt, Step};
use tickwire_market::Moment;
use tickwire_mqtt::with_user_properties;
use tickwire_pubsub::{Pattern, Topic};
use tickwire_runtime::{telemetry, telemetry::truncated};
use tickwire_shared::{
    settings::{KeyAccess, KeyConfig, StateConfig},
    state::{StateGuard, read_change},
};
use tickwire_state::Fold as _;
use tokio::sync::mpsc;

use super::{EdgeLinks, Link, LinkEnd};
use crate::metrics::count_forwarded_messages;

/// The most messages in one batch. An edge node sends up to 128 KiB.
pub(super) const BATCH_MAX: usize = 50_000;

/// The most receipts of one edge location. Each start of its node needs one, and only the last few have unconfirmed
/// messages.
const RECEIPTS_MAX: usize = 32;

/// How long the link waits for a full MQTT broker or for the receipt. Then it ends, and the edge node sends the batch
/// again.
const PATIENCE: Duration = Duration::from_secs(20);

/// A batch is published in portions, and slow subscribers can delay each by up to 4 s. If one takes longer than this,
/// the next is smaller.
const PORTION_TIME: Duration = Duration::from_secs(2);

const RETRY: Duration = Duration::from_millis(20);

/// The pauses before a message is published again, if another node was full or lost. Subscribers that have it may get
/// it twice.
const REPEAT_PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(4)];

/// A receipt is forgotten when its queue has sent nothing for this long.
const RECEIPT_KEEP: Duration = Duration::from_hours(90 * 24);

/// The state that says how far the core cluster has published the queued messages of each edge node.
const EDGE_QUEUES_STATE: &str = "\u{1}\u{1}sites";

static RECEIPTS: LazyLock<StateConfig> = LazyLock::new(|| StateConfig {
    record_bytes: 1 << 10,
    records: 200_000,
    bytes: 48 << 20,
    keys: vec![KeyConfig {
        pattern: Pattern::all(),
        write: KeyAccess::Anyone,
        ends_with_client: false,
        ttl: Some(RECEIPT_KEEP),
    }],
    ..StateConfig::DEFAULT
});

/// Whether an edge node may forward the messages of a topic to the core cluster. A message to a user names its sender,
/// which an edge node could forge. Commands and their replies travel as requests instead.
pub(crate) fn may_be_forwarded(name: &str) -> bool {
    match TopicOwner::of(name) {
        Some(TopicOwner::User(_)) => false,
        Some(TopicOwner::Device(_)) => !matches!(name.split('/').nth(1), Some("commands" | "replies")),
        None => !name.starts_with(['$', '\u{1}']),
    }
}

/// A receipt, with the version that a compare-and-swap needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Read {
    receipt: Receipt,
    seq: u64,
    epoch: Option<String>,
}

/// The receipt of one queue.
struct ReceiptRecord<'a> {
    state: &'a StateGuard,
    key: String,
}

impl ReceiptRecord<'_> {
    fn read(&self) -> Read {
        self.state.read(|state| {
            let record = state.log.content().get(&self.key).filter(|record| record.is_live());
            record.map_or_else(Read::default, |record| Read {
                receipt: serde_json::from_slice(&Bytes::from(record.to_json())).unwrap_or_default(),
                seq: record.seq,
                epoch: Some(state.log.position().epoch.tag().to_string()),
            })
        })
    }

    /// Returns `false` if the receipt may have changed since it was read.
    async fn write(&self, read: &Read, receipt: Receipt) -> bool {
        let json = json!({"put": {&self.key: receipt}, "if": {&self.key: read.seq}, "epoch": read.epoch});
        self.submit(json).await
    }

    /// Removes the oldest receipts of an edge location to make room for this one. If that fails, the next new receipt
    /// tries again.
    async fn make_room(&self, location: &str) {
        let all = self.state.read(|state| state.log.content().everything()).records;
        let of_location = all.iter().filter(|(key, record)| key.starts_with(location) && record.is_live());
        let mut receipts: Vec<_> = of_location.map(|(key, record)| (record.seq, key.to_string())).collect();
        receipts.sort_unstable();
        let oldest: Vec<_> = receipts.into_iter().rev().skip(RECEIPTS_MAX - 1).map(|(_, key)| key).collect();
        if !oldest.is_empty() {
            self.submit(json!({"drop": oldest})).await;
        }
    }

    async fn submit(&self, json: serde_json::Value) -> bool {
        let Ok((change, id)) = read_change(&json.to_string().into(), &RECEIPTS, None) else { return false };
        self.state.topics().submit(self.state.topic(), change, id).wait().await.is_ok()
    }

    /// Claims the receipt. Returns the positions that this link must publish.
    async fn claim(&self, link: &Link, batch: Range<u64>) -> Result<Range<u64>, LinkEnd> {
        let began = Instant::now();
        let mut seen = (self.read(), Instant::now());
        while began.elapsed() < PATIENCE && !link.ended.is_cancelled() {
            let read = self.read();
            if read.seq != seen.0.seq {
                seen = (read.clone(), Instant::now());
            }
            match read.receipt.step(link.number, batch.clone(), seen.1.elapsed()) {
                Step::Confirm => return Ok(batch.end..batch.end),
                Step::Claim(claim, positions) if self.write(&read, claim).await => return Ok(positions),
                Step::Claim(..) | Step::Wait => tokio::time::sleep(RETRY).await,
            }
        }
        Err(LinkEnd::Unavailable("the position of the edge location's queue cannot be changed at the moment"))
    }

    /// Advances the receipt. If this fails, the only harm is that a batch is published twice if the edge node repeats
    /// it.
    async fn finish(&self, link: &Link, end: u64, sent_us: i64) {
        let began = Instant::now();
        while began.elapsed() < PATIENCE / 4 {
            let read = self.read();
            if self.write(&read, read.receipt.finished(link.number, end, sent_us)).await {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// A message that the edge node may send, and the time until it expires.
type Checked = (Message, Option<Duration>);

/// What a link remembers from one batch to the next.
struct Progress {
    /// How many messages are published before their results are awaited.
    portion: usize,
    /// The time of the last message, in microseconds since the Unix epoch.
    sent_us: i64,
}

impl Progress {
    fn note_portion(&mut self, messages: usize, took: Duration) {
        if took > PORTION_TIME {
            self.portion = messages.div_ceil(2);
        } else if took < PORTION_TIME / 2 {
            self.portion = self.portion.max(2 * messages);
        }
    }

    /// When the device sent the next message, by the clock of this node. The times of one queue always rise, even if
    /// the clocks jump.
    fn next_time(&mut self, link: &Link, queued_us: Option<i64>) -> i64 {
        let now_us = Moment::now().unix_us;
        let sent_us = queued_us.map_or(now_us, |at| at.saturating_sub(clock_ahead_us(link)).min(now_us));
        self.sent_us = sent_us.max(self.sent_us + 1);
        self.sent_us
    }
}

fn clock_ahead_us(link: &Link) -> i64 {
    link.heartbeat.lock().map_or(0, |(heartbeat, _)| heartbeat.clock_ahead_us)
}

impl EdgeLinks {
    /// Ends with the link, but not during a batch.
    pub(super) async fn publish_batches(
        self: Arc<Self>,
        link: Arc<Link>,
        mut batches: mpsc::Receiver<Batch>,
    ) -> LinkEnd {
        let mut receipts = None;
        let mut progress = Progress { portion: BATCH_MAX, sent_us: 0 };
        while let Some(Some(batch)) = link.ended.run_until_cancelled(batches.recv()).await {
            if receipts.is_none() {
                receipts = link.ended.run_until_cancelled(self.open_receipts()).await.flatten();
            }
            let Some(state) = &receipts else { return LinkEnd::Unavailable("the node has too many states") };
            match self.publish_batch(&link, state, batch, &mut progress).await {
                Ok(confirmation) => {
                    _ = link.ended.run_until_cancelled(link.send(FromCore::Confirmation(confirmation))).await
                }
                Err(end) => return end,
            }
        }
        LinkEnd::Closed
    }

    async fn open_receipts(&self) -> Option<StateGuard> {
        let state = self.states.enter(&Topic::new(EDGE_QUEUES_STATE).ok()?)?;
        self.states.ready(state.topic()).wait().await;
        Some(state)
    }

    async fn publish_batch(
        &self,
        link: &Link,
        state: &StateGuard,
        batch: Batch,
        progress: &mut Progress,
    ) -> Result<Confirmation, LinkEnd> {
        let Batch { queue, first, messages } = batch;
        let end = first.checked_add(messages.len() as u64).ok_or(LinkEnd::Malformed("a position is too large"))?;
        // The name is hashed, because it can be longer than the key of a record may be.
        let location = format!("{:016x}/", tickwire_broker::fingerprint(&[link.location.as_bytes()]));
        let record = ReceiptRecord { state, key: format!("{location}{queue:016x}") };
        if record.read().epoch.is_none() {
            record.make_room(&location).await;
        }
        let mut confirmation = Confirmation { next: end, ..Confirmation::default() };
        let mut rest = (first..end).zip(messages).peekable();
        while let Some(&(first, _)) = rest.peek() {
            let mut portion: Vec<_> = rest.by_ref().take(progress.portion).collect();
            let positions = record.claim(link, first..first + portion.len() as u64).await?;
            count_forwarded_messages("repeated", positions.start - first);
            portion.retain(|(position, _)| positions.contains(position));
            if portion.is_empty() {
                continue;
            }
            progress.sent_us = progress.sent_us.max(record.read().receipt.sent_us);
            let count = portion.len();
            let began = Instant::now();
            let published = self.publish_all(link, queue, portion.into_iter(), &mut confirmation, progress).await;
            progress.note_portion(count, began.elapsed());
            record.finish(link, published.err().unwrap_or(positions.end), progress.sent_us).await;
            published.map_err(|_| LinkEnd::Unavailable("the broker takes no messages at the moment"))?;
        }
        Ok(confirmation)
    }

    /// The error is the position of the first message that the MQTT broker has not accepted.
    async fn publish_all(
        &self,
        link: &Link,
        queue: u64,
        messages: impl Iterator<Item = (u64, Bytes)>,
        confirmation: &mut Confirmation,
        progress: &mut Progress,
    ) -> Result<(), u64> {
        let mut refuse = |topic: &str, code: &'static str| {
            (confirmation.code, confirmation.topic) = (code.to_owned(), truncated(topic).to_owned());
            confirmation.refused += 1;
            count_forwarded_messages("refused", 1);
            let cause = format_args!("{:?} sends on {:?}", &*link.location, truncated(topic));
            telemetry::refused(code, "message of an edge location refused", &cause);
        };
        let broker = &self.devices.broker;
        let began = Instant::now();
        let publish = |(message, expires_in): &Checked, is_repeat| {
            broker.publish_from_edge(message.copy(), *expires_in, is_repeat)
        };
        let is_temporary = |refusal| matches!(refusal, Refusal::NodeFull | Refusal::Unreachable | Refusal::Leaving);
        let may_wait = || began.elapsed() < PATIENCE && !link.ended.is_cancelled();
        let mut sent = Vec::new();
        let mut results = Vec::new();
        let mut stopped_at = None;
        for (position, bytes) in messages {
            let Some(queued) = QueuedMessage::decode(bytes) else {
                refuse("", "malformed");
                continue;
            };
            let sent_us = progress.next_time(link, queued.queued_us);

            let checked = match self.check(link, queue, position, &queued) {
                Ok((_, Some(Duration::ZERO))) => {
                    count_forwarded_messages("expired", 1);
                    continue;
                }
                Ok((message, expires_in)) => {
                    let is_to_retain = message.retain;
                    let message = broker.admit_from_edge(message, sent_us);
                    if is_to_retain && !message.retain {
                        let cause =
                            format_args!("{:?} has changed since {} took it", truncated(&queued.topic), link.location);
                        tickwire_runtime::telemetry::refused(
                            "retained_outdated",
                            "a message of an edge location is not retained",
                            &cause,
                        );
                    }
                    (message, expires_in)
                }
                Err(code) => {
                    refuse(&queued.topic, code);
                    continue;
                }
            };
            let mut published = publish(&checked, false);
            let is_refused = |published: &Published| matches!(published, Published::Now(Err(it)) if is_temporary(*it));
            while is_refused(&published) && may_wait() {
                tokio::time::sleep(RETRY).await;
                published = publish(&checked, false);
            }
            if is_refused(&published) {
                stopped_at = Some(position);
                break;
            }
            sent.push((position, checked));
            results.push(published.result());
            tokio::task::consume_budget().await;
        }
        let mut results = join_all(results).await;
        for pause in REPEAT_PAUSES {
            if !results.iter().any(|result| result.is_err_and(is_temporary)) || !may_wait() {
                break;
            }
            link.ended.run_until_cancelled(tokio::time::sleep(pause)).await;
            let repeats = sent.iter().zip(results).map(|((_, checked), result)| match result {
                Err(refusal) if is_temporary(refusal) => publish(checked, true).result(),
                result => Published::Now(result).result(),
            });
            results = join_all(repeats).await;
        }
        for ((position, (message, _)), result) in sent.iter().zip(results) {
            match result {
                Ok(_) => count_forwarded_messages("published", 1),
                Err(Refusal::Unreachable | Refusal::Leaving) => return Err(*position),
                // A core node that stays full must not keep the messages of the edge location from all other nodes.
                Err(_) => refuse(&message.topic, "queue_full"),
            }
        }
        stopped_at.map_or(Ok(()), Err)
    }

    /// The error is the code of the refusal.
    fn check(&self, link: &Link, queue: u64, position: u64, queued: &QueuedMessage) -> Result<Checked, &'static str> {
        let settings = self.devices.settings();
        let topic = &queued.topic;
        let is_valid = is_valid_topic(topic) && !has_too_many_levels(topic) && !topic.contains('\0');
        let name = name_of(topic).filter(|name| is_valid && name.len() <= Topic::MAX_BYTES).ok_or("invalid_topic")?;
        if !may_be_forwarded(&name) {
            return Err("forbidden");
        }
        let entry = mqtt_channel_of(&settings, &name).filter(|entry| entry.rule.kind == ChannelKind::Topic);
        let gate = settings.channel_gate(entry.ok_or("unmatched_topic")?, &name);
        gate.authorize(settings.edge_node(&link.location), Action::Send, &name).map_err(|error| error.code())?;
        if topic.len() + queued.payload.len() + queued.properties.len() > self.devices.limits.packet_bytes {
            return Err("message_too_big");
        }
        let position = format!("{queue:016x}-{position}");
        let properties = with_user_properties(&queued.properties, &[("site", &link.location), ("position", &position)]);
        let qos = u8::try_from(queued.qos).ok().and_then(Qos::new);
        let (properties, qos) = properties.zip(qos).ok_or("malformed")?;
        // The edge node has set the time by its own clock.
        let now_us = Moment::now().unix_us.saturating_add(clock_ahead_us(link));
        let left = |at: i64| Duration::from_micros(at.saturating_sub(now_us).try_into().unwrap_or(0));
        // A copy, because a retained message would keep its whole batch in memory.
        let message =
            Message::new(topic.as_str().into(), queued.payload.to_vec().into(), properties, qos, queued.retain);
        Ok((message, queued.expires_us.map(left)))
    }
}
