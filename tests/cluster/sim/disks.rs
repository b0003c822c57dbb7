//! Where simulated nodes save their values and their trade logs.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tickwire_market::{LoggedTrades, Market, SavedSymbol, Symbol, UnloggedTrades, UnsavedValues};
use tickwire_pubsub::Stamp;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{node::Node, world::Shared};

/// How often a node saves the values that have changed.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);

/// The least time that the trade log takes for a commit. A crash in its first half loses the rows.
const LOG_TIME: Duration = Duration::from_millis(4);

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
pub(crate) struct Disks {
    values: Mutex<BTreeMap<String, Disk>>,
    logs: Mutex<BTreeMap<String, Vec<Bytes>>>,
    /// How much longer than usual the commit of a log takes.
    delay: Mutex<Duration>,
}

impl Disks {
    /// Loads all values of a store into a new node.
    pub(crate) fn load(&self, disk: &str, market: &Market, is_shared: bool) {
        let values = self.values.lock().unwrap().get(disk).cloned().unwrap_or_default();
        let logged = self.log_of(disk);
        let values = values.into_values().map(|(_, value)| value);
        assert_eq!(market.restore_traded(values, is_shared, &logged, |_| None), 0, "unreadable values");
        market.restore_unsaved(&logged, is_shared);
    }

    fn log_of(&self, disk: &str) -> LoggedTrades {
        LoggedTrades::decode(self.logs.lock().unwrap().get(disk).cloned().unwrap_or_default())
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        *self.delay.lock().unwrap() = delay;
    }

    /// Commits the trades of a node without peers.
    async fn log_trades(&self, disk: &str, market: &Market) {
        let unlogged = UnloggedTrades::take(market);
        let rows = unlogged.encode();
        if !rows.is_empty() {
            let half = (LOG_TIME + *self.delay.lock().unwrap()) / 2;
            sleep(half).await;
            self.logs.lock().unwrap().entry(disk.to_owned()).or_default().extend(rows);
            sleep(half).await;
        }
        unlogged.confirm();
    }

    /// Empties a store.
    pub(crate) fn wipe(&self, disk: &str) {
        self.values.lock().unwrap().remove(disk);
        self.logs.lock().unwrap().remove(disk);
    }

    /// Gives a node the values of lost owners from the shared store.
    fn read_unread(&self, disk: &str, market: &Market) {
        for symbol in market.unread_symbols() {
            let row = self.values.lock().unwrap().get(disk).and_then(|rows| rows.get(&symbol).cloned());
            let logged = self.log_of(disk).take(std::slice::from_ref(&symbol));
            market.restore_traded(row.map(|(_, value)| value), false, &logged, |_| None);
            market.restore_unsaved(&logged, false);
            market.mark_restored(&symbol);
        }
    }

    /// Saves the changed values. As in a real store, a value stays if it has a later stamp than the new one. Returns whether the store had later ones.
    fn save(&self, disk: &str, unsaved: UnsavedValues) -> bool {
        let mut has_later = false;
        let mut disks = self.values.lock().unwrap();
        let disk = disks.entry(disk.to_owned()).or_default();
        for SavedSymbol { symbol, stamp, value } in unsaved.encode() {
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
    let disks = shared.disks();
    let market = &node.market;
    let saves = async {
        loop {
            let due = Instant::now() + SAVE_INTERVAL;
            while Instant::now() < due && timeout_at(due, market.trades_unlogged()).await.is_ok() {
                disks.log_trades(&disk, market).await;
            }

            node.bars.iter().for_each(|bars| bars.collect());
            // A saved value must not count trades that the log lacks.
            let unsaved = market.take_unsaved();
            disks.log_trades(&disk, market).await;
            if disks.save(&disk, unsaved) {
                disks.load(&disk, market, storage == Storage::Shared);
            }
            node.bars.iter().for_each(|bars| bars.save_collected());
            if storage == Storage::Shared {
                disks.read_unread(&disk, market);
            }
        }
    };
    node.ended.run_until_cancelled(saves).await;
}
