//! Kafka, without a consumer group: the caller chooses the partitions, and only the offsets are stored under the name
//! of a group.

mod fetch;
mod login;

use std::{collections::HashMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::FutureExt as _;
use krafka::{
    Kafka, KrafkaError, ProtocolErrorKind,
    admin::{
        AdminClient, AlterConsumerGroupOffsetsOptions, DescribeTopicsOptions, ListConsumerGroupOffsetsOptions,
        ListOffsetsOptions, OffsetSpec, TopicDescription, TopicPartition,
    },
    auth::AuthConfig,
    error::ErrorCode,
    producer::Producer,
};
use tokio::{
    runtime::Handle,
    sync::{OnceCell, watch},
};

use self::fetch::{Fetcher, Skipped};
use super::{CLIENT_NAME, stream_reader::reader};
use crate::{
    BrokerError, Compression, Connection, ConnectionSettings, ErrorKind, OpenPartition, OutgoingRecord, Partition,
    Progress, Start,
};

/// The timeout of one request, and of all attempts of a request about topics or offsets.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Shorter than `CALL_TIMEOUT`, so that no record of a failed batch is still waiting when the caller repeats the batch.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a send waits for a missing topic.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(3);
/// A quarter of the largest batch that a message broker accepts by default.
const SEND_BATCH_BYTES: usize = 256 << 10;

struct KafkaConnection {
    servers: String,
    security: AuthConfig,
    settings: ConnectionSettings,
    /// The contents of the files from which `security` was made.
    secrets: Vec<Option<Vec<u8>>>,
    kafka: Kafka,
    admin: Arc<AdminClient>,
    /// Created by the first send, because a user who only reads may not be allowed to create a producer.
    producer: OnceCell<Producer>,
}

pub(super) async fn connect(settings: &ConnectionSettings) -> Result<Arc<dyn Connection>, BrokerError> {
    let servers = settings.servers.join(",");
    let secrets = login::secrets(settings).await;
    let security = login::security(settings).await?;
    let kafka = dial(&servers, &security).await?;
    let admin = Arc::new(kafka.admin().default_api_timeout(REQUEST_TIMEOUT));
    Ok(Arc::new(KafkaConnection {
        servers,
        security,
        settings: settings.clone(),
        secrets,
        kafka,
        admin,
        producer: OnceCell::new(),
    }))
}

async fn dial(servers: &str, security: &AuthConfig) -> Result<Kafka, BrokerError> {
    let builder = Kafka::builder(servers).client_id(CLIENT_NAME).security(security.clone());
    Box::pin(builder.request_timeout(REQUEST_TIMEOUT).connect_timeout(REQUEST_TIMEOUT / 2).connect())
        .await
        .map_err(classify)
}

#[async_trait]
impl Connection for KafkaConnection {
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError> {
        self.check_secrets().await?;
        let described = describe(&self.admin, topic).await?;
        let topic_id = id_of(described.topic_id).unwrap_or_else(|| format!("kafka/{}/{topic}", self.servers));
        let partition =
            |index| Partition { topic: topic.to_owned(), index, topic_id: topic_id.clone(), has_offsets: true };
        Ok(described.partitions.iter().map(|it| partition(it.partition.cast_unsigned())).collect())
    }

    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError> {
        let options = ListConsumerGroupOffsetsOptions::default().partitions(vec![place_of(partition)]);
        let committed = only_answer(self.admin.list_consumer_group_offsets(group, options).await)?;
        Ok(committed.offset.map(i64::cast_unsigned))
    }

    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError> {
        check_same_topic(&self.admin, partition).await?;
        // A message broker answers the requests of a socket in their order. On a shared socket, a quiet partition would
        // delay all others.
        let kafka = dial(&self.servers, &self.security).await?;
        let place = place_of(partition);
        let fetcher =
            Fetcher::open(kafka, partition.clone(), start).await.map_err(|error| about(&partition.topic, error))?;
        let progress = KafkaProgress {
            admin: self.admin.clone(),
            partition: partition.clone(),
            place,
            group: group.to_owned(),
            skipped: fetcher.skipped(),
        };
        Ok(OpenPartition {
            first: Some(fetcher.next()),
            reader: reader(fetcher.records()),
            progress: Arc::new(progress),
        })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        self.send_rows(topic, records, &mut vec![false; records.len()]).await
    }

    async fn send_rows(
        &self,
        topic: &str,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        let producer = self.producer.get_or_try_init(|| self.start_producer()).await?;
        let mut deliveries = Vec::with_capacity(records.len());
        let mut result = Ok(());
        for record in records {
            match producer.enqueue(outgoing(topic, record)).await {
                Ok(delivery) => deliveries.push(delivery),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        for (delivery, is_confirmed) in deliveries.into_iter().zip(confirmed) {
            result = result.and(delivery.await.map(|_| *is_confirmed = true));
        }
        result.map_err(|error| about(topic, classify(error)))
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        self.partitions(topic).await.map(drop)
    }
}

impl KafkaConnection {
    /// The library keeps using the credentials of the first socket. So this ends the connection as soon as the files
    /// have newer ones that the message broker accepts.
    async fn check_secrets(&self) -> Result<(), BrokerError> {
        if login::secrets(&self.settings).await != self.secrets
            && let Ok(security) = login::security(&self.settings).await
            && dial(&self.servers, &security).await.is_ok()
        {
            return Err(BrokerError::new(
                ErrorKind::Unavailable,
                "a password, a token or a certificate was replaced; connecting again",
            ));
        }
        Ok(())
    }

    /// By default, the producer is idempotent and waits for all replicas, so its retries keep the order.
    async fn start_producer(&self) -> Result<Producer, BrokerError> {
        let compression = match self.settings.compression {
            Compression::Lz4 => krafka::Compression::Lz4,
            Compression::Gzip => krafka::Compression::Gzip,
            Compression::Snappy => krafka::Compression::Snappy,
            Compression::None => krafka::Compression::None,
        };
        let builder = self.kafka.producer().metrics_push(false).compression(compression).batch_size(SEND_BATCH_BYTES);
        builder.delivery_timeout(DELIVERY_TIMEOUT).max_block(TOPIC_TIMEOUT).build().await.map_err(classify)
    }
}

impl Drop for KafkaConnection {
    fn drop(&mut self) {
        // The first step of closing prevents a warning in the log. It needs a runtime.
        if let Some(producer) = self.producer.get().filter(|_| Handle::try_current().is_ok()) {
            producer.close().now_or_never();
        }
    }
}

struct KafkaProgress {
    admin: Arc<AdminClient>,
    partition: Partition,
    place: TopicPartition,
    group: String,
    skipped: watch::Receiver<Skipped>,
}

#[async_trait]
impl Progress for KafkaProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        check_same_topic(&self.admin, &self.partition).await?;
        let offsets = [(self.place.clone(), self.skipped.borrow().pass(next).cast_signed())];
        let options = AlterConsumerGroupOffsetsOptions::default();
        only_answer(self.admin.alter_consumer_group_offsets(&self.group, offsets, options).await)
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        let end = list_offset(&self.admin, &self.place, OffsetSpec::Latest).await?;
        Ok(Some(end.saturating_sub(self.skipped.borrow().pass(next))))
    }
}

async fn describe(admin: &AdminClient, topic: &str) -> Result<TopicDescription, BrokerError> {
    only_answer(admin.describe_topics([topic], DescribeTopicsOptions::default()).await)
        .map_err(|error| about(topic, error))
}

/// The id is random, so it also tells clusters apart. Message brokers before version 2.8 have none.
fn id_of(id: [u8; 16]) -> Option<String> {
    Some(u128::from_be_bytes(id)).filter(|id| *id != 0).map(|id| format!("kafka/{id:032x}"))
}

/// Fails if the topic was deleted and created again. Requests identify a topic only by its name, so committing an old
/// offset would make the group skip records of the new topic.
async fn check_same_topic(admin: &AdminClient, partition: &Partition) -> Result<(), BrokerError> {
    if id_of(describe(admin, &partition.topic).await?.topic_id).is_some_and(|id| id != partition.topic_id) {
        return Err(partition.created_again());
    }
    Ok(())
}

fn place_of(partition: &Partition) -> TopicPartition {
    TopicPartition::new(&partition.topic, partition.index.cast_signed())
}

fn outgoing(topic: &str, record: &OutgoingRecord) -> krafka::Record {
    let mut outgoing = krafka::Record::new(topic, record.value.clone());
    outgoing.key.clone_from(&record.key);
    outgoing.timestamp = record.timestamp_us.map(|time| time / 1_000);
    outgoing.headers = record.headers.iter().map(|(name, value)| (name.clone(), Some(value.clone().into()))).collect();
    outgoing
}

/// The end of a partition excludes the records of open transactions.
async fn list_offset(admin: &AdminClient, place: &TopicPartition, spec: OffsetSpec) -> Result<u64, BrokerError> {
    let listed = admin.list_offsets([(place.clone(), spec)], ListOffsetsOptions::default().read_committed(true)).await;
    Ok(only_answer(listed)?.offset.cast_unsigned())
}

/// The answer to a request about one topic or partition.
fn only_answer<K, T>(answers: krafka::Result<HashMap<K, krafka::Result<T>>>) -> Result<T, BrokerError> {
    let answer = answers.map_err(classify)?.into_values().next();
    answer
        .ok_or_else(|| BrokerError::new(ErrorKind::Unavailable, "the response of the message broker is empty"))?
        .map_err(classify)
}

fn about(topic: &str, error: BrokerError) -> BrokerError {
    if error.kind == ErrorKind::NotFound {
        return BrokerError::new(error.kind, format!("the topic {topic:?} does not exist; create it ({error})"));
    }
    BrokerError::new(error.kind, format!("topic {topic:?}: {error}"))
}

fn classify(error: KrafkaError) -> BrokerError {
    let kind = match &error {
        KrafkaError::Auth { .. } => ErrorKind::Denied,
        KrafkaError::UnknownTopic { .. } => ErrorKind::NotFound,
        KrafkaError::Config { .. } => ErrorKind::Unsupported,
        KrafkaError::Protocol { kind: ProtocolErrorKind::FrameTooLarge, .. } => ErrorKind::Refused,
        KrafkaError::Protocol { kind: ProtocolErrorKind::UnknownApiVersion, .. } => ErrorKind::Unsupported,
        KrafkaError::Broker { code, .. } => match code {
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::SaslAuthenticationFailed
            | ErrorCode::UnsupportedSaslMechanism => ErrorKind::Denied,
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::InvalidTopic => {
                ErrorKind::NotFound
            }
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp => ErrorKind::Refused,
            ErrorCode::UnsupportedCompressionType | ErrorCode::UnsupportedForMessageFormat => {
                return BrokerError::new(ErrorKind::Unsupported, format!("{error}; try compression = \"none\""));
            }
            // A message broker refuses commits from outside while a group has members.
            ErrorCode::UnknownMemberId => {
                return BrokerError::new(
                    ErrorKind::Unsupported,
                    "other consumers are members of the group; set another `group`",
                );
            }
            _ => ErrorKind::Unavailable,
        },
        _ => ErrorKind::Unavailable,
    };
    BrokerError::new(kind, error)
}
