//! Removes old bars from a store, whichever node owns their symbol.
//!
//! The age of a bar counts the days with quotes after it, so a wrong clock cannot make all bars too old at once. When
//! the cluster has dropped a quiet symbol, the time since then counts as well.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_market::{
    Symbol,
    bars::{Bar, BarAges, BarPrice, CompactBars, Interval, TradeBar, expired_row_keys},
    unstable::without_expired,
};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use crate::keys::{key_range, newest_key, newest_prefix, prefix, quiet_key, series_of};

/// A trading day ends at most this long after the start of its date, and so do the rows of its short bars.
const DAY_MAX_US: i64 = 2 * Interval::Day.micros();

/// Where to look for the symbols of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// In the rows with the newest bars, which is quick.
    NewestRows,
    /// In all rows. This also finds the bars of retired nodes, and those of symbols that moved under 0.6.0.
    AllRows,
}

/// What the whole cluster knows about a series.
#[derive(Debug)]
pub struct Lifetime {
    /// Its daily bars.
    pub days: CompactBars,
    /// The end of the newest second in the memory of its owner.
    pub end: Option<i64>,
    /// The current time, if no node owns the symbol any more.
    pub unowned_at: Option<i64>,
}

/// The symbols with bars of a series in a store.
pub async fn saved_symbols(store: &dyn Store, price: BarPrice, search: Search) -> Result<BTreeSet<Symbol>, StoreError> {
    let mut pages = store.scan(if search == Search::AllRows { prefix(price) } else { newest_prefix(price) });
    let mut symbols = BTreeSet::new();
    while let Some(page) = pages.try_next().await? {
        symbols.extend(page.iter().filter_map(|row| series_of(&row.key)).map(|(_, symbol)| symbol));
    }
    Ok(symbols)
}

/// Removes the bars of a series that are older than the age of their interval.
pub async fn expire(
    store: &dyn Store,
    price: BarPrice,
    symbol: &Symbol,
    lifetime: &Lifetime,
    ages: &BarAges,
) -> Result<(), StoreError> {
    let Some(last_day) = lifetime.days.iter().next_back().map(|day| day.start) else { return Ok(()) };
    let quiet = quiet_time(store, quiet_key(price, symbol), last_day, lifetime.unowned_at).await?;

    let ages = ages.map(|age| Some(age?.saturating_sub(quiet)));
    let mut before = lifetime.days.expired_in_days(lifetime.end.unwrap_or(last_day), &ages);
    for (before, _) in before.iter_mut().zip(ages).filter(|(_, age)| !quiet.is_zero() && *age == Some(Duration::ZERO)) {
        *before = Some(last_day.saturating_add(DAY_MAX_US));
    }

    for (interval, time) in Interval::ALL.into_iter().zip(before) {
        let Some(time) = time else { continue };
        let mut pages = store.scan_range(key_range(price, &expired_row_keys(symbol, interval, time)));
        while let Some(rows) = pages.try_next().await? {
            store
                .commit(rows.into_iter().map(|Entry { key, stamp, .. }| Change::Delete { key, stamp }).collect())
                .await?;
        }
    }

    // Only an owner replaces this row. A save in between has a later stamp, and stays.
    let Some(Entry { key, stamp, value }) = read(store, newest_key(price, symbol)).await? else { return Ok(()) };
    let shorter = match price {
        BarPrice::Mid => without_expired::<Bar>(value, &before),
        BarPrice::Trade => without_expired::<TradeBar>(value, &before),
    };
    if let Some(value) = shorter {
        store.commit(vec![Change::Put { key, stamp, value }]).await?;
    }
    Ok(())
}

/// For how long a series has had no owner. The stamp of a row records when that began, and after which day.
async fn quiet_time(
    store: &dyn Store,
    key: Bytes,
    last_day: i64,
    unowned_at: Option<i64>,
) -> Result<Duration, StoreError> {
    let noted = read(store, key.clone()).await?.map(|row| row.stamp);
    let seq = last_day.unsigned_abs();

    let change = match (noted, unowned_at.map(i64::unsigned_abs)) {
        (None, None) => return Ok(Duration::ZERO),
        (Some(noted), Some(now)) if noted.seq == seq => {
            return Ok(Duration::from_micros(now.saturating_sub(noted.clock)));
        }
        (_, Some(clock)) => {
            Change::Put { key, stamp: StoreStamp { clock, seq, ..StoreStamp::default() }, value: Bytes::new() }
        }
        (Some(stamp), None) => Change::Delete { key, stamp },
    };
    store.commit(vec![change]).await?;
    Ok(Duration::ZERO)
}

async fn read(store: &dyn Store, key: Bytes) -> Result<Option<Entry>, StoreError> {
    Ok(store.read_keys([key].into()).await?.into_values().flatten().next())
}
