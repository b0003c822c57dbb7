//! Finds the oldest and the newest offsets of a stream. AMQP has no request for them, so a short-lived consumer reads
//! one message.

use std::{sync::Arc, time::Duration};

use futures_util::{Stream, TryStreamExt as _};
use lapin::{Connection, types::AMQPValue};

use super::{classify, consume};
use crate::{BrokerError, ErrorKind, Record};

/// An empty stream sends nothing.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// A message that has not arrived after this time does not exist.
const MISSING_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct StreamEnds {
    pub(super) connection: Arc<Connection>,
    pub(super) queue: String,
}

impl StreamEnds {
    /// The first offset of the newest chunk: the messages that the message broker has written together. `None` if the
    /// stream seems empty.
    pub(super) async fn last_chunk(&self) -> Result<Option<u64>, BrokerError> {
        self.offset_at("last").await
    }

    /// Returns the offset, or the start of the newest chunk if the stream ends before that offset. RabbitMQ would
    /// otherwise skip all new messages up to it.
    pub(super) async fn within(&self, offset: u64) -> Result<u64, BrokerError> {
        let Some(before) = offset.checked_sub(1) else { return Ok(0) };
        let last_chunk = self.last_chunk().await?;
        let exists = last_chunk >= Some(before)
            || self.peek(AMQPValue::LongLongInt(before.cast_signed()), MISSING_AFTER).await? >= Some(before);
        // Silence does not prove that messages are lost, because the message broker may only be slow.
        let silent = || {
            BrokerError::new(ErrorKind::Unavailable, format!("the stream {:?} is empty or does not answer", self.queue))
        };
        if exists { Ok(offset) } else { last_chunk.ok_or_else(silent) }
    }

    async fn offset_at(&self, place: &str) -> Result<Option<u64>, BrokerError> {
        self.peek(AMQPValue::LongString(place.into()), MESSAGE_TIMEOUT).await
    }

    async fn peek(&self, place: AMQPValue, timeout: Duration) -> Result<Option<u64>, BrokerError> {
        let channel = self.connection.create_channel().await.map_err(classify)?;
        consume::peek(&channel, &self.queue, place, timeout).await
    }

    /// Sets [`Record::removed_before`]. Other programs can store their offsets in a stream, which also leaves gaps.
    pub(super) fn count_removed(
        self,
        records: impl Stream<Item = Result<Record, BrokerError>>,
        mut next: Option<u64>,
    ) -> impl Stream<Item = Result<Record, BrokerError>> {
        records.and_then(move |mut record| {
            let skipped_from = next.replace(record.offset + 1).filter(|expected| *expected < record.offset);
            let gap = skipped_from.map(|expected| (expected, self.clone()));
            async move {
                if let Some((expected, ends)) = gap {
                    let oldest = Box::pin(ends.offset_at("first")).await?.unwrap_or(record.offset);
                    record.removed_before = oldest.min(record.offset).saturating_sub(expected);
                }
                Ok(record)
            }
        })
    }
}
