//! Delayed symbols: `DELAYED.AAPL` is a *copy* that repeats the ticks of its *original*, `AAPL`, some minutes later.
//!
//! To the market, a copy is an ordinary symbol whose only publishers are the tick logs of the cluster. Ticks can be
//! lost with their log, and a new copy has no past. So the owner of an original also logs *checkpoints* of its state,
//! and readers get the [closed bars](closed_bars) of the original itself.

pub(crate) mod clock;
pub(crate) mod closed_bars;
pub(crate) mod notes;
mod wire;

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use hashbrown::HashMap;
use parking_lot::RwLock;
use smol_str::format_smolstr;
use tickwire_pubsub::Pattern;
use tickwire_quotes::{COPY_PREFIX, RecordOrigin};
use tickwire_timing::event_us;

use crate::{
    Symbol, Tick,
    instruments::{Instrument, Instruments},
};

tickwire_faults::mutations! {
    /// A deliberate bug in how a copy follows its original. The simulator must find each of them.
    CopyMutation:

    /// A node logs no checkpoint of a symbol that comes to it.
    NewOwnerLogsNoCheckpoint,
    /// A checkpoint is due one delay after the last quote, although trades were corrected since.
    CheckpointOldByItsValue,
    /// A checkpoint does not wait for the earlier ticks in other logs.
    CheckpointOvertakesTicks,
    /// A trade that arrives after the checkpoint that has it counts again.
    CoveredTradeCountsAgain,
    /// A bar of the original is old enough when its time is, although the feed is behind the clock.
    BarOldByItsTime,
    /// A bar of the original is shown although a late trade has just changed it.
    LateTradeShownEarly,
}

/// `market.delay` and `market.exchange_delay`. Without any rule, the prefix has no special meaning. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delays {
    patterns: Arc<[(Pattern, Duration)]>,
    exchanges: Option<Arc<Exchanges>>,
}

#[derive(Debug)]
struct Exchanges {
    delays: Vec<(String, Duration)>,
    /// The instruments of these exchanges. They can change while a node runs.
    listed: RwLock<HashMap<Symbol, Duration>>,
}

impl PartialEq for Exchanges {
    fn eq(&self, other: &Self) -> bool {
        self.delays == other.delays
    }
}

impl Eq for Exchanges {}

impl Delays {
    /// Takes patterns of originals with their delays. The longest pattern applies, and a delay of zero means that a symbol has no copy.
    pub fn new(rules: impl IntoIterator<Item = (Pattern, Duration)>) -> Self {
        let mut rules = Vec::from_iter(rules);
        rules.sort_by_key(|(pattern, _)| match pattern {
            Pattern::Exact(_) => Reverse(usize::MAX),
            Pattern::Prefix(prefix) => Reverse(prefix.len()),
        });
        Self { patterns: rules.into(), exchanges: None }
    }

    /// The same patterns with delays for exchanges, which have priority only over `*`. They apply to no symbol until
    /// the instruments are [listed](Self::list).
    #[must_use]
    pub fn with_exchanges(&self, delays: impl IntoIterator<Item = (String, Duration)>) -> Self {
        let delays = Vec::from_iter(delays);
        let exchanges = (!delays.is_empty()).then(|| Arc::new(Exchanges { delays, listed: RwLock::default() }));
        Self { patterns: Arc::clone(&self.patterns), exchanges }
    }

    /// Sets the exchanges of the symbols, also for all clones. Returns those whose delay may have changed.
    pub fn list(&self, instruments: &Instruments) -> Vec<Symbol> {
        let Some(exchanges) = &self.exchanges else { return Vec::new() };
        let delay = |(symbol, instrument): (&Symbol, &Instrument)| {
            let (_, delay) =
                exchanges.delays.iter().find(|(name, _)| name.eq_ignore_ascii_case(&instrument.exchange))?;
            Some((symbol.clone(), *delay))
        };
        let listed: HashMap<_, _> = instruments.iter().filter_map(delay).collect();

        let before = std::mem::replace(&mut *exchanges.listed.write(), listed);
        let after = exchanges.listed.read();
        let changed = after.keys().filter(|symbol| before.get(*symbol) != after.get(*symbol));
        changed.chain(before.keys().filter(|symbol| !after.contains_key(*symbol))).cloned().collect()
    }

    /// The same rules for these instruments. Clones keep theirs.
    #[must_use]
    pub fn for_instruments(&self, instruments: &Instruments) -> Self {
        let delays = self.with_exchanges(self.exchanges().to_vec());
        delays.list(instruments);
        delays
    }

    /// The patterns, with the most specific one first.
    #[must_use]
    pub fn rules(&self) -> &[(Pattern, Duration)] {
        &self.patterns
    }

    /// The exchanges with their delays.
    #[must_use]
    pub fn exchanges(&self) -> &[(String, Duration)] {
        self.exchanges.as_ref().map_or(&[], |exchanges| &exchanges.delays)
    }

    /// Whether both settings are absent.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty() && self.exchanges.is_none()
    }

    /// The different delays.
    #[must_use]
    pub fn lengths(&self) -> BTreeSet<Duration> {
        let of_exchanges = self.exchanges().iter().map(|(_, delay)| *delay);
        self.patterns.iter().map(|(_, delay)| *delay).chain(of_exchanges).filter(|delay| !delay.is_zero()).collect()
    }

    /// The delay with which a symbol is copied. `None` if it has no copy.
    #[must_use]
    pub fn of_original(&self, symbol: &str) -> Option<Duration> {
        let of_exchange = || self.exchanges.as_ref()?.listed.read().get(symbol).copied();
        let delay = match self.patterns.iter().find(|(pattern, _)| pattern.matches(symbol)) {
            Some((Pattern::Prefix(prefix), delay)) if prefix.is_empty() => of_exchange().unwrap_or(*delay),
            Some((_, delay)) => *delay,
            None => of_exchange()?,
        };
        let is_instrument = !symbol.starts_with(COPY_PREFIX) && symbol != crate::CHECK_SYMBOL;
        (is_instrument && !delay.is_zero()).then_some(delay)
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
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.origin() == RecordOrigin::Copy
    }

    /// The time that puts the copy of a tick into the same bar as the tick itself.
    #[must_use]
    pub fn bar_time(&self) -> i64 {
        self.ts.map_or(self.accepted_us, |ts| event_us(ts, self.accepted_us))
    }

    /// How long a tick had waited in a message broker before it was accepted.
    #[must_use]
    pub fn backlog(&self) -> Duration {
        let waited_us = if self.origin() == RecordOrigin::Partition { self.accepted_us - self.bar_time() } else { 0 };
        Duration::from_micros(waited_us.try_into().unwrap_or(0))
    }
}
