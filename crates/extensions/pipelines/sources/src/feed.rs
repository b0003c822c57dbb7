//! One feed: its connection to the message broker, its rate and its status. It waits for the message broker for as long
//! as it takes.

pub(crate) mod rewind;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, Connector, DELIVERY_COUNT, ErrorKind, Partition, Record};
use tickwire_timing::{Backoff, RateLimit, ThrottleByCode};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::{
    rewind::Rewind,
    session::{KnownPartitions, Session},
};
use crate::{
    Ack, PartitionStatus, SourceConfig, SourceState, SourceStatus,
    bookmarks::Bookmark,
    dead_letters::{DeadLetter, DeadLetters, StoreError},
    metrics::FeedMetrics,
    names::{PartitionKey, lasting_name},
    node::Node,
};

/// The pauses before a connection, a partition or a dead letter is tried again.
const RETRIES: Backoff = Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(3) };

/// The most quotes that are given to the market at once. They lock a shard for less than a millisecond.
const OFFER_QUOTES_MAX: u32 = 1_000;

/// Limits the log lines about an error that lasts, about bad records, and about expired records.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Feed {
    /// A reload changes the rate in `pace`, not here.
    pub(crate) config: SourceConfig,
    pub(crate) node: Arc<Node>,
    pub(crate) metrics: FeedMetrics,
    pub(crate) dead_letters: DeadLetters,
    /// A partition has failed, so the connection may be dead.
    pub(crate) suspects_connection: Notify,
    /// By the hashes of the partitions.
    pub(crate) rewinds: watch::Sender<BTreeMap<u64, Rewind>>,
    logged: ThrottleByCode,
    pace: Mutex<Pace>,
    facts: Mutex<Facts>,
}

/// The limit that all partitions share.
#[derive(Debug)]
struct Pace {
    rate: Option<NonZeroU32>,
    used_until: Instant,
}

/// What the status of the feed is computed from.
#[derive(Debug, Default)]
struct Facts {
    is_connected: bool,
    lacks_topic: bool,
    reconnects: u64,
    last_error: Option<String>,
    bad_records: u64,
    expired: u64,
    /// The hashes of the partitions that this node cannot open.
    declined: BTreeSet<u64>,
    /// By the hashes of the partitions.
    partitions: BTreeMap<u64, PartitionStatus>,
}

impl Feed {
    pub(crate) fn new(config: SourceConfig, node: Arc<Node>) -> Self {
        Self {
            metrics: FeedMetrics::new(&config.name),
            dead_letters: DeadLetters::new(&config.dead_letters, &config.name),
            suspects_connection: Notify::new(),
            rewinds: watch::Sender::default(),
            logged: ThrottleByCode::new(LOG_INTERVAL),
            pace: Mutex::new(Pace { rate: config.rate, used_until: Instant::now() }),
            facts: Mutex::default(),
            config,
            node,
        }
    }

    /// Reads until it is stopped.
    pub(crate) async fn run(
        self: Arc<Self>,
        connector: Result<Arc<dyn Connector>, BrokerError>,
        stop: CancellationToken,
    ) {
        self.metrics.show(&self.status());
        let connector = match connector.and_then(|connector| self.check_log().map(|()| connector)) {
            Ok(connector) => connector,
            Err(error) => return self.report(&error),
        };
        let mut known = KnownPartitions::default();
        let mut failures = 0;
        while !stop.is_cancelled() {
            let ended = match stop.run_until_cancelled(connector.connect()).await {
                Some(Ok(connection)) => Session::new(&self, connection).run(&mut known, &stop).await,
                Some(Err(error)) => Err(error),
                None => Ok(()),
            };
            let was_connected = std::mem::take(&mut self.facts.lock().is_connected);
            self.metrics.show(&self.status());
            let Err(error) = ended else { return };
            self.report(&error);
            if was_connected {
                self.facts.lock().reconnects += 1;
                self.metrics.reconnected();
                failures = 0;
            }
            stop.run_until_cancelled(self.pause(&mut failures)).await;
        }
    }

    /// A reload can add a feed, but not a tick log.
    fn check_log(&self) -> Result<(), BrokerError> {
        let cure = "ack = \"logged\" needs a tick log with when_full = \"wait\"; restart the node to open it";
        let is_possible = self.config.ack == Ack::Stamped || self.node.has_lossless_log();
        if is_possible { Ok(()) } else { Err(BrokerError::new(ErrorKind::Unsupported, cure)) }
    }

    /// Waits after a failure, and counts it. The pauses differ between nodes.
    pub(crate) async fn pause(&self, failures: &mut u32) {
        let chance = (self.node.peers.local().fingerprint() % 100) as f64 / 100.0;
        let delay = RETRIES.steady_delay_at(*failures, chance);
        *failures = failures.saturating_add(1);
        tokio::time::sleep(delay).await;
    }

    pub(crate) fn set_rate(&self, rate: Option<NonZeroU32>) {
        self.pace.lock().rate = rate;
    }

