//! The interface that all message brokers share.

use std::{fmt::Debug, sync::Arc, time::Duration};

use async_trait::async_trait;

use crate::{Batch, BrokerError, ConnectionSettings, OutgoingRecord, Partition, Start};

/// The longest time of a call, except for [`Reader::read`].
pub const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens connections to one message broker.
#[async_trait]
pub trait Connector: Debug + Send + Sync {
    /// Makes one attempt to connect and to log in.
    async fn connect(&self) -> Result<Arc<dyn Connection>, BrokerError>;
}

/// A connection that many tasks can share. It closes when it and its open partitions are dropped.
#[async_trait]
pub trait Connection: Send + Sync {
    /// The partitions of a topic, in the order of their numbers. Each call asks the message broker.
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError>;

    /// The offset that was committed last under the name `group`.
    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError>;

    /// Starts to read. A partition without offsets ignores `start`, and begins with the first record that nobody has
    /// acknowledged.
    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError>;

    /// Sends records in their order, and waits until the message broker has stored all. After an error, any of them may
    /// have been stored.
    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError>;

    /// The same for the rows of a sink, of which the message broker's bindings may drop some. `confirmed` has a flag
    /// for each record. Even after an error, it is set for those that the message broker is known to have stored.
    async fn send_rows(
        &self,
        topic: &str,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        self.send(topic, records).await.map(|()| confirmed.fill(true))
    }

    /// Checks that [`send`](Self::send) would find its topic. Sends nothing.
    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError>;
}

/// A partition that is being read. It has two parts, so that reading never waits for a commit.
pub struct OpenPartition {
    /// The offset at which reading starts. RabbitMQ knows it only for [`Start::Offset`].
    pub first: Option<u64>,
    /// Returns the records.
    pub reader: Box<dyn Reader>,
    /// Stores how far the records are done.
    pub progress: Arc<dyn Progress>,
}

impl Debug for OpenPartition {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("OpenPartition").field("first", &self.first).finish_non_exhaustive()
    }
}

/// Reads one partition. It fetches only a bounded amount ahead, so a caller that does not read slows the message broker
/// down.
#[async_trait]
pub trait Reader: Send {
    /// Waits for the next records, and returns up to `records_max` of them. No record is lost if the future is dropped.
    ///
    /// A dead message broker can look like a quiet partition. [`Progress::lag`] shows the difference.
    async fn read(&mut self, records_max: usize) -> Result<Batch, BrokerError>;
}

/// The progress of a group in one partition.
#[async_trait]
pub trait Progress: Send + Sync {
    /// Stores that all records before the offset `next` are done. In a partition without offsets, it acknowledges them.
    async fn commit(&self, next: u64) -> Result<(), BrokerError>;

    /// The number of offsets from `next` to the end. A stream of RabbitMQ counts its newest chunk as one. Fails if the
    /// message broker does not answer.
    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError>;
}

/// The connector for these settings. Does no I/O, and fails only if this build has no client for the message broker.
pub fn connector(settings: &ConnectionSettings) -> Result<Arc<dyn Connector>, BrokerError> {
    settings.kind.check_built()?;
    Ok(Arc::new(SettingsConnector(settings.clone())))
}

#[derive(Debug)]
struct SettingsConnector(ConnectionSettings);

#[async_trait]
impl Connector for SettingsConnector {
    async fn connect(&self) -> Result<Arc<dyn Connection>, BrokerError> {
        #[cfg(any(feature = "kafka", feature = "nats", feature = "rabbitmq"))]
        return crate::clients::connect(&self.0).await;
        #[cfg(not(any(feature = "kafka", feature = "nats", feature = "rabbitmq")))]
        Err(self.0.kind.not_built())
    }
}

/// Connects once and looks for the topics that are read and written.
pub async fn check(connector: &dyn Connector, read: &[String], written: &[String]) -> Result<(), BrokerError> {
    let connection = connector.connect().await?;
    for topic in read {
        connection.partitions(topic).await?;
    }
    for topic in written {
        connection.check_destination(topic).await?;
    }
    Ok(())
}
