//! Where simulated nodes save their values.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tickwire_market::{Market, SavedSymbol, Symbol};
use tickwire_pubsub::Stamp;

use crate::{node::Node, world::Shared};

/// How often a node saves the values that have changed.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);

/// Which nodes use the same store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// Each node name has its own folder.
    Folders,
    /// All nodes use one database.
    Shared,
}

type Disk = BTreeMap<Symbol, (Stamp, Bytes)>;

/// The contents of all stores. They survive their nodes.
#[derive(Debug, Default)]
pub(crate) struct Disks(Mutex<BTreeMap<String, Disk>>);

impl Disks {
    /// Loads all values of a store into a new node.
    pub(crate) fn load(&self, disk: &str, market: &Market, is_shared: bool) {
        let values = self.0.lock().unwrap().get(disk).cloned().unwrap_or_default();
        assert_eq!(market.restore(values.into_values().map(|(_, value)| value), is_shared), 0, "unreadable values");
    }

    /// Empties a store.
    pub(crate) fn wipe(&self, disk: &str) {
        self.0.lock().unwrap().remove(disk);
    }

    /// Gives a node the values of lost owners from the shared store.
    fn read_unread(&self, disk: &str, market: &Market) {
        for symbol in market.unread_symbols() {
            let row = self.0.lock().unwrap().get(disk).and_then(|rows| rows.get(&symbol).cloned());
            market.restore(row.map(|(_, value)| value), false);
            market.mark_restored(&symbol);
        }
    }

    /// Saves the changed values. As in a real store, a value stays if it has a later stamp than the new one. Returns whether the store had later ones.
    fn save(&self, disk: &str, market: &Market) -> bool {
        let mut has_later = false;
        let mut disks = self.0.lock().unwrap();
        let disk = disks.entry(disk.to_owned()).or_default();
        for SavedSymbol { symbol, stamp, value } in market.take_unsaved().encode() {
            let is_newest = disk.get(&symbol).is_none_or(|(saved, _)| *saved <= stamp);
            match value {
                Some(value) if is_newest => drop(disk.insert(symbol, (stamp, value))),
                Some(_) => has_later = true,
                None if is_newest => drop(disk.remove(&symbol)),
                None => {}
            }
        }
        has_later
    }
}

/// Saves the values of a node until it stops. If another node has saved later ones, this node continues from those.
pub(crate) async fn save(shared: Arc<Shared>, disk: String, storage: Storage, node: Arc<Node>) {
    while node.ended.run_until_cancelled(tokio::time::sleep(SAVE_INTERVAL)).await.is_some() {
        if shared.disks().save(&disk, &node.market) {
            shared.disks().load(&disk, &node.market, storage == Storage::Shared);
        }
        if storage == Storage::Shared {
            shared.disks().read_unread(&disk, &node.market);
        }
    }
}
