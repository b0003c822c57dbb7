//! RabbitMQ, through AMQP 0-9-1. Streams are read by offset. Other queues deliver a message until it is acknowledged.

mod consume;
mod dial;
mod ends;
mod offsets;
mod publish;

use std::{collections::HashMap, sync::Arc, time::UNIX_EPOCH};

use async_trait::async_trait;
use lapin::{
    Channel, ExchangeKind, Queue,
    options::{ExchangeDeclareOptions, QueueDeclareOptions},
    protocol::{AMQPErrorKind, AMQPHardError, AMQPSoftError},
    types::{FieldTable, ShortString},
};
use parking_lot::Mutex;

use self::{
    consume::QueueConsumer,
    ends::StreamEnds,
    offsets::{OffsetLog, Position},
    publish::Publisher,
};
use super::{routing::PLACEHOLDER, stream_reader::reader};
use crate::{
    BrokerError, Connection, ConnectionSettings, ErrorKind, OpenPartition, OutgoingRecord, Partition, Progress, Start,
};

struct RabbitConnection {
    connection: Arc<lapin::Connection>,
    /// AMQP has no id for a cluster or a queue, so the addresses and the virtual host replace it.
    cluster_id: String,
    starts_slowly: bool,
    /// Whether a queue is a stream. Asking leaves an error in the message broker's log, so it is done once.
    is_stream: Mutex<HashMap<String, bool>>,
    /// The channel of the last send, unless that has failed or a send is using it.
    publisher: Mutex<Option<Publisher>>,
}

pub(super) async fn connect(settings: &ConnectionSettings) -> Result<Arc<dyn Connection>, BrokerError> {
    let connection = Arc::new(dial::dial(settings).await?);
    let mut servers = settings.servers.clone();
    servers.sort();
    let cluster_id = format!("rabbitmq/{}/{}", servers.join(","), settings.virtual_host);
    Ok(Arc::new(RabbitConnection {
        connection,
        cluster_id,
        starts_slowly: settings.starts_slowly,
        is_stream: Mutex::default(),
        publisher: Mutex::default(),
    }))
}

impl RabbitConnection {
    /// An error closes its channel, so each job has its own.
    async fn channel(&self) -> Result<Channel, BrokerError> {
        self.connection.create_channel().await.map_err(classify)
    }

    async fn take_publisher(&self) -> Result<Publisher, BrokerError> {
        let idle = self.publisher.lock().take();
        match idle {
            Some(publisher) => Ok(publisher),
            None => Publisher::new(self.channel().await?).await,
        }
    }

    async fn offset_log(&self, partition: &Partition, group: &str) -> Result<OffsetLog, BrokerError> {
        OffsetLog::open(self.channel().await?, partition, group).await
    }

    /// A group that has not had its first message continues at the time of its first start. So it misses no message
    /// during an outage.
    async fn newest(&self, partition: &Partition, group: &str) -> Result<Start, BrokerError> {
        match self.offset_log(partition, group).await?.last().await? {
            Some(Position::Time(time_us)) => return Ok(Start::Time(time_us)),
            Some(Position::Offset(_)) => {}
            None => {
                let now_us = i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(i64::MAX);
                self.offset_log(partition, group).await?.append(Position::Time(now_us)).await?;
            }
        }
        Ok(Start::Newest)
    }
}

#[async_trait]
impl Connection for RabbitConnection {
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError> {
        let channel = self.channel().await?;
        describe(&channel, topic).await?;
        let known = self.is_stream.lock().get(topic).copied();
        let has_offsets = match known {
            Some(is_stream) => is_stream,
            None => consume::is_stream(&channel, topic).await?,
        };
        self.is_stream.lock().insert(topic.to_owned(), has_offsets);
        Ok(vec![Partition {
            topic: topic.to_owned(),
            index: 0,
            topic_id: format!("{}/{topic}", self.cluster_id),
            has_offsets,
        }])
    }

    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError> {
        if !partition.has_offsets {
            return Ok(None);
        }
        let last = self.offset_log(partition, group).await?.last().await?;
        Ok(if let Some(Position::Offset(next)) = last { Some(next) } else { None })
    }

    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError> {
        let channel = self.channel().await?;
        let queue = partition.topic.clone();
        if !partition.has_offsets {
            let (consumer, records) = QueueConsumer::start(channel, &queue, self.starts_slowly).await?;
            let reader = reader(records);
            let progress = QueueProgress { consumer, queue };
            return Ok(OpenPartition { first: None, reader, progress: Arc::new(progress) });
        }
        let ends = StreamEnds { connection: Arc::clone(&self.connection), queue: queue.clone() };
        let start = match start {
            Start::Newest => self.newest(partition, group).await?,
            Start::Offset(offset) => Start::Offset(ends.within(offset).await?),
            other => other,
        };
        let offsets = self.offset_log(partition, group).await?;
        let records = consume::stream(&channel, &queue, start).await?;
        let first = if let Start::Offset(offset) = start { Some(offset) } else { None };
        let reader = reader(ends.clone().count_removed(records, first));
        Ok(OpenPartition { first, reader, progress: Arc::new(StreamProgress { _channel: channel, ends, offsets }) })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        let publisher = self.take_publisher().await?;
        publisher.send(Destination::of(topic), records).await?;
        *self.publisher.lock() = Some(publisher);
        Ok(())
    }

