//! Removes old bars from a store, whichever node owns their symbol.
//!
//! The age of a bar counts the days with quotes after it, so a wrong clock cannot make all bars too old at once. When
//! the cluster has dropped a quiet symbol, the time since then counts as well.

use std::{
    collections::{BTreeSet, HashSet},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_bars::{Bar, BarAges, BarPrice, CompactBars, Interval, TradeBar, expired_row_keys, without_expired};
use tickwire_market::Symbol;
use tickwire_store::{Change, Entry, KeyRange, Store, StoreError, StoreStamp};

use crate::keys::{is_newest_row, key_range, newest_key, newest_prefix, prefix, quiet_key, series_of};

/// A trading day ends at most this long after the start of its date, and so do the rows of its short bars.
const DAY_MAX_US: i64 = 2 * Interval::Day.micros();

/// A commit waits for the disk, so it removes the rows of many symbols, up to so many.
const REMOVALS_PER_COMMIT: usize = 2_000;

/// For each interval, the time before which its bars have expired.
type Deadlines = [Option<i64>; Interval::ALL.len()];

/// Where to look for the symbols of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// In those rows with the newest bars that have changed since the last search. Only their series take more space.
    ChangedRows,
    /// In all rows with the newest bars.
    NewestRows,
    /// In all rows. This also finds the bars of retired nodes, and those of symbols that moved under 0.6.0.
    AllRows,
}

/// What the whole cluster knows about a series.
#[derive(Debug)]
pub struct Lifetime {
    /// Its symbol.
    pub symbol: Symbol,
    /// Its daily bars.
    pub days: CompactBars,
    /// The end of the newest second in the memory of its owner.
    pub end: Option<i64>,
    /// The current time, if no node owns the symbol any more.
    pub unowned_at: Option<i64>,
}

/// Finds the symbols with bars of one series in a store, again and again.
#[derive(Debug)]
pub struct SavedSymbols {
    price: BarPrice,
    hasher: RandomState,
    /// The hash of the key and the stamp of each row with newest bars, at the last search.
    versions: HashSet<u64>,
}

impl SavedSymbols {
    /// For the first search, all rows have changed.
    #[must_use]
    pub fn new(price: BarPrice) -> Self {
        Self { price, hasher: RandomState::new(), versions: HashSet::new() }
    }

    /// The symbols in the order of their names.
    pub async fn search(&mut self, store: &dyn Store, search: Search) -> Result<BTreeSet<Symbol>, StoreError> {
        let known = std::mem::take(&mut self.versions);
        let mut pages =
            store.scan(if search == Search::AllRows { prefix(self.price) } else { newest_prefix(self.price) });

        let mut symbols = BTreeSet::new();
        while let Some(page) = pages.try_next().await? {
            for Entry { key, stamp, .. } in page {
                let version = self.hasher.hash_one((&key, stamp));
                if is_newest_row(&key) {
                    self.versions.insert(version);
                }
                if search != Search::ChangedRows || !known.contains(&version) {
                    symbols.extend(series_of(&key).map(|(_, symbol)| symbol));
                }
            }
        }
        Ok(symbols)
    }
}

