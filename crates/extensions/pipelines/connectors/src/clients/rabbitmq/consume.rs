//! Receives the messages of queues and streams.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use lapin::{
    BasicProperties, Channel, Consumer,
    message::Delivery,
    options::{BasicAckOptions, BasicCancelOptions, BasicConsumeOptions, BasicQosOptions},
    protocol::constants::REPLY_SUCCESS,
    types::{AMQPValue, FieldTable, ShortString},
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{classify, describe, is_failed_precondition, name};
use crate::{
    BrokerError, DELIVERY_COUNT, ErrorKind, Record, Start,
    clients::routing::{key_of, may_end_in_suffix},
};

/// The number of messages that the message broker sends ahead of their acknowledgement.
const IN_FLIGHT_MAX: u16 = 1_000;
/// In a stream, an acknowledgement only makes room for more messages.
const STREAM_ACK_EVERY: u64 = 250;
/// The time that the message broker gets to take back the messages of a consumer that has left.
const REQUEUE_TIME: Duration = Duration::from_millis(250);
/// How often a reader waits that long for another consumer to leave.
const WAITS_MAX: usize = 20;
/// The argument with the start of a consumer, and the header with the offset of a message.
const STREAM_OFFSET: &str = "x-stream-offset";

/// AMQP cannot ask for the type of a queue. But only a stream accepts a consumer with an offset. Other queues close the
/// channel.
pub(super) async fn is_stream(channel: &Channel, queue: &str) -> Result<bool, BrokerError> {
    match subscribe(channel, name(queue)?, starting_at(Start::Newest), 1).await {
        Ok(_) => Ok(true),
        Err(error) if is_failed_precondition(&error) => Ok(false),
        Err(error) => Err(classify(error)),
    }
}

/// The consumer of a queue that is not a stream.
pub(super) struct QueueConsumer {
    pub(super) channel: Channel,
    queue: ShortString,
    /// The newest consumer. It lives until the channel is closed.
    consumer: Mutex<Consumer>,
    /// The last acknowledged message. The message broker closes a channel that acknowledges one twice.
    acknowledged: watch::Sender<u64>,
}

/// How many messages the message broker sends ahead. A quorum queue drops a message after a number of deliveries, so a
/// reader that may be blocked must take few at first.
struct Window {
    size: u16,
    /// The last message of a cancelled consumer. The next consumer starts when it is acknowledged, because the messages
    /// of two consumers would be requeued in any order.
    grows_after: Option<u64>,
}

impl QueueConsumer {
    /// The offsets of the records are the delivery tags of the channel.
    pub(super) async fn start(
        channel: Channel,
        queue: &str,
        starts_slowly: bool,
    ) -> Result<(Arc<Self>, impl Stream<Item = Result<Record, BrokerError>> + use<>), BrokerError> {
        wait_until_unused(&channel, queue).await?;
        let queue = name(queue)?;
        let window = Window { size: if starts_slowly { 1 } else { IN_FLIGHT_MAX }, grows_after: None };
        let consumer =
            subscribe(&channel, queue.clone(), FieldTable::default(), window.size).await.map_err(classify)?.into();
        let reader = Arc::new(Self { channel, queue, consumer, acknowledged: watch::Sender::new(0) });
        let records =
            futures_util::stream::try_unfold((Arc::clone(&reader), window), |(reader, mut window)| async move {
                let delivery = reader.receive(&mut window).await.map_err(classify)?;
                Ok(delivery.map(|delivery| (incoming(delivery.delivery_tag, delivery), (reader, window))))
            });
        Ok((reader, records))
    }

    async fn receive(&self, window: &mut Window) -> lapin::Result<Option<Delivery>> {
        if let Some(last) = window.grows_after.take() {
            // This cannot fail, because `self` owns the sender.
            let _ = self.acknowledged.subscribe().wait_for(|acknowledged| *acknowledged >= last).await;
            let consumer =
                Box::pin(subscribe(&self.channel, self.queue.clone(), FieldTable::default(), window.size)).await?;
            *self.consumer.lock() = consumer;
        }
        let mut consumer = self.consumer.lock().clone();
        let Some(delivery) = consumer.try_next().await? else { return Ok(None) };
        // With a full window, no further message is on its way. The cancellation is queued before any later
        // acknowledgement.
        if window.size < IN_FLIGHT_MAX && delivery.delivery_tag >= *self.acknowledged.borrow() + u64::from(window.size)
        {
            Box::pin(self.channel.basic_cancel(consumer.tag(), BasicCancelOptions::default())).await?;
            let size = if delivery.redelivered { IN_FLIGHT_MAX.min(2 * window.size) } else { IN_FLIGHT_MAX };
            *window = Window { size, grows_after: Some(delivery.delivery_tag) };
        }
        Ok(Some(delivery))
    }

    /// Acknowledges the messages up to this one.
    pub(super) async fn acknowledge(&self, last: u64) -> Result<(), BrokerError> {
        if !self.acknowledged.send_if_modified(|known| std::mem::replace(known, last.max(*known)) < last) {
            return Ok(());
        }
        self.channel.basic_ack(last, BasicAckOptions { multiple: true }).await.map_err(classify)
    }
}

impl Drop for QueueConsumer {
    fn drop(&mut self) {
        // The library would cancel the consumer first, and a quorum queue would then requeue its newest messages before
        // the older ones.
        self.channel.close(REPLY_SUCCESS, "OK".into()).now_or_never();
    }
}

