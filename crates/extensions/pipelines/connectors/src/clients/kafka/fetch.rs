//! Fetches the records of one partition.

use std::time::Duration;

use futures_util::{FutureExt as _, Stream, TryStreamExt as _, stream};
use krafka::{
    ConsumerRecord, Kafka,
    admin::{OffsetSpec, TopicPartition},
    consumer::{AutoOffsetReset, Consumer, IsolationLevel},
};
use tokio::{runtime::Handle, sync::watch};

use super::{REQUEST_TIMEOUT, classify, id_of, list_offset, place_of};
use crate::{BrokerError, ErrorKind, Partition, Record, Start};

/// The size of one fetch, before decompression. A larger batch of a producer still arrives whole.
const FETCH_BYTES_MIN: usize = 4 << 10;
const FETCH_BYTES_MAX: usize = 512 << 10;
/// The memory that the records of a fetch should take. The library decompresses them all at once, and they can grow a
/// hundredfold.
const UNPACKED_BYTES: usize = 2 << 20;
/// How long the message broker holds a fetch of a quiet partition.
const FETCH_WAIT: Duration = Duration::from_secs(1);

/// The offsets after the last record that hold no record: markers of transactions, and aborted records. They must not
/// count as lag.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Skipped {
    from: u64,
    to: u64,
}

impl Skipped {
    /// Advances an offset past the skipped ones.
    pub(super) fn pass(self, next: u64) -> u64 {
        if (self.from..self.to).contains(&next) { self.to } else { next }
    }
}

pub(super) struct Fetcher {
    kafka: Kafka,
    consumer: Consumer,
    fetch_bytes: usize,
    partition: Partition,
    place: TopicPartition,
    /// The offset after the last record.
    next: u64,
    skipped: watch::Sender<Skipped>,
}

impl Fetcher {
    pub(super) async fn open(kafka: Kafka, partition: Partition, start: Start) -> Result<Self, BrokerError> {
        let consumer = consumer(&kafka, FETCH_BYTES_MIN).await?;
        let mut fetcher = Self {
            kafka,
            consumer,
            fetch_bytes: FETCH_BYTES_MIN,
            place: place_of(&partition),
            partition,
            next: 0,
            skipped: watch::Sender::default(),
        };
        fetcher.assign().await?;
        fetcher.next = fetcher.offset_of(start).await?;
        fetcher.seek().await?;
        Ok(fetcher)
    }

    async fn assign(&self) -> Result<(), BrokerError> {
        self.consumer.assign(&self.place.topic, vec![self.place.partition]).await.map_err(classify)
    }

    async fn seek(&self) -> Result<(), BrokerError> {
        self.consumer.seek(&self.place.topic, self.place.partition, self.next.cast_signed()).await.map_err(classify)
    }

    /// The fetch size of a consumer is fixed, so this replaces the consumer. The socket stays open.
    async fn resize(&mut self, fetch_bytes: usize) -> Result<(), BrokerError> {
        if std::mem::replace(&mut self.fetch_bytes, fetch_bytes) == fetch_bytes {
            return Ok(());
        }
        let resized = consumer(&self.kafka, fetch_bytes).await?;
        std::mem::replace(&mut self.consumer, resized).close().now_or_never();
        self.assign().await?;
        self.seek().await
    }

    async fn offset_of(&self, start: Start) -> Result<u64, BrokerError> {
        let admin = self.kafka.admin().default_api_timeout(REQUEST_TIMEOUT);
        let listed = |spec| list_offset(&admin, &self.place, spec);
        match start {
            Start::Offset(offset) => {
                Ok(offset.min(listed(OffsetSpec::Latest).await?).max(listed(OffsetSpec::Earliest).await?))
            }
            Start::Oldest => listed(OffsetSpec::Earliest).await,
            Start::Newest => listed(OffsetSpec::Latest).await,
            Start::Time(time_us) => {
                // The end is read first, so that a record that arrives in between is not missed.
                let end = listed(OffsetSpec::Latest).await?;
                let place = [(self.place.topic.as_str(), self.place.partition)];
                let found = self.consumer.offsets_for_times(&place, time_us.max(0) / 1_000).await;
                let offset = found.into_values().next().transpose().map_err(classify)?;
                Ok(offset.and_then(|offset| u64::try_from(offset).ok()).unwrap_or(end))
            }
        }
    }

