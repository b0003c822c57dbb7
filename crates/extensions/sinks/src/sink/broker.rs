//! Sends each row as a record to a message broker.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use tickwire_connectors::{BrokerError, Connection, Connector, ErrorKind, OutgoingRecord};

use super::{
    Format,
    batch::Batch,
    failure::{Failure, FailureCode},
};

/// A connection to a broker that has the topic.
pub(super) struct BrokerReceiver {
    connection: Arc<dyn Connection>,
    topic: String,
    format: Format,
    /// The most rows on their way. A full queue can take later rows after it has refused one, so this begins with 1 after each failure.
    window: usize,
}

impl BrokerReceiver {
    pub(super) async fn connect(connector: &dyn Connector, topic: &str, format: &Format) -> Result<Self, Failure> {
        let connection = connector.connect().await?;
        connection.check_destination(topic).await?;
        Ok(Self { connection, topic: topic.to_owned(), format: format.clone(), window: 1 })
    }

    pub(super) async fn send(
        &mut self,
        batch: &Batch,
        rows: Range<usize>,
        confirmed: &mut [bool],
    ) -> Result<(), Failure> {
        let record = |row| OutgoingRecord {
            key: Some(Bytes::copy_from_slice(batch.key(row).symbol.as_str().as_bytes())),
            value: batch.message(&self.format, row),
            id: Some(batch.row_id(row)),
            ..OutgoingRecord::default()
        };
        let mut done = 0;
        while done < rows.len() {
            let end = rows.len().min(done + self.window);
            let records: Vec<_> = (rows.start + done..rows.start + end).map(record).collect();
            self.connection.send_rows(&self.topic, &records, &mut confirmed[done..end]).await?;
            self.window = self.window.max(2 * records.len());
            done = end;
        }
        Ok(())
    }
}

impl From<BrokerError> for Failure {
    fn from(error: BrokerError) -> Self {
        let code = match error.kind {
            ErrorKind::Unavailable => FailureCode::Unavailable,
            ErrorKind::Denied => FailureCode::Denied,
            ErrorKind::NotFound | ErrorKind::Unsupported => FailureCode::Misconfigured,
            ErrorKind::Refused => FailureCode::RowRefused,
        };
        Self::new(code, error.message)
    }
}
