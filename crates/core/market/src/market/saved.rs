//! Values that outlive the process. The caller keeps them in a store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use bytes::Bytes;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{NodeId, Stamp};
use tickwire_quotes::write_integer;

use super::{Market, trade_log::LoggedTrades};
use crate::{
    Moment, RecoveryMutation, Symbol,
    acquired::AcquiredSymbols,
    aggregator::Aggregator,
    ownership::{
        Forgotten, RemovalCause, SymbolReplica,
        wire::{decode_saved, decode_stored, encode_stored},
    },
    trades::TradeRun,
};

/// The most remembered trades that a node saves when it stops, which are about 25 MB.
const FINAL_TRADES_MAX: usize = 500_000;

/// The limits for one symbol. The first one applies with which all symbols fit.
const FINAL_TRADES_OF_SYMBOL: [usize; 8] = [10_000, 4_000, 2_000, 1_000, 500, 200, 50, 16];

/// The newest value of a symbol, encoded for a store.
#[derive(Debug, Clone)]
pub struct SavedSymbol {
    /// The symbol.
    pub symbol: Symbol,
    /// The position of the value. Of two values, the one with the later stamp is newer.
    pub stamp: Stamp,
    /// The value, with what is needed to recognise repeated quotes. `None`: the symbol was removed.
    pub value: Option<Bytes>,
}

/// Values that still have to be encoded. Encoding takes longer than reading them, and another thread can do it.
#[derive(Debug)]
pub struct UnsavedValues {
    removed: Vec<Forgotten>,
    replicas: Vec<SymbolReplica>,
    read_at: Moment,
}

impl UnsavedValues {
    /// The symbols that these values remove only because they had no quotes for too long.
    #[must_use]
    pub fn expired(&self) -> BTreeSet<Symbol> {
        let removed_by = |cause| -> BTreeSet<_> {
            self.removed.iter().filter(|removal| removal.cause == cause).map(|it| it.symbol.clone()).collect()
        };
        &removed_by(RemovalCause::Expiry) - &removed_by(RemovalCause::Command)
    }

    /// Encodes the values.
    #[must_use]
    pub fn encode(self) -> Vec<SavedSymbol> {
        let saved = |replica: SymbolReplica| SavedSymbol {
            value: Some(encode_stored(&replica, self.read_at)),
            symbol: replica.symbol,
            stamp: replica.stamp,
        };
        let removed =
            |Forgotten { symbol, epoch, .. }| SavedSymbol { symbol, stamp: Stamp { epoch, seq: 0 }, value: None };
        // A symbol without a value must not replace a saved one.
        let has_content = |it: &SymbolReplica| {
            it.value.is_known || it.trades.is_some() || it.caveats.trading.is_some() || it.stated_us().is_some()
        };
        let values = self.replicas.into_iter().filter(has_content).map(saved);
        // A symbol that was removed can have a new value.
        self.removed.into_iter().map(removed).chain(values).collect()
    }
}

/// The JSON of a saved value for other programs: the payload of `update`, and when the quote was accepted, in microseconds since 1970. `None` if the
/// value is unreadable.
#[must_use]
pub fn saved_to_json(value: Bytes) -> Option<Bytes> {
    let replica = decode_stored(value, Moment::now()).ok()?;
    let mut out = Vec::with_capacity(256);
    replica.value.write_json(&mut out, &replica.symbol, replica.stamp.seq, &replica.stamp.epoch.tag());
    out.pop();
    out.extend_from_slice(b",\"accepted_us\":");
    write_integer(&mut out, replica.accepted.unix_us.unsigned_abs());
    out.push(b'}');
    Some(out.into())
}

/// When a saved value was accepted, in microseconds since 1970. `None` if it is unreadable.
#[must_use]
pub fn saved_at(value: Bytes) -> Option<i64> {
    decode_stored(value, Moment::now()).ok().map(|replica| replica.accepted.unix_us)
}

impl Market {
    /// The values of this node that changed since the last call. The first call returns all of them.
    #[must_use]
    pub fn take_unsaved(&self) -> UnsavedValues {
        // Removals come first, so that no value is older than the removals of the same call.
        let removed = self.0.removals.take_unsaved();
        UnsavedValues { removed, ..self.read_values(Aggregator::take_unsaved) }
    }

