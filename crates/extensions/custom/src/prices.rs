//! Quotes and trades with exact numbers.

pub use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, de::Error as _};

/// The value of a symbol, with the digits of its publisher.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Quote {
    /// The symbol, such as `EURUSD`.
    pub symbol: String,
    /// The best bid.
    #[serde(default, deserialize_with = "optional")]
    pub bid: Option<Decimal>,
    /// The best ask.
    #[serde(default, deserialize_with = "optional")]
    pub ask: Option<Decimal>,
    /// The size at the best bid.
    #[serde(default, deserialize_with = "optional")]
    pub bid_size: Option<Decimal>,
    /// The size at the best ask.
    #[serde(default, deserialize_with = "optional")]
    pub ask_size: Option<Decimal>,
    /// The price of the last trade.
    #[serde(default, deserialize_with = "optional")]
    pub last: Option<Decimal>,
    /// The size of the last trade.
    #[serde(default, deserialize_with = "optional")]
    pub last_size: Option<Decimal>,
    /// The time in microseconds since the Unix epoch.
    pub ts: Option<i64>,
}

/// One trade, or its correction or cancellation. These two repeat the whole trade.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Trade {
    /// The id that the venue has given it.
    #[serde(rename = "trade")]
    pub id: Option<String>,
    /// `new`, `correct` or `cancel`.
    pub action: String,
    /// The price.
    #[serde(deserialize_with = "required")]
    pub price: Decimal,
    /// The size.
    #[serde(default, deserialize_with = "optional")]
    pub size: Option<Decimal>,
    /// The side that has started it: `buy` or `sell`.
    pub side: Option<String>,
    /// `volume` if it must not set prices, and `none` if it does not count at all.
    pub effect: Option<String>,
    /// `open` or `close` for the result of an auction.
    pub auction: Option<String>,
    /// The time in microseconds since the Unix epoch.
    pub ts: i64,
}

/// Reads a number without rounding. Publishers can send 36 digits, which is more than a [`Decimal`] holds.
pub(super) fn exact(text: &str) -> Result<Decimal, String> {
    let shortest = || if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
    let read = Decimal::from_str_exact(text).or_else(|_| Decimal::from_str_exact(shortest()));
    read.map_err(|_| format!("{text:.40} is not a number of up to 28 digits"))
}

fn required<'de, D: Deserializer<'de>>(from: D) -> Result<Decimal, D::Error> {
    exact(&String::deserialize(from)?).map_err(D::Error::custom)
}

fn optional<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Decimal>, D::Error> {
    Option::<String>::deserialize(from)?.as_deref().map(exact).transpose().map_err(D::Error::custom)
}
