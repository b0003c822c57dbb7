//! Finds out whether a new owner has all acknowledged trades of a symbol, and marks its day if it may not.

use std::{sync::atomic::Ordering, time::Duration};

use tickwire_bars::TradeMutation;
use tickwire_faults::mutated;
use tickwire_pubsub::{Stamp, View};

use super::{Aggregator, summaries::ACTIVE_WITHIN};
use crate::{
    Moment, Symbol,
    ownership::{Claim, ClaimMessage, Directory},
    trades::{LedgerCopy, Standing},
};

/// Publishers are expected to send the trades of a shorter outage again.
const UNATTENDED_AFTER: Duration = Duration::from_secs(60);

/// A new owner's request for a better copy of a symbol's trades.
#[derive(Debug, Clone)]
pub(crate) struct SurveyQuery {
    pub(crate) claim: ClaimMessage,
    /// The last record that it has. `None` if any copy is welcome.
    pub(crate) newest: Option<Stamp>,
}

impl Aggregator {
    /// Whether the last owner of a symbol has committed its trades to this node.
    pub(super) fn is_keeper_of(&self, symbol: &Symbol) -> bool {
        let trades = self.trades.key_of(symbol).map(|key| self.trades.get_at(key));
        trades.is_some_and(|trades| trades.standing == Standing::Current)
    }

    /// Whether an owner has ever done so. The survey then finds out whether the copy is intact.
    pub(super) fn has_copy_from_owner(&self, symbol: &Symbol) -> bool {
        self.trades.key_of(symbol).is_some_and(|key| self.trades.get_at(key).standing != Standing::Saved)
    }

    /// Has the other nodes asked for the trades of a symbol that this node has taken over.
    pub(super) fn begin_survey(&mut self, symbol: &Symbol, now: Moment) {
        if self.directory.as_ref().is_some_and(Directory::has_peers) && !mutated(TradeMutation::SurveySkipped) {
            let waits_since = if self.is_keeper_of(symbol) { None } else { Some(now) };
            self.recovery.unsurveyed.insert(symbol.clone(), waits_since);
            self.budget.survey_due.notify_one();
        }
    }

    pub(crate) fn survey_queries(&self) -> Vec<SurveyQuery> {
        let query = |symbol: &Symbol| {
            let ledger = self.trades.get(symbol).filter(|ledger| !ledger.is_patched());
            Some(SurveyQuery { claim: self.own_claim(symbol)?, newest: ledger.map(|ledger| ledger.newest()) })
        };
        self.recovery.unsurveyed.keys().filter_map(query).collect()
    }

    /// This node's copy of the trades, if it may be better than that of the new owner.
    pub(crate) fn answer_survey(&self, SurveyQuery { claim, newest }: &SurveyQuery) -> Option<LedgerCopy> {
        let is_better = self.trades.get(&claim.symbol).is_some_and(|own| own.seq() > 0 && Some(own.newest()) > *newest);
        if is_better && !self.index.contains_key(&claim.symbol) { self.copy_of(&claim.symbol) } else { None }
    }

    /// `is_complete` says whether all nodes have answered.
    pub(crate) fn end_survey(&mut self, claim: &ClaimMessage, is_complete: bool, now: Moment) {
        let symbol = &claim.symbol;
        if self.own_claim(symbol).is_none_or(|own| own.claim != claim.claim) {
            return;
        }
        let has_waited = self.recovery.unsurveyed.remove(symbol).flatten().is_some();
        if has_waited && let Some(key) = self.trades.key_of(symbol) {
            self.trades.at(key).keepers.clear();
            self.choose_keepers(key);
        }

        // The node that has not answered may be the last keeper.
        if let Some(trades) = self.trades.of(symbol).filter(|it| it.standing == Standing::Superseded && !is_complete) {
            trades.ledger.is_intact = false;
            self.recovery.doubt(symbol);
        }
        self.mark_lost_day(symbol, now);
    }

    /// Finds the copies whose owners have chosen another keeper. If a node is then lost, it may have been that one.
    pub(super) fn review_copies(&mut self, next: &View) {
        let Some(directory) = &self.directory else { return };
        let view = directory.view();
        // A draining node can crash too, while it has the only copy of a symbol that it has just handed over.
        let lost: Vec<_> = view.members().iter().map(|it| &it.node).filter(|node| !next.is_alive(node)).collect();

        for trades in self.trades.iter_mut().filter(|trades| !self.index.contains_key(&trades.symbol)) {
            let Some(Claim { owner, epoch, .. }) = directory.last_claim(&trades.symbol).map(|last| last.claim) else {
                continue;
            };
            let is_replica_node = view.replica_nodes(trades.symbol.as_str(), &owner).any(|node| node == view.local());
            if trades.standing == Standing::Current && !is_replica_node {
                trades.standing = Standing::Superseded;
            }

            // An owner that has taken over since may have been that keeper itself.
            let has_taken_over = epoch.clock != trades.ledger.epoch().clock;
            let has_lost_keeper = lost.iter().any(|node| **node != owner || has_taken_over);
            trades.ledger.is_intact &= match trades.standing {
                Standing::Current => true,
                Standing::Superseded => !has_lost_keeper,
                // The trade log of a node without peers was complete only until it got some.
                Standing::Saved => !lost.contains(&&owner),
            };
        }
    }

    /// Whether a symbol must stay, because this node still has to find out or to mark what its trades lack.
    pub(super) fn has_unsettled_trades(&self, symbol: &Symbol) -> bool {
        let has_notes = self.trades.key_of(symbol).is_some_and(|key| !self.trades.get_at(key).notes.is_empty());
        has_notes || self.recovery.rivals.has(symbol) || self.recovery.unsurveyed.contains_key(symbol)
    }

    pub(super) fn mark_lost_days(&mut self, now: Moment) {
        for symbol in self.recovery.doubtful.clone() {
            self.mark_lost_day(&symbol, now);
        }
    }

    /// Marks the day of a symbol if its trades are not intact, and no better copy can arrive.
    pub(super) fn mark_lost_day(&mut self, symbol: &Symbol, now: Moment) {
        if self.recovery.awaits_trades(symbol) || !self.recovery.doubtful.remove(symbol) {
            return;
        }
        let Some((&slot, trades)) = self.index.get(symbol).zip(self.trades.of(symbol)) else { return };
        if trades.ledger.is_intact {
            return;
        }
        // Otherwise the bars still have to get their mark.
        trades.ledger.is_intact = !self.budget.due_bars.is_started();

        let is_active = trades.ledger.newest_accepted_us() > Some(now.before(ACTIVE_WITHIN).unix_us);
        let day = &mut self.symbols[slot as usize].day;
        day.summary.note_lost_trades(is_active, day.session.hours(), now.unix_us);
        self.note_summary_change(slot);
        self.note_divergence(slot);
    }

    /// After a long outage, the next trade of each restored symbol must show that its publisher has sent the others.
    pub(super) fn note_outage(&mut self, start_us: i64) {
        let last_saved_us = self.budget.last_saved_us.load(Ordering::Relaxed);
        if Duration::from_micros(start_us.saturating_sub(last_saved_us).try_into().unwrap_or(0)) < UNATTENDED_AFTER {
            return;
        }
        for trades in self.trades.iter_mut().filter(|trades| trades.standing == Standing::Saved) {
            if trades.ledger.newest_accepted_us().is_some_and(|accepted_us| accepted_us <= last_saved_us) {
                trades.ledger.unattended_until = Some(start_us);
            }
        }
    }
}
