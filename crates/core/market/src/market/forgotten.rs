//! Removes symbols from all nodes.

use std::{sync::Arc, time::Duration};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{Broadcast, Epoch, Lane, NodeId, Role, Stamp};

use super::Market;
use crate::{
    JoinSnapshot, Moment, Resume, State, Status, Symbol,
    ownership::{Forgotten, ForgottenSymbols, RemovalCause, SymbolReplica, wire::encode_forgotten},
};

/// The most symbols in one message, about 50 KiB.
const SYMBOLS_PER_MESSAGE: usize = 1_000;

/// How often the recent removals are applied again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// The search for symbols without quotes visits all of them. So it is as rare as a removal may be late: a thousandth
/// of `forget_after`, and at most this.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// What this node knows about removed symbols.
#[derive(Debug, Default)]
pub(super) struct Removals(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    recent: ForgottenSymbols,
    /// Removals that still have to be applied to the store. `None` if nothing is saved.
    unsaved: Option<Vec<Forgotten>>,
    /// The clocks of the removals that the store had applied before this node started.
    saved: HashMap<Symbol, u64>,
    /// The symbols that stay without quotes.
    kept: HashSet<Symbol>,
    /// When the recent removals were applied last.
    repeated: Option<Moment>,
    /// When symbols without quotes were searched last.
    searched: Option<Moment>,
}

impl Removals {
    pub(super) fn set_kept(&self, symbol: &Symbol, is_kept: bool) {
        let kept = &mut self.0.lock().kept;
        if is_kept {
            kept.insert(symbol.clone());
        } else {
            kept.remove(symbol);
        }
    }

    pub(super) fn is_kept(&self, symbol: &Symbol) -> bool {
        self.0.lock().kept.contains(symbol)
    }

    pub(super) fn removed_us(&self, symbol: &Symbol) -> Option<i64> {
        self.0.lock().recent.removed_us(symbol)
    }

    pub(super) fn deleted_us(&self, symbol: &Symbol) -> Option<i64> {
        self.0.lock().recent.deleted_us(symbol)
    }

    pub(super) fn note_saved(&self, symbol: Symbol, clock: u64) {
        self.0.lock().saved.insert(symbol, clock);
    }

    /// The removals since the last call, which the store has to apply.
    pub(super) fn take_unsaved(&self) -> Vec<Forgotten> {
        self.0.lock().unsaved.replace(Vec::new()).unwrap_or_default()
    }

    /// Whether the next search for symbols without quotes is due. If so, it counts as done.
    fn begins_search(&self, forget_after: Duration, now: Moment) -> bool {
        let interval = SEARCH_INTERVAL_MAX.min(forget_after / 1_000);
        let searched = &mut self.0.lock().searched;
        let is_due = searched.is_none_or(|last| now.since(last) >= interval);
        if is_due {
            *searched = Some(now);
        }
        is_due
    }

    /// Whether a value is from an epoch before the removal of its symbol. An owner must not take it: under a new stamp, it can pass for a later quote.
    pub(super) fn covers(&self, replica: &SymbolReplica) -> bool {
        self.0.lock().recent.is_removed_after(&replica.symbol, replica.stamp.epoch) && !mutated(Mutation::ForgottenOnce)
    }
}

impl Market {
    /// Removes symbols from this node and all linked ones. A later quote brings a symbol back. Returns how many of them this node knew.
    pub fn forget(&self, symbols: Vec<Symbol>) -> usize {
        self.remove_everywhere(symbols, RemovalCause::Command)
    }

    fn remove_everywhere(&self, symbols: Vec<Symbol>, cause: RemovalCause) -> usize {
        let publisher = &self.0.publisher;
        let at = publisher.clock.now();
        let epoch = publisher.epochs.open(at.unix_us.unsigned_abs());
        let forgotten: Vec<_> = symbols.into_iter().map(|symbol| Forgotten { symbol, at, epoch, cause }).collect();
        let removed = self.apply_forgotten(&forgotten);
        for peer in publisher.peers.nodes() {
            self.send_forgotten(&peer, &forgotten);
        }
        removed
    }

    /// Applies removals, and remembers them for values that arrive late. Returns how many of these symbols this node knew.
    pub(super) fn apply_forgotten(&self, forgotten: &[Forgotten]) -> usize {
        {
            let mut known = self.0.removals.0.lock();
            for removal in forgotten {
                let is_news = known.recent.note(removal);
                // Otherwise a restart would remove the bars that the symbol has got since.
                if is_news && known.saved.get(&removal.symbol).is_none_or(|saved| *saved < removal.epoch.clock) {
                    known.unsaved.iter_mut().for_each(|unsaved| unsaved.push(removal.clone()));
                    self.0.publisher.bars_and_taps().for_each(|tap| tap.forget(&removal.symbol));
                }
            }
        }
        forgotten.iter().filter(|removal| self.remove_forgotten(removal)).count()
    }

    fn remove_forgotten(&self, removal: &Forgotten) -> bool {
        let publisher = &self.0.publisher;
        publisher.epochs.observe(removal.epoch);
        self.0.peer_state.moved_symbols.remove(&removal.symbol);
        let removed = self.reroute(&mut self.forward_buffer(), &removal.symbol, |aggregator, now, out| {
            let is_owner = aggregator.stamp_of(&removal.symbol).is_some();
            let next = publisher.epochs.open(now.unix_us.unsigned_abs());
            let is_removed = aggregator.forget(removal, next, now, out);
            if !self.0.members.is_lone() {
                // This happens under the shard's lock, because the symbol may come back at once.
                match is_owner {
                    true if is_removed => self.pass_empty_stream(&removal.symbol, next, now),
                    true => {}
                    false => self.show_removal(removal, now),
                }
            }
            is_removed.then_some(next)
        });
        let Some(epoch) = removed.flatten() else { return false };
        // The value may have come back from another node with a later epoch, and may be saved already.
        let removal = Forgotten { epoch, ..removal.clone() };
        self.0.removals.0.lock().unsaved.iter_mut().for_each(|unsaved| unsaved.push(removal.clone()));
        true
    }

