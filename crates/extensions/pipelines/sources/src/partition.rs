//! Reads one partition, and offers its records to the market one batch at a time. Offsets are committed concurrently,
//! so that commits do not delay quotes.

mod confirm;
mod offer;
mod start;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, Connection, OpenPartition, Partition, Progress, Reader, Record, Start};
use tickwire_faults::mutated;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    PartitionStatus, SourceMutation, bookmarks::Bookmark, decode::Decoder, feed::Feed, names,
    unacknowledged::Unacknowledged,
};

/// The most records of one batch.
const RECORDS_MAX: usize = 1_000;

/// After a crash, the records of this time are read again.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The offset of a quiet partition is committed again after this time. A second reader may have committed a lower one,
/// and Kafka removes the offsets of a group without members some days after their last commit.
const COMMIT_REFRESH: Duration = Duration::from_secs(10);

const LAG_INTERVAL: Duration = Duration::from_secs(1);

/// How long a reader that must stop may take for its last batch, and then for its last commit. The next reader waits in
/// this time.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition that cannot be opened for this long is left to other nodes. A message broker needs some seconds to elect
/// a leader.
const DECLINE_AFTER: Duration = Duration::from_secs(5);

/// Why a reader has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Stopped,
    /// This node cannot open the partition.
    Unreadable,
}

/// The reader of a partition that this node has claimed.
pub(crate) struct PartitionReader {
    pub(crate) feed: Arc<Feed>,
    pub(crate) connection: Arc<dyn Connection>,
    pub(crate) partition: Partition,
    /// Identifies it in the status of the feed.
    pub(crate) hash: u64,
    /// Where to start without a committed offset.
    pub(crate) start: Start,
    pub(crate) stop: CancellationToken,
    /// When it last followed a reset of its offset.
    pub(crate) reset_at: Mutex<Option<Instant>>,
}

/// The partition while it is open. Its parts run in one task.
struct Reading<'a> {
    reader: &'a PartitionReader,
    progress: Arc<dyn Progress>,
    decoder: Decoder,
    bookmark: Bookmark,
    unacknowledged: Mutex<Unacknowledged>,
    /// The offset that may be committed.
    done: watch::Sender<Option<u64>>,
    /// A span was added.
    pushed: Notify,
    /// A round of confirmations has ended.
    confirmed: Notify,
    head: Mutex<Head>,
}

/// The time up to which the reader has caught up, from which its lag is computed.
#[derive(Debug, Clone, Copy)]
struct Head {
    /// The time of the newest record that was read, or the last time at which no record waited, in microseconds since
    /// the Unix epoch.
    unix_us: Option<i64>,
    /// Whether the reader waits for records.
    is_idle: bool,
}

impl PartitionReader {
    /// After an error, it starts again from the committed offset.
    pub(crate) async fn run(&self) -> End {
        let mut failures = 0;
        let mut closed_since = Instant::now();
        while let Some(opened) = self.stop.run_until_cancelled(self.open()).await {
            let ended = match opened {
                Ok((open, bookmark)) => {
                    let ended = self.read(open, bookmark).await;
                    closed_since = Instant::now();
                    ended
                }
                Err(error) => Err(error),
            };
            let Err(error) = ended else { continue };
            if !self.fail(&error) {
                failures = 0;
            }
            self.feed.suspects_connection.notify_one();
            // A queue has only one consumer, so this node could not find out when it can read again.
            if self.partition.has_offsets && closed_since.elapsed() >= DECLINE_AFTER {
                return End::Unreadable;
            }
            self.stop.run_until_cancelled(self.feed.pause(&mut failures)).await;
        }
        End::Stopped
    }

    /// Opens the partition again and again without reading it, until that succeeds or the reader is stopped.
    pub(crate) async fn wait_until_readable(&self) {
        let attempts = async {
            let mut failures = 0;
            while let Err(error) = self.open_at_commit().await {
                self.fail(&error);
                self.feed.pause(&mut failures).await;
            }
        };
        self.stop.run_until_cancelled(attempts).await;
    }