    /// The same for a node that stops: symbols with trades follow once more, with their remembered trades.
    #[must_use]
    pub fn take_final(&self) -> UnsavedValues {
        let mut unsaved = self.take_unsaved();
        let counts: Vec<_> = self.0.shards.iter().flat_map(|shard| shard.lock().remembered_trades()).collect();
        let fits = |limit: &usize| counts.iter().map(|count| count.min(limit)).sum::<usize>() <= FINAL_TRADES_MAX;
        if let Some(limit) = FINAL_TRADES_OF_SYMBOL.into_iter().find(fits) {
            unsaved.replicas.extend(self.read_values(|shard| shard.final_values(limit)).replicas);
        }
        unsaved
    }

    /// All values of this node.
    #[must_use]
    pub fn all_values(&self) -> UnsavedValues {
        self.read_values(|shard| shard.replicas())
    }

    fn read_values(&self, read: impl Fn(&mut Aggregator) -> Vec<SymbolReplica>) -> UnsavedValues {
        let replicas = self.0.shards.iter().flat_map(|shard| read(&mut shard.lock())).collect();
        UnsavedValues { removed: Vec::new(), replicas, read_at: self.0.publisher.clock.now() }
    }

    /// Whether a saved value is readable, and too old to be kept.
    #[must_use]
    pub fn has_saved_expired(&self, value: Bytes) -> bool {
        let now = self.0.publisher.clock.now();
        decode_stored(value, now).is_ok_and(|replica| self.has_expired(&replica, now))
    }

    /// A halt is in force until the resumption, however long the symbol has no quote.
    fn has_expired(&self, replica: &SymbolReplica, now: Moment) -> bool {
        let Some(after) = self.0.config.forget_after else { return false };
        now.since(replica.accepted) >= after
            && replica.stated_us().is_none_or(|stated_us| stated_us <= now.before(after).unix_us)
            && replica.caveats.halt().is_none()
    }

    /// Says whether the node can save trades. While it cannot, they are refused for a later attempt, also those that
    /// other nodes forward.
    pub fn set_can_save(&self, can_save: bool) {
        self.0.shards.iter().for_each(|shard| shard.lock().set_can_save(can_save));
    }

    /// Says that a store has values which are not restored yet. Until [`saved_loaded`](Self::saved_loaded), trades with earlier times than now are
    /// refused for a later attempt, because the saved bars may have them.
    pub fn expect_saved(&self) {
        let now = self.0.publisher.clock.now();
        self.0.shards.iter().for_each(|shard| shard.lock().set_unloaded_before(Some(now.unix_us)));
    }

    /// Says that all saved values are restored.
    pub fn saved_loaded(&self) {
        self.0.shards.iter().for_each(|shard| shard.lock().set_unloaded_before(None));
    }

    /// Continues from saved values. Newer values stay as they are, and values without a quote for too long are left out. `is_shared` means that all nodes load the same values. Returns how many values were
    /// unreadable.
    pub fn restore(&self, values: impl IntoIterator<Item = Bytes>, is_shared: bool) -> usize {
        self.restore_traded(values, is_shared, &LoggedTrades::default(), |_| None)
    }

    /// The same with a store that has a trade log and bars of trades. `traded_until` returns the
    /// [end](tickwire_bars::traded_until) of a symbol's saved bars. Version 0.3.0 has saved values without their trades,
    /// and their repetitions are refused up to this time.
    pub fn restore_traded(
        &self,
        values: impl IntoIterator<Item = Bytes>,
        is_shared: bool,
        logged: &LoggedTrades,
        traded_until: impl Fn(&Symbol) -> Option<i64>,
    ) -> usize {
        let now = self.0.publisher.clock.now();
        let mut replicas = Vec::new();
        let mut unreadable = 0;
        for value in values {
            let Ok((mut replica, saved_us)) = decode_saved(value, now).inspect_err(|error| {
                tracing::warn!(%error, "saved value of a symbol is unreadable");
            }) else {
                unreadable += 1;
                continue;
            };
            self.0.budget.last_saved_us.fetch_max(saved_us, Ordering::Relaxed);

            let log = logged.runs.lock().remove(&replica.symbol);
            let forgotten =
                || traded_until(&replica.symbol).map(|ts| TradeRun::forgotten_until(replica.stamp.epoch, ts));
            let run = match (replica.trades.take(), log) {
                (Some(run), Some(log)) => Some(run.with_log(log)),
                (None, Some(log)) if log.is_whole_log() => Some(TradeRun::default().with_log(log)),
                (run, _) => run.map(|run| *run).or_else(forgotten),
            };
            replica.trades = run.map(Box::new);
            replicas.extend((!self.has_expired(&replica, now)).then_some(replica));
        }

        self.restore_replicas(replicas, is_shared);
        unreadable
    }

