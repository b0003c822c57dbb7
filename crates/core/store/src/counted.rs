//! Notices that a server has lost acknowledged commits, as after a failover to a lagging standby or after a restore.
//!
//! Each commit also advances a counter row, in the same transaction. The counter's stamp falls as it counts, so a
//! counter that has gone back looks newer than all later changes, and stays as it is until it is examined. A second
//! row, which only the first commit writes, reveals a server that has gone back even further.

use std::{collections::BTreeSet, future::ready};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use tokio::sync::Mutex;

use crate::{Change, Committed, Entry, KeyRange, Status, Store, StoreError, StoreStamp, store::ReadKeys};

/// Followed by the name of the writer. These rows belong to one database, so scans leave them out.
const PREFIX: &str = "tickwire-commits/";

/// A database whose commits are counted on request.
#[derive(Debug)]
pub(crate) struct CountedStore<S> {
    store: S,
    counter: Mutex<Option<Counter>>,
}

#[derive(Debug)]
struct Counter {
    first_key: Bytes,
    count_key: Bytes,
    /// The acknowledged commits since the counter was last set.
    commits: u64,
    losses: u64,
}

impl Counter {
    fn new(writer: &str) -> Self {
        let key = |name| format!("{PREFIX}{writer}/{name}").into();
        Self { first_key: key("first"), count_key: key("count"), commits: 0, losses: 0 }
    }

    fn keys(&self) -> BTreeSet<Bytes> {
        BTreeSet::from([self.first_key.clone(), self.count_key.clone()])
    }

    /// Adds the changes that count the next commit. Returns how many of them store a value.
    fn add_changes(&self, changes: &mut Vec<Change>) -> usize {
        let put = |key: &Bytes| Change::Put { key: key.clone(), stamp: stamp(self.commits + 1), value: Bytes::new() };
        changes.push(Change::Delete { key: self.count_key.clone(), stamp: stamp(self.commits) });
        changes.push(put(&self.count_key));
        if self.commits > 0 {
            return 1;
        }
        changes.push(put(&self.first_key));
        2
    }

    /// Counts a loss if the rows lack an acknowledged commit. The next commit then sets the counter again.
    fn compare(&mut self, rows: &ReadKeys) {
        let stamp_of = |key| Some(rows.get(key)?.as_ref()?.stamp);
        let has_all = stamp_of(&self.first_key).is_some()
            && stamp_of(&self.count_key).is_some_and(|stored| stored <= stamp(self.commits));
        if self.commits > 0 && !has_all {
            self.commits = 0;
            self.losses += 1;
        }
    }
}

fn stamp(commits: u64) -> StoreStamp {
    StoreStamp { seq: u64::MAX - commits, ..StoreStamp::default() }
}

impl<S: Store> CountedStore<S> {
    pub(crate) fn new(store: S) -> Self {
        Self { store, counter: Mutex::default() }
    }

    async fn apply(&self, mut changes: Vec<Change>) -> Result<Committed, StoreError> {
        let mut counter = self.counter.lock().await;
        let Some(counter) = counter.as_mut() else { return self.store.commit(changes).await };

        let added = counter.add_changes(&mut changes);
        let committed = self.store.commit(changes).await?;
        counter.commits += 1;
        Ok(Committed { stored: committed.stored.saturating_sub(added), ..committed })
    }

    async fn read_status(&self) -> Result<Status, StoreError> {
        let mut status = self.store.status().await?;
        if let Some(counter) = self.counter.lock().await.as_mut() {
            counter.compare(&self.store.read_keys(counter.keys()).await?);
            status.resets += counter.losses;
        }
        Ok(status)
    }

    async fn set_writer(&self, writer: Option<String>) -> Result<(), StoreError> {
        let former = std::mem::replace(&mut *self.counter.lock().await, writer.as_deref().map(Counter::new));
        let Some(former) = former else { return Ok(()) };

        let delete = |key| Change::Delete { key, stamp: StoreStamp::MAX };
        self.store.commit(former.keys().into_iter().map(delete).collect()).await.map(drop)
    }
}

impl<S: Store> Store for CountedStore<S> {
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let without_counters = |mut page: Vec<Entry>| {
            page.retain(|entry| !entry.key.starts_with(PREFIX.as_bytes()));
            ready(Ok((!page.is_empty()).then_some(page)))
        };
        self.store.scan_range(range).try_filter_map(without_counters).boxed()
    }

    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        self.store.read_keys(keys)
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        self.apply(changes).boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        self.read_status().boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        self.store.check()
    }

    fn damaged_rows(&self) -> u64 {
        self.store.damaged_rows()
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.store.compact()
    }

    fn count_commits(&self, writer: Option<String>) -> BoxFuture<'_, Result<(), StoreError>> {
        self.set_writer(writer).boxed()
    }
}
