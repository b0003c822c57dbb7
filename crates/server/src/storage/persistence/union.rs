//! Adds the rows of another store to this one, for an import and for a node that retires. Bars are united; of all other rows the newer one stays.

use std::{collections::BTreeMap, ops::RangeInclusive};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_market::{
    Symbol,
    bars::{Bar, BarPrice, TradeBar},
    unstable::ArchivedRow,
};
use tickwire_store::{Change, Committed, Entry, KeyRange, Store, StoreError, StoreStamp};

use super::bars::{is_newest_row, prefix};

/// Adds rows. Adding them once more changes nothing.
pub(crate) async fn add_rows(store: &dyn Store, rows: Vec<Entry>) -> Result<Committed, StoreError> {
    let mut union = RowUnion { store, vacant: vacant_keys(store, &rows).await?, rows: BTreeMap::new() };
    let mut others = Vec::new();
    for row in rows {
        if series_of(&row.key).is_none() {
            others.push(row);
        } else if is_newest_row(&row.key) {
            union.add_newest(row).await?;
        } else {
            union.add_archived(row).await?;
        }
    }
    let put = |Entry { key, stamp, value }| Change::Put { key, stamp, value };
    store.commit(others.into_iter().chain(union.rows.into_values()).map(put).collect()).await
}

/// The range of these keys, if the store has no row in it. An import into an empty store then needs no read for each row.
async fn vacant_keys(store: &dyn Store, rows: &[Entry]) -> Result<Option<RangeInclusive<Bytes>>, StoreError> {
    let keys = || rows.iter().map(|row| &row.key);
    let Some((first, last)) = keys().min().zip(keys().max()) else { return Ok(None) };
    let is_vacant = store.scan_range(key_range(first..=last)).try_next().await?.is_none();
    Ok(is_vacant.then(|| first.clone()..=last.clone()))
}

pub(super) fn key_range(keys: RangeInclusive<&Bytes>) -> KeyRange {
    let (first, last) = keys.into_inner();
    KeyRange { start: first.clone(), end: Some([last, &[0][..]].concat().into()) }
}

/// Rows of bars that are united with the stored ones, and not committed yet.
struct RowUnion<'a> {
    store: &'a dyn Store,
    vacant: Option<RangeInclusive<Bytes>>,
    rows: BTreeMap<Bytes, Entry>,
}

impl RowUnion<'_> {
    /// A symbol continues from one row with newest bars. The bars of the older row go to the rows that stay.
    async fn add_newest(&mut self, row: Entry) -> Result<(), StoreError> {
        let (newer, older) = match self.known(&row.key).await? {
            Some(known) if known.stamp > row.stamp => (known, Some(row)),
            known => (row, known),
        };
        for archived in older.filter(|older| older.value != newer.value).map(as_archived).unwrap_or_default() {
            self.add_archived(archived).await?;
        }
        self.rows.insert(newer.key.clone(), newer);
        Ok(())
    }

    async fn add_archived(&mut self, row: Entry) -> Result<(), StoreError> {
        let known = self.known(&row.key).await?.filter(|known| *known != row);
        let row = known.and_then(|known| unite(&known, &row)).unwrap_or(row);
        self.rows.insert(row.key.clone(), row);
        Ok(())
    }

    async fn known(&self, key: &Bytes) -> Result<Option<Entry>, StoreError> {
        if let Some(row) = self.rows.get(key) {
            return Ok(Some(row.clone()));
        }
        if self.vacant.as_ref().is_some_and(|vacant| vacant.contains(key)) {
            return Ok(None);
        }
        Ok(self.store.scan_range(key_range(key..=key)).try_concat().await?.pop())
    }
}

/// The series and the symbol of a row of bars.
pub(super) fn series_of(key: &[u8]) -> Option<(BarPrice, Symbol)> {
    [BarPrice::Mid, BarPrice::Trade].into_iter().find_map(|price| {
        let rest = std::str::from_utf8(key.strip_prefix(prefix(price))?).ok()?;
        Some((price, Symbol::new(rest.split_ascii_whitespace().next()?).ok()?))
    })
}

/// The bars of a row, in rows that stay.
pub(super) fn as_archived(row: Entry) -> Vec<Entry> {
    let Some((price, symbol)) = series_of(&row.key).filter(|_| is_newest_row(&row.key)) else { return vec![row] };
    let rows = match price {
        BarPrice::Mid => ArchivedRow::from_newest::<Bar>(&symbol, row.value),
        BarPrice::Trade => ArchivedRow::from_newest::<TradeBar>(&symbol, row.value),
    };
    rows.into_iter().map(|(key, row)| entry([prefix(price), key.as_bytes()].concat().into(), row)).collect()
}

fn unite(one: &Entry, other: &Entry) -> Option<Entry> {
    let bars = |row: &Entry| ArchivedRow { position: (row.stamp.clock, row.stamp.seq), value: row.value.clone() };
    let united = match series_of(&one.key)?.0 {
        BarPrice::Mid => bars(one).unite::<Bar>(&bars(other)),
        BarPrice::Trade => bars(one).unite::<TradeBar>(&bars(other)),
    };
    Some(entry(one.key.clone(), united?))
}

fn entry(key: Bytes, ArchivedRow { position: (clock, seq), value }: ArchivedRow) -> Entry {
    Entry { key, stamp: StoreStamp { clock, seq, ..StoreStamp::default() }, value }
}
