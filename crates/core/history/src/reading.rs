//! Reads the bars of a chart that the memory of their owner lacks.

use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::try_join};
use tickwire_market::{
    Moment, Symbol,
    bars::{BarPrice, BarsAnswer, BarsQuery, CompactBars, row_bars, row_keys, row_start},
};
use tickwire_store::{Store, StoreError};

use crate::keys::{key_range, newest_key};

/// Each further read covers this many times the time of the one before, because a symbol can have long pauses.
const GROWTH: i64 = 4;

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
    let newest = store.read_keys([newest_key(price, symbol)].into());
    let (newest, mut history) = try_join(newest, read_archived(store, price, symbol, query, now)).await?;

    let time = query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX).min(now.plausible_until());
    for row in newest.into_values().flatten() {
        let (bars, unreadable) = CompactBars::from_rows(query.interval, [row.value.clone()]);
        if bars.count_in(&time) + unreadable > 0 {
            history.unreadable += unreadable;
            history.rows.push(row.value);
            history.bars = CompactBars::unite(vec![history.bars, bars], time.clone(), query.limit);
        }
    }
    Ok(history)
}

async fn read_archived(
    store: &dyn Store,
    price: BarPrice,
    symbol: &Symbol,
    query: BarsQuery,
    now: Moment,
) -> Result<StoredHistory, StoreError> {
    let BarsQuery { interval, from, to, limit } = query;
    let first = from.unwrap_or(i64::MIN);
    let last = to.unwrap_or(i64::MAX).min(now.plausible_until());
    let mut span = interval.micros().saturating_mul(i64::try_from(limit).unwrap_or(i64::MAX));
    let (mut parts, mut bars, mut end) = (Vec::new(), 0, last);
    while bars < limit && first < end {
        let from = end.min(now.unix_us).saturating_sub(span);
        // Few quotes are older than 1970, so one read is enough for them.
        let start = if from <= 0 { first } else { row_start(interval, from).max(first) };
        let part = read_rows(
            store,
            price,
            symbol,
            BarsQuery { from: Some(start), to: Some(end), interval, limit: limit - bars },
        );
        let part = part.await?;
        bars += part.bars.len();
        parts.push(part);
        (end, span) = (start, span.saturating_mul(GROWTH));
    }
    if parts.len() == 1 {
        // Uniting would read all bars once more.
        return Ok(parts.remove(0));
    }
    let unreadable = parts.iter().map(|part| part.unreadable).sum();
    let (mut rows, mut lists) = (Vec::new(), Vec::new());
    for part in parts.into_iter().rev() {
        rows.extend(part.rows);
        lists.push(part.bars);
    }
    Ok(StoredHistory { rows, bars: CompactBars::unite(lists, first..last, limit), unreadable })
}

/// Reads the newest rows of a range that have `limit` bars.
async fn read_rows(
    store: &dyn Store,
    price: BarPrice,
    symbol: &Symbol,
    query: BarsQuery,
) -> Result<StoredHistory, StoreError> {
    let BarsQuery { interval, from, to, limit } = query;
    let time = from.unwrap_or(i64::MIN)..to.unwrap_or(i64::MAX);
    let mut chunks = store.scan_range(key_range(price, &row_keys(symbol, interval, time.clone())));
    let mut rows = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        rows.extend(chunk.into_iter().map(|row| row.value));
        // Every row has at least one bar. Only those of the last row can be after the range.
        rows.drain(..rows.len().saturating_sub(limit.saturating_add(1)));
    }
    let decode = move || {
        let (mut lists, mut bars, mut first) = (Vec::new(), 0, rows.len());
        let mut unreadable = 0;
        while first > 0 && bars < limit {
            let next = first.saturating_sub((limit - bars).div_ceil(row_bars(interval)));
            let (part, left_out) = CompactBars::from_rows(interval, rows[next..first].iter().cloned());
            unreadable += left_out;
            bars += part.count_in(&time);
            lists.push(part);
            first = next;
        }
        lists.reverse();
        StoredHistory { rows: rows.split_off(first), bars: CompactBars::unite(lists, time, limit), unreadable }
    };
    // A panic was logged by its hook.
    Ok(tokio::task::spawn_blocking(decode).await.unwrap_or_default())
}
