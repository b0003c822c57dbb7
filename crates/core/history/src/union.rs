//! The one rule for writing bars: they are added to the stored ones, and adding them again changes nothing.
//!
//! It holds for the saves of a node, for an import, and for the rows of a node that retires. A row that stays is united
//! with its stored version. A row with newest bars is replaced, but bars that only it may have go to rows that stay.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tickwire_bars::{ArchivedRow, Bar, BarPrice, HistoryMutation, SavedBars, TradeBar, UnsavedBars};
use tickwire_faults::mutated;
use tickwire_store::{Change, Committed, Entry, Store, StoreError, StoreStamp};

use crate::keys::{full_key, is_newest_row, series_of};

/// Unsaved bars, as [`save_changes`] takes them.
#[derive(Debug, Default)]
pub struct BarChanges {
    /// The new rows.
    pub changes: Vec<Change>,
    /// The keys of the rows whose stored bars they may lack.
    pub unread: BTreeSet<Bytes>,
    /// The places of the archived rows of trades among the changes.
    archived: BTreeMap<Bytes, usize>,
}

impl BarChanges {
    /// Adds the rows of a series.
    pub fn add(&mut self, price: BarPrice, unsaved: UnsavedBars) {
        self.unread.extend(unsaved.unread_rows().iter().map(|key| full_key(price, key)));

        for SavedBars { key, position, value } in unsaved.encode() {
            let key = full_key(price, &key);
            match value {
                Some(value) => self.add_row(price, entry(key, ArchivedRow { position, value })),
                None => self.changes.push(Change::Delete { key, stamp: StoreStamp::MAX }),
            }
        }
    }

    /// A correction saves single bars of a row, so two versions of that row are united here already.
    fn add_row(&mut self, price: BarPrice, row: Entry) {
        if price == BarPrice::Mid || is_newest_row(&row.key) {
            return self.changes.push(put(row));
        }

        let place = *self.archived.entry(row.key.clone()).or_insert(self.changes.len());
        match self.changes.get(place).cloned() {
            Some(Change::Put { key, stamp, value }) => {
                self.changes[place] = put(unite(&Entry { key, stamp, value }, &row, Origin::Owner).unwrap_or(row));
            }
            _ => self.changes.push(put(row)),
        }
    }
}

/// Where the rows come from that are added to stored ones.
#[derive(Debug, Clone, Copy)]
enum Origin {
    Owner,
    /// Their bars can be earlier or later than the stored ones.
    OtherStore,
}

/// Adds the rows of another store. Of all rows without bars, the newer one stays.
pub async fn add_rows(store: &dyn Store, rows: Vec<Entry>) -> Result<Committed, StoreError> {
    let (bars, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| series_of(&row.key).is_some());
    let (newest, mut archived): (Vec<_>, Vec<_>) = bars.into_iter().partition(|row| is_newest_row(&row.key));

    // A symbol continues from one row with newest bars.
    let mut stored = StoredRows::read(store, keys_of(&newest)).await?;
    for row in newest {
        stored.add(row, |known, row| {
            let (newer, older) = if known.stamp > row.stamp { (known, row) } else { (row, known) };
            if older.value != newer.value {
                archived.extend(as_archived(older));
            }
            newer
        });
    }

    let changes = others.into_iter().chain(stored.take_rows()).map(put).collect();
    let mut committed = commit_with(store, changes, archived, Origin::OtherStore).await?;
    committed.unsaved.append(&mut stored.unread);
    Ok(committed)
}

/// Commits the changes of this node. `unread` has the keys of the rows whose stored bars they may lack.
pub async fn save_changes(
    store: &dyn Store,
    changes: Vec<Change>,
    unread: BTreeSet<Bytes>,
) -> Result<Committed, StoreError> {
    if unread.is_empty() || mutated(HistoryMutation::UnreadRowReplaced) {
        return store.commit(changes).await;
    }
    let mut waiting = archive_newest(store, unread.iter().filter(|key| is_newest_row(key)).cloned().collect()).await?;

    let mut archived = Vec::new();
    let mut others = Vec::new();
    for change in changes {
        match change {
            Change::Put { key, .. } | Change::Delete { key, .. } if waiting.contains(&key) => {}
            Change::Put { key, stamp, value } if unread.contains(&key) && !is_newest_row(&key) => {
                archived.push(Entry { key, stamp, value });
            }
            change => others.push(change),
        }
    }

    let mut committed = commit_with(store, others, archived, Origin::Owner).await?;
    committed.unsaved.append(&mut waiting);
    Ok(committed)
}

