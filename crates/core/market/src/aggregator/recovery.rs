//! Saved values and trades that a shard does not have yet. Until they are here, it shows no older value, and counts no trade that may be among them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tickwire_faults::mutated;
use tickwire_pubsub::View;

use super::{Aggregator, SymbolState, rivals::Rivals};
use crate::{
    Moment, Quote, Rejection, Sides, Symbol, TradeTerms, ownership::SymbolReplica, publication::Publications,
    trades::Ledger, trades::RunOrigin, value::Value,
};

/// The code for a trade whose owner has not opened its store.
pub const STORE_NOT_OPEN: &str = "store_not_open";

tickwire_faults::mutations! {
    /// A deliberate bug of a node that has only a part of what was saved. The simulator must find each of them.
    RecoveryMutation:

    /// A node without a replica takes a symbol over without its row in the shared store.
    RowsOfLostOwnerUnread,
    /// A trade counts although it may be among saved ones that are not here yet.
    UncheckedTradeCounts,
    /// The first node of a cluster shows the values of its own folder at once.
    FirstFolderShown,
    /// A node does not send its saved trades to an owner with a newer value.
    TradesOfOlderValueKept,
    /// A last price at the first node hides the bid and ask of the other folders.
    SavedSidesDropped,
    /// A value from an owner that knew no trades erases the last price.
    LastPriceErased,
    /// A joining node offers the saved values of its own symbols to a node that is ready a moment sooner.
    OwnValuesOffered,
    /// A node stops waiting for the other folders while their nodes are still joining.
    JoiningNodeNotAwaited,
    /// A value that has got its saved parts competes with its earlier version by their ages.
    CompletedValueSeemsOlder,
    /// A joining node keeps its saved values from a node with a new folder, which does not wait for them.
    ValuesKeptFromNewNode,
}

/// How long a symbol waits for a shared store. If its trades are read later, and some were repeated, its bars get a gap.
const READ_WAIT: Duration = Duration::from_secs(5);

/// All times are microseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The start of the node, until its own store is loaded.
    unloaded_before: Option<i64>,
    /// The start of the node, until the other nodes have loaded their folders.
    unformed_before: Option<i64>,
    /// The same time, which stays. A folder can return at any later time.
    started_alone: Option<i64>,
    has_shared_store: bool,
    /// Whether the node has a store that it cannot use yet.
    cannot_save: bool,
    /// The symbols of lost owners whose rows in the shared store are not read yet, and since when they wait for them, if they do.
    unread: BTreeMap<Symbol, Option<Moment>>,
    /// The same for the symbols for whose trades the other nodes have not been asked yet.
    pub(super) unsurveyed: BTreeMap<Symbol, Option<Moment>>,
    /// The symbols whose days need a mark, unless an intact copy of their trades arrives.
    pub(super) doubtful: BTreeSet<Symbol>,
    pub(super) rivals: Rivals,
}

impl Recovery {
    pub(super) fn store_origin(&self, symbol: &Symbol) -> RunOrigin {
        if !self.has_shared_store {
            RunOrigin::Folder
        } else if self.is_unloaded() || self.is_unread(symbol) {
            RunOrigin::Database
        } else {
            RunOrigin::Rival
        }
    }

    #[inline]
    pub(super) fn is_complete(&self) -> bool {
        !self.cannot_save && self.has_saved_values()
    }

    #[inline]
    fn has_saved_values(&self) -> bool {
        self.unloaded_before.is_none()
            && self.unformed_before.is_none()
            && self.unread.is_empty()
            && self.unsurveyed.is_empty()
    }

    /// Whether a better copy of a symbol's trades may still arrive.
    pub(super) fn awaits_trades(&self, symbol: &Symbol) -> bool {
        self.is_unloaded() || self.unknown_before(symbol).is_some() || self.unsurveyed.contains_key(symbol)
    }

    /// Whether this node has taken a symbol over without being its keeper, and has not heard the others yet.
    pub(super) fn needs_survey(&self, symbol: &Symbol) -> bool {
        self.unsurveyed.get(symbol).is_some_and(Option::is_some)
    }

    pub(super) fn doubt(&mut self, symbol: &Symbol) {
        self.doubtful.insert(symbol.clone());
    }

    /// Forgets a symbol that has left this node.
    pub(super) fn release(&mut self, symbol: &Symbol) {
        self.unsurveyed.remove(symbol);
        self.doubtful.remove(symbol);
        self.rivals.forget(symbol);
    }

    pub(super) fn is_unloaded(&self) -> bool {
        self.unloaded_before.is_some()
    }

    pub(super) fn is_unread(&self, symbol: &Symbol) -> bool {
        self.unread.contains_key(symbol)
    }

    pub(super) fn awaits_folders(&self) -> bool {
        self.unformed_before.is_some()
    }

    pub(super) fn forming_since_us(&self) -> Option<i64> {
        self.unformed_before
    }

    /// Whether a value comes from a folder that was absent at the start, and the symbol has only got last prices since then.
    pub(super) fn lacks_sides_of(&self, state: &SymbolState, saved: &SymbolReplica) -> bool {
        let Some((start_us, own_us)) = self.started_alone.zip(state.liveness.sides_us()) else { return false };
        // The clocks of two folders can differ, so the stamps decide. A handover does not bring the inherited one.
        let is_inherited = own_us < if state.ownership.handovers == 0 { start_us } else { sides_us(saved) };

        // A saved value seems later than the start if the clock of its node has gone back. But so does the old bid of
        // another node that has only got last prices.
        let is_other_quote = saved.stamp.epoch != state.stream.stamp().epoch && ends_with_quote(&saved.value, start_us);
        let saved_until_us =
            if is_other_quote && state.ownership.handovers == 0 { state.liveness.accepted().unix_us } else { start_us };

        is_inherited
            && saved.stamp > state.ownership.inherited
            && saved.accepted.unix_us <= saved_until_us
            && start_us <= state.liveness.accepted().unix_us
            && saved.value.sides != Sides::default()
            && state.value.is_known
            && !mutated(RecoveryMutation::SavedSidesDropped)
    }