    async fn send_rows(
        &self,
        topic: &str,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        let publisher = self.take_publisher().await?;
        publisher.send_rows(Destination::of(topic), records, confirmed).await?;
        *self.publisher.lock() = Some(publisher);
        Ok(())
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        let channel = self.channel().await?;
        match Destination::of(topic) {
            // The names of the queues depend on the records.
            Destination { exchange: "", route } if route.contains(PLACEHOLDER) => Ok(()),
            Destination { exchange: "", route } => describe(&channel, route).await.map(drop),
            Destination { exchange, .. } => {
                let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
                channel
                    .exchange_declare(name(exchange)?, ExchangeKind::Direct, options, FieldTable::default())
                    .await
                    .map_err(classify)
            }
        }
    }
}

/// Where messages are sent. The exchange without a name takes the name of a queue as the route.
#[derive(Clone, Copy)]
struct Destination<'a> {
    exchange: &'a str,
    route: &'a str,
}

impl<'a> Destination<'a> {
    /// Reads `EXCHANGE/ROUTING_KEY` or `QUEUE`.
    fn of(topic: &'a str) -> Self {
        let (exchange, route) = topic.split_once('/').unwrap_or(("", topic));
        Self { exchange, route }
    }
}

struct QueueProgress {
    consumer: Arc<QueueConsumer>,
    queue: String,
}

#[async_trait]
impl Progress for QueueProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        self.consumer.acknowledge(next.saturating_sub(1)).await
    }

    async fn lag(&self, _next: u64) -> Result<Option<u64>, BrokerError> {
        Ok(Some(describe(&self.consumer.channel, &self.queue).await?.message_count().into()))
    }
}

struct StreamProgress {
    /// Keeps the channel of the reader open.
    _channel: Channel,
    ends: StreamEnds,
    offsets: OffsetLog,
}

#[async_trait]
impl Progress for StreamProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        self.offsets.append(Position::Offset(next)).await
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        Ok(self.ends.last_chunk().await?.map(|offset| (offset + 1).saturating_sub(next)))
    }
}

/// Fails if the queue does not exist.
async fn describe(channel: &Channel, queue: &str) -> Result<Queue, BrokerError> {
    let options = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(name(queue)?, options, FieldTable::default()).await.map_err(classify)
}

fn name(text: &str) -> Result<ShortString, BrokerError> {
    ShortString::try_new(text)
        .map_err(|_| BrokerError::new(ErrorKind::Unsupported, format!("the name {text:?} has more than 255 bytes")))
}

fn amqp_error(error: &lapin::Error) -> Option<&AMQPErrorKind> {
    if let lapin::ErrorKind::ProtocolError(error) = error.kind() { Some(error.kind()) } else { None }
}

fn is_failed_precondition(error: &lapin::Error) -> bool {
    matches!(amqp_error(error), Some(AMQPErrorKind::Soft(AMQPSoftError::PRECONDITIONFAILED)))
}

fn classify(error: lapin::Error) -> BrokerError {
    let is_tls = |cause: &std::io::Error| cause.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
    let kind = match amqp_error(&error) {
        Some(AMQPErrorKind::Soft(AMQPSoftError::ACCESSREFUSED) | AMQPErrorKind::Hard(AMQPHardError::NOTALLOWED)) => {
            ErrorKind::Denied
        }
        Some(AMQPErrorKind::Soft(AMQPSoftError::NOTFOUND)) => ErrorKind::NotFound,
        _ if matches!(error.kind(), lapin::ErrorKind::IOError(cause) if is_tls(cause)) => ErrorKind::Denied,
        _ => ErrorKind::Unavailable,
    };
    BrokerError::new(kind, error)
}
