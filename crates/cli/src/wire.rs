//! Converts quotes to JSON and to gRPC messages.

use serde_json::{Value, json};
use tickwire_proto::{
    v1,
    v1::{PublishRequest, PublishResponse},
};
use tickwire_quotes::{
    Auction, BookFields, BookKind, BookRecord, Decimal, Level, NamedFields, PriceRange, Quote, Sides, TradeEffect,
    TradeSide, TradingStatus,
};

use crate::remote::{Notices, PublishResult, RejectedQuote};

/// A quote as a JSON object. Numbers are strings, so that every digit is kept.
pub(crate) fn quote_json(quote: &Quote, range: PriceRange) -> Value {
    let mut object = json!({"symbol": quote.symbol().as_str()});
    let mut number = |name: &str, value: Option<Decimal>| {
        if let Some(value) = value {
            object[name] = json!(value.to_string());
        }
    };
    if let Some(sides) = written_sides(quote, range) {
        number("bid", sides.bid);
        number("ask", sides.ask);
        number("bid_size", sides.bid_size);
        number("ask_size", sides.ask_size);
    }
    if let Some(last) = quote.last() {
        number("last", Some(last.price));
        number("last_size", last.size);
    }
    if let Some(ts) = quote.ts() {
        object["ts"] = json!(ts);
    }
    let texts = trade_texts(quote).into_iter().chain(quote.trading_status().into_iter().flat_map(TradingStatus::texts));
    for (name, text) in ["trade", "side", "effect", "action", "auction", "status", "reason"].into_iter().zip(texts) {
        if !text.is_empty() {
            object[name] = json!(text);
        }
    }
    for (name, value) in named_fields(quote) {
        object[name] = json!(value);
    }
    if let Some(book) = quote.book() {
        add_book(&mut object, book);
    }
    object
}

/// A cleared field has no value.
fn named_fields(quote: &Quote) -> impl Iterator<Item = (String, Option<String>)> {
    let fields = quote.named_fields().into_iter().flat_map(NamedFields::iter);
    fields.map(|(name, value)| (name.to_string(), value.map(|value| value.to_string())))
}

fn add_book(object: &mut Value, book: &BookRecord) {
    let message = book_message(book);
    let pairs = |levels: &[v1::Level]| levels.iter().map(|level| json!([level.price, level.size])).collect::<Value>();
    let members = [
        ("book", json!(message.book)),
        ("book_prev", json!(message.book_prev)),
        ("book_seq", json!(message.book_seq)),
        ("partial", json!(message.partial.then_some(true))),
        ("window", json!(book.fields().window)),
        ("publisher", json!(book.fields().publisher.as_deref())),
        ("bids", pairs(&message.bids)),
        ("asks", pairs(&message.asks)),
    ];
    for (name, value) in members.into_iter().filter(|(_, value)| !value.is_null()) {
        object[name] = value;
    }
}

fn book_message(book: &BookRecord) -> v1::Quote {
    let BookFields { kind, bids, asks, seq, prev, known_to, window, publisher, .. } = book.fields();
    let [lowest_bid, highest_ask] = if *kind == BookKind::Snapshot { *known_to } else { [None; 2] };
    v1::Quote {
        book: kind.as_str().to_owned(),
        bids: known_levels(bids, lowest_bid, Decimal::ge),
        asks: known_levels(asks, highest_ask, Decimal::le),
        book_seq: *seq,
        book_prev: *prev,
        partial: lowest_bid.or(highest_ask).is_some(),
        window: window.map_or(0, u32::from),
        publisher: publisher.as_deref().unwrap_or_default().to_owned(),
        ..v1::Quote::default()
    }
}

/// A partial snapshot says that no level is missing up to its worst price. So it must end exactly at `known_to`, if need be with an empty level.
fn known_levels(
    levels: &[Level],
    known_to: Option<Decimal>,
    is_within: fn(&Decimal, &Decimal) -> bool,
) -> Vec<v1::Level> {
    let known = &levels[..levels.partition_point(|level| known_to.is_none_or(|end| is_within(&level.price, &end)))];
    let end = known_to.filter(|end| known.last().is_none_or(|worst| worst.price != *end));
    let levels = known.iter().copied().chain(end.map(|price| Level { price, size: Decimal::ZERO }));
    levels.map(|Level { price, size }| v1::Level { price: price.to_string(), size: size.to_string() }).collect()
}

/// A market without orders is written as a bid of zero. Without any price, the server would keep the old bid and ask.
/// If the symbol may be signed, it needs the size zero too.
fn written_sides(quote: &Quote, range: PriceRange) -> Option<Sides> {
    let sides = *quote.sides()?;
    let bid_size = (range == PriceRange::Signed).then_some(Decimal::ZERO);
    Some(if sides == Sides::default() { Sides { bid: Some(Decimal::ZERO), bid_size, ..sides } } else { sides })
}

/// `trade`, `side`, `effect`, `action` and `auction`. All are empty for a quote.
fn trade_texts(quote: &Quote) -> [&str; 5] {
    let Some(terms) = quote.trade() else { return [""; 5] };
    [
        quote.id().map_or("true", |id| id.as_str()),
        terms.side.map_or("", TradeSide::as_str),
        terms.effect.map_or("", TradeEffect::as_str),
        terms.action.as_str(),
        terms.auction.map_or("", Auction::as_str),
    ]
}

