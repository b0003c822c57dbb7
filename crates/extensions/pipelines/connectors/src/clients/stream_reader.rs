//! Turns a stream of records into batches.

use async_trait::async_trait;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream::BoxStream};
use tokio::task::coop::unconstrained;

use crate::{Batch, BrokerError, ErrorKind, Reader, Record};

/// A batch ends with the record that reaches this size, so that large records need little memory.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The stream owns the pending request, so cancelling a read loses nothing.
struct StreamReader(BoxStream<'static, Result<Record, BrokerError>>);

pub(super) fn reader(records: impl Stream<Item = Result<Record, BrokerError>> + Send + 'static) -> Box<dyn Reader> {
    Box::new(StreamReader(records.fuse().boxed()))
}

#[async_trait]
impl Reader for StreamReader {
    async fn read(&mut self, records_max: usize) -> Result<Batch, BrokerError> {
        let ended = || BrokerError::new(ErrorKind::Unavailable, "the message broker has ended the delivery of records");
        let mut record = self.0.next().await.ok_or_else(ended)??;
        let mut records = Vec::new();
        let mut bytes = 0;
        loop {
            let next = record.offset + 1;
            bytes += record.value.len();
            records.push(record);
            if records.len() >= records_max || bytes >= BATCH_BYTES_MAX {
                return Ok(Batch { records, next });
            }
            // Tokio's budget would end each batch after 128 records.
            match unconstrained(self.0.next()).now_or_never().flatten() {
                Some(waiting) => record = waiting?,
                None => return Ok(Batch { records, next }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn record(offset: u64, bytes: usize) -> Result<Record, BrokerError> {
        Ok(Record { offset, value: vec![0; bytes].into(), ..Record::default() })
    }

    async fn read(reader: &mut Box<dyn Reader>, records_max: usize) -> (usize, u64) {
        let batch = reader.read(records_max).await.unwrap();
        (batch.records.len(), batch.next)
    }

    #[tokio::test]
    async fn batch_ends_at_its_count_its_size_or_the_last_waiting_record() {
        let records = [record(1, 1), record(2, 1), record(5, 1), record(6, BATCH_BYTES_MAX), record(9, 1)];
        let mut reader = reader(stream::iter(records).chain(stream::pending()));
        assert_eq!(read(&mut reader, 2).await, (2, 3));
        assert_eq!(read(&mut reader, 100).await, (2, 7));
        assert_eq!(read(&mut reader, 100).await, (1, 10));
        assert!(reader.read(100).now_or_never().is_none());
    }

    #[tokio::test]
    async fn end_of_the_delivery_is_an_error_after_the_last_batch() {
        let mut reader = reader(stream::iter([record(0, 1)]));
        assert_eq!(read(&mut reader, 100).await, (1, 1));
        assert_eq!(reader.read(100).await.unwrap_err().kind, ErrorKind::Unavailable);
    }
}
