//! Tracks the data directories of a cluster, so that readers learn which history is missing.
//!
//! Each data directory holds bars that no other one has. A running node regularly *marks* its directory with the time,
//! and tells its peers. If it returns with an older mark than they know, its directory was lost or restored from a
//! backup. The [`FolderRegister`] has these rules. This module saves it, and exchanges it with the peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    TryStreamExt as _,
    future::{join, join_all},
};
use tickwire_cluster::{FolderRecord, FolderRecords, FolderRegister};
use tickwire_market::Moment;
use tickwire_pubsub::{NodeId, View, ticks_every};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};
use tokio_util::sync::CancellationToken;

use super::{
    Persistence, SAVE_INTERVAL,
    wire::{DirectoryAnswer, ShareDirectories, decode_records, encode_records},
};

/// Followed by the name of the node that has written the register.
const REGISTERS: &[u8] = b"folders/";

/// Followed by the name of a node whose data directory is still needed. The stamp has the second of its last use.
/// A store of a release up to 0.4.0 has these rows, but no register.
const NODES: &[u8] = b"node/";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that statistics cover, and an hour to spare.
const LATELY: Duration = Duration::from_hours(25);

/// The longest time that a node should need to copy its imported bars to another.
const COPY_TIME: Duration = Duration::from_hours(1);