    /// This node published the symbol. The node that publishes its next quote can be another one.
    fn pass_empty_stream(&self, symbol: &Symbol, epoch: Epoch, now: Moment) {
        let pubsub = &self.0.publisher.pubsub;
        // Otherwise this node would report a removed value to the next owner.
        pubsub.keep_shown(self.empty_snapshot(symbol, epoch, now));
        pubsub.pass_stream(&symbol.ticker_topic(), Stamp { epoch, seq: 0 });
        self.expect_owner(symbol);
    }

    /// Clients of this node can show an old value whose owner does not know the removal, or is gone.
    fn show_removal(&self, Forgotten { symbol, epoch, .. }: &Forgotten, now: Moment) {
        let topic = symbol.ticker_topic();
        let pubsub = &self.0.publisher.pubsub;
        let is_shown = pubsub.position(&topic).is_some_and(|at| at.epoch < *epoch);
        // If the topic has no subscribers, this drops the value that they have seen last.
        pubsub.fill(&topic, Vec::from_iter(is_shown.then(|| self.empty_snapshot(symbol, *epoch, now))), false);
        self.expect_owner(symbol);
    }

    /// The message that tells clients that a symbol has no value any more.
    fn empty_snapshot(&self, symbol: &Symbol, epoch: Epoch, now: Moment) -> Arc<Broadcast> {
        let stamp = Stamp { epoch, seq: 0 };
        let snapshot = JoinSnapshot {
            quote: None,
            epoch: epoch.tag(),
            seq: 0,
            floor: Some(stamp),
            resume: Resume::NotAsked,
            missed: Vec::new(),
            status: Status { state: State::Stale, since_us: now.unix_us },
            age: None,
            halt: None,
        };
        self.0.publisher.message(symbol.ticker_topic(), Role::Snapshot, snapshot.to_json(), stamp, now)
    }

    /// No node owns the symbol any more, until its next quote.
    fn expect_owner(&self, symbol: &Symbol) {
        let (topic, pubsub) = (symbol.ticker_topic(), &self.0.publisher.pubsub);
        if pubsub.is_wanted_here(&topic) {
            self.joined_without_owner(symbol);
            pubsub.publisher_changed(&topic);
        }
    }

    /// Tells a new peer which symbols were removed while it was away.
    pub(super) fn send_recent_removals(&self, peer: &NodeId) {
        let recent = self.0.removals.0.lock().recent.recent(self.0.publisher.clock.now());
        self.send_forgotten(peer, &recent);
    }

    fn send_forgotten(&self, peer: &NodeId, forgotten: &[Forgotten]) {
        let now = self.0.publisher.clock.now();
        for some in forgotten.chunks(SYMBOLS_PER_MESSAGE) {
            // If the message is lost, the peer gets it with the next link.
            let _ = self.0.publisher.send(peer, Lane::Control, encode_forgotten(some, now));
        }
    }

    /// Removes values of removed symbols that have arrived since, and symbols that had no quote for `forget_after`.
    pub(super) fn sweep_forgotten(&self) {
        let now = self.0.publisher.clock.now();
        let recent = {
            let mut known = self.0.removals.0.lock();
            if known.repeated.is_some_and(|last| now.since(last) < REPEAT_INTERVAL) {
                return;
            }
            known.repeated = Some(now);
            known.recent.recent(now)
        };
        if !mutated(Mutation::ForgottenOnce) {
            let is_back = |removal: &&Forgotten| self.shard(&removal.symbol).lock().has_forgotten(removal);
            for removal in recent.iter().filter(is_back) {
                self.remove_forgotten(removal);
            }
        }
        if let Some(forget_after) = self.0.config.forget_after
            && self.0.removals.begins_search(forget_after, now)
        {
            self.remove_silent(forget_after, now);
        }
    }

    fn remove_silent(&self, forget_after: Duration, now: Moment) {
        let mut silent: Vec<_> =
            self.0.shards.iter().flat_map(|shard| shard.lock().silent_for(forget_after, now)).collect();
        silent.retain(|symbol| !self.0.removals.is_kept(symbol));
        if !silent.is_empty() {
            tracing::info!(symbols = silent.len(), ?forget_after, "removing symbols without quotes");
            self.remove_everywhere(silent, RemovalCause::Expiry);
        }
    }

    /// Says that the store has already applied the removal of a symbol, whose epoch has this clock.
    pub fn set_removed(&self, symbol: Symbol, clock: u64) {
        self.0.removals.note_saved(symbol, clock);
    }

    /// Says whether a symbol stays, however long it has no quote.
    pub fn set_kept(&self, symbol: &Symbol, is_kept: bool) {
        self.0.removals.set_kept(symbol, is_kept);
    }

    /// Whether it does.
    #[must_use]
    pub fn is_kept(&self, symbol: &Symbol) -> bool {
        self.0.removals.is_kept(symbol)
    }

    /// When a command has removed a symbol with its bars, if that was in the last hour.
    #[must_use]
    pub fn deleted_us(&self, symbol: &Symbol) -> Option<i64> {
        self.0.removals.deleted_us(symbol)
    }

    /// Whether a symbol whose last price has this time can have expired since.
    #[must_use]
    pub fn is_beyond_expiry(&self, ts: i64) -> bool {
        let now = self.0.publisher.clock.now();
        self.0.config.forget_after.is_some_and(|after| ts <= now.before(after).unix_us)
    }
}
