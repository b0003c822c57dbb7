//! Records with zero and negative prices.

use super::{LastTrade, Quote, QuoteFields, RecordKind, Sides};
use crate::{
    Decimal, Field, Rejection, Symbol, TradeAction, TradeEffect, decode::refused::RefusedBook, recency::Notice,
    signed::PriceRange,
};

impl QuoteFields {
    /// The fields that give the values of an accepted quote again.
    #[must_use]
    pub fn of_values(symbol: Symbol, sides: Option<Sides>, last: Option<LastTrade>) -> Self {
        let Sides { bid, ask, bid_size, ask_size } = sides.unwrap_or_default();
        Self {
            // Without any number, the sides would stay as they are.
            bid: bid.map(Decimal::as_price).or(sides.map(|_| Decimal::ZERO)),
            ask: ask.map(Decimal::as_price),
            bid_size,
            ask_size,
            last: last.map(|last| last.price.as_price()),
            last_size: last.and_then(|last| last.size),
            ..Self::new(symbol)
        }
    }

    /// Gives the prices the meaning that they have in a range.
    ///
    /// # Errors
    /// If one is below it.
    #[cold]
    pub fn admit(&mut self, range: PriceRange) -> Result<(), Rejection> {
        Field::PRICES.into_iter().try_for_each(|field| range.admit_field(field, self.number_mut(field)))
    }
}

impl Quote {
    /// Whether the record has a price that is zero or negative.
    #[inline]
    #[must_use]
    pub fn has_sign(&self) -> bool {
        let has_sign = |price: Option<Decimal>| price.is_some_and(Decimal::has_sign);
        self.sides.as_ref().is_some_and(|sides| has_sign(sides.bid) || has_sign(sides.ask))
            || self.last.as_ref().is_some_and(|last| last.price.has_sign())
            || (self.extras.is_some() && self.has_sign_in_extras())
    }

    fn has_sign_in_extras(&self) -> bool {
        self.book().is_some_and(|book| book.has_sign()) || self.named_fields().is_some_and(|named| named.has_sign())
    }

    /// The notice that this record is refused, if it should have replaced a value.
    #[must_use]
    pub fn refusal(&self) -> Option<Self> {
        let has_last = match self.kind() {
            RecordKind::Quote | RecordKind::Computed(_) => self.last.is_some(),
            RecordKind::Trade(terms) => {
                terms.action == TradeAction::New && terms.effect.unwrap_or_default() == TradeEffect::All
            }
            RecordKind::Book(book) => {
                let seq = book.fields().seq;
                let publisher = book.fields().publisher.clone();
                return RefusedBook { symbol: self.symbol.clone(), ts: self.ts, seq, publisher, pseq: None }.notice();
            }
            _ => return None,
        };

        let has_sides = self.sides.is_some();
        let id = self.id.clone();
        let mark = self.mark.clone();
        let fields = QuoteFields { ts: self.ts, id, mark, ..QuoteFields::new(self.symbol.clone()) };
        let mut notice = Self::new_identified_notice(fields, Notice::Refused { has_sides, has_last }, None);
        notice.origin = self.origin;
        (has_sides || has_last).then_some(notice)
    }
}
