//! The quotes that scripts get, and the queue that limits the calls of `quote` for each symbol.

use std::{collections::BTreeSet, time::Duration};

use hashbrown::HashMap;
use serde::Deserialize;
use serde_json::{Map, Value, value::RawValue};
use tickwire_quotes::{Decimal, Symbol};

use crate::{Call, failure::shown};

/// The shortest time between two calls of `quote` for one symbol.
const INTERVAL: Duration = Duration::from_millis(100);

/// The value of a symbol after one or several updates.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are the fields of an update")]
pub struct QuoteValue {
    pub symbol: Symbol,
    pub bid: Option<Decimal>,
    pub ask: Option<Decimal>,
    pub bid_size: Option<Decimal>,
    pub ask_size: Option<Decimal>,
    pub last: Option<Decimal>,
    pub last_size: Option<Decimal>,
    /// The highest bid of the conflated updates. Without a bid, the last price counts.
    pub high: Option<Decimal>,
    /// The lowest one.
    pub low: Option<Decimal>,
    pub ts: Option<i64>,
    pub seq: u64,
    /// The number of conflated updates.
    pub n: u64,
}

impl QuoteValue {
    /// A symbol without values.
    #[must_use]
    pub fn new(symbol: Symbol) -> Self {
        Self {
            symbol,
            bid: None,
            ask: None,
            bid_size: None,
            ask_size: None,
            last: None,
            last_size: None,
            high: None,
            low: None,
            ts: None,
            seq: 0,
            n: 1,
        }
    }

