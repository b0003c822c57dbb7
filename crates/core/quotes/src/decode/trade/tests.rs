//! The same trades in every format.

use prost::Message as _;
use tickwire_proto::v1 as pb;

use crate::{
    Batch, Quote,
    decode::{decode_csv, decode_json, decode_ndjson, decode_publish},
};

fn show(quote: &Quote) -> String {
    let price = quote.last().map_or("-".to_owned(), |last| last.price.to_string());
    let Some(terms) = quote.trade() else { return format!("quote {price}") };
    let id = quote.id().map_or("-", |id| id.as_str());
    let side = terms.side.map_or("-", |side| side.as_str());
    let effect = terms.effect.map_or("-", |effect| effect.as_str());
    format!("{} {id} {price} {side} {effect}", terms.action.as_str())
}

/// For each record its values, or the code of its rejection.
fn outcomes(batch: &Batch) -> Vec<String> {
    let mut outcomes = vec![String::new(); batch.len()];
    for indexed in &batch.quotes {
        outcomes[indexed.index as usize] = show(&indexed.quote);
    }
    for rejected in batch.rejected() {
        outcomes[rejected.index as usize] = rejected.rejection.code().to_owned();
    }
    outcomes
}

const NAMES: [&str; 6] = ["last", "last_size", "trade", "side", "effect", "action"];

/// The fields of [`NAMES`], and their meaning.
const RECORDS: [([&str; 6], &str); 21] = [
    (["1.50", "2", "7", "buy", "", ""], "new 7 1.50 buy -"),
    (["1.5", "", "true", "SELL", "volume", "new"], "new - 1.5 sell volume"),
    (["1.5", "2", "0", "B", "none", ""], "new 0 1.5 buy none"),
    (["1.5", "2", "7.0", "s", "NaN", "null"], "new 7 1.5 sell -"),
    (["1.5", "2", "007", "unknown", "", ""], "new 007 1.5 - -"),
    (["1.5", "2", "1e45-ab", "", "", ""], "new 1e45-ab 1.5 - -"),
    (["1.6", "", "7", "", "", "correct"], "correct 7 1.6 - -"),
    (["", "", "7", "", "", "Cancel"], "cancel 7 - - -"),
    (["1.5", "2", "", "up", "much", "update"], "quote 1.5"),
    (["1.5", "2", "", "", "", "cancel"], "missing_field"),
    (["1.5", "2", "false", "", "volume", ""], "missing_field"),
    (["1.5", "2", "false", "", "", ""], "quote 1.5"),
    (["1.5", "2", "NaN", "", "", ""], "quote 1.5"),
    (["", "2", "8", "", "", ""], "missing_field"),
    (["", "", "true", "", "", "cancel"], "missing_field"),
    (["0", "2", "8", "", "", ""], "invalid_price"),
    (["1.5", "-2", "8", "", "", ""], "invalid_size"),
    (["1.5", "2", "3.71E+09", "", "", ""], "invalid_trade"),
    (["1.5", "2", "8", "bid", "", ""], "invalid_trade"),
    (["1.5", "2", "8", "", "some", ""], "invalid_trade"),
    (["1.5", "2", "8", "", "", "delete"], "invalid_trade"),
];

fn object(values: [&str; 6]) -> String {
    let members = NAMES.iter().zip(values).filter(|(_, value)| !value.is_empty());
    let members: Vec<_> = members.map(|(name, value)| format!("{name:?}:{value:?}")).collect();
    format!(r#"{{"symbol":"A",{}}}"#, members.join(","))
}

fn message(values: [&str; 6]) -> pb::Quote {
    let [last, last_size, trade, side, effect, action] = values.map(str::to_owned);
    pb::Quote { symbol: "A".to_owned(), last, last_size, trade, side, effect, action, ..pb::Quote::default() }
}

#[test]
fn all_formats_accept_and_refuse_the_same_trades() {
    let records = RECORDS.map(|(values, _)| values);
    let objects = records.map(object);
    let table = format!("symbol,{}\n{}", NAMES.join(","), records.map(|row| format!("A,{}\n", row.join(","))).concat());
    let request = pb::PublishRequest { quotes: records.map(message).to_vec() };
    for (format, batch) in [
        ("JSON", decode_json(format!("[{}]", objects.join(",")).as_bytes(), 99)),
        ("NDJSON", decode_ndjson(objects.join("\n").as_bytes(), 99)),
        ("CSV", decode_csv(table.as_bytes(), 99)),
        ("protobuf", decode_publish(&request.encode_to_vec(), 99)),
    ] {
        assert_eq!(outcomes(&batch.unwrap()), RECORDS.map(|(_, expected)| expected), "{format}");
    }
}

#[test]
fn id_in_json_is_a_number_a_string_or_true() {
    for (id, expected) in [
        ("18446744073709551617", "new 18446744073709551617 1 - -"),
        ("7.0", "new 7 1 - -"),
        (r#""a\/b""#, "new a/b 1 - -"),
        ("true", "new - 1 - -"),
        ("false", "quote 1"),
        ("null", "quote 1"),
        ("NaN", "quote 1"),
        (r#""""#, "quote 1"),
        ("1.2345678901234568e+18", "invalid_trade"),
        (r#"{"id":7}"#, "invalid_trade"),
    ] {
        let body = format!(r#"{{"symbol":"A","last":1,"trade":{id}}}"#);
        assert_eq!(outcomes(&decode_json(body.as_bytes(), 1).unwrap()), [expected], "{id}");
    }
}

#[test]
fn cancellation_with_null_prices_leaves_bid_and_ask() {
    let body = br#"{"symbol":"A","bid":null,"ask":null,"last":null,"trade":7,"action":"cancel"}"#;
    assert_eq!(decode_json(body, 1).unwrap().quotes().next().unwrap().sides(), None);
}

#[test]
fn body_has_trades_only_if_its_columns_say_so() {
    for (table, expected) in [
        ("id,symbol,price,qty,time,is_buyer_maker\n7,A,1.5,2,1704187800000,true", "new 7 1.5 sell -"),
        ("symbol,trade_id,price,volume,timestamp\nA,7,1.5,2,1704187800000", "new 7 1.5 - -"),
        ("symbol,price,size,trade\nA,1.5,2,true", "new - 1.5 - -"),
        ("symbol,trade,action\nA,7,cancel", "cancel 7 - - -"),
        ("symbol,price\nA,1.5", "quote 1.5"),
        ("symbol,price,size,time\nA,1.5,2,1704187800000", "quote 1.5"),
        ("id,symbol,price,volume,time\n7,A,1.5,2,1704187800000", "quote 1.5"),
        ("id,symbol,last,last_size,ts,side\n7,A,1.5,2,1704187800000,buy", "quote 1.5"),
        ("symbol,bid,ask,trade\nA,1,2,1.5", "quote -"),
    ] {
        assert_eq!(outcomes(&decode_csv(table.as_bytes(), 1).unwrap()), [expected], "{table}");
    }
}