const SECOND_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Directories {
    register: FolderRegister,
    /// The peers that have answered.
    peers: BTreeMap<NodeId, PeerStorage>,
    /// The peers that know the newest mark of this node, and all losses that it knows.
    told: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerStorage {
    DataDirectory,
    /// A shared database, or no store.
    Other,
}

impl Directories {
    pub(super) fn is_kept_by(&self, peer: &NodeId) -> bool {
        self.peers.get(peer) == Some(&PeerStorage::DataDirectory)
    }

    /// When an operator last gave up a data directory.
    pub(super) fn last_forgotten(&self) -> u64 {
        self.register.records().values().map(|record| record.forgotten).max().unwrap_or_default()
    }

    fn replace(&mut self, register: FolderRegister) {
        for (peer, _) in register.losses().filter(|loss| !self.register.losses().any(|known| known == *loss)) {
            tracing::warn!(
                peer,
                "a node has returned with an empty, older or damaged data directory; some bars are missing"
            );
        }
        if register.own_mark() != self.register.own_mark() || !register.losses().eq(self.register.losses()) {
            self.told.clear();
        }
        self.register = register;
    }
}

impl Persistence {
    pub fn has_data_directory(&self) -> bool {
        self.data_directory().is_some()
    }

    /// The directory of an embedded store.
    pub fn data_directory(&self) -> Option<&Path> {
        self.settings.directory()
    }

    /// Reads which nodes were in the cluster.
    pub(super) async fn load_nodes(&self, store: &dyn Store) -> Result<(), StoreError> {
        if !self.has_data_directory() {
            return Ok(());
        }
        let name = |row: &Entry, prefix: &[u8]| String::from_utf8_lossy(&row.key[prefix.len()..]).into_owned();
        let rows = store.scan(REGISTERS).try_concat().await?.into_iter();
        let mut saved: BTreeMap<_, _> =
            rows.filter_map(|row| Some((name(&row, REGISTERS), decode_records(row.value)?))).collect();
        let own = &*self.peers.local().name;
        let mut register = FolderRegister::new(own, saved.remove(own).unwrap_or_default());
        saved.iter().for_each(|(name, records)| register.inherit(name, records));
        for row in store.scan(NODES).try_concat().await? {
            register.see_unmarked(&name(&row, NODES), row.stamp.clock.saturating_mul(SECOND_US));
        }
        self.state.lock().directories.register = register;
        Ok(())
    }

    /// The nodes that were in the cluster during the last `store.keep` and are not there now, with the seconds since they were seen.
    pub(crate) fn absent_nodes(&self, view: &View) -> BTreeMap<String, u64> {
        let now = now_us();
        let state = self.state.lock();
        let is_present = |name: &str| view.members().iter().any(|member| &*member.node.name == name);
        let absent = state.directories.register.needed().filter(|(name, _)| !is_present(name));
        let absent = absent.map(|(name, used)| (name.to_owned(), now.saturating_sub(used) / SECOND_US));
        absent.filter(|(_, age)| *age < self.settings.keep.as_secs()).collect()
    }

    /// The absent nodes that may have bars of the last 24 hours.
    pub fn lately_absent_nodes(&self) -> Vec<String> {
        let absent = self.absent_nodes(&self.peers.view()).into_iter();
        absent.filter(|(_, age)| *age < LATELY.as_secs()).map(|(name, _)| name).collect()
    }

    /// The nodes that are absent with bars of the last 24 hours, or have lost such bars.
    pub fn lately_missing_nodes(&self) -> Vec<String> {
        let lost = self.nodes_with_losses(i64::try_from(time_before(LATELY)).ok());
        Vec::from_iter(BTreeSet::from_iter(self.lately_absent_nodes().into_iter().chain(lost)))
    }

    /// The nodes that have lost bars from after this time, or that now run without their data directory.
    pub fn nodes_with_losses(&self, from_us: Option<i64>) -> Vec<String> {
        let from = from_us.and_then(|from| u64::try_from(from).ok()).unwrap_or_default();
        let from = from.max(time_before(self.settings.keep));
        let database = self.damaged_database(from);
        let state = self.state.lock();
        let Directories { register, peers, .. } = &state.directories;
        let without = peers.iter().filter(|(_, storage)| **storage == PeerStorage::Other).filter_map(|(node, _)| {
            let record = register.records().get(&*node.name).filter(|record| record.is_needed())?;
            Some((&*node.name, record.marks.newest))
        });
        let lost = register.losses().chain(without).filter(|(_, until)| *until >= from);
        Vec::from_iter(BTreeSet::from_iter(lost.map(|(name, _)| name.to_owned()).chain(database)))
    }

    /// The nodes whose files were damaged after this time. Unlike other losses, damage leaves gaps between loaded bars.
    pub(crate) fn damaged_nodes(&self, from_us: i64) -> Vec<String> {
        let from = u64::try_from(from_us).unwrap_or_default().max(time_before(self.settings.keep));
        // Only `note_own_damage` gives a loss the same two times.
        let is_damaged = |record: &FolderRecord| record.losses.range(from..).any(|(found, lacked)| found == lacked);
        let database = self.damaged_database(from);
        let state = self.state.lock();
        let records = state.directories.register.records().iter();
        records.filter(|(_, record)| is_damaged(record)).map(|(name, _)| name.clone()).chain(database).collect()
    }

    /// Records that this data directory may lack any data from before a time.
    pub(super) async fn note_own_damage(&self, found_us: u64) -> Result<(), StoreError> {
        let record = FolderRecord { losses: [(found_us, found_us)].into(), ..FolderRecord::default() };
        let records = FolderRecords::from([(self.peers.local().name.to_string(), record)]);
        self.change_register(|register, _| register.merge(&records)).await
    }

    /// Gives up the missing history of a node, and tells the peers. Returns whether the node was missing.
    pub async fn forget_node(&self, name: &str) -> Result<bool, StoreError> {
        let is_absent = self.absent_nodes(&self.peers.view()).contains_key(name);
        if !is_absent && !self.nodes_with_losses(None).iter().any(|lost| lost == name) {
            return Ok(false);
        }
        if self.is_shared() {
            return self.forget_damaged_rows().await.map(|()| true);
        }
        self.change_register(|register, now| register.forget(name, now)).await?;
        tracing::warn!(peer = name, "an operator has given up the missing history of a node");
        self.state.lock().directories.told.clear();
        self.tell_peers().await;
        Ok(true)
    }

    /// Marks the data directory and tells the peers, until cancelled.
    pub async fn watch_data_directories(self: Arc<Self>, cancel: CancellationToken) {
        if !self.has_data_directory() || self.peers.is_single_node() {
            return cancel.cancelled().await;
        }
        let watch = async {
            let mut ticks = ticks_every(SAVE_INTERVAL);
            loop {
                ticks.tick().await;
                let works = self.state.lock().problem.is_none();
                // The task that saves the values reports a store that fails.
                if works && self.change_register(|_, _| {}).await.is_ok() {
                    self.tell_peers().await;
                }
            }
        };
        cancel.run_until_cancelled(join(watch, self.keep_second_copies(time_before(COPY_TIME)))).await;
    }

    /// Exchanges the register with the linked peers that do not know its latest state. Returns whether all of them have
    /// answered.
    pub(super) async fn tell_peers(&self) -> bool {
        let view = self.peers.view();
        let due: Vec<_> = {
            let mut state = self.state.lock();
            let Directories { peers, told, .. } = &mut state.directories;
            peers.retain(|node, _| view.member(node).is_some());
            told.retain(|node| view.member(node).is_some());
            let linked = view.members().iter().filter(|member| member.linked).map(|member| &member.node);
            linked.filter(|node| *node != view.local() && !told.contains(*node)).collect()
        };
        let requests: Vec<_> = due.into_iter().map(|node| self.tell_peer(node)).collect();
        join_all(requests).await.into_iter().all(|is_told| is_told)
    }

    async fn tell_peer(&self, node: &NodeId) -> bool {
        let sent = self.state.lock().directories.register.clone();
        let request = ShareDirectories { records: sent.records().clone(), rows: Vec::new() };
        let (storage, records) = match self.peers.ask(node, &request, ANSWER_TIMEOUT).await {
            Ok(DirectoryAnswer::Saved(records)) => (PeerStorage::DataDirectory, records),
            Ok(DirectoryAnswer::NoDirectory) => (PeerStorage::Other, FolderRecords::new()),
            Ok(DirectoryAnswer::Refused) | Err(_) => return false,
        };
        let is_saved = self.change_register(|register, _| register.merge(&records)).await.is_ok();
        let mut state = self.state.lock();
        state.directories.peers.insert(node.clone(), storage);
        if is_saved && state.directories.register.own_mark() == sent.own_mark() {
            state.directories.told.insert(node.clone());
        }
        is_saved
    }

    pub(super) async fn answer_directories(
        self: Arc<Self>,
        ShareDirectories { records, rows }: ShareDirectories,
    ) -> DirectoryAnswer {
        if !self.has_data_directory() {
            return DirectoryAnswer::NoDirectory;
        }
        let is_adopted = rows.is_empty() || self.adopt(rows).await;
        if !is_adopted || self.change_register(|register, _| register.merge(&records)).await.is_err() {
            return DirectoryAnswer::Refused;
        }
        DirectoryAnswer::Saved(self.state.lock().directories.register.records().clone())
    }

    /// Changes the register, and marks the data directory if that is due. Others see the change when it is saved.
    pub(super) async fn change_register(
        &self,
        change: impl FnOnce(&mut FolderRegister, u64),
    ) -> Result<(), StoreError> {
        let store = self.loaded_store()?;
        let _turn = self.register_turn.lock().await;
        let before = self.state.lock().directories.register.clone();
        let mut register = before.clone();
        register.change(now_us(), change);
        register.expire(time_before(self.settings.keep));
        if register != before {
            store.commit(changed_rows(&self.peers.local().name, &before, &register)).await?;
            self.state.lock().directories.replace(register);
        }
        Ok(())
    }

    pub fn loaded_store(&self) -> Result<Arc<dyn Store>, StoreError> {
        let store = self.store().filter(|_| self.state.lock().is_loaded);
        store.ok_or_else(|| StoreError::Unavailable {
            place: if self.has_data_directory() { "the directory" } else { "the database" }.to_owned(),
            reason: "not loaded yet".to_owned(),
        })
    }
}

fn changed_rows(own: &str, before: &FolderRegister, register: &FolderRegister) -> Vec<Change> {
    let key = |prefix: &[u8], name: &str| Bytes::from([prefix, name.as_bytes()].concat());
    let put = |key, clock, value| Change::Put { key, stamp: StoreStamp { clock, ..StoreStamp::default() }, value };
    let is_needed = |name: &str| register.records().get(name).is_some_and(FolderRecord::is_needed);
    let unneeded = before.records().keys().filter(|name| !is_needed(name));
    let mut rows: Vec<_> =
        unneeded.map(|name| Change::Delete { key: key(NODES, name), stamp: StoreStamp::MAX }).collect();
    rows.extend(register.needed().map(|(name, used)| put(key(NODES, name), used / SECOND_US, Bytes::new())));
    rows.push(put(key(REGISTERS, own), register.own_mark().unwrap_or_default(), encode_records(register.records())));
    rows
}

fn now_us() -> u64 {
    Moment::now().unix_us.unsigned_abs()
}

fn time_before(age: Duration) -> u64 {
    now_us().saturating_sub(age.as_secs().saturating_mul(SECOND_US))
}
