//! The quotes of the bench, and the payloads that sockets receive. They are the same for all servers.
//!
//! A quote with prices of five digits makes an `update` of about 140 bytes. To reach the requested size (200 by default, as in published
//! benchmarks of other servers), prices and sizes get more digits, which the server must keep. If that is not enough, a last trade with its
//! size is added.

use std::{fmt::Write as _, io::Write as _};

use tickwire_proto::v1::Quote;

use crate::{BenchError, adapter::DueQuote};

/// The possible sizes of a payload. A smaller one has no room for all fields. A larger one would need more digits than a number may have.
pub(crate) const BYTES: std::ops::RangeInclusive<usize> = 155..=320;

/// The size of
/// `{"symbol":"BENCH.00000","bid":"1.08123","ask":"1.09123","bid_size":"1000000","ask_size":"1500000","ts":…,"epoch":"…","seq":1234}` with
/// an epoch of [`EPOCH_BYTES`]. The `seq` of a run may have a digit more or less.
const PLAIN_BYTES: usize = 142 + EPOCH_BYTES;
/// The usual length of an epoch.
const EPOCH_BYTES: usize = 11;
/// The size of `,"last":"1.08500","last_size":"1000000"`.
const LAST_BYTES: usize = 39;
/// Largest number of digits that can be added to a price and to a size.
const PRICE_MORE: usize = 13;
const SIZE_MORE: usize = 30;

/// The prefix of the symbols.
pub(crate) const PREFIX: &str = "BENCH.";

/// The symbol with this number.
pub(crate) fn name(number: usize) -> String {
    format!("{PREFIX}{number:05}")
}

/// Builds quotes of the same size without new allocations.
#[derive(Debug)]
pub(crate) struct QuoteBuilder {
    quote: Quote,
    trade: Quote,
    names: Vec<String>,
}

impl QuoteBuilder {
    /// Builds quotes whose update has about `bytes` bytes.
    pub(crate) fn new(bytes: usize) -> Self {
        let mut more = bytes.saturating_sub(PLAIN_BYTES);
        let with_last = more > 2 * (PRICE_MORE + SIZE_MORE) || more > LAST_BYTES;
        if with_last {
            more -= LAST_BYTES;
        }
        let mut take = |most: usize| {
            let added = more.min(most);
            more -= added;
            added
        };
        let mut quote = Quote { bid: price("1.08000", take(PRICE_MORE)), ..Quote::default() };
        quote.ask = price("1.09000", take(PRICE_MORE));
        quote.bid_size = size("1000000", take(SIZE_MORE));
        quote.ask_size = size("1500000", take(SIZE_MORE));
        if with_last {
            quote.last = price("1.08500", take(PRICE_MORE));
            quote.last_size = size("1000000", take(SIZE_MORE));
        }
        let trade = Quote { last_size: "100".to_owned(), ..Quote::default() };
        Self { quote, trade, names: Vec::new() }
    }

    /// The quote that is due. Its prices differ from those of the previous quote, so that no server can treat them as equal.
    pub(crate) fn quote(&mut self, due: &DueQuote) -> &Quote {
        while self.names.len() <= due.symbol {
            self.names.push(name(self.names.len()));
        }
        let number = due.seq % 1000;
        for (place, power) in [(4, 100), (5, 10), (6, 1)] {
            let digit = DIGITS[usize::try_from(number / power % 10).unwrap_or_default()];
            self.quote.bid.replace_range(place..=place, digit);
            self.quote.ask.replace_range(place..=place, digit);
        }
        if due.is_trade {
            return self.trade(due);
        }
        self.quote.symbol.clone_from(&self.names[due.symbol]);
        self.quote.ts = due.due_us;
        &self.quote
    }

    /// A trade at the current bid. Its id contains the time, so that a later run does not repeat it.
    fn trade(&mut self, due: &DueQuote) -> &Quote {
        self.trade.symbol.clone_from(&self.names[due.symbol]);
        self.trade.last.clone_from(&self.quote.bid);
        self.trade.ts = due.due_us;
        self.trade.trade.clear();
        // Writing to a `String` does not fail.
        let _ = write!(self.trade.trade, "{}", due.due_us.saturating_add_unsigned(due.seq));
        &self.trade
    }

    /// Appends the `update` payload that Tickwire would send, for servers that do not add `epoch` and `seq`.
    pub(crate) fn update(&mut self, due: &DueQuote, epoch: &str, out: &mut Vec<u8>) {
        let seq = due.seq;
        fields(self.quote(due), out);
        // Writing to a `Vec` does not fail.
        let _ = write!(out, ",\"epoch\":\"{epoch}\",\"seq\":{seq}}}");
    }
}

const DIGITS: [&str; 10] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];

/// A price with more digits after the decimal point.
fn price(text: &str, more: usize) -> String {
    format!("{text}{}", "5".repeat(more))
}

/// A size with more digits. As many as allowed are added before the decimal point, and the rest after it.
fn size(text: &str, more: usize) -> String {
    let whole = more.min(11);
    let mut text = format!("{text}{}", "0".repeat(whole));
    if more > whole + 1 {
        text.push('.');
        text.push_str(&"5".repeat(more - whole - 1));
    }
    text
}

/// Appends a quote as JSON without the closing brace, such as `{"symbol":"BENCH.00000","bid":…,"ts":1`.
pub(crate) fn fields(quote: &Quote, out: &mut Vec<u8>) {
    let texts = [
        ("symbol", &quote.symbol),
        ("bid", &quote.bid),
        ("ask", &quote.ask),
        ("bid_size", &quote.bid_size),
        ("ask_size", &quote.ask_size),
        ("last", &quote.last),
        ("last_size", &quote.last_size),
        ("trade", &quote.trade),
    ];
    let mut before: &[u8] = b"{\"";
    for (name, value) in texts.into_iter().filter(|(_, value)| !value.is_empty()) {
        out.extend_from_slice(before);
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b"\":\"");
        out.extend_from_slice(value.as_bytes());
        before = b"\",\"";
    }
    let _ = write!(out, "\",\"ts\":{}", quote.ts);
}

/// Checks whether a payload can have this size.
pub(crate) fn check(bytes: usize) -> Result<(), BenchError> {
    if BYTES.contains(&bytes) {
        return Ok(());
    }
    let (least, most) = (BYTES.start(), BYTES.end());
    Err(BenchError::Option(format!("--payload {bytes}: the payload of a quote must have {least} to {most} bytes")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_has_the_requested_size() {
        let due = DueQuote { symbol: 42, seq: 1234, due_us: 1_763_760_000_000_001, is_trade: false };
        for bytes in [155, 156, 160, 180, 199, 200, 201, 233, 250, 280, 320] {
            let mut text = Vec::new();
            QuoteBuilder::new(bytes).update(&due, "0123456789a", &mut text);
            let measured = text.len();
            assert!(measured.abs_diff(bytes) <= 1, "expected {bytes} bytes, found {measured}");
            let json: serde_json::Value = serde_json::from_slice(&text).unwrap();
            assert_eq!(json["seq"], 1234);
            assert!(json["bid"].as_str().unwrap().starts_with("1.08234"), "{json}");
            for field in ["bid", "ask", "bid_size", "ask_size", "last", "last_size"] {
                let digits = json[field].as_str().unwrap_or("0").split('.').map(str::len).max().unwrap();
                assert!(digits <= 18, "{json}");
            }
        }
        assert!(check(154).is_err() && check(200).is_ok() && check(321).is_err());
    }
}
