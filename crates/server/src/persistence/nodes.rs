//! The nodes that have folders. A folder stays when its node is gone, and with it the history that only this node has.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use futures_util::TryStreamExt as _;
use tickwire_pubsub::View;
use tickwire_store::{Change, Store, StoreError, StoreStamp};

use super::Persistence;

/// The keys of nodes begin with it, followed by their names. Only folders have them.
const NODES: &[u8] = b"node/";

/// How often the time at which a node was seen is saved.
pub(super) const SEEN_INTERVAL: Duration = Duration::from_hours(1);

/// The names of nodes, and when they were seen, in seconds since the Unix epoch.
pub(super) type SeenNodes = BTreeMap<String, u64>;

impl Persistence {
    pub(super) fn has_folder(&self) -> bool {
        self.settings.place.as_ref().is_some_and(|place| !place.is_shared())
    }

    /// Reads which nodes were in the cluster.
    pub(super) async fn load_nodes(&self, store: &dyn Store) -> Result<(), StoreError> {
        if self.has_folder() {
            let nodes = read_times(store, NODES).await?;
            self.state.lock().nodes.extend(nodes);
            self.load_folders(store).await?;
        }
        Ok(())
    }

    /// Notes the nodes of the cluster.
    pub(super) async fn note_nodes(&self, store: &dyn Store) -> Result<(), StoreError> {
        if !self.has_folder() || self.peers.is_single_node() {
            return Ok(());
        }
        let (view, now) = (self.peers.view(), unix_seconds());
        let due: Vec<_> = {
            let state = self.state.lock();
            let is_due =
                |name: &&str| state.nodes.get(*name).is_none_or(|seen| seen.abs_diff(now) >= SEEN_INTERVAL.as_secs());
            view.members().iter().map(|member| &*member.node.name).filter(is_due).collect()
        };
        if due.is_empty() {
            return Ok(());
        }
        store.commit(due.iter().map(|name| time_row(NODES, name, now)).collect()).await?;
        self.state.lock().nodes.extend(due.into_iter().map(|name| (name.to_owned(), now)));
        Ok(())
    }

    /// The absent nodes that may have bars of the last 24 hours.
    pub(crate) fn lately_absent_nodes(&self) -> Vec<String> {
        let absent = self.absent_nodes(&self.peers.view()).into_iter();
        let lately = Duration::from_hours(24) + SEEN_INTERVAL;
        absent.filter(|(_, age)| *age < lately.as_secs()).map(|(name, _)| name).collect()
    }

    /// The nodes that were in the cluster during the last `store.keep` and are not there now, with the seconds since they were seen.
    pub(crate) fn absent_nodes(&self, view: &View) -> SeenNodes {
        let (now, state) = (unix_seconds(), self.state.lock());
        let is_present = |name: &str| view.members().iter().any(|member| &*member.node.name == name);
        let absent = state.nodes.iter().filter(|(name, _)| !is_present(name));
        let absent = absent.map(|(name, seen)| (name.clone(), now.saturating_sub(*seen)));
        absent.filter(|(_, age)| *age < self.settings.keep.as_secs()).collect()
    }
}

/// The names after a prefix, with their times.
pub(super) async fn read_times(store: &dyn Store, prefix: &'static [u8]) -> Result<SeenNodes, StoreError> {
    let rows = store.scan(prefix).try_concat().await?;
    let name = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
    Ok(rows.into_iter().map(|row| (name(&row.key), row.stamp.clock)).collect())
}

/// The time is the stamp, so the later one stays.
pub(super) fn time_row(prefix: &[u8], name: &str, seconds: u64) -> Change {
    let stamp = StoreStamp { clock: seconds, ..StoreStamp::default() };
    Change::Put { key: [prefix, name.as_bytes()].concat().into(), stamp, value: Default::default() }
}

pub(super) fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).as_ref().map_or(0, Duration::as_secs)
}
