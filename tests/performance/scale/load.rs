//! Quotes like those of the load generator: about 200 bytes per update.

use tickwire_market::{Quote, QuoteFields};

use crate::node::symbol;

/// A quote of a symbol, with values that depend on `number`.
pub(crate) fn quote(of: usize, number: usize) -> Quote {
    let mut fields = QuoteFields::new(symbol(of));
    let decimal = |text: &str| Some(text.parse().unwrap());
    fields.bid = decimal(&format!("1.{:05}12345678", number % 100_000));
    fields.ask = decimal("1.09123");
    fields.bid_size = decimal("1000000");
    fields.ask_size = decimal("1500000");
    fields.last = decimal("1.08500");
    fields.last_size = decimal("1000000");
    fields.ts = i64::try_from(1_767_225_600_000_000 + number).ok();
    Quote::new(fields).unwrap()
}
