//! Delayed symbols: `DELAYED.AAPL` is a *copy* that repeats the ticks of its *original*, `AAPL`, some minutes later.
//!
//! To the market, a copy is an ordinary symbol whose only publishers are the tick logs of the cluster.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use smol_str::format_smolstr;
use tickwire_pubsub::Pattern;
use tickwire_quotes::unstable::RecordOrigin;

use crate::{Symbol, Tick, clock::event_us};

/// The beginning of the name of a copy.
pub const COPY_PREFIX: &str = "DELAYED.";

/// `market.delay`. Without any rule, the prefix has no special meaning. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delays(Arc<[(Pattern, Duration)]>);

impl Delays {
    /// Takes patterns of originals with their delays. The longest pattern applies, and a delay of zero means that a symbol has no copy.
    pub fn new(rules: impl IntoIterator<Item = (Pattern, Duration)>) -> Self {
        let mut rules = Vec::from_iter(rules);
        rules.sort_by_key(|(pattern, _)| match pattern {
            Pattern::Exact(_) => Reverse(usize::MAX),
            Pattern::Prefix(prefix) => Reverse(prefix.len()),
        });
        Self(rules.into())
    }

    /// The rules, with the most specific one first.
    #[must_use]
    pub fn rules(&self) -> &[(Pattern, Duration)] {
        &self.0
    }

    /// Whether the setting is absent.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The different delays.
    #[must_use]
    pub fn lengths(&self) -> BTreeSet<Duration> {
        self.0.iter().map(|(_, delay)| *delay).filter(|delay| !delay.is_zero()).collect()
    }

    /// The delay with which a symbol is copied. `None` if it has no copy.
    #[must_use]
    pub fn of_original(&self, symbol: &str) -> Option<Duration> {
        let (_, delay) = self.0.iter().find(|(pattern, _)| pattern.matches(symbol))?;
        let is_instrument = !symbol.starts_with(COPY_PREFIX) && symbol != crate::unstable::CHECK_SYMBOL;
        (is_instrument && !delay.is_zero()).then_some(*delay)
    }

    /// The delay of a copy. It is zero for any other symbol.
    #[must_use]
    pub fn of_copy(&self, symbol: &Symbol) -> Duration {
        self.original_of(symbol).and_then(|original| self.of_original(original)).unwrap_or_default()
    }

    /// The copy of a symbol. A name of more than 56 bytes leaves no room for the prefix, so it has none.
    #[must_use]
    pub fn copy_of(&self, symbol: &str) -> Option<Symbol> {
        self.of_original(symbol).and_then(|_| Symbol::new(&format_smolstr!("{COPY_PREFIX}{symbol}")).ok())
    }

    /// The name of the original, if the symbol is named like a copy.
    #[inline]
    #[must_use]
    pub fn original_of<'s>(&self, symbol: &'s Symbol) -> Option<&'s str> {
        if self.is_empty() { None } else { symbol.as_str().strip_prefix(COPY_PREFIX) }
    }

    /// Whether the symbol is named like a copy.
    #[inline]
    #[must_use]
    pub fn is_copy(&self, symbol: &Symbol) -> bool {
        self.original_of(symbol).is_some()
    }
}

/// Whether a pattern of symbols asks for copies. A wider one, such as `*`, selects only originals, so that nothing is counted twice.
#[must_use]
pub fn names_copies((Pattern::Exact(text) | Pattern::Prefix(text)): &Pattern) -> bool {
    text.starts_with(COPY_PREFIX)
}

impl Tick {
    /// Whether a tick belongs to a copy. Readers of a tick log can tell this without the settings.
    #[doc(hidden)]
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.origin() == RecordOrigin::Copy
    }

    /// The time that puts the copy of a tick into the same bar as the tick itself.
    #[doc(hidden)]
    #[must_use]
    pub fn bar_time(&self) -> i64 {
        self.ts.map_or(self.accepted_us, |ts| event_us(ts, self.accepted_us))
    }

    /// How long a tick had waited in a message broker before it was accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog(&self) -> Duration {
        let waited_us = if self.origin() == RecordOrigin::Partition { self.accepted_us - self.bar_time() } else { 0 };
        Duration::from_micros(waited_us.try_into().unwrap_or(0))
    }
}