/// Removes the bars of some series that are older than the age of their interval. It writes no row of a symbol that
/// `is_deleted` in the meantime.
pub async fn expire(
    store: &dyn Store,
    price: BarPrice,
    series: &[Lifetime],
    ages: &BarAges,
    is_deleted: impl Fn(&Symbol) -> bool,
) -> Result<(), StoreError> {
    let keys = series.iter().flat_map(|it| [quiet_key(price, &it.symbol), newest_key(price, &it.symbol)]);
    let mut rows = store.read_keys(keys.collect()).await?;

    let mut expired = Vec::new();
    let mut rewritten = Vec::new();
    for lifetime @ Lifetime { symbol, .. } in series {
        let Some(last_day) = lifetime.days.iter().next_back().map(|day| day.start) else { continue };
        let key = quiet_key(price, symbol);
        let noted = rows.remove(&key).flatten().map(|row| row.stamp);
        let (quiet, note) = quiet_time(key, noted, last_day, lifetime.unowned_at);

        let deadlines = lifetime.deadlines(last_day, quiet, ages);
        let keys = |(interval, deadline): (Interval, Option<i64>)| Some(expired_row_keys(symbol, interval, deadline?));
        expired.extend(Interval::ALL.into_iter().zip(deadlines).filter_map(keys).map(|keys| key_range(price, &keys)));

        let newest = rows.remove(&newest_key(price, symbol)).flatten();
        let shorter = newest.and_then(|row| shorten_newest(price, row, &deadlines));
        rewritten.extend(note.into_iter().chain(shorter).map(|change| (symbol, change)));
    }

    let mut changes = remove_most(store, expired).await?;
    changes.extend(rewritten.into_iter().filter(|(symbol, _)| !is_deleted(symbol)).map(|(_, change)| change));
    if !changes.is_empty() {
        store.commit(changes).await?;
    }
    Ok(())
}

impl Lifetime {
    fn deadlines(&self, last_day: i64, quiet: Duration, ages: &BarAges) -> Deadlines {
        let ages = ages.map(|age| Some(age?.saturating_sub(quiet)));
        let mut deadlines = self.days.expired_in_days(self.end.unwrap_or(last_day), &ages);

        for (deadline, age) in deadlines.iter_mut().zip(ages) {
            if !quiet.is_zero() && age == Some(Duration::ZERO) {
                *deadline = Some(last_day.saturating_add(DAY_MAX_US));
            }
        }
        deadlines
    }
}

/// Removes the rows of some ranges. Returns the last removals, which are too few for a commit of their own.
async fn remove_most(store: &dyn Store, mut ranges: Vec<KeyRange>) -> Result<Vec<Change>, StoreError> {
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    let removal = |Entry { key, stamp, .. }| Change::Delete { key, stamp };

    loop {
        let rows = store.read_ranges(ranges.clone(), REMOVALS_PER_COMMIT).await?;
        let Some(last) = rows.get(REMOVALS_PER_COMMIT - 1) else { return Ok(rows.into_iter().map(removal).collect()) };

        // A row that has changed in the meantime stays, and must not be read again.
        ranges.drain(..ranges.partition_point(|range| range.start <= last.key).saturating_sub(1));
        ranges[0].start = [&last.key[..], &[0]].concat().into();
        store.commit(rows.into_iter().map(removal).collect()).await?;
    }
}

/// Only an owner replaces the row with the newest bars. A save in between has a later stamp, and stays.
fn shorten_newest(price: BarPrice, Entry { key, stamp, value }: Entry, deadlines: &Deadlines) -> Option<Change> {
    let value = match price {
        BarPrice::Mid => without_expired::<Bar>(value, deadlines)?,
        BarPrice::Trade => without_expired::<TradeBar>(value, deadlines)?,
    };
    Some(Change::Put { key, stamp, value })
}

/// For how long a series has had no owner, and the change of the row that records this. Its stamp says when that
/// began, and after which day.
fn quiet_time(
    key: Bytes,
    noted: Option<StoreStamp>,
    last_day: i64,
    unowned_at: Option<i64>,
) -> (Duration, Option<Change>) {
    let seq = last_day.unsigned_abs();
    match (noted, unowned_at.map(i64::unsigned_abs)) {
        (Some(noted), Some(now)) if noted.seq == seq => (Duration::from_micros(now.saturating_sub(noted.clock)), None),
        (_, Some(clock)) => {
            let stamp = StoreStamp { clock, seq, ..StoreStamp::default() };
            (Duration::ZERO, Some(Change::Put { key, stamp, value: Bytes::new() }))
        }
        (noted, None) => (Duration::ZERO, noted.map(|stamp| Change::Delete { key, stamp })),
    }
}
