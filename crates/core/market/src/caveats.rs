//! What can keep a value from being live although it has just arrived.

use std::{sync::Arc, time::Duration};

use tickwire_quotes::InputAge;

use crate::halt::{Halt, TradingState};

/// The caveats of a value. They accompany it into replicas, handovers and stores.
#[derive(Debug, Clone, Default)]
pub(crate) struct Caveats {
    /// `None` if all records were punctual.
    pub(crate) lateness: Option<Lateness>,
    /// `None` if trading was never halted or resumed.
    pub(crate) trading: Option<Arc<TradingState>>,
}

/// How far a value was behind its market when it was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lateness {
    /// The value is as old as the symbols from which it is computed.
    Computed(InputAge),
    /// A late record or a notice has set the recency. This remains when the value is punctual again, because
    /// `revision`, which counts the changes, orders the replicas of one update.
    Published { recency: ValueRecency, revision: u64 },
}

/// The recency of a ticker's value. The default describes a punctual one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ValueRecency {
    /// The age that the value had when it was accepted.
    pub(crate) delay: Duration,
    /// Whether the delay applies to bid and ask, so that a trade does not end it.
    pub(crate) has_late_sides: bool,
    pub(crate) has_failed_source: bool,
    pub(crate) has_refused_sides: bool,
    pub(crate) has_refused_last: bool,
}

impl Caveats {
    #[inline]
    pub(crate) fn halt(&self) -> Option<&Arc<Halt>> {
        self.trading.as_ref()?.halt.as_ref()
    }

    /// The trading state, if it is later than that of another replica.
    #[inline]
    pub(crate) fn trading_after(&self, other: &Self) -> Option<Arc<TradingState>> {
        let own = self.trading.as_ref()?;
        other.trading.as_ref().is_none_or(|other| own.version > other.version).then(|| Arc::clone(own))
    }

    /// The age and the state of what the value was made from. `None` for a punctual value of a publisher.
    #[inline]
    pub(crate) fn input_age(&self) -> Option<InputAge> {
        match self.lateness.as_ref()? {
            Lateness::Computed(inputs) => Some(*inputs),
            Lateness::Published { .. } => self.recency().map(|recency| InputAge {
                age: recency.delay,
                is_stale: recency.has_failed_source || recency.has_refused_sides || recency.has_refused_last,
            }),
        }
    }

    /// `None` for a punctual or a computed value.
    #[inline]
    pub(crate) fn recency(&self) -> Option<ValueRecency> {
        match self.lateness {
            Some(Lateness::Published { recency, .. }) if recency != ValueRecency::default() => Some(recency),
            _ => None,
        }
    }

    /// How often the recency was set.
    pub(crate) fn recency_revision(&self) -> u64 {
        match self.lateness {
            Some(Lateness::Published { revision, .. }) => revision,
            Some(Lateness::Computed(_)) | None => 0,
        }
    }

    pub(crate) fn set_recency(&mut self, recency: ValueRecency) {
        self.lateness = Some(Lateness::Published { recency, revision: self.recency_revision() + 1 });
    }
}