    /// Reads an update as clients get it. Prices can also be numbers.
    ///
    /// # Errors
    /// If it has no symbol, or a price is invalid.
    pub fn read(json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            symbol: String,
            #[serde(borrow)]
            bid: Option<&'a RawValue>,
            ask: Option<&'a RawValue>,
            bid_size: Option<&'a RawValue>,
            ask_size: Option<&'a RawValue>,
            last: Option<&'a RawValue>,
            last_size: Option<&'a RawValue>,
            high: Option<&'a RawValue>,
            low: Option<&'a RawValue>,
            ts: Option<i64>,
            seq: Option<u64>,
            n: Option<u64>,
        }
        let fields: Fields<'_> = serde_json::from_slice(json).map_err(|error| format!("not a quote: {error}"))?;
        let price = |raw: Option<&RawValue>| {
            let parse = |text: &str| {
                Decimal::parse_signed(text.as_bytes()).map_err(|error| format!("{:?} {error}", shown(text)))
            };
            raw.map(|raw| parse(raw.get().trim_matches('"'))).transpose()
        };
        let bid = price(fields.bid)?;
        let last = price(fields.last)?;
        Ok(Self {
            symbol: Symbol::new(&fields.symbol).map_err(|error| error.to_string())?,
            bid,
            ask: price(fields.ask)?,
            bid_size: price(fields.bid_size)?,
            ask_size: price(fields.ask_size)?,
            last,
            last_size: price(fields.last_size)?,
            high: price(fields.high)?.or(bid).or(last),
            low: price(fields.low)?.or(bid).or(last),
            ts: fields.ts,
            seq: fields.seq.unwrap_or(0),
            n: fields.n.unwrap_or(1),
        })
    }

    /// Whether it has a bid and an ask.
    #[must_use]
    pub fn has_both_sides(&self) -> bool {
        self.bid.is_some() && self.ask.is_some()
    }

    /// Whether it has a last price, but neither a bid nor an ask.
    pub(crate) fn has_only_last(&self) -> bool {
        self.last.is_some() && self.bid.or(self.ask).is_none()
    }

    /// Takes the values of a newer update, and keeps the extremes of both.
    fn merge(&mut self, newer: Self) {
        self.widen(newer.high);
        self.widen(newer.low);
        *self = Self { high: self.high, low: self.low, n: self.n.saturating_add(newer.n), ..newer };
    }

    /// Includes a price in the extremes.
    #[inline]
    pub fn widen(&mut self, price: Option<Decimal>) {
        let Some(price) = price else { return };
        if self.high.is_none_or(|high| price > high) {
            self.high = Some(price);
        }
        if self.low.is_none_or(|low| price < low) {
            self.low = Some(price);
        }
    }

    /// The prices and sizes that it has, with their names.
    pub(crate) fn decimals(&self) -> impl Iterator<Item = (&'static str, Decimal)> {
        let all = [
            ("bid", self.bid),
            ("ask", self.ask),
            ("bid_size", self.bid_size),
            ("ask_size", self.ask_size),
            ("last", self.last),
            ("last_size", self.last_size),
            ("high", self.high),
            ("low", self.low),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    pub(crate) fn to_json(&self) -> Map<String, Value> {
        let mut json = Map::from_iter([("symbol".to_owned(), self.symbol.as_str().into())]);
        json.extend(self.decimals().map(|(name, value)| (name.to_owned(), value.to_string().into())));
        json.extend(self.ts.map(|ts| ("ts".to_owned(), ts.into())));
        json.extend([("seq".to_owned(), self.seq.into()), ("n".to_owned(), self.n.into())]);
        json
    }
}

/// The waiting updates of one script. Each symbol has at most one, into which newer ones are conflated. Times count
/// from any fixed moment.
#[derive(Debug, Default)]
pub struct QuoteQueue {
    symbols: HashMap<Symbol, QueuedSymbol>,
    due: BTreeSet<(Duration, Symbol)>,
}

#[derive(Debug, Default)]
struct QueuedSymbol {
    waiting: Option<Box<QuoteValue>>,
    /// The quote of the last call.
    before: Option<Box<QuoteValue>>,
    /// The earliest time of the next call.
    at: Duration,
    /// Whether the last call has not finished.
    is_running: bool,
}

impl QuoteQueue {
    /// Adds an update.
    pub fn offer(&mut self, quote: QuoteValue, now: Duration) {
        let turn = self.symbols.entry(quote.symbol.clone()).or_default();
        if let Some(waiting) = &mut turn.waiting {
            return waiting.merge(quote);
        }
        turn.at = turn.at.max(now);
        if !turn.is_running {
            self.due.insert((turn.at, quote.symbol.clone()));
        }
        turn.waiting = Some(Box::new(quote));
    }

    /// When the next call is due.
    #[must_use]
    pub fn next_at(&self) -> Option<Duration> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Takes a call that is due. Its symbol has no further turn until it has [`finished`](Self::finished).
    pub fn take(&mut self, now: Duration) -> Option<Call> {
        self.next_at().filter(|at| *at <= now)?;
        let (_, symbol) = self.due.pop_first()?;
        let turn = self.symbols.get_mut(&symbol)?;
        let quote = turn.waiting.take()?;
        turn.at = now + INTERVAL;
        turn.is_running = true;
        Some(Call::Quote { before: turn.before.replace(quote.clone()), quote })
    }

    /// The call for a symbol has ended, and its effects are applied.
    pub fn finished(&mut self, symbol: &Symbol) {
        let Some(turn) = self.symbols.get_mut(symbol) else { return };
        if std::mem::take(&mut turn.is_running) && turn.waiting.is_some() {
            self.due.insert((turn.at, symbol.clone()));
        }
    }

    /// Forgets the last quote of a symbol that the market has removed. An update that waits still gets its call.
    pub fn forget(&mut self, symbol: &Symbol) {
        if self.symbols.get(symbol).is_some_and(|turn| turn.waiting.is_none()) {
            self.symbols.remove(symbol);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quote(bid: u32) -> QuoteValue {
        QuoteValue::read(format!(r#"{{"symbol":"A","bid":{bid}}}"#).as_bytes()).unwrap()
    }

    #[test]
    fn merged_updates_keep_their_extremes_and_wait_for_the_interval() {
        let mut turns = QuoteQueue::default();
        let at = Duration::from_millis;
        turns.offer(quote(5), at(0));
        assert!(matches!(turns.take(at(0)), Some(Call::Quote { before: None, .. })));
        [9, 2, 6].into_iter().for_each(|bid| turns.offer(quote(bid), at(10)));
        assert!(turns.take(at(500)).is_none(), "the first call has not finished");
        turns.finished(&quote(0).symbol);
        assert!(turns.take(at(99)).is_none());
        let Some(Call::Quote { quote: merged, before }) = turns.take(at(100)) else { panic!("no call") };
        assert_eq!(*merged, QuoteValue { high: quote(9).bid, low: quote(2).bid, n: 3, ..quote(6) });
        assert_eq!(before.as_deref(), Some(&quote(5)));
    }
}