    pub(super) fn next(&self) -> u64 {
        self.next
    }

    pub(super) fn skipped(&self) -> watch::Receiver<Skipped> {
        self.skipped.subscribe()
    }

    pub(super) fn records(self) -> impl Stream<Item = Result<Record, BrokerError>> + Send {
        let fetches = stream::try_unfold(self, |mut fetcher| async move {
            let records = fetcher.fetch().await?;
            Ok::<_, BrokerError>(Some((stream::iter(records.into_iter().map(|it| Ok(incoming(it)))), fetcher)))
        });
        fetches.try_flatten()
    }

    /// Fails if the topic was deleted and created again, in which case the library would continue at the old offset.
    /// Its metadata cache has the id of the topic that it has fetched.
    async fn check_same_topic(&self) -> Result<(), BrokerError> {
        let cached = self.consumer.fetch_metadata(Some(&self.place.topic)).await.map_err(classify)?;
        let mut ids = cached.topics.iter().filter_map(|topic| id_of(topic.topic_id));
        if ids.all(|id| id == self.partition.topic_id) { Ok(()) } else { Err(self.partition.created_again()) }
    }

    async fn fetch(&mut self) -> Result<Vec<ConsumerRecord>, BrokerError> {
        let records = self.consumer.poll(FETCH_WAIT).await.map_err(classify)?;
        if let Some(first) = records.first().filter(|first| first.offset.cast_unsigned() < self.next) {
            let message = format!(
                "the offsets went back from {} to {}: the topic was cut or created again",
                self.next, first.offset
            );
            return Err(BrokerError::new(ErrorKind::Unavailable, message));
        }
        if let Some(last) = records.last() {
            self.check_same_topic().await?;
            self.next = last.offset.cast_unsigned() + 1;
        }
        if let Some(position) = self.consumer.position(&self.place.topic, self.place.partition).await {
            self.skipped.send_replace(Skipped { from: self.next, to: position.cast_unsigned() });
        }
        self.resize(next_fetch_bytes(self.fetch_bytes, records.iter().map(size_of_record).sum())).await?;
        Ok(records)
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        // The first step of closing prevents a warning in the log. It needs a runtime.
        if Handle::try_current().is_ok() {
            self.consumer.close().now_or_never();
        }
    }
}

async fn consumer(kafka: &Kafka, fetch_bytes: usize) -> Result<Consumer, BrokerError> {
    // With a limit on the number of records, the library would drop the rest of a fetch and fetch it again.
    let builder = kafka.consumer_without_group().max_poll_records(-1).max_buffered_records(0);
    let builder =
        builder.max_partition_fetch_bytes(fetch_bytes.try_into().unwrap_or(i32::MAX)).fetch_max_wait(FETCH_WAIT);
    // If the offset is removed during reading, the reader fails. The caller opens the partition again, and sees the
    // gap.
    let builder = builder.isolation_level(IsolationLevel::ReadCommitted).auto_offset_reset(AutoOffsetReset::None);
    builder.enable_auto_commit(false).metrics_push(false).build().await.map_err(classify)
}

/// The size of the fetch after one whose records took `unpacked` bytes. It grows only if that one may have been full.
fn next_fetch_bytes(fetch_bytes: usize, unpacked: usize) -> usize {
    let has_room = (fetch_bytes / 2..UNPACKED_BYTES / 3).contains(&unpacked);
    let next = if has_room { 2 * fetch_bytes } else { fetch_bytes / unpacked.div_ceil(UNPACKED_BYTES).max(1) };
    next.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX)
}

fn size_of_record(record: &ConsumerRecord) -> usize {
    let parts = record.headers.iter().map(|(_, value)| value).chain([&record.key, &record.value]);
    size_of::<ConsumerRecord>() + parts.flatten().map(|part| part.len()).sum::<usize>()
}

fn incoming(record: ConsumerRecord) -> Record {
    Record {
        offset: record.offset.cast_unsigned(),
        key: record.key,
        value: record.value.unwrap_or_default(),
        headers: record.headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        timestamp_us: record.timestamp.checked_mul(1_000).filter(|time| *time >= 0),
        ..Record::default()
    }
}
