use proptest::prelude::*;
use prost::Message as _;
use tickwire_bars::{Amount, Bar, TradeBar};
use tickwire_market::{PublisherMark, Source};
use tickwire_proto::v1 as proto;

use super::*;
use crate::sink::{
    Format,
    fixtures::{EPOCH, number, quote, trade},
};

const LONGEST: &str = "999999999999999999.000000000000000010";

fn line() -> Format {
    Format::Line { table: "t".to_owned() }
}

fn bytes(format: &Format, row: &impl Row) -> Vec<u8> {
    let mut out = Vec::new();
    format.append(row, &mut out);
    out
}

fn text(format: &Format, tick: &Tick) -> String {
    let tick = &Tick { accepted_us: 1_700_000_000_123_456, ..tick.clone() };
    let text = String::from_utf8(bytes(format, &TickRow { tick, serial: 1_000_042 })).unwrap();
    text.replace(EPOCH.tag().as_str(), "E")
}

fn full_quote() -> Tick {
    let [bid, ask, bid_size, ask_size] = ["1.10", LONGEST, "5", "6"].map(|text| Some(number(text)));
    let last = LastTrade { price: number("1.11"), size: Some(number("7")) };
    Tick {
        ts: Some(9),
        id: Some("i".into()),
        mark: Some(PublisherMark { publisher: "p".into(), pseq: 8 }),
        source: Some(Source::Simulated),
        kind: TickKind::Quote { sides: Some(Sides { bid, ask, bid_size, ask_size }), last: Some(last) },
        ..quote("ES=F", 17)
    }
}

#[test]
fn quote_keeps_every_digit_in_each_format() {
    let tick = full_quote();
    assert_eq!(
        text(&Format::Json, &tick),
        format!(
            "{{\"symbol\":\"ES=F\",\"bid\":\"1.10\",\"ask\":\"{LONGEST}\",\"bid_size\":\"5\",\"ask_size\":\"6\",\"last\":\"1.11\",\"last_size\":\"7\",\
             \"ts\":9,\"epoch\":\"E\",\"seq\":17,\"source\":\"simulated\",\"accepted_us\":1700000000123456,\"epoch_us\":1700000000000000,\
             \"publisher\":\"p\",\"pseq\":8,\"id\":\"i\"}}\n"
        )
    );
    assert_eq!(
        text(&line(), &tick),
        format!(
            "t,symbol=ES\\=F bid=1.10,ask={LONGEST},bid_size=5,ask_size=6,last=1.11,last_size=7,ts=9i,epoch=\"E\",seq=17i,source=\"simulated\",\
             accepted_us=1700000000123456i,epoch_us=1700000000000000i,publisher=\"p\",pseq=8i,id=\"i\" 1700000000123000042\n"
        )
    );
    let framed = bytes(&Format::Protobuf, &TickRow { tick: &tick, serial: 0 });
    let expected = proto::QuoteRow {
        symbol: "ES=F".into(),
        bid: "1.10".into(),
        ask: LONGEST.into(),
        bid_size: "5".into(),
        ask_size: "6".into(),
        last: "1.11".into(),
        last_size: "7".into(),
        ts: 9,
        epoch: EPOCH.tag().as_str().into(),
        seq: 17,
        source: "simulated".into(),
        accepted_us: tick.accepted_us,
        epoch_us: EPOCH.clock,
        publisher: "p".into(),
        pseq: 8,
        id: "i".into(),
    };
    assert_eq!(framed, expected.encode_length_delimited_to_vec());
    let update = proto::Update::decode(Format::Protobuf.message(&framed)).unwrap();
    assert_eq!((update.ask, update.seq, update.source), (expected.ask, expected.seq, expected.source));
}

