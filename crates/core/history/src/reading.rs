//! Reads the bars of a chart that the memory of their owner lacks.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream::BoxStream};
use tickwire_bars::{BarPrice, BarsAnswer, BarsQuery, CompactBars, Interval, row_bars, row_keys};
use tickwire_market::{Moment, Symbol};
use tickwire_store::{Entry, Store, StoreError};

use crate::keys::{key_range, newest_key};

/// A symbol with few quotes needs more rows for a chart than a busy one. A further read costs as much as so many rows.
const SPARE_ROWS: usize = 24;

/// Decoding more than this would hold up the other tasks of a thread, so it gets a thread of its own.
const QUICK_BYTES_MAX: usize = 16 << 10;

/// Bars of one interval from a store.
#[derive(Debug, Default)]
pub struct StoredHistory {
    /// The rows, for another node.
    pub rows: Vec<Bytes>,
    /// Their bars.
    pub bars: CompactBars,
    /// How many of the rows cannot be decoded.
    pub unreadable: usize,
}

/// The part of a query that the stores must answer, after the owner has answered from its memory.
#[must_use]
pub fn query_for_stores(query: BarsQuery, BarsAnswer { bars, oldest, .. }: &BarsAnswer) -> Option<BarsQuery> {
    let to = query.to.unwrap_or(i64::MAX);
    // A part of the oldest bar can be in a store.
    let end = oldest.map_or(to, |oldest| to.min(oldest.saturating_add(1)));
    let complete = bars.iter().filter(|bar| Some(bar.start) >= *oldest).count();

    let is_needed = complete < query.limit && query.from.unwrap_or(i64::MIN) < end;
    is_needed.then(|| BarsQuery { to: Some(end), limit: query.limit - complete + 1, ..query })
}

/// The newest bars of a query in one store, whether a node has loaded them or not.
pub async fn read_history(
    store: &dyn Store,
    price: BarPrice,
    symbol: &Symbol,
    query: BarsQuery,
    now: Moment,
) -> Result<StoredHistory, StoreError> {
    let BarsQuery { interval, from, to, limit } = query;
    let time = from.unwrap_or(i64::MIN)..to.unwrap_or(i64::MAX).min(now.plausible_until());
    if time.is_empty() {
        return Ok(StoredHistory::default());
    }

    // Every row has at least one bar. Only those of the newest row can be after the range.
    let expected_rows = (limit / row_bars(interval) + SPARE_ROWS).min(limit.saturating_add(1));
    let keys = key_range(price, &row_keys(symbol, interval, time.clone()));
    let (newest, archived) = store.read_and_scan_back(newest_key(price, symbol), keys, expected_rows).await?;
    let mut history = read_archived(archived, FoundRows::new(interval, time.clone(), limit)).await?;

    if let Some(row) = newest {
        let (bars, unreadable) = CompactBars::from_rows(interval, [row.value.clone()]);
        if bars.count_in(&time) + unreadable > 0 {
            history.unreadable += unreadable;
            history.rows.push(row.value);
            history.bars = CompactBars::unite(vec![history.bars, bars], time, limit);
        }
    }
    Ok(history)
}

/// Reads the rows that stay, from the newest one on, until they have enough bars.
async fn read_archived(
    mut chunks: BoxStream<'_, Result<Vec<Entry>, StoreError>>,
    mut found: FoundRows,
) -> Result<StoredHistory, StoreError> {
    let mut bytes = 0;
    while found.lacking() > 0
        && let Some(chunk) = chunks.try_next().await?
    {
        bytes += chunk.iter().map(|row| row.value.len()).sum::<usize>();
        found = decode(bytes, move || found.with_earlier(&chunk)).await?;
    }
    decode(bytes, move || found.into_history()).await
}

/// The bars in the rows of another node, and how many of these rows are unreadable.
pub(crate) async fn decode_rows(interval: Interval, rows: Vec<Bytes>) -> (CompactBars, usize) {
    let count = rows.len();
    let decoded = decode(rows.iter().map(Bytes::len).sum(), move || CompactBars::from_rows(interval, rows));
    decoded.await.unwrap_or_else(|_| (CompactBars::default(), count))
}

/// Runs work on rows of this size.
async fn decode<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Result<T, StoreError> {
    if bytes <= QUICK_BYTES_MAX {
        return Ok(work());
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| StoreError::Unavailable { place: "the runtime".to_owned(), reason: error.to_string() })
}

/// The rows of a query so far, and their bars. Both lists begin with the newest.
struct FoundRows {
    interval: Interval,
    time: Range<i64>,
    limit: usize,
    rows: Vec<Bytes>,
    parts: Vec<CompactBars>,
    /// The number of bars in `time`.
    bars: usize,
    unreadable: usize,
}

impl FoundRows {
    fn new(interval: Interval, time: Range<i64>, limit: usize) -> Self {
        Self { interval, time, limit, rows: Vec::new(), parts: Vec::new(), bars: 0, unreadable: 0 }
    }

    fn lacking(&self) -> usize {
        self.limit.saturating_sub(self.bars)
    }

    /// Adds as many rows as are needed.
    fn with_earlier(mut self, mut newest_first: &[Entry]) -> Self {
        while self.lacking() > 0 && !newest_first.is_empty() {
            let needed = self.lacking().div_ceil(row_bars(self.interval));
            let (rows, rest) = newest_first.split_at(needed.min(newest_first.len()));
            let rows = rows.iter().map(|row| row.value.clone());
            newest_first = rest;

            let (part, unreadable) = CompactBars::from_rows(self.interval, rows.clone().rev());
            self.bars += part.count_in(&self.time);
            self.unreadable += unreadable;
            self.parts.push(part);
            self.rows.extend(rows);
        }
        self
    }

    fn into_history(mut self) -> StoredHistory {
        self.rows.reverse();
        self.parts.reverse();
        let bars = CompactBars::unite(self.parts, self.time, self.limit);
        StoredHistory { rows: self.rows, bars, unreadable: self.unreadable }
    }
}