    /// Ends without an error after a stop or a rewind.
    async fn read(
        &self,
        OpenPartition { first, reader, progress }: OpenPartition,
        bookmark: Bookmark,
    ) -> Result<(), BrokerError> {
        let reading = Reading::new(self, progress, bookmark);
        if let Some(first) = first {
            reading.commit_start(first).await?;
        }
        let give_up = async {
            self.stop.cancelled().await;
            tokio::time::sleep(FINISH_TIMEOUT).await;
        };
        // The reader lives until the last commit, because a queue takes its records back when it ends.
        let mut reader = reader;
        let ended = tokio::select! {
            biased;
            () = give_up => Ok(()),
            () = self.until_rewound() => Ok(()),
            never = reading.confirm_repeatedly() => match never {},
            error = reading.commit_repeatedly() => Err(error),
            error = reading.measure_lag() => Err(error),
            ended = reading.read_all(&mut *reader) => ended,
        };
        let done = *reading.done.borrow();
        if let Some(done) = done.filter(|_| done != self.committed() && !self.is_rewound()) {
            // If this fails, the next reader repeats some records.
            let _ = tokio::time::timeout(FINISH_TIMEOUT, reading.commit(done)).await;
        }
        ended
    }

    fn committed(&self) -> Option<u64> {
        self.feed.update(self.hash, |status| status.committed).flatten()
    }

    fn update(&self, change: impl FnOnce(&mut PartitionStatus)) {
        self.feed.update(self.hash, change);
    }

    /// Reports an error. Returns whether the partition has been failing before.
    fn fail(&self, error: &BrokerError) -> bool {
        self.feed.report(&format_args!("{}, partition {}: {error}", self.partition.topic, self.partition.index));
        self.feed.update(self.hash, |status| std::mem::replace(&mut status.is_failing, true)) == Some(true)
    }
}

impl<'a> Reading<'a> {
    fn new(reader: &'a PartitionReader, progress: Arc<dyn Progress>, bookmark: Bookmark) -> Self {
        let node = &reader.feed.node;
        let this_reading = format!("{} {}", node.peers.local(), node.clock.now().unix_us);
        let decoder = Decoder {
            format: reader.feed.config.format.clone(),
            filter: reader.feed.config.filter.clone(),
            topic: reader.partition.topic.clone(),
            publisher: names::publisher(&reader.partition, &this_reading, bookmark.generation),
            uses_message_ids: !reader.partition.has_offsets,
            quotes_max: node.market.config().batch_max,
            names: node.market.field_names().clone(),
        };
        reader.update(|status| (status.is_blocked, status.unacknowledged_bytes) = (false, 0));
        Self {
            reader,
            progress,
            decoder,
            bookmark,
            unacknowledged: Mutex::default(),
            done: watch::Sender::new(None),
            pushed: Notify::new(),
            confirmed: Notify::new(),
            head: Mutex::new(Head { unix_us: None, is_idle: true }),
        }
    }

    /// Returns after a stop, when all records that were read are done.
    async fn read_all(&self, reader: &mut dyn Reader) -> Result<(), BrokerError> {
        let stop = &self.reader.stop;
        let mut is_first = true;
        loop {
            let is_stopping = stop.is_cancelled();
            if is_stopping && self.unacknowledged.lock().is_empty() {
                return Ok(());
            }
            let partitions = self.reader.feed.partitions();
            let may_read = !is_stopping && self.unacknowledged.lock().has_room(partitions);
            self.head.lock().is_idle = may_read;
            let batch = tokio::select! {
                biased;
                () = stop.cancelled(), if !is_stopping => None,
                () = self.confirmed.notified() => None,
                batch = reader.read(RECORDS_MAX), if may_read => Some(batch?),
            };
            if let Some(records @ [first, ..]) = batch.as_ref().map(|batch| &batch.records[..]) {
                let removed = records.iter().map(|record| record.removed_before).sum();
                self.reader.feed.report_expired(&self.reader.partition, removed);
                self.reader.feed.report_redelivered(&self.reader.partition, records);
                if std::mem::take(&mut is_first) {
                    self.report_warnings(records);
                }
                let unix_us = first.timestamp_us.unwrap_or_else(|| self.reader.feed.node.clock.now().unix_us);
                self.advance_head(unix_us, false);
                self.commit_start(first.offset).await?;
            }
            self.offer(batch).await;
        }
    }

