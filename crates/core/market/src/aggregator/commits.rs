//! Commits the trades of a shard to their keepers, and keeps those of other owners. docs/design/trades.md has the rules.

use smallvec::SmallVec;
use tickwire_bars::{Position, TradeMutation};
use tickwire_faults::mutated;
use tickwire_pubsub::{MemberState, NodeId, Stamp};

use super::Aggregator;
use crate::{
    Moment, Symbol,
    ownership::{Claim, SymbolReplica},
    trades::{Keeper, Standing, Tenure, TradeRun, Urgency},
};

/// What a run costs beside its records, in records.
const RUN_RECORDS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Commits {
    has_store: bool,
    /// What the publisher of the last record must wait for.
    awaited: Option<Awaited>,
    /// The symbols whose removal the trade log does not have yet.
    removed: Vec<Symbol>,
}

/// The position that must be committed before a trade is acknowledged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Awaited {
    pub(crate) position: Position,
    /// Whether the store commits it.
    pub(crate) is_logged: bool,
}

/// Records for a keeper, with the value and the summary that they have made.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) replica: SymbolReplica,
    pub(crate) handovers: u32,
}

/// A run that a keeper has not answered yet.
#[derive(Debug)]
pub(crate) struct SentRun {
    pub(crate) symbol: Symbol,
    tenure: Tenure,
    before: u64,
    last: Stamp,
}

impl Aggregator {
    /// Says that the store takes the trades while there is no peer.
    pub(crate) fn log_trades(&mut self) {
        self.commits.has_store = true;
    }

    /// Notes that the last record is acknowledged only with its whole ledger.
    #[inline]
    pub(super) fn await_commit(&mut self, key: usize, is_new: bool) {
        if !self.trades.request_commit(key) {
            return;
        }
        let trades = self.trades.at(key);
        let is_logged = trades.is_logged();
        if !mutated(if is_new { TradeMutation::EarlyAnswer } else { TradeMutation::EarlyDuplicate }) {
            self.commits.awaited = Some(Awaited { position: trades.ledger.position(), is_logged });
        }
    }

    #[inline]
    pub(crate) fn take_awaited(&mut self) -> Option<Awaited> {
        self.commits.awaited.take()
    }

    /// Wakes the tasks that have something to send.
    pub(crate) fn wake_keepers(&self) {
        for keeper in self.trades.due_keepers(Urgency::Copy) {
            match keeper {
                Keeper::Node(_) => self.budget.append_due.notify_one(),
                Keeper::Store => self.budget.log_due.notify_one(),
            }
        }
    }

    /// Whether the records up to a position can survive a crash. The symbol may have moved on since.
    pub(crate) fn has_committed(&self, symbol: &Symbol, position: Position) -> bool {
        self.trades.get(symbol).is_some_and(|ledger| ledger.has_committed(position))
    }

    /// Whether bars with the records up to a position can be saved. Waiting would not help those of a former owner or
    /// of a history that was given up.
    pub(crate) fn may_save(&mut self, symbol: &Symbol, position: Position) -> bool {
        let Some(key) = self.own_key(symbol) else { return true };
        let ledger = &self.trades.at(key).ledger;
        position.seq <= ledger.committed() || !ledger.contains(position) || mutated(TradeMutation::EarlySave)
    }

    /// Sets the keepers of an own symbol: its replica nodes, or else any other node that is ready, or else the store.
    pub(super) fn choose_keepers(&mut self, key: usize) {
        let mut keepers = SmallVec::<Keeper, 2>::new();
        let has_store = self.commits.has_store;
        if let Some(directory) = &self.directory {
            let symbol = &self.trades.get_at(key).symbol;
            let linked = |node: &&NodeId| directory.accepts_symbols(node);
            keepers.extend(directory.replica_nodes(symbol).filter(linked).cloned().map(Keeper::Node));

            if keepers.is_empty() {
                let others = directory.view().members().iter().map(|member| &member.node);
                let linked = others.filter(|node| *node != directory.local()).find(linked);
                // Without a store, trades wait until the link is back or its node is gone.
                let unlinked = if has_store { None } else { directory.replica_nodes(symbol).next() };
                keepers.extend(linked.or(unlinked).cloned().map(Keeper::Node));
            }
        }
        if keepers.is_empty() && has_store {
            keepers.push(Keeper::Store);
        }

        self.trades.set_keepers(key, &keepers);
        self.wake_keepers();
    }

    /// The same for all own symbols, after the view has changed.
    pub(super) fn review_keepers(&mut self) {
        let Some(directory) = &self.directory else { return };
        self.trades.retain_keepers(|keeper| !matches!(keeper, Keeper::Node(node) if !directory.is_alive(node)));

        for key in self.trades.keys() {
            if let Some(&slot) = self.index.get(&self.trades.at(key).symbol) {
                self.enter(slot, key);
                self.choose_keepers(key);
            }
        }
    }

    /// The nodes that must get something of at least this urgency.
    pub(crate) fn due_nodes(&self, urgency: Urgency) -> impl Iterator<Item = &NodeId> {
        self.trades.due_keepers(urgency).filter_map(|keeper| match keeper {
            Keeper::Node(node) => Some(node),
            Keeper::Store => None,
        })
    }

