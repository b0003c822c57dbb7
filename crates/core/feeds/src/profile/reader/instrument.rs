//! What the reader remembers about one instrument, to complete its quotes and to notice lost trades.

use tickwire_quotes::{
    Book, Decimal, FieldNames, Quote, QuoteFields, Rejection, Sides, Symbol, TradeAction, parse_whole,
};

use crate::{
    profile::{record::Record, rule::Rule, scale::Scale},
    subscriptions::sets_last,
};

/// How far the quotes and the book of a symbol overtake each other. A larger difference can be a wrong time, which must not mute either.
const OVERTAKING_MAX_US: i64 = 5_000_000;

#[derive(Debug)]
pub(super) struct Instrument {
    pub(super) symbol: Symbol,
    pub(super) scale: Scale,
    pub(super) has_gap: bool,
    /// The highest id of a trade, if the ids are consecutive.
    last_trade: Option<u64>,
    best: BestPrices,
    /// Whether a resumption may have been missed before this connection.
    is_status_unknown: bool,
}

/// The last bid and ask on this connection. They can come from quotes and from the book, and the newer source wins.
#[derive(Debug, Default)]
struct BestPrices {
    sides: Sides,
    quote_ts: Option<i64>,
    book_ts: Option<i64>,
}

impl Instrument {
    pub(super) fn new(scale: Scale, symbol: Symbol) -> Self {
        Self { symbol, scale, has_gap: false, last_trade: None, best: BestPrices::default(), is_status_unknown: false }
    }

    /// Forgets the previous connection.
    pub(super) fn restart(&mut self) {
        self.best = BestPrices::default();
        self.is_status_unknown = true;
    }

    /// The resumption that a record proves, if it is the first regular trade and no status has come before it.
    pub(super) fn resumption(&mut self, record: &Quote) -> Option<Quote> {
        self.is_status_unknown &= record.trading_status().is_none();
        if !self.is_status_unknown || !record.trade().is_some_and(sets_last) {
            return None;
        }

        self.is_status_unknown = false;
        Record::resumption(record.ts()).decode(&self.symbol, &FieldNames::default()).ok()
    }

    /// `None` if the record has nothing new. The book may already have supplied a newer bid and ask.
    pub(super) fn read(
        &mut self,
        rule: &Rule,
        record: &mut Record<'_>,
        names: &FieldNames,
    ) -> Result<Option<Quote>, Rejection> {
        if !rule.has_prices() && rule.named.keys().all(|name| record.get(name).is_none()) {
            return Ok(None);
        }
        if record.is_without_effect(rule) {
            return Ok(None);
        }
        if rule.consecutive_ids {
            let id = record.get("trade").and_then(|id| parse_whole(id.as_bytes()));
            self.has_gap |= id.zip(self.last_trade).is_some_and(|(id, last)| id > last.saturating_add(1));
            self.last_trade = self.last_trade.max(id);
        }
        record.scale(self.scale)?;
        record.complete(rule, &self.best.sides, self.scale.range);
        let mut quote = record.decode(&self.symbol, names)?;
        if let Some(sides) = quote.sides() {
            if quote.last().is_none() && lead(self.best.book_ts, quote.ts()).is_some_and(|lead| lead >= 0) {
                return Ok(quote.into_named_fields());
            }
            self.best.sides = *sides;
            self.best.quote_ts = quote.ts();
        }
        if quote.trade().is_some_and(|terms| terms.action == TradeAction::New) && std::mem::take(&mut self.has_gap) {
            quote.mark_gap();
        }
        Ok(Some(quote))
    }

    /// The best levels of a book, unless the last quote is the same or newer.
    pub(super) fn top_quote(&mut self, book: &Book, ts: Option<i64>) -> Option<Quote> {
        if lead(self.best.quote_ts, ts).is_some_and(|lead| lead > 0) {
            return None;
        }
        let top = [book.bids().best(), book.asks().best()];
        let [bid, ask] = top.map(|best| Some(best.map_or(Decimal::ZERO, |level| level.price)));
        let [bid_size, ask_size] = top.map(|best| best.map(|level| level.size));
        let quote =
            Quote::new(QuoteFields { bid, ask, bid_size, ask_size, ts, ..QuoteFields::new(self.symbol.clone()) })
                .ok()?;
        let sides = *quote.sides()?;
        self.best.book_ts = ts;
        (std::mem::replace(&mut self.best.sides, sides) != sides).then_some(quote)
    }
}

/// How far the other source is ahead of a record.
fn lead(other: Option<i64>, ts: Option<i64>) -> Option<i64> {
    Some(other?.saturating_sub(ts?)).filter(|lead| *lead <= OVERTAKING_MAX_US)
}
