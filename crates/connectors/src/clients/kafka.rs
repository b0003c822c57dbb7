//! Kafka, without a consumer group: the caller chooses the partitions, and only the offsets are stored under the name of a group.

mod fetch;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use krafka::admin::{
    AdminClient, AlterConsumerGroupOffsetsOptions, DescribeTopicsOptions, ListConsumerGroupOffsetsOptions,
    ListOffsetsOptions, OffsetSpec, TopicPartition,
};
use krafka::auth::{AuthConfig, TlsConfig};
use krafka::error::ErrorCode;
use krafka::producer::Producer;
use krafka::{Compression, Kafka, KrafkaError, ProtocolErrorKind};
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, watch};

use self::fetch::{Fetcher, Skipped};
use super::stream_reader::reader;
use super::{CLIENT_NAME, files};
use crate::{
    BrokerError, Connection, ConnectionSettings, ErrorKind, Mechanism, OpenPartition, OutgoingRecord, Partition,
    Progress, Start, TlsSettings,
};

/// The time for one request, and for the repeats of a request about topics or offsets.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Shorter than `CALL_TIMEOUT`, so that no record of a failed batch is still waiting when the caller repeats the batch.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a send waits for a missing topic.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(3);
/// A quarter of the largest batch that a broker accepts by default.
const SEND_BATCH_BYTES: usize = 256 << 10;

struct KafkaConnection {
    servers: String,
    security: AuthConfig,
    kafka: Kafka,
    admin: Arc<AdminClient>,
    /// Created by the first send, because a user that only reads may lack the right to have one.
    producer: OnceCell<Producer>,
}

pub(super) async fn connect(settings: &ConnectionSettings) -> Result<Arc<dyn Connection>, BrokerError> {
    let servers = settings.servers.join(",");
    let security = security(settings).await?;
    let kafka = dial(&servers, &security).await?;
    let admin = Arc::new(kafka.admin().default_api_timeout(REQUEST_TIMEOUT));
    Ok(Arc::new(KafkaConnection { servers, security, kafka, admin, producer: OnceCell::new() }))
}

async fn dial(servers: &str, security: &AuthConfig) -> Result<Kafka, BrokerError> {
    let builder = Kafka::builder(servers).client_id(CLIENT_NAME).security(security.clone());
    Box::pin(builder.request_timeout(REQUEST_TIMEOUT).connect_timeout(REQUEST_TIMEOUT / 2).connect())
        .await
        .map_err(classify)
}

async fn security(settings: &ConnectionSettings) -> Result<AuthConfig, BrokerError> {
    let login = match &settings.credentials {
        None => AuthConfig::plaintext(),
        Some(credentials) => {
            let password = files::password(credentials).await?;
            match credentials.mechanism {
                Mechanism::Plain => AuthConfig::sasl_plain(&credentials.username, password),
                Mechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(&credentials.username, password),
                Mechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(&credentials.username, password),
            }
        }
    };
    let Some(TlsSettings { ca, client }) = &settings.tls else { return Ok(login) };
    let mut tls = match ca {
        Some(ca) => TlsConfig::new().with_ca_cert_pem(files::read(ca).await?),
        None => TlsConfig::new().with_native_roots(),
    };
    if let Some(client) = client {
        tls = tls.with_client_cert_pem(files::read(&client.cert).await?, files::read(&client.key).await?);
    }
    Ok(login.with_tls(tls))
}

#[async_trait]
impl Connection for KafkaConnection {
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError> {
        let described = only_answer(self.admin.describe_topics([topic], DescribeTopicsOptions::default()).await);
        let described = described.map_err(|error| about(topic, error))?;
        // The id is random, so it also tells clusters apart. Brokers before version 2.8 have none.
        let topic_id = match u128::from_be_bytes(described.topic_id) {
            0 => format!("kafka/{}/{topic}", self.servers),
            id => format!("kafka/{id:032x}"),
        };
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
        // A broker answers the requests of a socket in their order. On a shared socket, a quiet partition would delay all others.
        let kafka = dial(&self.servers, &self.security).await?;
        let place = place_of(partition);
        let fetcher =
            Fetcher::open(&kafka, place.clone(), start).await.map_err(|error| about(&partition.topic, error))?;
        let progress =
            KafkaProgress { admin: self.admin.clone(), place, group: group.to_owned(), skipped: fetcher.skipped() };
        Ok(OpenPartition {
            first: Some(fetcher.next()),
            reader: reader(fetcher.records()),
            progress: Arc::new(progress),
        })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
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
        for delivery in deliveries {
            result = result.and(delivery.await.map(drop));
        }
        result.map_err(|error| about(topic, classify(error)))
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        self.partitions(topic).await.map(drop)
    }
}

impl KafkaConnection {
    /// By default, the producer is idempotent and waits for all replicas. So its own repeats keep the order.
    async fn start_producer(&self) -> Result<Producer, BrokerError> {
        let builder =
            self.kafka.producer().metrics_push(false).compression(Compression::Lz4).batch_size(SEND_BATCH_BYTES);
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
    place: TopicPartition,
    group: String,
    skipped: watch::Receiver<Skipped>,
}

#[async_trait]
impl Progress for KafkaProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        let offsets = [(self.place.clone(), self.skipped.borrow().pass(next).cast_signed())];
        let options = AlterConsumerGroupOffsetsOptions::default();
        only_answer(self.admin.alter_consumer_group_offsets(&self.group, offsets, options).await)
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        let end = list_offset(&self.admin, &self.place, OffsetSpec::Latest).await?;
        Ok(Some(end.saturating_sub(self.skipped.borrow().pass(next))))
    }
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

/// The end does not include open transactions.
async fn list_offset(admin: &AdminClient, place: &TopicPartition, spec: OffsetSpec) -> Result<u64, BrokerError> {
    let listed = admin.list_offsets([(place.clone(), spec)], ListOffsetsOptions::default().read_committed(true)).await;
    Ok(only_answer(listed)?.offset.cast_unsigned())
}

/// The answer to a request about one topic or partition.
fn only_answer<K, T>(answers: krafka::Result<HashMap<K, krafka::Result<T>>>) -> Result<T, BrokerError> {
    let answer = answers.map_err(classify)?.into_values().next();
    answer
        .ok_or_else(|| BrokerError::new(ErrorKind::Unavailable, "the answer of the broker is empty"))?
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
            // A broker refuses commits from outside while a group has members.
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