    /// Until when another owner may have saved values and trades of a symbol that are not here yet.
    pub(super) fn unknown_before(&self, symbol: &Symbol) -> Option<i64> {
        let lost = [&self.unread, &self.unsurveyed].into_iter().find_map(|waits| *waits.get(symbol)?);
        lost.map(|since| since.unix_us).or(self.unformed_before)
    }

    /// Why a trade must be sent again later, if it must.
    #[cold]
    pub(super) fn refusal(
        &self,
        state: &SymbolState,
        ledger: &Ledger,
        quote: &Quote,
        terms: TradeTerms,
    ) -> Option<Rejection> {
        if self.cannot_save {
            let message = "the node has not opened its store, so it cannot save the trade".to_owned();
            return Some(Rejection::Remote { code: STORE_NOT_OPEN.to_owned(), message, retryable: true });
        }
        self.may_be_duplicate(state, ledger, quote, terms).then(Rejection::store_not_loaded)
    }

    fn may_be_duplicate(&self, state: &SymbolState, ledger: &Ledger, quote: &Quote, terms: TradeTerms) -> bool {
        // A handover has brought the trades of a running owner.
        let unknown = self.unknown_before(&state.symbol).filter(|_| state.ownership.handovers == 0);
        let is_elsewhere = unknown.is_some_and(|before_us| ledger.may_be_elsewhere(quote, terms, before_us));
        is_elsewhere && !mutated(RecoveryMutation::UncheckedTradeCounts)
            || self.unloaded_before.is_some_and(|start_us| ledger.may_be_saved(quote, terms, start_us))
    }

    pub(super) fn expire(&mut self, now: Moment) {
        for wait in self.unread.values_mut() {
            wait.take_if(|since| now.since(*since) >= READ_WAIT);
        }
    }
}

/// Whether no last price has followed the bid and ask. If they have no time, it must be from before `start_us`.
fn ends_with_quote(value: &Value, start_us: i64) -> bool {
    value.last.is_none() || value.last_ts().is_some_and(|last_ts| last_ts < value.ts.unwrap_or(start_us))
}

fn sides_us(saved: &SymbolReplica) -> i64 {
    saved.value.sides_us(saved.accepted.unix_us).unwrap_or(saved.accepted.unix_us)
}

impl Aggregator {
    pub(crate) fn awaits_saved_values(&self) -> bool {
        !self.recovery.has_saved_values()
    }

    /// Puts a saved bid and ask beside the own last price.
    pub(super) fn take_saved_sides(
        &mut self,
        slot: u32,
        saved: &SymbolReplica,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let state = &mut self.symbols[slot as usize];
        let own = state.value.with_later_trade(&saved.value);
        let value = Value { sides: saved.value.sides, ts: own.ts.max(saved.value.ts), ..own };
        state.ownership.inherited = saved.stamp;
        state.liveness.accept_saved_sides(sides_us(saved));
        self.stamp(slot, &value, None, now, out);
    }

    /// Refuses trades from before this time that may be among the saved ones. `None`: those are loaded.
    pub(crate) fn set_unloaded_before(&mut self, start_us: Option<i64>) {
        let loaded_before = std::mem::replace(&mut self.recovery.unloaded_before, start_us);
        if let (Some(start_us), None) = (loaded_before, start_us) {
            self.note_outage(start_us);
        }
    }

    pub(crate) fn set_can_save(&mut self, can_save: bool) {
        self.recovery.cannot_save = !can_save;
    }

    /// Refuses these trades for good where new values may have replaced the saved ones.
    pub(crate) fn give_up_unloaded(&mut self) {
        if let Some(start_us) = self.recovery.unloaded_before {
            self.trades.iter_mut().for_each(|trades| trades.ledger.give_up_saved(start_us));
        }
    }

    pub(crate) fn set_unformed_before(&mut self, start_us: Option<i64>) {
        self.recovery.unformed_before = start_us.filter(|_| !mutated(RecoveryMutation::FirstFolderShown));
        self.recovery.started_alone = self.recovery.started_alone.or(start_us);
    }

    /// The symbols whose rows must be read from the shared store. The first call says that there is one.
    pub(crate) fn unread_symbols(&mut self) -> impl Iterator<Item = &Symbol> {
        self.recovery.has_shared_store = !mutated(RecoveryMutation::RowsOfLostOwnerUnread);
        self.recovery.unread.keys()
    }

    pub(crate) fn set_read(&mut self, symbol: &Symbol) {
        self.recovery.unread.remove(symbol);
    }

    /// Finds the symbols of lost owners that fall to this node, also those of which it has no replica.
    pub(super) fn note_lost_owners(&mut self, view: &View, now: Moment) {
        let Some(directory) = self.directory.as_ref().filter(|_| self.recovery.has_shared_store) else { return };
        let mut orphans = self.without_owner(view);
        orphans.retain(|symbol| directory.is_orphan(symbol));
        orphans.iter().for_each(|symbol| self.note_lost_owner(symbol, now));
    }

    /// A node that has got the trades of the owner until its end waits for nothing.
    pub(super) fn note_lost_owner(&mut self, symbol: &Symbol, now: Moment) {
        if !self.recovery.has_shared_store || self.last_claim(symbol).is_none() {
            return;
        }
        let has_all = self.is_keeper_of(symbol);
        self.recovery.unread.entry(symbol.clone()).or_insert((!has_all).then_some(now));
    }
}
