//! Sends each row as a record to a message broker.
//!
//! A full queue of NATS or RabbitMQ can refuse one row and store the next. To keep the order of each symbol, rows are
//! sent in *rounds*, each of which has at most one row of a symbol.

use std::{hash::Hash, ops::Range, sync::Arc};

use bytes::Bytes;
use hashbrown::HashMap;
use tickwire_connectors::{BrokerError, Connection, Connector, ErrorKind, OutgoingRecord};

use super::{
    Format,
    batch::Batch,
    failure::{Failure, FailureCode},
};

/// The most rows that are divided into rounds at once. After a failure, the remaining ones need many small requests.
const ROUNDS_WINDOW_MAX: usize = 2_000;

/// A connection to a message broker that has the topic.
pub(super) struct BrokerReceiver {
    connection: Arc<dyn Connection>,
    topic: String,
    format: Format,
    sends_in_rounds: bool,
    /// The most rows in flight. It begins with 1 after each failure, so that a lasting failure repeats few rows.
    window: usize,
}

impl BrokerReceiver {
    pub(super) async fn connect(
        connector: &dyn Connector,
        topic: &str,
        format: &Format,
        sends_in_rounds: bool,
    ) -> Result<Self, Failure> {
        let connection = connector.connect().await?;
        connection.check_destination(topic).await?;
        Ok(Self { connection, topic: topic.to_owned(), format: format.clone(), sends_in_rounds, window: 1 })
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
        let window_max = if self.sends_in_rounds { ROUNDS_WINDOW_MAX } else { usize::MAX };
        let mut done = 0;
        while done < rows.len() {
            let end = rows.len().min(done + self.window);
            let first = rows.start + done;
            let rounds = if self.sends_in_rounds {
                rounds_of((first..rows.start + end).map(|row| &batch.key(row).symbol))
            } else {
                vec![Vec::from_iter(0..end - done)]
            };
            for round in rounds {
                let records: Vec<_> = round.iter().map(|row| record(first + row)).collect();
                let mut stored = vec![false; round.len()];
                let sent = self.connection.send_rows(&self.topic, &records, &mut stored).await;
                round.into_iter().zip(stored).for_each(|(row, is_stored)| confirmed[done + row] = is_stored);
                sent?;
            }
            self.window = self.window.max(2 * (end - done)).min(window_max);
            done = end;
        }
        Ok(())
    }
}

/// Groups the indexes of rows: the first row of each symbol, then the second, and so on.
fn rounds_of(symbols: impl Iterator<Item = impl Hash + Eq>) -> Vec<Vec<usize>> {
    let mut counts = HashMap::new();
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    for (row, symbol) in symbols.enumerate() {
        let earlier = counts.entry(symbol).or_insert(0_usize);
        match rounds.get_mut(*earlier) {
            Some(round) => round.push(row),
            None => rounds.push(vec![row]),
        }
        *earlier += 1;
    }
    rounds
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

#[test]
fn round_has_at_most_one_row_of_each_symbol() {
    assert_eq!(rounds_of("AABACB".chars()), [vec![0, 2, 4], vec![1, 5], vec![3]]);
}