    fn report_warnings(&self, records: &[Record]) {
        let Partition { topic, index, .. } = &self.reader.partition;
        let feed = &self.reader.feed.config.name;
        for warning in self.decoder.warnings(records) {
            tracing::warn!(feed, topic, partition = index, "{warning}");
        }
    }

    fn advance_head(&self, unix_us: i64, is_idle: bool) {
        let mut head = self.head.lock();
        *head = Head { unix_us: head.unix_us.max(Some(unix_us)), is_idle };
    }

    /// Without a first commit, the next reader would start at the newest record again, and skip the records in between.
    async fn commit_start(&self, first: u64) -> Result<(), BrokerError> {
        let is_needed = self.reader.partition.has_offsets && self.reader.committed().is_none();
        if is_needed && !mutated(SourceMutation::StartNotCommitted) { self.commit(first).await } else { Ok(()) }
    }

    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        if self.reader.follows_reset().await? {
            return Ok(());
        }
        self.progress.commit(next).await?;
        self.reader.update(|status| (status.committed, status.is_failing) = (Some(next), false));
        Ok(())
    }

    /// Returns only if a queue refuses an acknowledgement. Offsets are committed again later, and quotes flow in the
    /// meantime.
    async fn commit_repeatedly(&self) -> BrokerError {
        let has_offsets = self.reader.partition.has_offsets;
        let mut done = self.done.subscribe();
        loop {
            let is_new = |done: &Option<u64>| done.is_some() && *done != self.reader.committed();
            let next =
                tokio::time::timeout(COMMIT_REFRESH, done.wait_for(is_new)).await.ok().and_then(|done| *done.ok()?);
            let Some(next) = next.or_else(|| self.reader.committed().filter(|_| has_offsets)) else { continue };
            match self.commit(next).await {
                Err(error) if !has_offsets => return error,
                Err(error) => {
                    self.reader.fail(&error);
                    self.reader.feed.suspects_connection.notify_one();
                }
                Ok(()) => {}
            }
            // A queue sends no more records until earlier ones are acknowledged.
            if has_offsets {
                tokio::time::sleep(COMMIT_INTERVAL).await;
            }
        }
    }

    /// Returns when the message broker does not answer. Reading alone does not show this.
    async fn measure_lag(&self) -> BrokerError {
        let PartitionReader { feed, hash, .. } = self.reader;
        let mut is_first = true;
        loop {
            tokio::time::sleep(LAG_INTERVAL).await;
            let position = feed.update(*hash, |status| status.position).flatten();
            let lag_records = match self.progress.lag(position.unwrap_or_default()).await {
                Ok(records) => records,
                Err(error) => return error,
            };
            let now_us = feed.node.clock.now().unix_us;
            if self.head.lock().is_idle && lag_records.is_none_or(|records| records == 0) {
                self.advance_head(now_us, true);
            }
            let behind_us = self.head.lock().unix_us.map_or(0, |head| now_us.saturating_sub(head));
            let has_recovered = std::mem::take(&mut is_first);
            self.reader.update(|status| {
                status.lag_records = lag_records;
                status.lag = Duration::from_micros(behind_us.try_into().unwrap_or_default());
                status.is_failing &= !has_recovered;
            });
        }
    }
}