#[test]
fn row_has_only_the_replaced_fields_and_shows_an_empty_book() {
    let json = |sides, last| text(&Format::Json, &Tick { kind: TickKind::Quote { sides, last }, ..quote("A", 1) });
    let only_last = json(None, Some(LastTrade { price: number("2"), size: None }));
    assert!(only_last.starts_with(r#"{"symbol":"A","last":"2","epoch""#), "{only_last}");
    let empty = json(Some(Sides::default()), None);
    assert!(empty.starts_with(r#"{"symbol":"A","bid_size":"0","ask_size":"0","epoch""#), "{empty}");
}

#[test]
fn trade_has_its_terms() {
    let tick = trade("AAPL", 3);
    let json = text(&Format::Json, &tick);
    let terms = r#""trade":"4711","price":"189.520","size":"300","side":"buy","effect":"all","action":"new","ts":5,"#;
    assert!(json.starts_with(&format!(r#"{{"symbol":"AAPL",{terms}"epoch":"E","seq":3,"#)), "{json}");
    let expected = proto::TradeRow {
        symbol: "AAPL".into(),
        trade: "4711".into(),
        price: "189.520".into(),
        size: "300".into(),
        side: "buy".into(),
        effect: "all".into(),
        action: "new".into(),
        ts: 5,
        epoch: EPOCH.tag().as_str().into(),
        seq: 3,
        accepted_us: tick.accepted_us,
        epoch_us: EPOCH.clock,
        ..proto::TradeRow::default()
    };
    let framed = bytes(&Format::Protobuf, &TickRow { tick: &tick, serial: 0 });
    assert_eq!(framed, expected.encode_length_delimited_to_vec());
}

#[test]
fn bar_has_its_series_and_its_start_as_time() {
    let [open, high, low, close] = ["2", "4", "1", "3"].map(number);
    let bar = Bar { start: 60_000_000, open, high, low, close, count: 5, revision: 1, gap: true };
    let totals = TradeBar::new(bar, number("10").into(), Amount::product(number("2.5"), number("10"))).totals;
    let bar = &AnyBar { bar, totals: Some(totals) };
    let row = BarRow { symbol: &Symbol::new("A").unwrap(), interval: Interval::Minute, bar, as_of_us: 7 };
    assert_eq!(
        String::from_utf8(bytes(&line(), &row)).unwrap(),
        "t,symbol=A,interval=1m,series=trade start=60000000i,open=2,high=4,low=1,close=3,count=5i,revision=1i,gap=true,volume=10,turnover=25.0,\
         trades=5i,as_of_us=7i 60000000000\n"
    );
    let expected = proto::BarRow {
        symbol: "A".into(),
        interval: "1m".into(),
        series: "trade".into(),
        start: 60_000_000,
        open: "2".into(),
        high: "4".into(),
        low: "1".into(),
        close: "3".into(),
        count: 5,
        revision: 1,
        gap: true,
        volume: "10".into(),
        turnover: "25.0".into(),
        trades: 5,
        as_of_us: 7,
    };
    assert_eq!(bytes(&Format::Protobuf, &row), expected.encode_length_delimited_to_vec());
}

/// Reads a string of the line protocol after its first quotation mark. Returns it with the rest of the line.
fn unquote(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next().unwrap() {
            '"' => return (value, letters.as_str()),
            '\\' => value.push(letters.next().filter(|next| matches!(next, '"' | '\\')).unwrap()),
            letter => value.push(letter),
        }
    }
}

proptest! {
    #[test]
    fn any_text_of_a_user_stays_inside_its_field(user in "[\"\\\\\n\r\0 ,=a-cé😀]{1,120}") {
        let mark = Some(PublisherMark { publisher: user.as_str().into(), pseq: u64::MAX });
        let tick = &Tick { id: Some(user.as_str().into()), mark, ..trade("A", 1) };
        let json = text(&Format::Json, tick);
        let parsed: serde_json::Value = serde_json::from_str(&json).unwrap();
        prop_assert_eq!([parsed["trade"].as_str(), parsed["publisher"].as_str()], [Some(&*user); 2]);
        let line = text(&line(), tick);
        prop_assert_eq!([&json, &line].map(|text| text.matches(['\n', '\r']).count()), [1, 1]);
        let (value, rest) = unquote(line.strip_prefix("t,symbol=A trade=\"").unwrap());
        prop_assert_eq!(value, user.replace('\n', "\\x0a").replace('\r', "\\x0d").replace('\0', "\\x00"));
        prop_assert!(rest.starts_with(",price=") && rest.contains("\",pseq=-1i "), "{}", rest);
        let framed = bytes(&Format::Protobuf, &TickRow { tick, serial: 0 });
        let decoded = proto::TradeRow::decode(Format::Protobuf.message(&framed)).unwrap();
        prop_assert_eq!((&decoded.trade, &decoded.publisher, decoded.pseq), (&user, &user, u64::MAX));
    }
}
