//! Shares keys between several databases.
//!
//! Each key has a home, and is written there. If a database is added or removed, some keys get another home. Their old values stay where they are, and
//! scans read all databases. So nothing has to move before the new database is used, and [`Store::compact`] moves the rest.
//!
//! If a database fails, the others continue. Its changes are returned to the caller, which keeps them until the database works again.

mod merge;
mod placement;
mod shard;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, join_all},
    stream::BoxStream,
};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};

use self::{
    placement::{fingerprint, home},
    shard::Shard,
};
use crate::{
    Change, Committed, Entry, KEY_BYTES_MAX, ShardConfig, Status, Store, StoreError, Warning,
    config::create,
    damage,
    pages::{KeyRange, Order},
    store::{ReadKeys, with_entries},
};

/// How long a database may take for a batch. The others wait in the meantime.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long moved entries also stay in their old database. A scan that has read their new database before they arrived there finds them in the old one.
const MOVE_PAUSE: Duration = Duration::from_secs(3);

/// Several databases that act as one store.
#[derive(Debug)]
pub(crate) struct ShardedStore {
    shards: Vec<Arc<Shard>>,
    /// The shards that get new values, and the fingerprints of their names.
    homes: Vec<(usize, u64)>,
    /// The tasks that wait for failed databases.
    recoveries: Mutex<JoinSet<()>>,
}

impl ShardedStore {
    /// Succeeds if at least one of the databases works.
    pub(crate) async fn open(configs: Vec<ShardConfig>) -> Result<Self, StoreError> {
        let mut shards: Vec<Arc<Shard>> = Vec::new();
        for ShardConfig { place, is_leaving } in configs {
            let (name, store) = create(place).await?;
            if shards.iter().any(|shard| shard.name == name) {
                return Err(StoreError::Config(format!("{name} is listed twice: remove one of the addresses")));
            }
            shards.push(Arc::new(Shard::new(name, store, is_leaving)));
        }
        let homes = shards.iter().enumerate().filter(|(_, shard)| !shard.is_leaving);
        let homes: Vec<_> = homes.map(|(index, shard)| (index, fingerprint(shard.name.as_bytes()))).collect();
        if homes.is_empty() {
            return Err(StoreError::Config(
                "no database is left for new values: add one that is not leaving".to_owned(),
            ));
        }
        let store = Self { shards, homes, recoveries: Mutex::default() };
        store.read_statuses().await?;
        Ok(store)
    }

    /// The database to which a key belongs.
    fn home(&self, key: &[u8]) -> usize {
        self.homes[home(key, self.homes.iter().map(|(_, name)| *name))].0
    }

    /// Notes that a database does not work, and waits for it in the background.
    fn failed(&self, shard: &Arc<Shard>, error: StoreError) {
        if shard.failed(error) {
            let mut recoveries = self.recoveries.lock();
            while recoveries.try_join_next().is_some() {}
            recoveries.spawn(Arc::clone(shard).recover());
        }
    }

    /// Fails if none of the databases works.
    fn check_any_works(&self) -> Result<(), StoreError> {
        let problems: Option<Vec<_>> = self.shards.iter().map(|shard| shard.problem()).collect();
        problems.and_then(|problems| problems.into_iter().next()).map_or(Ok(()), Err)
    }

    async fn read_statuses(&self) -> Result<(), StoreError> {
        join_all(self.shards.iter().filter(|shard| shard.problem().is_none()).map(async |shard| {
            if let Err(error) = shard.read_status().await {
                self.failed(shard, error);
            }
        }))
        .await;
        self.check_any_works()
    }

    async fn read_status(&self) -> Result<Status, StoreError> {
        self.read_statuses().await?;
        let statuses: Vec<_> = self.shards.iter().filter_map(|shard| shard.status()).collect();
        let newest = statuses.iter().max_by_key(|status| status.format).cloned();
        let mut total = newest.ok_or_else(|| StoreError::Config("no database has a status".to_owned()))?;
        total.entries = statuses.iter().map(|status| status.entries).sum();
        total.bytes = statuses.iter().map(|status| status.bytes).sum();
        total.file_bytes = statuses.iter().map(|status| status.file_bytes).sum();
        total.resets = statuses.iter().map(|status| status.resets).sum();
        total.returned_databases = self.shards.iter().map(|shard| shard.returns()).sum();
        let absent = self.shards.iter().filter_map(|shard| Some(Warning::AbsentDatabase(shard.problem()?.to_string())));
        total.warnings = absent.chain(statuses.into_iter().flat_map(|status| status.warnings)).collect();

        // The last status of a database that has failed since then may lack some of its damaged rows.
        total.warnings.retain(|warning| !matches!(warning, Warning::DamagedRows(_)));
        total.warnings.extend(damage::warning(self.damaged_rows()));

        // The checks of a node show only the first warning.
        total.warnings.sort_by_key(|warning| *warning == Warning::NoChecksums);
        Ok(total)
    }

