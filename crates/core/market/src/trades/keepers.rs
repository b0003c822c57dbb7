//! Where an owner commits the trades of a symbol, and how far each of these places has confirmed them.

use std::collections::VecDeque;

use smallvec::SmallVec;
use tickwire_pubsub::NodeId;

use super::{Ledger, TradeRun};

/// A new keeper gets at least so many records at once, so that it recognises the retry of a recent batch. The earlier
/// ones follow.
const FIRST_RECORDS_MIN: u64 = 32;

/// The most earlier trades of a symbol that follow. They take about 1 MiB.
const COPIED_MAX: u64 = 20_000;

/// For how long the trade log is relied on to keep a record.
const LOGGED_FOR_US: i64 = 30_000_000;

/// A place where trades survive the crash of their owner.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keeper {
    Node(NodeId),
    /// The trade log in the store of a node without peers.
    Store,
}

/// Why a keeper must get something of a symbol. The most urgent reason comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// A publisher waits.
    Commit,
    /// The keeper is new, or has missed a run.
    Copy,
    /// It lacks the newest head, which only shortens a replay.
    Head,
    /// It lacks earlier trades, which only duplicates and corrections need.
    Backfill,
}

const URGENCIES: usize = Urgency::Backfill as usize + 1;

/// The keys of the ledgers of which a keeper must get something, for each [`Urgency`].
#[derive(Debug, Default)]
pub(super) struct DueLedgers(pub(super) [VecDeque<usize>; URGENCIES]);

/// The trade log has got all records after a number, and none of them before a time.
#[derive(Debug, Clone, Copy)]
struct Logged {
    after: u64,
    at_us: i64,
}

/// What one keeper has of a symbol.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) keeper: Keeper,
    /// The numbers after which and up to which it has all records. `None` until its first answer.
    held: Option<(u64, u64)>,
    /// The end of the run that is on its way.
    sent: Option<u64>,
    /// Only for the store, which drops old records.
    logged: Option<Logged>,
    pub(super) has_head: bool,
    pub(super) is_whole: bool,
    /// Whether the ledger is in each of its queues.
    pub(super) is_due: [bool; URGENCIES],
}

/// The keepers of one symbol. There is one, or two across zones.
pub(crate) type Keepers = SmallVec<Progress, 1>;

impl Progress {
    pub(super) fn new(keeper: Keeper) -> Self {
        // The store has its heads among the bars, and its earlier trades in the saved values.
        let is_store = keeper == Keeper::Store;
        Self {
            keeper,
            held: None,
            sent: None,
            logged: None,
            has_head: is_store,
            is_whole: is_store,
            is_due: [false; URGENCIES],
        }
    }

    /// The number up to which it has all records that a replay needs.
    pub(super) fn confirmed(&self, needed_after: u64) -> Option<u64> {
        self.held.filter(|(after, _)| *after <= needed_after).map(|(_, until)| until)
    }

    /// The number after which it has all records, if it has added a run after `before` to all that it has got.
    pub(crate) fn held_with(&self, before: u64) -> u64 {
        self.held.filter(|(_, until)| before <= *until).map_or(before, |(after, _)| after.min(before))
    }

    /// What it must get now. `None` if it lacks nothing of that urgency.
    pub(super) fn next_run(&mut self, ledger: &Ledger, needed_after: u64, urgency: Urgency) -> Option<TradeRun> {
        let confirmed = self.confirmed(needed_after);
        let after = if urgency == Urgency::Backfill {
            let after = ledger.seq().saturating_sub(COPIED_MAX).max(ledger.before()).min(needed_after);
            self.is_whole |= self.held.is_some_and(|(held_after, _)| held_after <= after);
            if std::mem::replace(&mut self.is_whole, true) {
                return None;
            }
            after
        } else if self.sent.or(confirmed) == Some(ledger.seq()) && self.has_head {
            return None;
        } else {
            confirmed.unwrap_or(needed_after.min(ledger.seq().saturating_sub(FIRST_RECORDS_MIN)))
        };

        let after = if self.keeper == Keeper::Store { self.log_after(ledger, after) } else { after };

        self.sent = Some(ledger.seq());
        let lacks_head =
            !std::mem::replace(&mut self.has_head, true) || (confirmed.is_none() && self.keeper != Keeper::Store);
        let head = if lacks_head { ledger.head().cloned() } else { None };
        Some(TradeRun { head, ..ledger.records_after(after) })
    }

    /// Where a run for the trade log begins, whose new records follow a number. The replay of a change needs the earlier
    /// trades, so all are written again if the log may have dropped the changed one.
    fn log_after(&mut self, ledger: &Ledger, after: u64) -> u64 {
        let now_us = ledger.position().accepted_us;
        let logged = *self.logged.get_or_insert(Logged { after, at_us: now_us });
        let is_logged = |seq: u64| {
            seq > logged.after && now_us - ledger.position_at(seq).accepted_us.max(logged.at_us) < LOGGED_FOR_US
        };
        if ledger.changed_after(after).all(is_logged) {
            return after;
        }

        let after = ledger.seq().saturating_sub(COPIED_MAX).min(after);
        self.logged = Some(Logged { after, at_us: now_us });
        after
    }

    /// Takes the answer to a run that ended at a number. Without one, the keeper may or may not have got it.
    pub(super) fn answered(&mut self, until: u64, holds_after: Option<u64>) {
        self.sent = None;
        match holds_after {
            Some(after) => self.held = Some((after, until)),
            None if self.keeper == Keeper::Store => self.logged = None,
            None => {
                self.has_head = false;
                self.is_whole = false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Quote, QuoteFields, TradeTerms, fixtures::symbol};

    #[test]
    fn keeper_that_cannot_say_what_it_has_gets_the_earlier_trades() {
        let mut ledger = Ledger::default();
        for id in 0..100 {
            let fields = QuoteFields { last: "2".parse().ok(), ..QuoteFields::new(symbol("A")) };
            let trade = Quote::new_trade(fields, Some(id.to_string().into()), TradeTerms::default()).unwrap();
            ledger.book(&trade, TradeTerms::default(), 1).unwrap();
        }

        let mut progress = Progress::new(Keeper::Node(NodeId::new("b", 1)));
        let sent = [Urgency::Copy, Urgency::Backfill, Urgency::Backfill].map(|urgency| {
            let run = progress.next_run(&ledger, ledger.seq(), urgency)?;
            progress.answered(run.last.seq, Some(progress.held_with(run.before())));
            Some(run.records.len())
        });
        assert_eq!(sent, [Some(32), Some(100), None]);
        assert_eq!(progress.held_with(100), 0);
    }
}
