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
use tickwire_store::{Change, Committed, Entry, KeyRange, Status, Store, StoreError};

use crate::disks::Storage;

/// A crash in this time loses the commit.
const COMMIT_TIME: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Disk(pub(super) Mutex<BTreeMap<Bytes, Entry>>);

impl Disk {
    fn apply(&self, change: Change) {
        let mut rows = self.0.lock();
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
        let rows = self.0.lock();
        let rows = rows.range(start..).take_while(|(key, _)| end.as_ref().is_none_or(|end| *key < end));
        stream::iter([Ok(rows.map(|(_, row)| row.clone()).collect())]).boxed()
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        async {
            tokio::time::sleep(COMMIT_TIME).await;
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
    pub(super) storage: Storage,
    pub(super) by_name: Mutex<BTreeMap<String, Arc<Disk>>>,
    /// The nodes that have lost their disks. The scenarios of `folders` check that their peers notice it.
    pub(super) lost: Mutex<BTreeSet<String>>,
}

impl BarDisks {
    pub(super) fn new(storage: Storage) -> Self {
        Self { storage, by_name: Mutex::default(), lost: Mutex::default() }
    }

    pub(super) fn of(&self, node: &str) -> Arc<Disk> {
        let name = if self.storage == Storage::Shared { "shared" } else { node };
        Arc::clone(self.by_name.lock().entry(name.to_owned()).or_default())
    }
}