/// Copies stored newest bars to the rows that stay. Returns the keys that must wait, because a database is absent.
async fn archive_newest(store: &dyn Store, keys: BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, StoreError> {
    let mut stored = StoredRows::read(store, keys).await?;
    let newest = stored.take_rows();
    let mut keys = keys_of(&newest);

    let archived = newest.into_iter().flat_map(as_archived).collect();
    if !commit_with(store, Vec::new(), archived, Origin::OtherStore).await?.unsaved.is_empty() {
        stored.unread.append(&mut keys);
    }
    Ok(stored.unread)
}

/// Unites rows that stay with their stored versions, and commits them together with other changes.
async fn commit_with(
    store: &dyn Store,
    mut changes: Vec<Change>,
    archived: Vec<Entry>,
    origin: Origin,
) -> Result<Committed, StoreError> {
    let mut stored = StoredRows::read(store, keys_of(&archived)).await?;
    for row in archived {
        stored.add(row, |known, row| if known == row { row } else { unite(&known, &row, origin).unwrap_or(row) });
    }
    changes.extend(stored.take_rows().into_iter().map(put));

    let mut committed = if changes.is_empty() { Committed::default() } else { store.commit(changes).await? };
    committed.unsaved.append(&mut stored.unread);
    Ok(committed)
}

/// Stored rows, with what has been added to them.
#[derive(Debug, Default)]
struct StoredRows {
    rows: BTreeMap<Bytes, Option<Entry>>,
    /// The keys in an absent database. Nothing is added to them.
    unread: BTreeSet<Bytes>,
}

impl StoredRows {
    async fn read(store: &dyn Store, mut keys: BTreeSet<Bytes>) -> Result<Self, StoreError> {
        if keys.is_empty() {
            return Ok(Self::default());
        }
        let rows = store.read_keys(keys.clone()).await?;
        keys.retain(|key| !rows.contains_key(key));
        Ok(Self { rows, unread: keys })
    }

    fn add(&mut self, row: Entry, combine: impl FnOnce(Entry, Entry) -> Entry) {
        let Some(place) = self.rows.get_mut(&row.key) else { return };
        *place = Some(match place.take() {
            Some(known) => combine(known, row),
            None => row,
        });
    }

    fn take_rows(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.rows).into_values().flatten().collect()
    }
}

fn keys_of(rows: &[Entry]) -> BTreeSet<Bytes> {
    rows.iter().map(|row| row.key.clone()).collect()
}

fn put(Entry { key, stamp, value }: Entry) -> Change {
    Change::Put { key, stamp, value }
}

/// The bars of a row, in rows that stay.
#[must_use]
pub fn as_archived(row: Entry) -> Vec<Entry> {
    let Some((price, symbol)) = series_of(&row.key).filter(|_| is_newest_row(&row.key)) else { return vec![row] };
    let rows = match price {
        BarPrice::Mid => ArchivedRow::from_newest::<Bar>(&symbol, row.value),
        BarPrice::Trade => ArchivedRow::from_newest::<TradeBar>(&symbol, row.value),
    };
    rows.into_iter().map(|(key, row)| entry(full_key(price, &key), row)).collect()
}

fn unite(stored: &Entry, added: &Entry, origin: Origin) -> Option<Entry> {
    let bars = |row: &Entry| ArchivedRow { position: (row.stamp.clock, row.stamp.seq), value: row.value.clone() };
    let united = match (series_of(&stored.key)?.0, origin) {
        (BarPrice::Mid, Origin::Owner) => bars(stored).continued_by(&bars(added)),
        (BarPrice::Mid, Origin::OtherStore) => bars(stored).unite::<Bar>(&bars(added)),
        (BarPrice::Trade, _) => bars(stored).unite::<TradeBar>(&bars(added)),
    };
    Some(entry(stored.key.clone(), united?))
}

fn entry(key: Bytes, ArchivedRow { position: (clock, seq), value }: ArchivedRow) -> Entry {
    Entry { key, stamp: StoreStamp { clock, seq, ..StoreStamp::default() }, value }
}
