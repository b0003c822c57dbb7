//! Model disks with rows of bars. They survive their nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tickwire_bars::{BarPrice, BarsQuery, Interval};
use tickwire_history::read_history;
use tickwire_market::{Moment, Symbol};
use tickwire_store::{Change, Committed, Entry, KeyRange, Status, Store, StoreError};

use crate::disks::Storage;

/// A crash in this time loses the commit.
const COMMIT_TIME: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct Disk {
    pub(super) rows: Mutex<BTreeMap<Bytes, Entry>>,
    /// How much longer than usual a commit takes.
    delay: Arc<Mutex<Duration>>,
}

impl Disk {
    fn apply(&self, change: Change) {
        let mut rows = self.rows.lock();
        let (Change::Put { key, stamp, .. } | Change::Delete { key, stamp }) = &change;
        if rows.get(key).is_none_or(|stored| stored.stamp <= *stamp) {
            match change {
                Change::Put { key, stamp, value } => rows.insert(key.clone(), Entry { key, stamp, value }),
                Change::Delete { key, .. } => rows.remove(&key),
            };
        }
    }
}

impl Store for Disk {
    fn scan_range(&self, KeyRange { start, end }: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let rows = self.rows.lock();
        let rows = rows.range(start..).take_while(|(key, _)| end.as_ref().is_none_or(|end| *key < end));
        stream::iter([Ok(rows.map(|(_, row)| row.clone()).collect())]).boxed()
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        async {
            let time = COMMIT_TIME + *self.delay.lock();
            tokio::time::sleep(time).await;
            changes.into_iter().for_each(|change| self.apply(change));
            Ok(Committed::default())
        }
        .boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        panic!("the rules for bars need no status")
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async { Ok(()) }.boxed()
    }
}

/// The disks of all nodes.
#[derive(Debug)]
pub(crate) struct BarDisks {
    /// `None`: the nodes build bars, and have no store.
    pub(super) storage: Option<Storage>,
    /// How many bars of each interval a node keeps of a symbol.
    pub(super) bars_in_memory: [usize; 7],
    delay: Arc<Mutex<Duration>>,
    pub(super) by_name: Mutex<BTreeMap<String, Arc<Disk>>>,
    /// The nodes that have lost their disks. The scenarios of `folders` check that their peers notice it.
    pub(super) lost: Mutex<BTreeSet<String>>,
}

impl BarDisks {
    pub(crate) fn new(storage: Option<Storage>, bars_in_memory: [usize; 7]) -> Self {
        Self { storage, bars_in_memory, delay: Arc::default(), by_name: Mutex::default(), lost: Mutex::default() }
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// The number of trades in the daily bars of the shared store.
    pub(crate) async fn saved_trades(&self, symbol: &Symbol) -> u64 {
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: 10 };
        let saved = read_history(&*self.of("shared"), BarPrice::Trade, symbol, query, Moment::now()).await;
        saved.unwrap().bars.iter().map(|day| day.count).sum()
    }

    pub(super) fn of(&self, node: &str) -> Arc<Disk> {
        let name = if self.storage == Some(Storage::Shared) { "shared" } else { node };
        let empty = || Arc::new(Disk { rows: Mutex::default(), delay: Arc::clone(&self.delay) });
        Arc::clone(self.by_name.lock().entry(name.to_owned()).or_insert_with(empty))
    }
}
