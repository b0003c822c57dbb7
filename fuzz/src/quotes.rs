//! Checks for accepted quotes of all formats.

use bytes::Bytes;
use prost::Message as _;
use serde_json::json;
use tickwire_proto::v1 as pb;
use tickwire_quotes::{
    Batch, Decimal, Quote, TradeAction, TradeEffect, TradeSide,
    decode::{decode_csv, decode_json, decode_ndjson, decode_publish},
    unix_us_of,
};

/// The maximum number of quotes in a body.
pub const QUOTES_MAX: usize = 8;

/// The numbers of a quote as text, by name.
pub fn numbers(quote: &Quote) -> Vec<(&'static str, String)> {
    let sides = quote.sides().copied().unwrap_or_default();
    let last = quote.last();
    let all = [
        ("bid", sides.bid),
        ("ask", sides.ask),
        ("bid_size", sides.bid_size),
        ("ask_size", sides.ask_size),
        ("last", last.map(|last| last.price)),
        ("last_size", last.and_then(|last| last.size)),
    ];
    let mut numbers: Vec<_> = all.into_iter().filter_map(|(name, number)| Some((name, number?.to_string()))).collect();
    if quote.sides().is_some_and(|sides| sides.bid.is_none() && sides.ask.is_none()) {
        // This is how a publisher writes that there are no orders.
        numbers.push(("bid", "0".to_owned()));
    }
    numbers
}

/// Every record must be either accepted or rejected. Accepted quotes must be valid and keep the publisher's digits.
/// Only the zeros around them and the place of the point depend on the notation.
pub fn check_batch(batch: &Batch, data: &[u8], csv: bool) {
    assert_eq!(batch.len(), batch.quotes().len() + batch.rejected().len());
    assert!(batch.len() <= QUOTES_MAX);
    for rejected in batch.rejected() {
        assert!((rejected.index as usize) < batch.len());
        assert!(
            rejected.rejection.to_string().len() < 400,
            "a rejection must not repeat its input: {}",
            rejected.rejection
        );
        assert!(
            !rejected.rejection.retryable(),
            "invalid input must not be reported as retryable: {}",
            rejected.rejection
        );
    }
    batch.quotes().for_each(|quote| check_digits(quote, data));
    // Checks only one quote, because this part is slow.
    if let Some(quote) = batch.quotes().last() {
        check_quote(quote, csv);
    }
}

/// The digits of each number of a quote must be in the input.
pub fn check_digits(quote: &Quote, data: &[u8]) {
    // UTF-16 has a zero beside each digit.
    let written: Vec<u8> = data.iter().copied().filter(|byte| !matches!(byte, b'.' | 0)).collect();
    // Numbers with so many decimals may be rounded.
    let is_exact =
        !written.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()).any(|run| run.len() > 18)
            && !written.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"e-"));
    // In CSV, a comma can be the decimal point, and there can be commas, blanks and apostrophes between thousands.
    let is_separator = |byte: u8| matches!(byte, b',' | b' ' | b'\'') || !byte.is_ascii();
    let joined: Vec<u8> = written.iter().copied().filter(|byte| !is_separator(*byte)).collect();
    for (name, number) in numbers(quote).into_iter().filter(|_| is_exact) {
        let digits = number.replace('.', "");
        let digits = digits.trim_matches('0');
        assert!(crate::contains(&joined, digits.as_bytes()), "{name} {number} is not in the input");
    }
}

/// Checks the rules for quotes, and that every format keeps the quote unchanged. `csv` includes CSV.
pub fn check_quote(quote: &Quote, csv: bool) {
    let symbol = quote.symbol().as_str();
    assert!((1..=64).contains(&symbol.len()) && symbol.bytes().all(|byte| byte.is_ascii_graphic()));
    if let Some(record) = quote.book() {
        assert!(quote.sides().is_none() && quote.last().is_none() && quote.trade().is_none());
        return crate::books::check_record(record);
    }
    let is_cancellation = quote.trade().is_some_and(|terms| terms.action == TradeAction::Cancel);
    assert!(quote.sides().is_some() || quote.last().is_some() || is_cancellation, "a quote must contain a price");
    assert!(quote.ts().is_none_or(|ts| (0..=Quote::TS_MAX).contains(&ts)));
    if quote.ts().is_some_and(|ts| unix_us_of(ts) != ts) {
        // A date in the first years after 1970. As a number, it would have another unit.
        return;
    }
    let positive = |price: Option<Decimal>| price.is_none_or(|price| !price.is_zero());
    let sides = quote.sides().copied().unwrap_or_default();
    assert!(positive(sides.bid) && positive(sides.ask) && positive(quote.last().map(|last| last.price)));

    let object = as_json(quote);
    same(quote, decode_json(object.as_bytes(), 1).expect("one quote"));
    same(quote, decode_ndjson(object.as_bytes(), 1).expect("one quote"));
    // In protobuf, a timestamp of 0 is the same as none.
    if quote.ts() != Some(0) {
        let message = pb::PublishRequest { quotes: vec![as_protobuf(quote)] }.encode_to_vec();
        same(quote, decode_publish(&message, 1).expect("one quote"));
    }
    // Building a CSV reader is slow, and this simple writer does not quote cells, which publisher marks may need.
    // A table counts nanoseconds, and refuses times after the year 2262.
    let fits_table = quote.ts().is_none_or(|ts| ts.checked_mul(1_000).is_some());
    if csv && fits_table && quote.id().is_none() && quote.mark().is_none() {
        same(quote, decode_csv(as_csv(quote).as_bytes(), 1).expect("one quote"));
    }
}

