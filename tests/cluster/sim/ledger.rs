//! Records all stamped quotes. A stamp must belong to one quote, and the sequence numbers of an epoch must rise.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{Arc, Mutex},
};

use tickwire_market::{TapUpdate, UpdateTap};
use tickwire_pubsub::{Epoch, NodeId, Stamp};
use tokio::time::Instant;

use crate::seeds::tells_story;

/// All quotes that any node stamped or any client received.
#[derive(Debug)]
pub(crate) struct Ledger {
    started: Instant,
    records: Mutex<Records>,
    log_hash: Mutex<DefaultHasher>,
}

#[derive(Debug, Default)]
struct Records {
    quotes: BTreeMap<(String, Stamp), u64>,
    /// The last sequence number of each epoch, and the node that used it.
    epochs: BTreeMap<(String, Epoch), (u64, NodeId)>,
    /// The stamp of each accepted quote.
    accepted: BTreeMap<(String, u64), Stamp>,
    /// The first violation. It is reported later, because the market catches panics while it stamps.
    violation: Option<String>,
    /// The first quote that was accepted again when its publisher repeated it.
    duplicate: Option<String>,
}

impl Ledger {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), records: Mutex::default(), log_hash: Mutex::default() }
    }

    /// Records a quote, identified by its bid, and its stamp.
    pub(crate) fn record(&self, symbol: &str, stamp: Stamp, bid: u64) {
        self.records.lock().unwrap().record(symbol, stamp, bid);
    }

    /// Fails if a stamp belongs to two quotes, or if two nodes used the same epoch at once.
    pub(crate) fn check(&self) {
        assert_eq!(self.records.lock().unwrap().violation, None);
    }

    /// Fails if a quote was accepted more than once.
    pub(crate) fn check_accepted_once(&self) {
        assert_eq!(self.records.lock().unwrap().duplicate, None);
    }

    /// Fails if a symbol was stamped in more than one epoch.
    pub(crate) fn check_opened_once(&self) {
        let records = self.records.lock().unwrap();
        for ((symbol, first), (next, second)) in records.epochs.keys().zip(records.epochs.keys().skip(1)) {
            assert!(symbol != next, "{symbol} was opened twice: {first:?} {second:?}");
        }
    }

    /// Logs an event. Two runs with the same seed must have the same log.
    pub(crate) fn log(&self, event: &str) {
        let event = format!("{:?} {event}", self.started.elapsed());
        if tells_story() {
            println!("{event}");
        }
        event.hash(&mut *self.log_hash.lock().unwrap());
    }

    /// A hash of the log.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.log_hash.lock().unwrap().finish()
    }
}

impl Records {
    fn record(&mut self, symbol: &str, stamp: Stamp, bid: u64) {
        let known = *self.quotes.entry((symbol.to_owned(), stamp)).or_insert(bid);
        if known != bid {
            self.violation
                .get_or_insert_with(|| format!("{symbol} {stamp:?} was used for two quotes: {known} and {bid}"));
        }
    }

    /// If two nodes stamp in the same epoch, a sequence number does not rise.
    fn record_stamped(&mut self, by: &NodeId, symbol: &str, stamp: Stamp, bid: u64) {
        self.record(symbol, stamp, bid);
        let last = self.epochs.insert((symbol.to_owned(), stamp.epoch), (stamp.seq, by.clone()));
        if let Some((last, before)) = last.filter(|(last, _)| *last >= stamp.seq) {
            let Stamp { epoch, seq } = stamp;
            self.violation.get_or_insert_with(|| {
                format!("{symbol} {epoch:?} has two writers: {before} stamped {last}, then {by} stamped {seq}")
            });
        }
        if let Some(first) = self.accepted.insert((symbol.to_owned(), bid), stamp) {
            self.duplicate.get_or_insert_with(|| format!("{symbol} {bid} was accepted twice: {first:?} {stamp:?}"));
        }
    }
}

/// Records the updates that one node stamps.
#[derive(Debug)]
pub(crate) struct Tap {
    pub(crate) node: NodeId,
    pub(crate) ledger: Arc<Ledger>,
}

impl UpdateTap for Tap {
    fn offer(&self, updates: &[TapUpdate]) {
        let mut records = self.ledger.records.lock().unwrap();
        for update in updates {
            let bid = update.bid.unwrap().to_string().parse().unwrap();
            records.record_stamped(&self.node, update.symbol.as_str(), update.stamp, bid);
        }
    }

    fn skips_updates_by_trades(&self) -> bool {
        true
    }
}
