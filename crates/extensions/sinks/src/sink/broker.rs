//! Sends each row as a record to a message broker.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use hashbrown::HashSet;
use tickwire_connectors::{
    BrokerError, BrokerKind, Connection, Connector, ErrorKind, OutgoingRecord, unstable::NOT_STORED,
};
use tokio::time::Instant;

use super::{
    Format,
    batch::Batch,
    failure::{Failure, FailureCode},
    pipelining::{Pipelining, rounds_of},
};

/// The most rows that are divided into rounds together. No row overtakes more than these.
const WINDOW_MAX: usize = 2_000;

/// A connection to a broker that has the topic.
pub(super) struct BrokerReceiver {
    connection: Arc<dyn Connection>,
    kind: BrokerKind,
    topic: String,
    format: Format,
    /// The most rows in flight. It begins with 1 after each failure, so that a lasting failure causes few duplicates.
    window: usize,
}

impl BrokerReceiver {
    pub(super) async fn connect(
        connector: &dyn Connector,
        kind: BrokerKind,
        topic: &str,
        format: &Format,
    ) -> Result<Self, Failure> {
        let connection = connector.connect().await?;
        connection.check_destination(topic).await?;
        Ok(Self { connection, kind, topic: topic.to_owned(), format: format.clone(), window: 1 })
    }

    pub(super) async fn send(
        &mut self,
        batch: &Batch,
        rows: Range<usize>,
        confirmed: &mut [bool],
        pipelining: &mut Pipelining,
    ) -> Result<(), Failure> {
        let mut done = 0;
        while done < rows.len() {
            let first = rows.start + done;
            let mut count = self.window.min(rows.len() - done);
            // Kafka checks the sequence numbers of its producers, and so keeps the order itself.
            if self.kind == BrokerKind::Kafka {
                self.send_together(batch, first..first + count, &mut confirmed[done..done + count]).await?;
            } else {
                count = count.min(WINDOW_MAX);
                self.send_in_rounds(batch, first, &mut confirmed[done..done + count], pipelining).await?;
            }
            self.window = self.window.max(2 * count);
            done += count;
        }
        if rows.end == batch.rows() && !batch.has_more {
            pipelining.pause();
        }
        Ok(())
    }

    /// Sends a row for each place in `confirmed`.
    async fn send_in_rounds(
        &self,
        batch: &Batch,
        first: usize,
        confirmed: &mut [bool],
        pipelining: &mut Pipelining,
    ) -> Result<(), BrokerError> {
        let rounds = rounds_of((first..first + confirmed.len()).map(|row| &batch.key(row).symbol));
        let last = rounds.len() - 1;
        let mut rows = Vec::new();
        for (index, round) in rounds.into_iter().enumerate() {
            rows.extend(round.iter().map(|row| first + row));
            if pipelining.skips_wait(round.len(), Instant::now()) && index < last {
                continue;
            }
            rows.sort_unstable();
            let mut stored = vec![false; rows.len()];
            let sent = self.send_together(batch, rows.clone().into_iter(), &mut stored).await;
            rows.drain(..).zip(stored).for_each(|(row, is_stored)| confirmed[row - first] = is_stored);
            if let Err(error) = sent {
                if error.message.starts_with(NOT_STORED) {
                    pipelining.note_full();
                    self.report_overtaking(batch, first, confirmed);
                }
                pipelining.pause();
                return Err(error);
            }
        }
        Ok(())
    }

    async fn send_together(
        &self,
        batch: &Batch,
        rows: impl Iterator<Item = usize> + Send,
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        let record = |row| OutgoingRecord {
            key: Some(Bytes::copy_from_slice(batch.key(row).symbol.as_str().as_bytes())),
            value: batch.message(&self.format, row),
            id: Some(batch.row_id(row)),
            ..OutgoingRecord::default()
        };
        let records: Vec<_> = rows.map(record).collect();
        self.connection.send_rows(&self.topic, &records, confirmed).await
    }

    fn report_overtaking(&self, batch: &Batch, first: usize, confirmed: &[bool]) {
        let mut declined = HashSet::new();
        let mut rows = 0_usize;
        for (is_stored, row) in confirmed.iter().zip(first..) {
            let symbol = &batch.key(row).symbol;
            if *is_stored {
                rows += usize::from(declined.contains(&symbol));
            } else {
                declined.insert(symbol);
            }
        }
        if rows > 0 {
            tracing::warn!(topic = self.topic, rows, "a full message broker has stored rows out of order");
        }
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
