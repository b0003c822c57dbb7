//! Ends each call after [`CALL_TIMEOUT`], also if a library would wait longer.

use std::sync::Arc;

use async_trait::async_trait;

use crate::{
    BrokerError, CALL_TIMEOUT, Connection, ErrorKind, OpenPartition, OutgoingRecord, Partition, Progress, Start,
};

/// A connection or a progress whose calls have a timeout.
pub(super) struct Timed<T: ?Sized>(pub(super) Arc<T>);

pub(super) async fn within_timeout<T>(call: impl Future<Output = Result<T, BrokerError>>) -> Result<T, BrokerError> {
    tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or_else(|_| {
        Err(BrokerError::new(
            ErrorKind::Unavailable,
            format!("the message broker has not answered within {CALL_TIMEOUT:?}"),
        ))
    })
}

#[async_trait]
impl Connection for Timed<dyn Connection> {
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError> {
        within_timeout(self.0.partitions(topic)).await
    }

    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError> {
        within_timeout(self.0.committed(partition, group)).await
    }

    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError> {
        let open = within_timeout(self.0.open(partition, group, start)).await?;
        Ok(OpenPartition { progress: Arc::new(Timed(open.progress)), ..open })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        within_timeout(self.0.send(topic, records)).await
    }

    async fn send_rows(
        &self,
        topic: &str,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        within_timeout(self.0.send_rows(topic, records, confirmed)).await
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        within_timeout(self.0.check_destination(topic)).await
    }
}

#[async_trait]
impl Progress for Timed<dyn Progress> {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        within_timeout(self.0.commit(next)).await
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        within_timeout(self.0.lag(next)).await
    }
}
