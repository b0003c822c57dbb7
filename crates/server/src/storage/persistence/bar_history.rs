//! Reads and removes bars that are only in the store.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_market::{
    Moment, Symbol,
    bars::{
        BarPrice, BarsQuery, CompactBars, Interval, SeriesBar, expired_before, expired_row_keys, row_bars, row_keys,
        row_start,
    },
};
use tickwire_store::{Change, Entry, KeyRange, Store, StoreError, StoreStamp};

use super::{
    BarRows, SAVE_INTERVAL,
    bars::{newest_prefix, prefix},
    free_space::compact_if_mostly_free,
};
use crate::storage::persistence::Persistence;

/// Each further read covers this many times the time of the one before, because the bars of a symbol can have long gaps.
const GROWTH: i64 = 4;

/// How long a client waits for a store. The store itself waits longer for its database.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How often old bars are removed.
const REMOVAL_INTERVAL: Duration = Duration::from_hours(1);

/// Bars of one interval from the store.
#[derive(Debug, Default)]
pub(crate) struct StoredHistory {
    /// The rows with the bars, in the order of time.
    pub(crate) rows: Vec<Bytes>,
    pub(crate) bars: CompactBars,
}

impl<B: SeriesBar> BarRows<B> {
    /// Removes old bars from time to time, and gives their space back.
    pub(super) async fn remove_old_bars(&self, store: &dyn Store) {
        // A compaction would hold up the loading of everything else. This cannot fail, because `self` owns the sender.
        let _ = self.is_store_loaded.subscribe().wait_for(|is_loaded| *is_loaded).await;
        loop {
            if let Err(error) = self.remove_bars_once(store).await {
                tracing::warn!(%error, "old bars could not be removed; trying again later");
            } else if !self.is_shared
                // One compaction serves both series.
                && B::PRICE == BarPrice::Mid
                && let Err(error) = compact_if_mostly_free(store).await
            {
                tracing::warn!(%error, "the store could not be compacted; trying again later");
            }
            tokio::time::sleep(REMOVAL_INTERVAL).await;
        }
    }

    /// Removes the bars that are older than the age of their interval. In a cluster, each node does this for its own symbols.
    async fn remove_bars_once(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut newest = store.scan(newest_prefix(B::PRICE));
        while let Some(chunk) = newest.try_next().await? {
            for Entry { key, value, .. } in chunk {
                let Ok(symbol) = Symbol::new(String::from_utf8_lossy(&key[newest_prefix(B::PRICE).len()..]).trim_end())
                else {
                    continue;
                };
                if self.market.owner_elsewhere(&symbol).is_none() {
                    self.remove_bars_of(store, &symbol, value).await?;
                }
            }
        }
        Ok(())
    }

    async fn remove_bars_of(&self, store: &dyn Store, symbol: &Symbol, newest: Bytes) -> Result<(), StoreError> {
        let days = store
            .scan_range(key_range(B::PRICE, &row_keys(symbol, Interval::Day, i64::MIN..i64::MAX)))
            .try_concat()
            .await?;
        let days = days.into_iter().map(|row| row.value).collect();
        for (interval, time) in Interval::ALL.into_iter().zip(expired_before(newest, days, &self.ages)) {
            let Some(time) = time else { continue };
            let mut rows = store.scan_range(key_range(B::PRICE, &expired_row_keys(symbol, interval, time)));
            while let Some(rows) = rows.try_next().await? {
                let delete = |row: Entry| Change::Delete { key: row.key, stamp: StoreStamp::MAX };
                store.commit(rows.into_iter().map(delete).collect()).await?;
            }
        }
        Ok(())
    }

    /// The newest bars of a query that this node finds in its store. There can be more than the query asks for. `None` if the store does not work.
    pub(crate) async fn read_history(&self, symbol: &Symbol, query: BarsQuery) -> Option<StoredHistory> {
        let store = self.store.borrow().clone()?;
        let reading = read_history(&*store, B::PRICE, symbol, query, Moment::now());
        let Ok(history) = tokio::time::timeout(READ_TIMEOUT, reading).await else {
            tracing::warn!(%symbol, timeout = ?READ_TIMEOUT, "the history of a symbol is not read in time");
            return None;
        };
        history.inspect_err(|error| tracing::warn!(%symbol, %error, "the history of a symbol cannot be read")).ok()
    }
}

async fn read_history(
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
    let (mut rows, mut lists) = (Vec::new(), Vec::new());
    for part in parts.into_iter().rev() {
        rows.extend(part.rows);
        lists.push(part.bars);
    }
    Ok(StoredHistory { rows, bars: CompactBars::unite(lists, first..last, limit) })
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
        while first > 0 && bars < limit {
            let next = first.saturating_sub((limit - bars).div_ceil(row_bars(interval)));
            let part = decode_rows(interval, rows[next..first].iter().cloned());
            bars += part.count_in(&time);
            lists.push(part);
            first = next;
        }
        lists.reverse();
        StoredHistory { rows: rows.split_off(first), bars: CompactBars::unite(lists, time, limit) }
    };
    // A panic was logged by its hook.
    Ok(tokio::task::spawn_blocking(decode).await.unwrap_or_default())
}

/// The bars in rows of the store. Unreadable rows are left out.
pub(crate) fn decode_rows(interval: Interval, rows: impl IntoIterator<Item = Bytes>) -> CompactBars {
    let (bars, unreadable) = CompactBars::from_rows(interval, rows);
    if unreadable > 0 {
        tracing::warn!(unreadable, "rows with bars are unreadable");
    }
    bars
}

pub(super) fn key_range(price: BarPrice, keys: &Range<String>) -> KeyRange {
    let key = |key: &str| [prefix(price), key.as_bytes()].concat().into();
    KeyRange { start: key(&keys.start), end: Some(key(&keys.end)) }
}

impl Persistence {
    /// Resolves when no rows of a query wait for the store. Their bars may have left the memory already.
    pub(crate) async fn bars_saved(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) {
        let keys = row_keys(symbol, query.interval, query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX));
        let key = |key: &str| Bytes::from([prefix(price), key.as_bytes()].concat());
        while self.state.lock().rows.iter().any(|rows| rows.has_any(key(&keys.start)..key(&keys.end))) {
            tokio::time::sleep(SAVE_INTERVAL / 10).await;
        }
    }
}
