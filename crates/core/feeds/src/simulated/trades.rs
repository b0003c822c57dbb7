//! The trades of a simulated market. Some quotes are followed by a trade at their bid or ask.

use smol_str::ToSmolStr as _;
use tickwire_quotes::{Decimal, Quote, QuoteFields, Source, TradeSide, TradeTerms};

use super::{Class, Instrument, Listing, whole};

/// The share of the quotes that are followed by a trade.
pub(super) const TRADES_PER_QUOTE: f64 = 0.3;

impl Listing {
    /// Currencies are not traded on an exchange, so nobody reports their trades.
    pub(super) fn has_trades(&self) -> bool {
        self.class != Class::Fx
    }

    /// The size of so many trades together. Most trades are small, and a few take a large part of the best price.
    pub(super) fn traded_size(&self, trades: f64, rng: &mut fastrand::Rng) -> Option<Decimal> {
        let (size, scale) = self.size;
        let units = size * 10f64.powi(i32::from(scale)) * trades * (0.05 + rng.f64() * rng.f64());
        Decimal::from_parts(whole(units.max(1.0)), scale)
    }
}

impl Instrument {
    /// The trade after a quote with a time, if there is one. That time is its id, which stays unique when the market starts again.
    pub(super) fn trade_after(&self, quote: &Quote, rng: &mut fastrand::Rng) -> Option<Quote> {
        if !self.listing.has_trades() || rng.f64() >= TRADES_PER_QUOTE {
            return None;
        }
        let sides = quote.sides()?;
        let (side, price) = if rng.bool() { (TradeSide::Buy, sides.ask) } else { (TradeSide::Sell, sides.bid) };
        let fields = QuoteFields {
            last: price,
            last_size: self.listing.traded_size(1.0, rng),
            ts: quote.ts(),
            source: Some(Source::Simulated),
            ..QuoteFields::new(self.symbol.clone())
        };
        let terms = TradeTerms { side: Some(side), ..TradeTerms::default() };
        Quote::new_trade(fields, Some(quote.ts()?.to_smolstr()), terms).ok()
    }
}
