//! Remembers which removals of symbols a store has applied.
//!
//! Peers send the removals of the last hour to a node that starts. Applying one again would delete the newer bars.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tickwire_market::{Market, Symbol};
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_store::{Change, Entry, StoreStamp};

/// Followed by the symbol. The stamp has the clock of its removal.
const PREFIX: &[u8] = b"removed/";

/// Longer than nodes repeat a removal.
const KEPT: Duration = Duration::from_hours(2);

/// The records of removals. Register it after the other rows, so that a removal is recorded only when they are deleted.
#[derive(Debug)]
pub struct RemovedSymbols {
    market: Market,
    unsaved: Mutex<Vec<Change>>,
    /// The changes that delete the rows again, oldest first.
    expiring: Mutex<VecDeque<(Instant, Change)>>,
}

impl RemovedSymbols {
    pub fn new(market: Market) -> Self {
        Self { market, unsaved: Mutex::default(), expiring: Mutex::default() }
    }

    fn delete_later(&self, key: Bytes, stamp: StoreStamp) {
        self.expiring.lock().push_back((Instant::now(), Change::Delete { key, stamp }));
    }
}

impl SavedRows for RemovedSymbols {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        let mut unreadable = 0;
        for Entry { key, stamp, .. } in saved {
            match Symbol::new(&String::from_utf8_lossy(&key[PREFIX.len()..])) {
                Ok(symbol) => self.market.set_removed(symbol, stamp.clock),
                Err(_) => unreadable += 1,
            }
            self.delete_later(key, stamp);
        }
        unreadable
    }

    fn is_saved_when_full(&self) -> bool {
        true
    }

    fn forget(&self, symbol: &Symbol, removal: u64) {
        let key = Bytes::from([PREFIX, symbol.as_str().as_bytes()].concat());
        let stamp = StoreStamp { clock: removal, ..StoreStamp::default() };
        self.delete_later(key.clone(), stamp);
        self.unsaved.lock().push(Change::Put { key, stamp, value: Bytes::new() });
    }

    fn take_unsaved(&self, _: bool) -> Vec<Change> {
        let unsaved = std::mem::take(&mut *self.unsaved.lock());
        let mut expiring = self.expiring.lock();
        let expired = expiring.partition_point(|(since, _)| since.elapsed() >= KEPT);
        expiring.drain(..expired).map(|(_, delete)| delete).chain(unsaved).collect()
    }
}