/// The unacknowledged messages of the former consumer must be back in the queue. Otherwise they would arrive after
/// newer ones.
async fn wait_until_unused(channel: &Channel, queue: &str) -> Result<(), BrokerError> {
    for _ in 0..WAITS_MAX {
        let is_unused = describe(channel, queue).await?.consumer_count() == 0;
        tokio::time::sleep(REQUEUE_TIME).await;
        if is_unused {
            return Ok(());
        }
    }
    let message = format!(
        "the queue {queue:?} has another consumer, which takes some of the messages; give the feed its own queue"
    );
    Err(BrokerError::new(ErrorKind::Unavailable, message))
}

pub(super) async fn stream(
    channel: &Channel,
    queue: &str,
    start: Start,
) -> Result<impl Stream<Item = Result<Record, BrokerError>> + use<>, BrokerError> {
    let consumer = subscribe(channel, name(queue)?, starting_at(start), IN_FLIGHT_MAX).await.map_err(classify)?;
    Ok(consumer.then(|delivery| async move {
        let delivery = delivery.map_err(classify)?;
        if delivery.delivery_tag.is_multiple_of(STREAM_ACK_EVERY) {
            delivery.acker.ack(BasicAckOptions { multiple: true }).await.map_err(classify)?;
        }
        Ok(incoming(offset_of(&delivery)?, delivery))
    }))
}

/// The offset of the message at a place of a stream. `None` if none arrives in time. It closes the channel.
pub(super) async fn peek(
    channel: &Channel,
    queue: &str,
    place: AMQPValue,
    timeout: Duration,
) -> Result<Option<u64>, BrokerError> {
    let mut arguments = FieldTable::default();
    arguments.insert(STREAM_OFFSET.into(), place);
    channel.basic_qos(1, BasicQosOptions::default()).await.map_err(classify)?;
    let consumer =
        channel.basic_consume(name(queue)?, ShortString::default(), BasicConsumeOptions::default(), arguments);
    let mut consumer = consumer.await.map_err(classify)?;
    let delivery = tokio::time::timeout(timeout, consumer.next()).await.ok().flatten();
    channel.close(REPLY_SUCCESS, "OK".into()).await.map_err(classify)?;
    delivery.map(|delivery| offset_of(&delivery.map_err(classify)?)).transpose()
}

fn offset_of(delivery: &Delivery) -> Result<u64, BrokerError> {
    let offset = number_in(&delivery.properties, STREAM_OFFSET).map(i64::cast_unsigned);
    offset.ok_or_else(|| BrokerError::new(ErrorKind::Unsupported, "a message of the stream has no offset"))
}

fn number_in(properties: &BasicProperties, header: &str) -> Option<i64> {
    properties.headers().as_ref()?.inner().get(header)?.as_long_long_int()
}

async fn subscribe(
    channel: &Channel,
    queue: ShortString,
    arguments: FieldTable,
    window: u16,
) -> lapin::Result<Consumer> {
    channel.basic_qos(window, BasicQosOptions::default()).await?;
    channel.basic_consume(queue, ShortString::default(), BasicConsumeOptions::default(), arguments).await
}

fn starting_at(start: Start) -> FieldTable {
    let position = match start {
        Start::Offset(offset) => AMQPValue::LongLongInt(offset.cast_signed()),
        Start::Time(time_us) => AMQPValue::Timestamp(time_us.max(0).cast_unsigned() / 1_000_000),
        Start::Oldest => AMQPValue::LongString("first".into()),
        Start::Newest => AMQPValue::LongString("next".into()),
    };
    let mut arguments = FieldTable::default();
    arguments.insert(STREAM_OFFSET.into(), position);
    arguments
}

fn incoming(offset: u64, delivery: Delivery) -> Record {
    let Delivery { routing_key, properties, data, .. } = delivery;
    let header = |(name, value): (&ShortString, &AMQPValue)| {
        let value = match value {
            AMQPValue::LongString(text) => text.as_bytes(),
            AMQPValue::ByteArray(bytes) => bytes.as_slice(),
            AMQPValue::LongLongInt(count) if name.as_str() == DELIVERY_COUNT => {
                return Some((name.to_string(), count.to_string().into()));
            }
            _ => return None,
        };
        Some((name.to_string(), Bytes::copy_from_slice(value)))
    };
    Record {
        offset,
        key: key_of(routing_key.as_str()),
        is_key_doubtful: may_end_in_suffix(routing_key.as_str()),
        value: data.into(),
        headers: properties.headers().iter().flat_map(FieldTable::inner).filter_map(header).collect(),
        timestamp_us: time_of(&properties),
        id: properties.message_id().as_ref().map(ToString::to_string),
        removed_before: 0,
    }
}

/// RabbitMQ's interceptor writes the milliseconds to a header, and the seconds to the timestamp unless the producer has
/// set one.
fn time_of(properties: &BasicProperties) -> Option<i64> {
    let coarse = properties.timestamp().and_then(microseconds);
    let fine = number_in(properties, "timestamp_in_ms").and_then(|millis| microseconds(millis.try_into().ok()?));
    fine.filter(|fine| coarse.is_none_or(|coarse| fine - fine % 1_000_000 == coarse)).or(coarse)
}

/// AMQP's timestamp has seconds, but many producers write milliseconds. Larger numbers are ignored.
fn microseconds(timestamp: u64) -> Option<i64> {
    const SECONDS_MAX: i64 = 100_000_000_000;
    match i64::try_from(timestamp).ok()? {
        seconds @ ..SECONDS_MAX => Some(seconds * 1_000_000),
        millis => (millis < SECONDS_MAX * 1_000).then(|| millis * 1_000),
    }
}

#[test]
fn timestamp_has_seconds_or_milliseconds() {
    assert_eq!(microseconds(1_797_926_180), Some(1_797_926_180_000_000));
    assert_eq!(microseconds(1_797_926_180_845), Some(1_797_926_180_845_000));
    assert_eq!(microseconds(u64::MAX >> 1), None);
}
