//! The prices in the newest quote of a symbol.

use serde::Deserialize;
use tickwire_market::{Decimal, Latest};

/// The prices of a quote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Prices {
    pub bid: Option<Decimal>,
    pub ask: Option<Decimal>,
    pub last: Option<Decimal>,
}

impl Prices {
    pub fn of(latest: &Latest) -> Self {
        #[derive(Deserialize)]
        struct Payload<'a> {
            bid: Option<&'a str>,
            ask: Option<&'a str>,
            last: Option<&'a str>,
        }
        let price = |text: Option<&str>| text.and_then(|text| Decimal::parse_signed(text.as_bytes()).ok());
        let payload = serde_json::from_slice::<Payload<'_>>(&latest.quote);
        payload.map_or_else(
            |_| Self::default(),
            |Payload { bid, ask, last }| Self { bid: price(bid), ask: price(ask), last: price(last) },
        )
    }

    /// The price from which bars are built. `None` without both bid and ask.
    pub fn mid(self) -> Option<Decimal> {
        Some(self.bid?.midpoint(self.ask?))
    }
}
