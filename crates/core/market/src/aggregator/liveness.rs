//! Whether the value of a symbol is live. [`Liveness::decide`] has the rule, and every change of a status follows it.

mod recency;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use tickwire_faults::mutated;
use tickwire_quotes::InputAge;

pub(super) use self::recency::Parts;
use crate::{
    Moment, Sides, State, Status, caveats::Caveats, halt::TradingState, ownership::SymbolReplica,
    recency::RecencyMutation, value::Value,
};

/// The last status of a former owner has reached all nodes after this many sweeps, or its link has ended.
const SWEEPS_AFTER_HANDOVER: u8 = 6;

/// Why a value is stale. If there are several causes, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StaleCause {
    /// Only last prices have followed a saved bid and ask, and a node that has not started yet may have newer ones.
    UnconfirmedSides,
    /// Only last prices have arrived for `stale_after`. They must not keep an old bid and ask live.
    OldSides,
    /// Trading is halted.
    Halted,
    /// The source has failed, a newer price was refused, or an input of a computed value is stale.
    FailedInput,
    /// The value has reached the age `stale_after`, including its delay on the way or the age of its inputs.
    Late,
    /// The symbol has never had a price.
    Unquoted,
    /// No price and no confirmation has arrived for `stale_after`.
    Silent,
    /// The value is from a message broker, and its own time is `stale_after` ago.
    Backlog,
}

/// The facts about the node on which a status depends.
#[derive(Debug, Clone, Copy)]
pub(super) struct StatusContext {
    pub(super) now: Moment,
    /// `market.stale_after`
    pub(super) stale_after: Duration,
    /// The start of the node, until the other nodes have loaded their stores.
    pub(super) forming_since_us: Option<i64>,
}

/// Where a value comes from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Provenance {
    /// Whether its symbol gets records from a message broker.
    pub(super) is_from_partition: bool,
    /// `false` while the value is as an earlier epoch left it. Such a value is withheld while the cluster forms.
    pub(super) is_of_this_epoch: bool,
}

/// The result of [`Liveness::decide`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Verdict {
    /// `None` if the value is live.
    cause: Option<StaleCause>,
    since_us: i64,
}

impl Verdict {
    fn status(self) -> Status {
        Status { state: if self.cause.is_some() { State::Stale } else { State::Ok }, since_us: self.since_us }
    }
}

/// How recent the value of a symbol is, and the status that clients know. Only a [`Verdict`] changes that status.
#[derive(Debug)]
pub(super) struct Liveness {
    /// When the value was accepted, or confirmed by its source.
    accepted: Moment,
    /// When bid and ask were accepted, if later updates have changed only the last price.
    sides_us: Option<i64>,
    /// Whether a running owner has handed the value over as live, so that no saved bid and ask can be newer.
    are_sides_confirmed: bool,
    /// The `ts` of the quote that was accepted last. The times of the value can be from earlier records.
    quote_ts: Option<i64>,
    caveats: Caveats,
    status: Status,
    /// Whether the last status ended a halt and repeated the value. A plain status must replace it with the next
    /// update, because conflation could otherwise deliver the repeated value after the newer one.
    has_just_resumed: bool,
    /// Whether the next sweep must publish the status again.
    owes_status: bool,
    /// Counts down after a handover. Notices change the status without a new stamp, so other nodes cannot order the
    /// statuses of two owners. The new one has the last word.
    sweeps_until_repeat: u8,
}

impl Liveness {
    /// A symbol without a value.
    pub(super) fn unquoted(now: Moment, since_us: i64) -> Self {
        Self {
            accepted: now,
            sides_us: Some(0),
            are_sides_confirmed: false,
            quote_ts: None,
            caveats: Caveats::default(),
            status: Status { state: State::Stale, since_us },
            has_just_resumed: false,
            owes_status: false,
            sweeps_until_repeat: 0,
        }
    }

    /// Continues with the status that the previous owner has published.
    pub(super) fn handed_over(newest: &SymbolReplica, status: Status, sides_us: Option<i64>) -> Self {
        Self {
            sides_us: sides_us.or((status.state == State::Stale).then_some(status.since_us)),
            are_sides_confirmed: status.state == State::Ok,
            caveats: newest.caveats.clone(),
            status,
            sweeps_until_repeat: SWEEPS_AFTER_HANDOVER,
            ..Self::unquoted(newest.accepted, status.since_us)
        }
    }

    /// Decides whether a value is live.
    #[inline(always)]
    pub(super) fn decide(&self, value: &Value, provenance: Provenance, context: &StatusContext) -> Verdict {
        let StatusContext { now, stale_after, forming_since_us } = *context;
        let stale = |cause, since_us| Verdict { cause: Some(cause), since_us };
        let is_old =
            |time_us: i64| i128::from(now.unix_us) - i128::from(time_us) >= stale_after.as_micros().cast_signed();
        let has_sides = || value.sides != Sides::default();
        let accepted_us = self.accepted.unix_us;
        // Most decisions are about a value that has just arrived, and comparing times is cheaper than subtracting them.
        let silence = if now == self.accepted { Duration::ZERO } else { now.since(self.accepted) };

        if let Some(sides_us) = self.sides_us
            && has_sides()
        {
            let is_before_start = forming_since_us.is_some_and(|start_us| sides_us < start_us);
            if provenance.is_of_this_epoch && is_before_start && !self.are_sides_confirmed {
                return stale(StaleCause::UnconfirmedSides, sides_us);
            }
            if is_old(sides_us) {
                return stale(StaleCause::OldSides, sides_us);
            }
        }

        if self.caveats.halt().is_some() {
            return stale(StaleCause::Halted, accepted_us);
        }
        if let Some(InputAge { age, is_stale }) = self.caveats.input_age()
            && (is_stale || silence + age >= stale_after)
        {
            let cause = if is_stale { StaleCause::FailedInput } else { StaleCause::Late };
            return stale(cause, self.accepted.before(age).unix_us);
        }

        if !value.is_known {
            return stale(StaleCause::Unquoted, accepted_us);
        }
        if silence >= stale_after {
            return stale(StaleCause::Silent, accepted_us);
        }

        let has_untimed_sides = || value.ts.is_none() && has_sides();
        if provenance.is_from_partition && !has_untimed_sides() && value.ts.max(value.last_ts()).is_some_and(is_old) {
            return stale(StaleCause::Backlog, accepted_us);
        }
        Verdict { cause: None, since_us: now.unix_us }
    }