fn same(quote: &Quote, batch: Batch) {
    assert!(batch.rejected().is_empty(), "{quote:?} came back as {:?}", batch.rejected());
    let mut back: Vec<_> = batch.quotes().cloned().collect();
    assert_eq!(back.len(), 1);
    // Only feeds set this mark, and no format of publishers has it.
    if quote.trade().is_some_and(|terms| terms.follows_gap) {
        back[0].mark_gap();
    }
    assert_eq!(format!("{quote:?}"), format!("{:?}", back[0]));
}

/// The fields of a trade as text, by name. A new trade is known by `id`, which keeps any text unchanged.
fn trade_texts(quote: &Quote) -> Vec<(&'static str, String)> {
    let Some(terms) = quote.trade() else { return Vec::new() };
    let id = quote.id().filter(|_| terms.action != TradeAction::New);
    let all = [
        ("trade", Some(id.map_or("true", |id| id.as_str()))),
        ("side", terms.side.map(TradeSide::as_str)),
        ("effect", terms.effect.map(TradeEffect::as_str)),
        ("auction", terms.auction.map(|auction| auction.as_str())),
        ("action", Some(terms.action.as_str())),
    ];
    all.into_iter().filter_map(|(name, text)| Some((name, text?.to_owned()))).collect()
}

fn as_json(quote: &Quote) -> String {
    let mut object = json!({"symbol": quote.symbol().as_str()});
    for (name, digits) in [numbers(quote), trade_texts(quote)].concat() {
        object[name] = digits.into();
    }
    if let Some(ts) = quote.ts() {
        object["ts"] = ts.into();
    }
    if let Some(id) = quote.id() {
        object["id"] = id.as_str().into();
    }
    if let Some(mark) = quote.mark() {
        object["publisher"] = mark.publisher.as_str().into();
        object["pseq"] = mark.pseq.into();
    }
    object.to_string()
}

fn as_csv(quote: &Quote) -> String {
    let (mut header, mut row) = ("symbol".to_owned(), quote.symbol().to_string());
    for (name, digits) in [numbers(quote), trade_texts(quote)].concat() {
        header = format!("{header},{name}");
        row = format!("{row},{digits}");
    }
    let ts = quote.ts().map(|ts| ts.to_string()).unwrap_or_default();
    format!("{header},ts\n{row},{ts}\n")
}

fn as_protobuf(quote: &Quote) -> pb::Quote {
    let mut message = pb::Quote {
        symbol: quote.symbol().to_string(),
        ts: quote.ts().unwrap_or_default(),
        id: quote.id().map(ToString::to_string).unwrap_or_default(),
        publisher: quote.mark().map(|mark| mark.publisher.to_string()).unwrap_or_default(),
        pseq: quote.mark().map(|mark| mark.pseq).unwrap_or_default(),
        ..pb::Quote::default()
    };
    for (name, digits) in [numbers(quote), trade_texts(quote)].concat() {
        *match name {
            "bid" => &mut message.bid,
            "ask" => &mut message.ask,
            "bid_size" => &mut message.bid_size,
            "ask_size" => &mut message.ask_size,
            "last" => &mut message.last,
            "trade" => &mut message.trade,
            "side" => &mut message.side,
            "effect" => &mut message.effect,
            "auction" => &mut message.auction,
            "action" => &mut message.action,
            _ => &mut message.last_size,
        } = digits;
    }
    pb::Quote::decode(Bytes::from(message.encode_to_vec())).expect("the encoded message is valid")
}
