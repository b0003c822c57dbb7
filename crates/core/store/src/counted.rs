//! Notices that a server has lost acknowledged commits, as after a failover to a lagging standby or after a restore.
//!
//! Each commit also advances a counter row, in the same transaction. The counter's stamp falls as it counts, so a
//! counter that has gone back looks newer than all later changes, and stays as it is until it is examined. A second
//! row, which only the first commit writes, reveals a server that has gone back even further.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    future::ready,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use tokio::sync::Mutex;

use crate::{Change, Committed, Entry, KeyRange, Status, Store, StoreError, StoreStamp, store::ReadKeys};

/// Followed by the name of the writer. These rows belong to one database, so scans leave them out.
const PREFIX: &str = "tickwire-commits/";

/// The value of a counter is the time of its last commit. An idle writer renews it, to show that it is alive.
const RENEWED_AFTER: Duration = Duration::from_hours(24);

/// Removing the rows of a live writer would look like a loss, so this is far beyond any outage or clock error.
const ABANDONED_AFTER: Duration = Duration::from_hours(30 * 24);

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
    /// Each attempt has its own number. Otherwise, a commit whose answer was lost, or one in a backup, could stand in
    /// for a later one.
    attempts: u64,
    /// The number of the last acknowledged attempt. Zero if the counter has to be set.
    acknowledged: u64,
    attempted_at: Duration,
    losses: u64,
}

impl Counter {
    fn new(writer: &str) -> Self {
        let key = |name| format!("{PREFIX}{writer}/{name}").into();
        Self {
            first_key: key("first"),
            count_key: key("count"),
            attempts: 0,
            acknowledged: 0,
            attempted_at: Duration::ZERO,
            losses: 0,
        }
    }

    fn keys(&self) -> BTreeSet<Bytes> {
        BTreeSet::from([self.first_key.clone(), self.count_key.clone()])
    }

    /// Adds the changes that count the next commit. Returns how many of them store a value.
    fn add_changes(&mut self, changes: &mut Vec<Change>, now: Duration) -> usize {
        self.attempts += 1;
        self.attempted_at = now;

        let value = Bytes::copy_from_slice(&now.as_secs().to_be_bytes());
        changes.push(Change::Delete { key: self.count_key.clone(), stamp: stamp(self.acknowledged) });
        changes.push(Change::Put { key: self.count_key.clone(), stamp: stamp(self.attempts), value });
        if self.acknowledged > 0 {
            return 1;
        }
        changes.push(Change::Put { key: self.first_key.clone(), stamp: stamp(0), value: Bytes::new() });
        2
    }

    /// Counts a loss if the rows lack an acknowledged commit. The next commit then sets the counter again.
    fn compare(&mut self, rows: &ReadKeys) {
        let stamp_of = |key| Some(rows.get(key)?.as_ref()?.stamp);
        let has_all = stamp_of(&self.first_key).is_some()
            && stamp_of(&self.count_key).is_some_and(|stored| stored <= stamp(self.acknowledged));
        if self.acknowledged > 0 && !has_all {
            self.acknowledged = 0;
            self.losses += 1;
        }
    }
}

fn stamp(commits: u64) -> StoreStamp {
    StoreStamp { seq: u64::MAX - commits, ..StoreStamp::default() }
}

fn delete(key: Bytes) -> Change {
    Change::Delete { key, stamp: StoreStamp::MAX }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The writer of a counter row that has not been renewed for a long time.
fn abandoned_by(row: &Entry, now: Duration) -> Option<&str> {
    let writer = str::from_utf8(&row.key).ok()?.strip_prefix(PREFIX)?.strip_suffix("/count")?;
    let written_at = Duration::from_secs(u64::from_be_bytes(*row.value.first_chunk()?));
    (now.saturating_sub(written_at) > ABANDONED_AFTER).then_some(writer)
}

impl<S: Store> CountedStore<S> {
    pub(crate) fn new(store: S) -> Self {
        Self { store, counter: Mutex::default() }
    }

    async fn apply(&self, mut changes: Vec<Change>, now: Duration) -> Result<Committed, StoreError> {
        let mut counter = self.counter.lock().await;
        let Some(counter) = counter.as_mut() else { return self.store.commit(changes).await };

        let added = counter.add_changes(&mut changes, now);
        let committed = self.store.commit(changes).await?;
        counter.acknowledged = counter.attempts;
        Ok(Committed { stored: committed.stored.saturating_sub(added), ..committed })
    }

    async fn read_status(&self) -> Result<Status, StoreError> {
        let mut status = self.store.status().await?;
        let now = unix_time();
        let mut is_idle = false;
        if let Some(counter) = self.counter.lock().await.as_mut() {
            counter.compare(&self.store.read_keys(counter.keys()).await?);
            status.resets += counter.losses;
            is_idle = counter.acknowledged > 0 && now.saturating_sub(counter.attempted_at) > RENEWED_AFTER;
        }

        if is_idle {
            // A server that refuses writes still has a status, and there are weeks left for further attempts.
            self.apply(Vec::new(), now).await.ok();
        }
        Ok(status)
    }

    async fn set_writer(&self, writer: Option<String>) -> Result<(), StoreError> {
        let former = std::mem::replace(&mut *self.counter.lock().await, writer.as_deref().map(Counter::new));
        let Some(former) = former else { return Ok(()) };

        self.store.commit(former.keys().into_iter().map(delete).collect()).await?;
        self.remove_abandoned().await
    }

    /// Removes the rows of writers that crashed long ago.
    async fn remove_abandoned(&self) -> Result<(), StoreError> {
        let now = unix_time();
        let rows = self.store.scan(PREFIX.as_bytes()).try_concat().await?;
        let writers = rows.iter().filter_map(|row| abandoned_by(row, now));
        let changes = writers.flat_map(|writer| Counter::new(writer).keys()).map(delete).collect();
        self.store.commit(changes).await.map(drop)
    }
}

fn without_counters(
    pages: BoxStream<'_, Result<Vec<Entry>, StoreError>>,
) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
    let other_entries = |mut page: Vec<Entry>| {
        page.retain(|entry| !entry.key.starts_with(PREFIX.as_bytes()));
        ready(Ok((!page.is_empty()).then_some(page)))
    };
    pages.try_filter_map(other_entries).boxed()
}

impl<S: Store> Store for CountedStore<S> {
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        without_counters(self.store.scan_range(range))
    }

    fn scan_back(&self, range: KeyRange, entries: usize) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        without_counters(self.store.scan_back(range, entries))
    }

    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        self.store.read_keys(keys)
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        self.apply(changes, unix_time()).boxed()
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
        async {
            self.remove_abandoned().await?;
            self.store.compact().await
        }
        .boxed()
    }

    fn count_commits(&self, writer: Option<String>) -> BoxFuture<'_, Result<(), StoreError>> {
        self.set_writer(writer).boxed()
    }
}