    /// The time until the first of the ages in [`decide`](Self::decide) can make a value stale.
    pub(super) fn time_left(&self, value: &Value, provenance: Provenance, context: &StatusContext) -> Duration {
        let age_of = |time_us: i64| {
            let age_us = context.now.unix_us.saturating_sub(time_us);
            Duration::from_micros(age_us.try_into().unwrap_or(0))
        };
        let has_sides = value.sides != Sides::default();

        let delay = self.caveats.input_age().map_or(Duration::ZERO, |inputs| inputs.age);
        let mut age = context.now.since(self.accepted).saturating_add(delay);
        if has_sides {
            age = self.sides_us.map(age_of).unwrap_or_default().max(age);
        }
        if provenance.is_from_partition && (value.ts.is_some() || !has_sides) {
            age = value.ts.max(value.last_ts()).map(age_of).unwrap_or_default().max(age);
        }
        context.stale_after.saturating_sub(age)
    }

    /// Sets the status with which an epoch begins.
    pub(super) fn reset(&mut self, verdict: Verdict) {
        self.status = verdict.status();
    }

    /// Follows a verdict about a value that stays. Returns whether the status must be published.
    pub(super) fn revise(&mut self, verdict: Verdict) -> bool {
        let has_changed = verdict.status().state != self.status.state;
        if has_changed {
            self.status = verdict.status();
        }
        has_changed
    }

    /// The same before an update is published. Until clients have the new value, the status can only become stale.
    #[inline]
    pub(super) fn before_update(&mut self, verdict: Verdict) -> bool {
        verdict.cause.is_some() && self.revise(verdict)
    }

    /// The same after the update. Some readers take each update for live, so the status `stale` follows it again.
    #[inline]
    pub(super) fn after_update(&mut self, verdict: Verdict) -> bool {
        let had_just_resumed = std::mem::take(&mut self.has_just_resumed);
        // A status for each update would slow down the reading of a backlog.
        self.owes_status = verdict.cause == Some(StaleCause::Backlog);

        match verdict.cause {
            None | Some(StaleCause::Backlog) => self.revise(verdict) || had_just_resumed,
            Some(_) => {
                self.status = verdict.status();
                true
            }
        }
    }

    /// Takes a later trading state. Returns whether a halt has begun, changed or ended.
    pub(super) fn set_trading(&mut self, trading: Arc<TradingState>) -> bool {
        let has_changed = self.caveats.halt() != trading.halt.as_ref();
        self.caveats.trading = Some(trading);
        has_changed
    }

    /// Follows the verdict after such a change. This status is always published, together with the value.
    pub(super) fn after_halt_change(&mut self, verdict: Verdict) {
        self.status = verdict.status();
        self.has_just_resumed = self.is_live();
    }

    /// Counts a sweep, and returns whether the status must be published again.
    pub(super) fn count_sweep(&mut self) -> bool {
        if let Some(left) = self.sweeps_until_repeat.checked_sub(1) {
            let had_notices = self.caveats.recency_revision() > 0 || self.caveats.trading.is_some();
            self.owes_status |= left == 0 && had_notices && !mutated(RecencyMutation::StatusNotRepeated);
            self.sweeps_until_repeat = left;
        }
        std::mem::take(&mut self.owes_status)
    }

    /// Whether a later sweep may have to publish the status again.
    pub(super) fn counts_sweeps(&self) -> bool {
        self.sweeps_until_repeat > 0
    }

    pub(super) fn status(&self) -> Status {
        self.status
    }

    pub(super) fn is_live(&self) -> bool {
        self.status.state == State::Ok
    }

    pub(super) fn accepted(&self) -> Moment {
        self.accepted
    }

    pub(super) fn sides_us(&self) -> Option<i64> {
        self.sides_us
    }

    pub(super) fn caveats(&self) -> &Caveats {
        &self.caveats
    }

    /// The age that clients get. It includes the delay of a late value. A computed value that is stale has the age of
    /// its oldest input.
    pub(super) fn age(&self, now: Moment) -> Duration {
        match self.caveats.input_age() {
            Some(inputs) if !self.is_live() || self.caveats.recency().is_some() => {
                now.since(self.accepted) + inputs.age
            }
            _ => now.since(self.accepted),
        }
    }

    /// How old the last quote was at its acceptance, if it had a time.
    pub(super) fn lag(&self) -> Option<Duration> {
        let lag_us = self.accepted.unix_us.saturating_sub(self.quote_ts?);
        Some(Duration::from_micros(lag_us.try_into().unwrap_or(0)))
    }
}