    /// Restores the symbols whose first trades were logged before their values were saved. Call it after all values.
    pub fn restore_unsaved(&self, logged: &LoggedTrades, is_shared: bool) {
        let now = self.0.publisher.clock.now();
        let runs = std::mem::take(&mut *logged.runs.lock()).into_iter().filter(|(_, log)| log.is_whole_log());
        let replica = |(symbol, log): (Symbol, TradeRun)| {
            SymbolReplica::of_trades(symbol, TradeRun::default().with_log(log), now)
        };
        let replicas: Vec<_> = runs.map(replica).filter(|replica| !self.has_expired(replica, now)).collect();
        if !replicas.is_empty() {
            self.restore_replicas(replicas, is_shared);
        }
    }

    fn restore_replicas(&self, replicas: Vec<SymbolReplica>, is_shared: bool) {
        let now = self.0.publisher.clock.now();
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for replica in replicas {
            if !mutated(Mutation::SavedEpochsIgnored) {
                self.0.publisher.epochs.observe(replica.stamp.epoch);
            }
            by_shard.entry(self.shard_of(&replica.symbol)).or_default().push(replica);
        }

        let mut for_owners = BTreeMap::<_, Vec<_>>::new();
        let epoch = self.0.publisher.epochs.open(now.unix_us.unsigned_abs());
        for (shard, replicas) in by_shard {
            let offered = self.0.shards[shard].update(&self.0.publisher, |aggregator, now, out| {
                aggregator.restore_saved(replicas, epoch, !is_shared, now, out)
            });
            for (owner, replica) in offered.into_iter().flatten() {
                for_owners.entry(owner).or_default().push(replica);
            }
        }
        self.send_replicas(for_owners);
    }

    /// Says whether nodes that have not started yet may have newer values in their folders. In this time, saved values
    /// are not shown, and trades from before it are refused for a later attempt.
    pub fn await_folders(&self, are_awaited: bool) {
        let start_us = are_awaited.then(|| self.0.publisher.clock.now().unix_us);
        self.0.shards.iter().for_each(|shard| shard.lock().set_unformed_before(start_us));
    }

    /// Says which nodes were in the cluster before this one stopped. Only those wait for its folder.
    pub fn set_former_peers(&self, names: Vec<String>) {
        self.0.peer_state.former_peers.get_or_init(|| names);
    }

    pub(super) fn has_new_folder(&self, node: &NodeId) -> bool {
        let lacks_it = |names: &Vec<String>| names.iter().all(|name| **name != *node.name);
        self.0.peer_state.former_peers.get().is_some_and(lacks_it) && !mutated(RecoveryMutation::ValuesKeptFromNewNode)
    }

    /// Says that new values may have replaced saved ones before these were loaded. Trades that had to wait for them are
    /// refused for good.
    pub fn give_up_unloaded(&self) {
        self.0.shards.iter().for_each(|shard| shard.lock().give_up_unloaded());
    }

    /// The symbols of lost owners, whose values must be [restored](Market::restore) from the shared store. The first
    /// call says that there is such a store.
    #[must_use]
    pub fn unread_symbols(&self) -> Vec<Symbol> {
        self.0.shards.iter().flat_map(|shard| Vec::from_iter(shard.lock().unread_symbols().cloned())).collect()
    }

    /// Says that the value of such a symbol is restored, or that the store has none.
    pub fn mark_restored(&self, symbol: &Symbol) {
        self.shard(symbol).lock().set_read(symbol);
    }

    /// The symbols that come to this node.
    #[must_use]
    pub fn acquired_symbols(&self) -> &AcquiredSymbols {
        &self.0.budget.acquired
    }

    /// The event time of a symbol's value. `None` unless this node owns the symbol.
    #[must_use]
    pub fn own_event_us(&self, symbol: &Symbol) -> Option<i64> {
        self.shard(symbol).lock().event_us(symbol)
    }

    /// Says that the bars of a symbol had been saved up to a time before it expired. Earlier trades are refused.
    pub fn refuse_trades_until(&self, symbol: &Symbol, ts: i64) {
        self.shard(symbol).lock().refuse_trades_until(symbol, ts);
    }
}
