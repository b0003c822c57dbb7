//! The side, effect and action of a trade.

use smol_str::SmolStr;

use crate::{Rejection, rejection::excerpt};

/// The side that started a trade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TradeSide {
    /// A buyer took an offer.
    Buy,
    /// A seller took a bid.
    Sell,
}

/// The figures in which a trade counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum TradeEffect {
    /// Prices and volume.
    #[default]
    All,
    /// Only the volume, as for odd lots and average prices.
    Volume,
    /// Nothing. It is only listed.
    None,
}

/// Whether a record adds, corrects or cancels a trade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum TradeAction {
    /// Adds it.
    #[default]
    New,
    /// Replaces its price, and its size, side and effect if the record has them. Its time stays.
    Correct,
    /// Removes it.
    Cancel,
}

/// The auction of which a trade is the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Auction {
    /// The auction that opens a session.
    Open,
    /// The auction that closes a session.
    Close,
}

/// Gives an enum its names in payloads, and a parser for them.
macro_rules! named {
    ($kind:ident, $field:literal, $expected:literal, $($variant:ident = $name:literal),+) => {
        impl $kind {
            /// Its name in every format.
            #[inline]
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Parses the name in upper or lower case.
            ///
            /// # Errors
            /// If the name is unknown.
            #[inline]
            pub fn parse(text: &[u8]) -> Result<Self, Rejection> {
                $(if text.eq_ignore_ascii_case($name.as_bytes()) {
                    return Ok(Self::$variant);
                })+
                Err(unknown_name($field, $expected, text))
            }
        }
    };
}

named!(TradeSide, "side", "buy or sell", Buy = "buy", Sell = "sell");
named!(TradeEffect, "effect", "all, volume or none", All = "all", Volume = "volume", None = "none");
named!(TradeAction, "action", "new, correct or cancel", New = "new", Correct = "correct", Cancel = "cancel");
named!(Auction, "auction", "open or close", Open = "open", Close = "close");

#[cold]
fn unknown_name(field: &str, expected: &str, seen: &[u8]) -> Rejection {
    Rejection::invalid_trade(format!("{field} is {:?}, expected {expected}", excerpt(seen)))
}

/// The terms of a trade as its publisher has written them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TradeTerms {
    /// Whether the record adds, corrects or cancels the trade.
    pub action: TradeAction,
    /// The side that started the trade.
    pub side: Option<TradeSide>,
    /// `None` means [`TradeEffect::All`] for a new trade, and no change for a correction.
    pub effect: Option<TradeEffect>,
    /// Whether the publisher may have missed the trades before this one. The bars then get a gap.
    pub follows_gap: bool,
    /// The auction of which the trade is the result.
    pub auction: Option<Auction>,
}

impl TradeTerms {
    /// The longest id of a trade in bytes. Between nodes it gets a prefix, and must still be a valid id of a quote.
    pub const ID_BYTES_MAX: usize = 120;

    /// Whether the record is a new trade that sets the last price.
    #[inline]
    #[must_use]
    pub fn is_plain(self) -> bool {
        self.action == TradeAction::New && self.effect.unwrap_or_default() == TradeEffect::All
    }

    pub(crate) fn check_id(self, id: Option<&SmolStr>) -> Result<(), Rejection> {
        match id {
            Some(id) if !(1..=Self::ID_BYTES_MAX).contains(&id.len()) => {
                Err(Rejection::invalid_trade("the id of a trade must have 1 to 120 bytes"))
            }
            None if self.action != TradeAction::New => {
                Err(Rejection::MissingField("a correction or cancellation needs the id of its trade in trade"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PublisherMark, Quote, QuoteFields, Symbol};

    fn fields(last: Option<&str>, size: Option<&str>) -> QuoteFields {
        let mut fields = QuoteFields::new(Symbol::new("AAPL").unwrap());
        fields.last = last.map(|text| text.parse().unwrap());
        fields.last_size = size.map(|text| text.parse().unwrap());
        fields
    }

    #[test]
    fn trade_needs_a_price_and_a_change_needs_an_id() {
        use TradeAction::{Cancel, Correct, New};
        let long = "x".repeat(121);
        let cases = [
            (New, Some("7"), Some("1.5"), Some("2"), "ok"),
            (New, None, Some("1.5"), None, "ok"),
            (New, Some("7"), None, Some("2"), "missing_field"),
            (New, Some("7"), None, None, "missing_field"),
            (New, Some("7"), Some("0"), None, "invalid_price"),
            (New, Some(""), Some("1.5"), None, "invalid_trade"),
            (New, Some(long.as_str()), Some("1.5"), None, "invalid_trade"),
            (Correct, Some("7"), None, Some("2"), "missing_field"),
            (Correct, None, Some("1.5"), None, "missing_field"),
            (Cancel, Some("7"), None, None, "ok"),
            (Cancel, Some("7"), Some("0"), Some("2"), "ok"),
            (Cancel, None, None, None, "missing_field"),
        ];
        for (action, id, last, size, expected) in cases {
            let terms = TradeTerms { action, ..TradeTerms::default() };
            let trade = Quote::new_trade(fields(last, size), id.map(Into::into), terms);
            let code = trade.as_ref().map_or_else(Rejection::label, |_| "ok");
            assert_eq!(code, expected, "{action:?} {id:?} {last:?} {size:?}");
        }
    }

    #[test]
    fn new_trade_without_an_id_is_known_by_its_marks() {
        let id = |fields| Quote::new_trade(fields, None, TradeTerms::default()).unwrap().id().cloned();
        let plain = || fields(Some("1"), None);
        let mark = Some(PublisherMark { publisher: "feed".into(), pseq: 7 });
        assert_eq!(id(plain()), None);
        assert_eq!(id(QuoteFields { id: Some("a".into()), ..plain() }).unwrap(), "a");
        assert_eq!(id(QuoteFields { mark, ..plain() }).unwrap(), "feed/7");
    }

    #[test]
    fn unknown_names_are_refused() {
        assert_eq!(TradeSide::parse(b"SELL"), Ok(TradeSide::Sell));
        let refused = TradeEffect::parse(b"some").unwrap_err();
        assert_eq!(refused.to_string(), r#"effect is "some", expected all, volume or none"#);
    }
}
