//! Keeps the committed offsets of a stream in a second, small stream. AMQP has no other place for them.

use std::{
    hash::{BuildHasher as _, RandomState},
    pin::pin,
};

use futures_util::TryStreamExt as _;
use lapin::{
    Channel,
    options::QueueDeclareOptions,
    types::{AMQPValue, FieldTable},
};

use super::{Destination, classify, consume, name, publish::Publisher};
use crate::{BrokerError, ErrorKind, OutgoingRecord, Partition, Start};

/// The message broker removes whole segments. Two of this size hold some hundred commits, which are read in a moment.
const SEGMENT_BYTES: i64 = 50_000;

/// Where a group continues.
#[derive(Clone, Copy)]
pub(super) enum Position {
    /// A commit.
    Offset(u64),
    /// When the group began to wait for its first message, in microseconds since 1970. A consumer learns offsets only
    /// from messages.
    Time(i64),
}

impl Position {
    fn parse(message: &[u8]) -> Option<Self> {
        match str::from_utf8(message).ok()?.split_once(' ')? {
            ("offset", next) => next.parse().ok().map(Self::Offset),
            ("time", time_us) => time_us.parse().ok().map(Self::Time),
            _ => None,
        }
    }
}

/// The commits of one group for one stream.
pub(super) struct OffsetLog {
    channel: Channel,
    publisher: Publisher,
    queue: String,
}

impl OffsetLog {
    /// Creates the stream if it is missing.
    pub(super) async fn open(channel: Channel, partition: &Partition, group: &str) -> Result<Self, BrokerError> {
        let queue = format!("tickwire.offsets.{group}.{}", partition.topic);
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("stream".into()));
        arguments.insert("x-stream-max-segment-size-bytes".into(), AMQPValue::LongLongInt(SEGMENT_BYTES));
        arguments.insert("x-max-length-bytes".into(), AMQPValue::LongLongInt(2 * SEGMENT_BYTES));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(name(&queue)?, options, arguments).await.map_err(classify)?;
        Ok(Self { publisher: Publisher::new(channel.clone()).await?, channel, queue })
    }

    pub(super) async fn append(&self, position: Position) -> Result<(), BrokerError> {
        self.write(match position {
            Position::Offset(next) => format!("offset {next}"),
            Position::Time(time_us) => format!("time {time_us}"),
        })
        .await
    }

    /// The last position. A consumer cannot see the end of a stream, so this appends a marker and reads up to it.
    pub(super) async fn last(self) -> Result<Option<Position>, BrokerError> {
        let marker = format!("marker {:x}", RandomState::new().hash_one(&self.queue));
        self.write(marker.clone()).await?;
        let mut records = pin!(consume::stream(&self.channel, &self.queue, Start::Oldest).await?);
        let mut last = None;
        while let Some(record) = records.try_next().await? {
            if record.value != marker {
                last = Position::parse(&record.value).or(last);
                continue;
            }
            // The position is written again, because the markers of a reader that fails for hours would push it out of
            // the stream.
            if let Some(position) = last {
                self.append(position).await?;
            }
            return Ok(last);
        }
        Err(BrokerError::new(
            ErrorKind::Unavailable,
            format!("the message broker has ended the delivery of {:?}", self.queue),
        ))
    }

    async fn write(&self, text: String) -> Result<(), BrokerError> {
        let record = OutgoingRecord { value: text.into(), ..OutgoingRecord::default() };
        self.publisher.send(Destination { exchange: "", route: &self.queue }, &[record]).await
    }
}
