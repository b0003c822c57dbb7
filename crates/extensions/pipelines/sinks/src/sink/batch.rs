//! A batch of encoded rows, and the sources that fill it.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use tickwire_market::Symbol;

use super::{Format, failure::Failure, format::Row};
use crate::log::LogId;

/// A batch ends when it has this size, 3.5 MiB. With its index, the blocks of the log and the allocator's reserve, a
/// sink then takes less than 16 MiB.
pub(super) const BATCH_BYTES: usize = 7 << 19;

/// A batch that grows beyond this size gets its whole buffer at once. Repeated doubling would leave as much memory
/// behind in the allocator, while unused pages cost nothing.
const SMALL_BYTES: usize = 256 << 10;
const BUFFER_BYTES: usize = 4 << 20;

/// Produces the rows of a sink. Both methods may block.
pub(super) trait RowSource: Send {
    /// Returns the next rows.
    fn read(&mut self) -> Result<Batch, Failure>;

    /// Notes that the first rows of the last batch are done. A later batch repeats the others.
    fn confirm(&mut self, batch: &Batch, rows: usize);

    /// Takes a confirmed batch to reuse its buffers. The allocator returns memory late, so new buffers for each batch
    /// of a backlog would take several times their size.
    fn recycle(&mut self, _batch: Batch) {}
}

/// The identity of a row.
#[derive(Debug, Clone)]
pub(super) struct RowKey {
    pub(super) symbol: Symbol,
    /// Makes the position unique among all nodes and their starts.
    pub(super) run: LogId,
    /// Rises with each row of a source.
    pub(super) position: u64,
}

/// Collects rows.
#[derive(Debug, Default)]
pub(super) struct BatchBuilder {
    bytes: Vec<u8>,
    /// Each row with its end in `bytes`.
    rows: Vec<(RowKey, usize)>,
}

impl BatchBuilder {
    pub(super) fn push(&mut self, format: &Format, key: RowKey, row: &impl Row) {
        if self.bytes.len() >= SMALL_BYTES {
            self.bytes.reserve(BUFFER_BYTES.saturating_sub(self.bytes.len()));
        }
        format.append(row, &mut self.bytes);
        self.rows.push((key, self.bytes.len()));
    }

    pub(super) fn rows(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn finish(self, sink: Arc<str>, has_more: bool) -> Batch {
        Batch { sink, bytes: self.bytes.into(), rows: self.rows, has_more }
    }
}

/// Rows in the order in which they are sent.
#[derive(Debug)]
pub(super) struct Batch {
    sink: Arc<str>,
    bytes: Bytes,
    rows: Vec<(RowKey, usize)>,
    /// Whether the source has further rows now.
    pub(super) has_more: bool,
}

impl Batch {
    pub(super) fn rows(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn key(&self, row: usize) -> &RowKey {
        &self.rows[row].0
    }

    /// The body of a request with at least one row.
    pub(super) fn body(&self, rows: Range<usize>) -> Bytes {
        let start = rows.start.checked_sub(1).map_or(0, |before| self.rows[before].1);
        self.bytes.slice(start..self.rows[rows.end - 1].1)
    }

    /// A builder that begins with the rows from this one on.
    pub(super) fn rest(&self, first: usize) -> BatchBuilder {
        let bytes = self.body(first..self.rows()).to_vec();
        let skipped = self.bytes.len() - bytes.len();
        BatchBuilder { bytes, rows: self.rows[first..].iter().map(|(key, end)| (key.clone(), end - skipped)).collect() }
    }

    /// An empty builder that reuses the buffers of this batch, unless a request still holds them.
    pub(super) fn into_empty_builder(mut self) -> BatchBuilder {
        let mut bytes = self.bytes.try_into_mut().map(Vec::from).unwrap_or_default();
        bytes.clear();
        self.rows.clear();
        BatchBuilder { bytes, rows: self.rows }
    }

    /// One row as a message to a message broker.
    pub(super) fn message(&self, format: &Format, row: usize) -> Bytes {
        let framed = self.body(row..row + 1);
        framed.slice_ref(format.message(&framed))
    }

    /// The id by which a receiver recognises a duplicate row.
    pub(super) fn row_id(&self, row: usize) -> String {
        let RowKey { run, position, .. } = self.key(row);
        format!("{run}-{}-{position}", self.sink)
    }

    /// The token by which a receiver recognises a repeated request. It includes the number of rows, because a reload
    /// can select other symbols from the same positions.
    pub(super) fn token(&self, rows: Range<usize>) -> String {
        let last = self.key(rows.end - 1);
        format!("{}-{}-{}-{}-{}", last.run, self.sink, self.key(rows.start).position, last.position, rows.len())
    }
}
