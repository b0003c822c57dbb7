//! The series of the whole cluster that have imported bars.

use std::{
    collections::BTreeMap,
    fmt,
    ops::{Bound, Range},
};

use parking_lot::{Mutex, RwLock};
use tickwire_bars::{BarPrice, Interval};
use tickwire_market::Symbol;

/// Imports that follow each other within this time count as one change, so that subscribers miss none of them.
const ONE_CHANGE_US: u64 = 60_000_000;

/// The bars of trades or of the mid price of a symbol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesName {
    /// The instrument.
    pub symbol: Symbol,
    is_traded: bool,
}

impl SeriesName {
    /// The series of a symbol with this price.
    pub fn new(symbol: &Symbol, price: BarPrice) -> Self {
        Self { symbol: symbol.clone(), is_traded: price == BarPrice::Trade }
    }

    fn both(symbol: &Symbol) -> [Self; 2] {
        [BarPrice::Mid, BarPrice::Trade].map(|price| Self::new(symbol, price))
    }

    /// Reads a name as it is displayed.
    pub fn parse(text: &str) -> Option<Self> {
        let (symbol, price) = text.split_once(' ')?;
        Some(Self::new(&Symbol::new(symbol).ok()?, price.parse().ok()?))
    }

    /// Its price.
    pub fn price(&self) -> BarPrice {
        if self.is_traded { BarPrice::Trade } else { BarPrice::Mid }
    }
}

impl fmt::Display for SeriesName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.symbol, self.price().name())
    }
}

/// The imports of a series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The time of the last one in microseconds since the Unix epoch. It always rises.
    pub version: u64,
    /// For each interval, a time from which it has no imported bars.
    pub ends: [i64; Interval::ALL.len()],
    /// The time that the last imports have changed.
    pub changed: Range<i64>,
}

impl Default for Imported {
    fn default() -> Self {
        Self { version: 0, ends: [i64::MIN; Interval::ALL.len()], changed: 0..0 }
    }
}

impl Imported {
    /// Notes a further import, and the time that it has changed.
    pub fn change(&mut self, version: u64, time: Range<i64>) {
        let Range { start, end } = self.changed;
        let continues = version.saturating_sub(self.version) < ONE_CHANGE_US;
        self.changed = if continues { start.min(time.start)..end.max(time.end) } else { time };
        self.version = version;
    }
}

/// What the subscribers of bars learn of [`Imported`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastImport {
    /// See [`Imported::version`].
    pub version: u64,
    /// The time that it has changed.
    pub changed: Range<i64>,
}

impl LastImport {
    /// The starts of the bars that can have changed.
    pub fn starts(&self, interval: Interval) -> Range<i64> {
        // A session can lie on the date after its trading day in UTC, or some holidays before it.
        let (before, after) = if interval == Interval::Day { (1, 16) } else { (0, 1) };
        let start =
            |time: i64, steps: i64| (time.div_euclid(interval.micros()) + steps).saturating_mul(interval.micros());
        start(self.changed.start, -before)..start(self.changed.end.saturating_sub(1), after)
    }
}

/// What this node knows about the imports of all series.
#[derive(Debug, Default)]
pub struct ImportedList {
    all: RwLock<BTreeMap<SeriesName, Imported>>,
    /// The series in the memory of this node, with their versions. The version is 0 if rows may be missing. It is
    /// locked before `all`.
    pub loaded: Mutex<BTreeMap<SeriesName, u64>>,
}

impl ImportedList {
    /// `None` if the series has had no import.
    pub fn get(&self, name: &SeriesName) -> Option<Imported> {
        self.all.read().get(name).cloned()
    }

    /// The same for subscribers.
    pub fn last(&self, name: &SeriesName) -> Option<LastImport> {
        self.get(name).map(|Imported { version, changed, .. }| LastImport { version, changed })
    }

    /// Whether the memory of this node has the imported bars of a symbol, if there are any.
    pub fn is_loaded(&self, symbol: &Symbol) -> bool {
        SeriesName::both(symbol).iter().all(|name| self.get(name).is_none() || self.loaded.lock().contains_key(name))
    }

    /// Whether a symbol has imported bars.
    pub fn has(&self, symbol: &Symbol) -> bool {
        SeriesName::both(symbol).iter().any(|name| self.all.read().contains_key(name))
    }

    /// The series of a symbol, if only one has imported bars.
    pub fn only_price(&self, symbol: &Symbol) -> Option<BarPrice> {
        let [mid, trade] = SeriesName::both(symbol).map(|name| self.get(&name).map(|_| name.price()));
        mid.xor(trade)
    }

    /// A symbol with two series is in the list twice.
    pub fn symbols(&self) -> Vec<Symbol> {
        self.all.read().keys().map(|name| name.symbol.clone()).collect()
    }

    /// A page of the series in the order of their names.
    pub fn list(&self, after: Option<&SeriesName>, limit: usize) -> Vec<(SeriesName, Imported)> {
        let names = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.all.read().range(names).take(limit).map(|(name, imported)| (name.clone(), imported.clone())).collect()
    }

    /// Takes what a store or a node knows, unless it is outdated.
    pub fn note(&self, name: SeriesName, imported: Imported) {
        let mut all = self.all.write();
        let known = all.entry(name).or_default();
        if known.version < imported.version {
            *known = imported;
        }
    }

    /// Removes the series of a symbol that had no import after a time, and returns them.
    pub fn remove(&self, symbol: &Symbol, until: u64) -> Vec<SeriesName> {
        let [mid, trade] = SeriesName::both(symbol);
        let mut all = self.all.write();
        all.extract_if(mid..=trade, |_, imported| imported.version <= until).map(|(name, _)| name).collect()
    }
}
