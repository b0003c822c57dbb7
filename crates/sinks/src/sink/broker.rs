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
}

impl BrokerReceiver {
    pub(super) async fn connect(connector: &dyn Connector, topic: &str, format: &Format) -> Result<Self, Failure> {
        let connection = connector.connect().await?;
        connection.check_destination(topic).await?;
        Ok(Self { connection, topic: topic.to_owned(), format: format.clone() })
    }

    pub(super) async fn send(&self, batch: &Batch, rows: Range<usize>, confirmed: &mut usize) -> Result<(), Failure> {
        let record = |row| OutgoingRecord {
            key: Some(Bytes::copy_from_slice(batch.key(row).symbol.as_str().as_bytes())),
            value: batch.message(&self.format, row),
            id: Some(batch.row_id(row)),
            ..OutgoingRecord::default()
        };
        let records: Vec<_> = rows.map(record).collect();
        Ok(self.connection.send_rows(&self.topic, &records, confirmed).await?)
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