/// Quotes as a gRPC message.
pub(crate) fn publish_request(quotes: &[Quote]) -> PublishRequest {
    PublishRequest { quotes: quotes.iter().map(quote).collect() }
}

fn quote(quote: &Quote) -> v1::Quote {
    let text = |value: Option<Decimal>| value.map(|value| value.to_string()).unwrap_or_default();
    let sides = written_sides(quote, PriceRange::Signed).unwrap_or_default();
    let [trade, side, effect, action, auction] = trade_texts(quote).map(str::to_owned);
    let [status, reason] = quote.trading_status().map_or([""; 2], TradingStatus::texts).map(str::to_owned);
    v1::Quote {
        symbol: quote.symbol().as_str().to_owned(),
        bid: text(sides.bid),
        ask: text(sides.ask),
        bid_size: text(sides.bid_size),
        ask_size: text(sides.ask_size),
        last: text(quote.last().map(|last| last.price)),
        last_size: text(quote.last().and_then(|last| last.size)),
        ts: quote.ts().unwrap_or_default(),
        trade,
        side,
        effect,
        action,
        auction,
        status,
        reason,
        fields: named_fields(quote).map(|(name, value)| (name, value.unwrap_or_default())).collect(),
        ..quote.book().map(book_message).unwrap_or_default()
    }
}

/// Converts a gRPC response.
pub(crate) fn publish_result(response: PublishResponse) -> PublishResult {
    let refused = response.rejected.into_iter().map(|rejection| RejectedQuote {
        index: usize::try_from(rejection.index).unwrap_or(usize::MAX),
        error: rejection.error,
        code: rejection.code,
        retryable: rejection.retryable,
    });
    PublishResult {
        accepted: response.accepted,
        duplicates: 0,
        rejected: refused.collect(),
        notices: Notices { without_bar: response.without_bar, warnings: Vec::new() },
        retry_after: None,
    }
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::{LastTrade, QuoteFields, Symbol};

    use super::*;

    #[test]
    fn json_and_grpc_keep_every_digit() {
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        fields.bid = Some("1.10840".parse().unwrap());
        fields.bid_size = Some("1000000".parse().unwrap());
        fields.last = Some("1.1".parse().unwrap());
        fields.ts = Some(1_700_000_000_000_000);
        let quote = Quote::new(fields).unwrap();
        assert_eq!(quote.last(), Some(&LastTrade { price: "1.1".parse().unwrap(), size: None }));
        let expected = r#"{"symbol":"EURUSD","bid":"1.10840","bid_size":"1000000","last":"1.1","ts":1700000000000000}"#;
        assert_eq!(quote_json(&quote, PriceRange::Signed).to_string(), expected);
        let message = &publish_request(&[quote]).quotes[0];
        assert_eq!((message.bid.as_str(), message.ask.as_str(), message.ts), ("1.10840", "", 1_700_000_000_000_000));
    }

    fn decoded(json: &str) -> Quote {
        tickwire_quotes::decode::decode_json(json.as_bytes(), 1).unwrap().quotes().next().unwrap().clone()
    }

    #[test]
    fn book_record_keeps_all_its_fields() {
        for json in [
            r#"{"symbol":"A","book":"snapshot","book_seq":0,"partial":true,"window":5,"bids":[["1.10","2"]],"asks":[]}"#,
            r#"{"symbol":"A","book":"delta","book_prev":0,"book_seq":7,"publisher":"p","bids":[],"asks":[["3","0"]]}"#,
        ] {
            assert_eq!(quote_json(&decoded(json), PriceRange::Signed).to_string(), json);
        }
    }

    #[test]
    fn snapshot_of_a_copy_is_known_as_far_as_the_copy() {
        let record = |json: &str| decoded(json).book().unwrap().clone();
        let first = record(r#"{"symbol":"A","book":"snapshot","partial":true,"bids":[[5,1]],"asks":[[6,1],[7,1]]}"#);
        let mut copy = tickwire_quotes::Book::new(&first, 10);
        copy.apply(&record(r#"{"symbol":"A","book":"delta","book_seq":1,"bids":[[5,0],[3,1]],"asks":[[9,1]]}"#));
        let mut repair = json!({"symbol": "A"});
        add_book(&mut repair, &copy.snapshot(None));
        assert_eq!(record(&repair.to_string()).fields().known_to, first.fields().known_to);
    }

    #[test]
    fn trade_keeps_its_id_and_terms() {
        let json = r#"{"symbol":"A","last":"1.10","trade":"7","side":"sell","effect":"volume","action":"correct"}"#;
        let batch = tickwire_quotes::decode::decode_json(json.as_bytes(), 1).unwrap();
        let trade = batch.quotes().next().unwrap();
        assert_eq!(quote_json(trade, PriceRange::Signed).to_string(), json);
        let v1::Quote { trade, side, effect, action, .. } = quote(trade);
        assert_eq!([trade, side, effect, action], ["7", "sell", "volume", "correct"]);
    }
}
