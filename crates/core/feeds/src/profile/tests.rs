//! What `tickwire feed try` cannot show with a recording. The rest is in `tests/core/venues`.

use std::sync::Arc;

use tickwire_quotes::Symbol;

use super::*;
use crate::books::{FeedBooks, Numbering};

const PRIVATE: &str = r#"
url = "ws://127.0.0.1/?key={secret.key}&s={items}"
headers = { Authorization = "Bearer {secret.key}" }
login = { text = '{"key":"{secret.key}"}' }
limits = { symbols_per_message = 2 }
[[read]]
subscribe = ['{"id":{id},"to":[{items}]}', 'join {symbol}', '{}']
fields = { symbol = "s", trade = "i", last = "p" }
"#;

#[test]
fn built_in_profiles_subscribe_to_their_default_symbols() {
    for (name, _) in BUILT_IN {
        let profile = Profile::load(name).unwrap();
        assert!(profile.subscriptions(&profile.symbols, &Secrets::default())[0].contains(&profile.symbols[0]));
    }
}

#[test]
fn secret_is_escaped_for_its_place_and_redacted_in_each_form() {
    let profile = Profile::parse(PRIVATE).unwrap();
    let secrets = Secrets::from_iter([("key".to_owned(), "a\"&{items}".to_owned())]);
    let sent = [
        profile.url(&["A/B".into()], &secrets),
        profile.headers(&secrets).unwrap()["authorization"].to_str().unwrap().to_owned(),
        profile.login(&secrets).unwrap(),
    ];
    assert_eq!(
        sent,
        ["ws://127.0.0.1/?key=a%22%26%7Bitems%7D&s=A%2FB", "Bearer a\"&{items}", r#"{"key":"a\"&{items}"}"#]
    );
    assert_eq!(
        sent.map(|text| secrets.redact(&text)),
        ["ws://127.0.0.1/?key=***&s=A%2FB", "Bearer ***", r#"{"key":"***"}"#]
    );
    assert_eq!(format!("{secrets:?}"), r#"{"key"}"#);
}

#[test]
fn subscriptions_keep_the_limit_of_symbols() {
    let sent = Profile::parse(PRIVATE).unwrap().subscriptions(&["A", "B", "C"].map(String::from), &Secrets::default());
    assert_eq!(sent, [r#"{"id":1,"to":["A","B"]}"#, r#"{"id":2,"to":["C"]}"#, "join A", "join B", "join C", "{}"]);
}

#[test]
fn first_valid_trade_of_each_symbol_follows_the_gap() {
    let symbols = ["A", "B"].map(|name| (name.to_owned(), Symbol::new(name).unwrap()));
    let mut reader =
        Reader::new(Arc::new(Profile::parse(PRIVATE).unwrap()), symbols, FeedBooks::new("test", Numbering::Own));
    reader.mark_gap();
    let mut gaps = Vec::new();
    reader.read(br#"[{"s":"A"},{"s":"A","p":1},{"s":"A","p":1},{"s":"B","p":1}]"#, 0, &mut |event| {
        if let Event::Record { quote, .. } = event {
            gaps.push(quote.trade().unwrap().follows_gap);
        }
    });
    assert_eq!(gaps, [true, false, true]);
}

fn reader_of_coinbase() -> Reader {
    Reader::new(Arc::new(Profile::load("coinbase").unwrap()), [], FeedBooks::new("test", Numbering::Own))
}

#[test]
fn skipped_id_and_invalid_trade_leave_a_gap() {
    let mut reader = reader_of_coinbase();
    let mut gaps = Vec::new();
    for (id, price) in [(1, "1"), (2, "1"), (4, "1"), (5, "1"), (6, "-1"), (7, "1")] {
        let message = format!(r#"{{"type":"match","product_id":"A","trade_id":{id},"price":"{price}"}}"#);
        reader.read(message.as_bytes(), 0, &mut |event| {
            if let Event::Record { quote, .. } = event {
                gaps.push(quote.trade().unwrap().follows_gap);
            }
        });
    }
    assert_eq!(gaps, [false, false, true, false, true]);
}

#[test]
fn message_gives_at_most_100_000_records_and_reports_the_rest() {
    let message = format!("[{}]", [r#"{"type":"ticker","product_id":"A","best_bid":1}"#].repeat(100_001).join(","));
    let mut counts = [0, 0];
    reader_of_coinbase().read(message.as_bytes(), 0, &mut |event| {
        counts[usize::from(matches!(event, Event::Malformed(_)))] += 1;
    });
    assert_eq!(counts, [100_000, 1]);
}
