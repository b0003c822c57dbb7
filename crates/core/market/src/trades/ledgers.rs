//! The ledgers of a shard, and the limit of their memory.

mod commits;

use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashMap;
use slab::Slab;
use tickwire_bars::{BarNote, BarPrice, BarPrices, HistoryShare};
use tickwire_pubsub::Topic;

use super::{
    Keeper, Ledger, LedgerCopy, TradesConfig, internal_topic,
    keepers::{DueLedgers, Keepers},
};
use crate::{Symbol, summary::wire::EncodedSummary};

/// Each ledger costs several cache misses, so a large shard takes several sweeps for those that have grown, and a
/// minute for all of them.
const GROWN_SWEPT_MIN: usize = 512;
const SWEEPS_FOR_GROWN: usize = 8;
const SWEPT_MIN: usize = 16;
const SWEEPS_FOR_ALL: usize = 128;

/// A ledger with the shard's notes about it.
#[derive(Debug)]
pub(crate) struct SymbolTrades {
    pub(crate) symbol: Symbol,
    pub(crate) ledger: Ledger,
    pub(crate) topic: Topic,
    /// Whether taps have got an update by a trade since the symbol has come here or changed its epoch.
    pub(crate) has_tapped_update: bool,
    /// Its place among the symbols with trades in the current batch.
    pub(crate) in_batch: Option<usize>,
    /// Only an owner has any.
    pub(crate) keepers: Keepers,
    pub(crate) standing: Standing,
    /// The summary that counts the records of a copy, and the number of the last one that it has.
    pub(crate) summary: Option<(EncodedSummary, u64)>,
    /// What its bars must learn when they have all records.
    pub(crate) notes: Vec<BarNote>,
    /// Until when the trades of another history are awaited, whose last price or bars have come without them.
    pub(crate) fork_expected_until_us: i64,
    /// Whether its bars are saved or copied, so that they can be continued from a head.
    has_heads: bool,
    growth: Growth,
    /// Its part of [`Ledgers::bytes`].
    counted_bytes: usize,
}

/// Where a ledger was last brought up to date, before this node has owned its symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// From a store, or from anywhere else but the owner.
    Saved,
    /// The owner commits to this node.
    Current,
    /// The owner has done so, and then chosen another keeper.
    Superseded,
}

/// Unless it is silent, a ledger is in [`Ledgers::growing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    Silent,
    SinceLastVisit,
    BeforeLastVisit,
}

/// The ledgers of the shard's symbols, and the copies for symbols that it may have to take over. They are kept apart from the state of a symbol, so
/// symbols without trades pay nothing.
#[derive(Debug, Default)]
pub(crate) struct Ledgers {
    /// `bytes_max` is the part of this shard.
    config: TradesConfig,
    share: HistoryShare,
    /// This share of `config.bytes_max`.
    pub(crate) bytes_max: usize,
    /// The part of it that the trades for readers take.
    pub(crate) reserved_bytes: usize,
    /// Histories that another one has replaced here, until the owners of their symbols have merged them.
    pub(crate) forks: Vec<LedgerCopy>,
    /// The symbols whose bars have heads. `None`: no symbol.
    with_heads: Option<BarPrices>,
    due: BTreeMap<Keeper, DueLedgers>,
    /// The keys of the ledgers that sweeps visit until they are silent.
    growing: VecDeque<usize>,
    index: HashMap<Symbol, usize>,
    /// The key that each slot of the shard had last, which saves a look-up in the index.
    keys_of_slots: Vec<usize>,
    all: Slab<SymbolTrades>,
    bytes: usize,
    /// The ledger that is checked next if all together take too much memory.
    eviction_cursor: usize,
    sweep_cursor: usize,
    /// The number of trades that were forgotten for this reason.
    evicted: u64,
}

impl Ledgers {
    pub(crate) fn configure(&mut self, config: TradesConfig) {
        self.config = config;
        self.set_share(self.share, usize::MAX);
    }

