//! Fetches the records of one partition.

use std::time::Duration;

use futures_util::{FutureExt as _, Stream, TryStreamExt as _, stream};
use krafka::admin::{OffsetSpec, TopicPartition};
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel};
use krafka::{ConsumerRecord, Kafka};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{REQUEST_TIMEOUT, classify, list_offset};
use crate::{BrokerError, ErrorKind, Record, Start};

/// The size of one fetch, before decompression. A larger batch of a producer still arrives whole.
const FETCH_BYTES_MAX: i32 = 512 << 10;
/// How long the broker holds a fetch of a quiet partition.
const FETCH_WAIT: Duration = Duration::from_secs(1);

/// The offsets after the last record that hold no record: markers of transactions, and aborted records. They must not count as lag.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Skipped {
    from: u64,
    to: u64,
}

impl Skipped {
    /// Moves an offset behind the skipped ones.
    pub(super) fn pass(self, next: u64) -> u64 {
        if (self.from..self.to).contains(&next) { self.to } else { next }
    }
}

pub(super) struct Fetcher {
    consumer: Consumer,
    place: TopicPartition,
    /// The offset after the last record.
    next: u64,
    skipped: watch::Sender<Skipped>,
}

impl Fetcher {
    pub(super) async fn open(kafka: &Kafka, place: TopicPartition, start: Start) -> Result<Self, BrokerError> {
        // With a limit on the number of records, the library would drop the rest of a fetch and fetch it again.
        let builder = kafka.consumer_without_group().max_poll_records(-1).max_buffered_records(0);
        let builder = builder.max_partition_fetch_bytes(FETCH_BYTES_MAX).fetch_max_wait(FETCH_WAIT);
        // If the offset is removed during reading, the reader fails. The caller opens the partition again, and sees the gap.
        let builder = builder.isolation_level(IsolationLevel::ReadCommitted).auto_offset_reset(AutoOffsetReset::None);
        let consumer = builder.enable_auto_commit(false).metrics_push(false).build().await.map_err(classify)?;
        let mut fetcher = Self { consumer, place, next: 0, skipped: watch::Sender::default() };
        let TopicPartition { topic, partition, .. } = &fetcher.place;
        fetcher.consumer.assign(topic, vec![*partition]).await.map_err(classify)?;
        fetcher.next = fetcher.offset_of(kafka, start).await?;
        fetcher.consumer.seek(topic, *partition, fetcher.next.cast_signed()).await.map_err(classify)?;
        Ok(fetcher)
    }

    async fn offset_of(&self, kafka: &Kafka, start: Start) -> Result<u64, BrokerError> {
        let admin = kafka.admin().default_api_timeout(REQUEST_TIMEOUT);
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
            self.next = last.offset.cast_unsigned() + 1;
        }
        if let Some(position) = self.consumer.position(&self.place.topic, self.place.partition).await {
            self.skipped.send_replace(Skipped { from: self.next, to: position.cast_unsigned() });
        }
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