    /// Whether this shard has seen that a node drains or is gone.
    pub(crate) fn knows_departure_of(&self, node: &NodeId) -> bool {
        let member = self.directory.as_ref().and_then(|directory| directory.view().member(node));
        member.is_none_or(|member| member.state == MemberState::Draining)
    }

    /// Whether a new keeper of an own symbol has not confirmed anything yet.
    pub(crate) fn has_unconfirmed_keepers(&mut self) -> bool {
        self.trades.iter_mut().any(|trades| trades.has_unconfirmed_keepers())
    }

    /// Takes runs for a keeper until they have used up a number of records.
    fn take_runs(&mut self, keeper: &Keeper, urgency: Urgency, budget: &mut usize) -> Vec<(u32, SentRun, TradeRun)> {
        let mut runs = Vec::new();
        while *budget > 0
            && let Some((symbol, run)) = self.trades.next_run(keeper, urgency)
        {
            let Some(&slot) = self.index.get(&symbol) else { continue };
            // The run would replace the copy that the survey asks for.
            if *keeper != Keeper::Store && self.recovery.needs_survey(&symbol) {
                continue;
            }
            *budget = budget.saturating_sub(run.records.len() + RUN_RECORDS);
            let tenure = self.symbols[slot as usize].tenure();
            let sent = SentRun { symbol, tenure, before: run.before(), last: run.last };
            runs.push((slot, sent, run));
        }
        runs
    }

    /// The same for another node.
    pub(crate) fn take_appends(
        &mut self,
        node: &Keeper,
        urgency: Urgency,
        budget: &mut usize,
    ) -> Vec<(SentRun, Append)> {
        if urgency == Urgency::Backfill && mutated(TradeMutation::EarlierTradesNotReplicated) {
            return Vec::new();
        }
        let runs = self.take_runs(node, urgency, budget);
        let append = |(slot, sent, run): (u32, SentRun, TradeRun)| {
            let replica = SymbolReplica { trades: Some(Box::new(run)), ..self.symbols[slot as usize].replica() };
            let handovers = sent.tenure.handovers;
            (sent, Append { replica, handovers })
        };
        runs.into_iter().map(append).collect()
    }

    /// All runs that the trade log lacks, and the symbols that were removed since the last call.
    pub(crate) fn take_unlogged(&mut self) -> (Vec<(SentRun, TradeRun)>, Vec<Symbol>) {
        let mut unlimited = usize::MAX;
        let runs = self.take_runs(&Keeper::Store, Urgency::Commit, &mut unlimited);
        (runs.into_iter().map(|(_, sent, run)| (sent, run)).collect(), std::mem::take(&mut self.commits.removed))
    }

    /// Has the trade log get the removal of a symbol, because it could bring the symbol back.
    pub(crate) fn log_removal(&mut self, symbol: Symbol) {
        if self.commits.has_store {
            self.commits.removed.push(symbol);
        }
    }

    pub(super) fn forget_trades(&mut self, symbol: &Symbol) {
        if self.trades.get(symbol).is_some() {
            self.log_removal(symbol.clone());
        }
        self.trades.remove(symbol);
    }

    /// Takes a keeper's answer: the number after which it has all records, or `None` after a failure.
    pub(crate) fn run_answered(&mut self, keeper: &Keeper, sent: &SentRun, holds_after: Option<u64>) {
        let Some(key) = self.trades.key_of(&sent.symbol) else { return };
        let ledger = &mut self.trades.at(key).ledger;
        if ledger.epoch() != sent.last.epoch {
            return;
        }
        if ledger.is_owned_in(sent.tenure) {
            self.trades.answered(key, keeper, sent.last.seq, holds_after);
        }
    }

    /// The answer for a keeper that has got a run, but cannot say which records it has.
    pub(crate) fn assumed_answer(&self, keeper: &Keeper, sent: &SentRun) -> Option<u64> {
        let trades = self.trades.get_at(self.trades.key_of(&sent.symbol)?);
        Some(trades.keepers.iter().find(|progress| progress.keeper == *keeper)?.held_with(sent.before))
    }

    /// Notes that the next owner has got all records of a symbol.
    pub(crate) fn commit_handed(&mut self, symbol: &Symbol, run: &TradeRun) {
        if let Some(trades) = self.trades.of(symbol).filter(|trades| trades.ledger.epoch() == run.last.epoch) {
            trades.ledger.commit(run.last.seq);
        }
    }

    /// Keeps the records of another owner. Returns the number after which this node has all of them, or `None` if it
    /// knows another claim. Otherwise, a new owner could miss records that are acknowledged after its survey.
    pub(crate) fn keep_append(&mut self, from: &NodeId, append: Append, now: Moment) -> Option<u64> {
        let Append { mut replica, handovers } = append;
        let claim = Claim { epoch: replica.stamp.epoch, handovers, owner: from.clone() };
        if self.directory.as_ref()?.claim_of(&replica.symbol) != Some(&claim)
            || self.index.contains_key(&replica.symbol)
        {
            return None;
        }

        let copy = replica.take_ledger()?;
        let key = self.follow_trades(copy, Standing::Current);
        let holds_after = self.trades.at(key).ledger.before();
        self.trades.trim(key, now.unix_us);

        self.keep_replica(replica);
        Some(holds_after)
    }
}