    /// Each symbol keeps some trades beyond the share, as long as these fit into `guaranteed_bytes`.
    pub(crate) fn set_share(&mut self, share: HistoryShare, guaranteed_bytes: usize) {
        self.share = share;
        // With fewer trades, a symbol would refuse the rest of a burst as too late.
        let least = self.config.bytes_max.min(self.all.len() * (6 << 10)).min(guaranteed_bytes);
        self.bytes_max = share.of_bytes(self.config.bytes_max).max(least);
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut SymbolTrades> {
        self.all.iter_mut().map(|(_, trades)| trades)
    }

    pub(crate) fn get(&self, symbol: &Symbol) -> Option<&Ledger> {
        self.key_of(symbol).map(|key| &self.all[key].ledger)
    }

    pub(crate) fn of(&mut self, symbol: &Symbol) -> Option<&mut SymbolTrades> {
        self.key_of(symbol).map(|key| &mut self.all[key])
    }

    /// Keeps the records that the bars of these symbols need after their heads.
    pub(crate) fn expect_heads(&mut self, prices: &BarPrices) {
        self.with_heads = Some(prices.clone());
        self.iter_mut().for_each(|trades| trades.has_heads = prices.includes(&trades.symbol, BarPrice::Trade));
    }

    pub(crate) fn key_of(&self, symbol: &Symbol) -> Option<usize> {
        self.index.get(symbol).copied()
    }

    /// The key of a symbol's ledger, which is created if there is none.
    pub(crate) fn open(&mut self, symbol: &Symbol) -> usize {
        if let Some(key) = self.key_of(symbol) {
            return key;
        }
        let key = self.all.insert(SymbolTrades {
            symbol: symbol.clone(),
            ledger: Ledger::default(),
            topic: internal_topic(symbol),
            has_tapped_update: false,
            in_batch: None,
            keepers: Keepers::new(),
            standing: Standing::Saved,
            summary: None,
            notes: Vec::new(),
            fork_expected_until_us: i64::MIN,
            has_heads: self.with_heads.as_ref().is_some_and(|prices| prices.includes(symbol, BarPrice::Trade)),
            growth: Growth::Silent,
            counted_bytes: 0,
        });
        self.index.insert(symbol.clone(), key);
        key
    }

    /// The same for the symbol in a slot.
    #[inline]
    pub(crate) fn open_slot(&mut self, slot: usize, symbol: &Symbol) -> usize {
        let last = self.keys_of_slots.get(slot).copied();
        if let Some(key) = last.filter(|key| self.all.get(*key).is_some_and(|trades| trades.symbol == *symbol)) {
            return key;
        }
        self.keys_of_slots.resize(self.keys_of_slots.len().max(slot + 1), 0);
        self.keys_of_slots[slot] = self.open(symbol);
        self.keys_of_slots[slot]
    }

    pub(crate) fn get_at(&self, key: usize) -> &SymbolTrades {
        &self.all[key]
    }

    /// The keys of all ledgers.
    pub(crate) fn keys(&self) -> Vec<usize> {
        self.all.iter().map(|(key, _)| key).collect()
    }

    pub(crate) fn at(&mut self, key: usize) -> &mut SymbolTrades {
        &mut self.all[key]
    }

    /// Applies the limits after a ledger has grown.
    pub(crate) fn trim(&mut self, key: usize, now_us: i64) {
        if std::mem::replace(&mut self.all[key].growth, Growth::SinceLastVisit) == Growth::Silent {
            self.growing.push_back(key);
        }
        let trades = &mut self.all[key];
        trades.ledger.trim(&self.config, trades.has_heads, now_us);
        self.count(key);
        self.evict();
    }

    /// Forgets trades until all ledgers together are within their limit. Those that a crash would need go last.
    #[inline]
    fn evict(&mut self) {
        let mut fruitless_steps = 0;
        while self.bytes + self.reserved_bytes.min(self.bytes_max / 2) > self.bytes_max {
            let spares_needed = fruitless_steps < self.all.capacity();
            fruitless_steps += 1;
            self.eviction_cursor = (self.eviction_cursor + 1) % self.all.capacity();
            let average = self.bytes / self.all.len();
            let Some(trades) = self.all.get_mut(self.eviction_cursor) else { continue };

            // A symbol with few trades keeps them. A sixteenth at once makes this search rare.
            let mut count = if trades.counted_bytes >= average { trades.ledger.len().div_ceil(16) } else { 0 };
            if spares_needed {
                count = count.min(usize::try_from(trades.needed_after() - trades.ledger.before()).unwrap_or(count));
            }
            if count > 0 {
                trades.ledger.forget(count);
                self.evicted += count as u64;
                self.count(self.eviction_cursor);
                fruitless_steps = 0;
            }
        }
    }

    fn count(&mut self, key: usize) {
        let trades = &mut self.all[key];
        let bytes = trades.ledger.bytes();
        self.bytes = self.bytes + bytes - std::mem::replace(&mut trades.counted_bytes, bytes);
    }

    pub(crate) fn remove(&mut self, symbol: &Symbol) {
        self.forks.retain(|fork| fork.symbol != *symbol);
        self.remove_ledger(symbol);
    }

    /// The same, but its forks stay.
    pub(crate) fn remove_ledger(&mut self, symbol: &Symbol) {
        if let Some(key) = self.index.remove(symbol) {
            self.bytes -= self.all.remove(key).counted_bytes;
        }
    }

    /// Removes the ledgers that are no longer needed, and the expired trades of the others.
    pub(crate) fn sweep(&mut self, now_us: i64, is_needed: impl Fn(&Symbol) -> bool) {
        let places = self.all.capacity();
        let growing = self.growing.len().min(GROWN_SWEPT_MIN.max(places / SWEEPS_FOR_GROWN));
        let mut keys: Vec<_> = self.growing.drain(..growing).collect();
        for &key in &keys {
            let Some(trades) = self.all.get_mut(key) else { continue };
            if std::mem::replace(&mut trades.growth, Growth::Silent) == Growth::SinceLastVisit {
                trades.growth = Growth::BeforeLastVisit;
                self.growing.push_back(key);
            }
        }
        for _ in 0..places.min(SWEPT_MIN).max(places / SWEEPS_FOR_ALL) {
            self.sweep_cursor = (self.sweep_cursor + 1) % places;
            keys.push(self.sweep_cursor);
        }

        // A busy symbol forgets its trades before they are old, and so does not pay for packing them.
        let is_short = self.bytes > self.bytes_max / 4;
        for key in keys {
            let Some(trades) = self.all.get_mut(key) else { continue };
            if is_needed(&trades.symbol) {
                let packs_all = is_short || trades.growth == Growth::Silent;
                trades.ledger.trim(&self.config, trades.has_heads, now_us);
                trades.ledger.pack(if packs_all { now_us } else { self.config.old_before(now_us) });
                self.count(key);
            } else {
                self.index.remove(&trades.symbol);
                self.bytes -= self.all.remove(key).counted_bytes;
            }
        }
        self.evict();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of trades that were forgotten for lack of memory since the last call.
    pub(crate) fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }
}