    /// Waits until the rate permits some of these quotes. Returns their number.
    pub(crate) async fn admit(&self, waiting: usize) -> usize {
        let waiting = u32::try_from(waiting).unwrap_or(u32::MAX).min(OFFER_QUOTES_MAX);
        loop {
            let wait = {
                let mut pace = self.pace.lock();
                let Some(rate) = pace.rate else { return waiting as usize };
                // Ten offers a second make an even flow.
                let count = waiting.min(rate.get().div_ceil(10));
                match RateLimit::per_second(rate).take(pace.used_until, Instant::now(), count) {
                    Ok(used_until) => {
                        pace.used_until = used_until;
                        return count as usize;
                    }
                    Err(wait) => wait,
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    /// Reports an error after which the feed tries again.
    pub(crate) fn report(&self, error: &dyn std::fmt::Display) {
        let error = error.to_string();
        let mut facts = self.facts.lock();
        if self.may_log("error") {
            tracing::warn!(feed = self.config.name, error, "feed cannot read from its broker");
        }
        facts.last_error = Some(error);
    }

    /// Reports bad records that could not be stored.
    pub(crate) fn report_lost_letters(&self, letters: usize, error: &StoreError) {
        tickwire_pubsub::metrics::dropped("dead_letters", letters as u64);
        if self.may_log("lost_letter") {
            tracing::error!(feed = self.config.name, letters, %error, "feed has discarded dead letters");
        }
    }

    /// Reports bad records that the feed has skipped.
    pub(crate) fn report_letters(&self, partition: &Partition, letters: &[DeadLetter]) {
        letters.iter().for_each(|letter| self.metrics.dead_letter(letter.fault.label));
        let Some(DeadLetter { record, fault }) = letters.first() else { return };
        let Partition { topic, index, .. } = partition;
        let mut facts = self.facts.lock();
        facts.bad_records += letters.len() as u64;
        facts.last_error =
            Some(format!("{}: {} ({topic}/{index}, offset {})", fault.code, fault.message, record.offset));
        if self.may_log("dead_letter") {
            let feed = &self.config.name;
            tracing::warn!(
                feed,
                topic,
                partition = index,
                offset = record.offset,
                code = fault.code,
                error = fault.message,
                "feed has skipped a bad record"
            );
        }
    }

    /// Reports records that the message broker has removed before they were read.
    pub(crate) fn report_expired(&self, Partition { topic, index, .. }: &Partition, records: u64) {
        if records == 0 {
            return;
        }
        self.metrics.expired.increment(records);
        let mut facts = self.facts.lock();
        facts.expired += records;
        if self.may_log("expiry") {
            let feed = &self.config.name;
            tracing::error!(
                feed,
                topic,
                partition = index,
                records,
                "the message broker has removed records before they were read"
            );
        }
    }

    /// Reports that the offsets of a partition stand for other records than before.
    pub(crate) fn report_replaced(&self, Partition { topic, index, .. }: &Partition) {
        let message = "the partition was created again or has lost its end; records that were not read before are lost";
        self.metrics.replaced.increment(1);
        self.facts.lock().last_error = Some(format!("{topic}, partition {index}: {message}"));
        tracing::error!(feed = self.config.name, topic, partition = index, "{message}");
    }

    /// Reports the messages that a quorum queue has delivered before, because the queue silently drops those that reach
    /// its delivery limit.
    pub(crate) fn report_redelivered(&self, Partition { topic, .. }: &Partition, records: &[Record]) {
        let headers = records.iter().flat_map(|record| &record.headers);
        let messages = headers.filter(|(name, count)| name == DELIVERY_COUNT && count != "0").count();
        self.metrics.redelivered.increment(messages as u64);
        if messages > 0 && self.may_log("redelivery") {
            let feed = &self.config.name;
            tracing::warn!(feed, topic, messages, "messages come again; the queue drops them at its x-delivery-limit");
        }
    }

    /// The bookmark of a partition that the group has not read yet.
    pub(crate) fn first_bookmark(&self, partition: &Partition) -> Bookmark {
        let name = lasting_name(&self.config, partition);
        let first =
            Bookmark { partition: PartitionKey::new(&self.config.group, partition).hash, name, ..Bookmark::default() };
        Bookmark { restarts: self.node.bookmarks.lock().has_predecessor(&first), ..first }
    }

    /// The number of partitions that this node reads.
    pub(crate) fn partitions(&self) -> usize {
        self.facts.lock().partitions.len()
    }

    fn may_log(&self, subject: &'static str) -> bool {
        self.logged.pass(subject, Instant::now().into_std()).is_some()
    }

    /// Changes the status of a partition that this node reads.
    pub(crate) fn update<T>(&self, partition: u64, change: impl FnOnce(&mut PartitionStatus) -> T) -> Option<T> {
        self.facts.lock().partitions.get_mut(&partition).map(change)
    }

    pub(crate) fn status(&self) -> SourceStatus {
        let facts = self.facts.lock();
        let mut partitions: Vec<_> = facts.partitions.values().cloned().collect();
        partitions.sort_by(|left, right| (&left.topic, left.index).cmp(&(&right.topic, right.index)));
        let state = if !facts.is_connected {
            SourceState::Connecting
        } else if partitions.iter().any(|partition| partition.is_blocked) {
            SourceState::Blocked
        } else if facts.lacks_topic
            || !facts.declined.is_empty()
            || partitions.iter().any(|partition| partition.is_failing)
        {
            SourceState::Failing
        } else if partitions.is_empty() {
            SourceState::Standby
        } else {
            SourceState::Reading
        };
        SourceStatus {
            name: self.config.name.clone(),
            kind: self.config.connection.kind,
            state,
            reconnects: facts.reconnects,
            bad_records: facts.bad_records,
            expired: facts.expired,
            last_error: facts.last_error.clone(),
            partitions,
        }
    }
}