    /// Asks all databases, because the value of a key can still be in an earlier home.
    async fn read(&self, mut keys: BTreeSet<Bytes>) -> Result<ReadKeys, StoreError> {
        keys.retain(|key| self.shards[self.home(key)].problem().is_none());
        let answers = join_all(self.shards.iter().map(|shard| self.read_from(shard, keys.clone()))).await;
        self.check_any_works()?;

        keys.retain(|key| answers[self.home(key)].is_some());
        let entries = answers.into_iter().flatten().flat_map(ReadKeys::into_values).flatten();
        let mut entries: Vec<_> = entries.filter(|entry| keys.contains(&entry.key)).collect();
        // The last entry of a key prevails.
        entries.sort_by_key(|entry| entry.stamp);
        Ok(with_entries(keys, entries))
    }

    async fn read_from(&self, shard: &Arc<Shard>, keys: BTreeSet<Bytes>) -> Option<ReadKeys> {
        if shard.problem().is_some() {
            return None;
        }
        let answer = shard.answer(COMMIT_TIMEOUT, shard.store.read_keys(keys)).await;
        answer.map_err(|error| self.failed(shard, error)).ok()
    }

    async fn apply(&self, changes: Vec<Change>) -> Result<Committed, StoreError> {
        let mut batches = vec![Vec::new(); self.shards.len()];
        for change in changes {
            let (Change::Put { key, .. } | Change::Delete { key, .. }) = &change;
            if key.len() > KEY_BYTES_MAX {
                return Err(StoreError::KeyTooLong(key.len()));
            }
            match &change {
                Change::Put { key, .. } => batches[self.home(key)].push(change),
                // Any of the databases can have an old value.
                Change::Delete { .. } => batches.iter_mut().for_each(|batch| batch.push(change.clone())),
            }
        }
        let commits = self.shards.iter().zip(batches).map(|(shard, batch)| self.apply_to(shard, batch));
        let results = join_all(commits).await;
        self.check_any_works()?;
        Ok(results.into_iter().fold(Committed::default(), |mut total, mut committed| {
            total.stored += committed.stored;
            total.outdated += committed.outdated;
            total.unsaved.append(&mut committed.unsaved);
            total
        }))
    }

    async fn apply_to(&self, shard: &Arc<Shard>, batch: Vec<Change>) -> Committed {
        if batch.is_empty() {
            return Committed::default();
        }
        let keys = batch.iter().map(|(Change::Put { key, .. } | Change::Delete { key, .. })| key.clone());
        let unsaved: BTreeSet<_> = keys.collect();
        if shard.problem().is_none() {
            match shard.answer(COMMIT_TIMEOUT, shard.store.commit(batch)).await {
                Ok(committed) => return committed,
                Err(error) => self.failed(shard, error),
            }
        }
        Committed { unsaved, ..Committed::default() }
    }

    /// Copies the entries that belong to other databases there. `is_last` also removes them here. Returns whether there are any.
    async fn move_entries(&self, index: usize, is_last: bool) -> Result<bool, StoreError> {
        let store = &self.shards[index].store;
        let mut pages = store.scan(b"");
        let mut has_moved = false;
        while let Some(page) = pages.try_next().await? {
            let mut batches = vec![Vec::new(); self.shards.len()];
            let mut moved = Vec::new();
            for Entry { key, stamp, value } in page {
                let home = self.home(&key);
                if home != index {
                    moved.push(Change::Delete { key: key.clone(), stamp });
                    batches[home].push(Change::Put { key, stamp, value });
                }
            }
            has_moved |= !moved.is_empty();
            for (shard, batch) in self.shards.iter().zip(batches).filter(|(_, batch)| !batch.is_empty()) {
                shard.store.commit(batch).await?;
            }
            if is_last && !moved.is_empty() {
                store.commit(moved).await?;
            }
        }
        Ok(has_moved)
    }

    async fn move_and_compact(&self) -> Result<(), StoreError> {
        if let Some(problem) = self.shards.iter().find_map(|shard| shard.problem()) {
            return Err(problem);
        }
        let mut has_moved = false;
        for index in 0..self.shards.len() {
            has_moved |= self.move_entries(index, false).await?;
        }
        if has_moved {
            sleep(MOVE_PAUSE).await;
            for index in 0..self.shards.len() {
                self.move_entries(index, true).await?;
            }
        }
        for shard in &self.shards {
            shard.store.compact().await?;
        }
        Ok(())
    }
}

impl Store for ShardedStore {
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let scans = self.shards.iter().map(|shard| shard.store.scan_range(range.clone()));
        merge::scan(self, scans.collect(), Order::Ascending).boxed()
    }

    fn scan_back(&self, range: KeyRange, entries: usize) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let scans = self.shards.iter().map(|shard| shard.store.scan_back(range.clone(), entries));
        merge::scan(self, scans.collect(), Order::Descending).boxed()
    }

    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        self.read(keys).boxed()
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        self.apply(changes).boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        self.read_status().boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        async {
            let mut findings = Vec::new();
            for shard in &self.shards {
                findings.extend(shard.store.check().await?);
            }
            Ok(findings)
        }
        .boxed()
    }

    fn damaged_rows(&self) -> u64 {
        self.shards.iter().map(|shard| shard.store.damaged_rows()).sum()
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.move_and_compact().boxed()
    }

    fn count_commits(&self, writer: Option<String>) -> BoxFuture<'_, Result<(), StoreError>> {
        let calls = self.shards.iter().map(|shard| shard.store.count_commits(writer.clone()));
        join_all(calls).map(|results| results.into_iter().collect()).boxed()
    }
}
