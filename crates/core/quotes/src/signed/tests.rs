use prost::Message as _;
use tickwire_proto::v1 as pb;

use super::*;
use crate::{
    Batch, Interval, Quote, TradeTotals,
    decode::{csv::decode_body, protobuf::decode_signed_publish},
    named::{FieldNames, NamedFields},
    table::bars::{BarCalendar, read_bar_body},
};

fn names() -> FieldNames {
    FieldNames::new(&[]).unwrap().with_signed(SignedSymbols::new(&["CL*".to_owned()]).unwrap())
}

/// Each record as `bid/ask/last` with its named fields, or as the message of its rejection.
fn described(batch: &Batch) -> Vec<String> {
    let text = |price: Option<Decimal>| price.map(|price| price.to_string()).unwrap_or_default();
    let describe = |quote: &Quote| {
        let sides = quote.sides().copied().unwrap_or_default();
        let prices = [sides.bid, sides.ask, quote.last().map(|last| last.price)].map(text).join("/");
        let fields = quote.named_fields().into_iter().flat_map(NamedFields::assignments);
        std::iter::once(prices).chain(fields).collect::<Vec<_>>().join(" ")
    };
    batch.quotes().map(describe).chain(batch.rejected().iter().map(|it| it.rejection.to_string())).collect()
}

/// The results of one record in JSON, CSV and protobuf. The cells are bid, bid size, ask and last.
fn in_each_format(symbol: &str, cells: [&str; 4]) -> [String; 3] {
    let [bid, bid_size, ask, last] = cells.map(str::to_owned);
    let members = ["bid", "bid_size", "ask", "last"].into_iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
    let members: Vec<_> = members.map(|(name, cell)| format!(r#""{name}":{cell}"#)).collect();
    let json = format!(r#"{{"symbol":"{symbol}",{}}}"#, members.join(","));
    let csv = format!("symbol,bid,bid_size,ask,last\n{symbol},{}\n", cells.join(","));
    let quote = pb::Quote { symbol: symbol.to_owned(), bid, bid_size, ask, last, ..pb::Quote::default() };
    let protobuf = pb::PublishRequest { quotes: vec![quote] }.encode_to_vec();

    let batches = [
        names().decode_json(json.as_bytes(), 1),
        decode_body(csv.as_bytes(), 1, &names()).map(|(batch, _)| batch),
        decode_signed_publish(&protobuf, 1, names().signed()),
    ];
    batches.map(|batch| described(&batch.unwrap()).concat())
}

#[test]
fn signed_symbol_has_zero_and_negative_prices_in_each_format() {
    for (cells, expected) in [
        (["-0.25", "3", "0.00", "-1e1"], "-0.25/0.00/-10"),
        (["0", "", "", "0"], "0//0"),
        (["0", "5", "1", ""], "0/1/"),
        (["-1", "0", "", ""], "-1//"),
        // A size of zero still tells that a side has no orders.
        (["0", "0", "1", ""], "/1/"),
        (["", "0", "", ""], "//"),
    ] {
        assert_eq!(in_each_format("CLK20", cells), [expected; 3], "{cells:?}");
    }
}

#[test]
fn other_symbols_stay_positive_and_the_refusal_names_the_setting() {
    assert_eq!(in_each_format("ES", ["0", "", "1", "0"]), ["/1/"; 3]);
    for cells in [["-1", "", "1", ""], ["0", "5", "1", ""], ["", "", "", "-0.5"]] {
        assert!(in_each_format("ES", cells).iter().all(|message| message.ends_with(HOW_TO_ALLOW)), "{cells:?}");
    }
    for message in in_each_format("CL", ["1", "-1", "", ""]) {
        assert_eq!(message, r#"bid_size is below zero, seen "-1""#);
    }
}

#[test]
fn figures_of_the_day_follow_their_symbol() {
    let read = |symbol: &str, members: &str| {
        let json = format!(r#"{{"symbol":"{symbol}",{members}}}"#);
        described(&names().decode_json(json.as_bytes(), 1).unwrap()).concat()
    };
    assert_eq!(read("CL", r#""day_low":-40.32,"day_high":0"#), "// day_low=-40.32 day_high=0");
    assert_eq!(read("ES", r#""day_high":0"#), "// day_high=");
    assert!(read("ES", r#""previous_close":-1"#).ends_with(HOW_TO_ALLOW));
    assert!(read("CL", r#""day_volume":-1"#).contains("below zero"));
}

#[test]
fn tables_have_several_ways_to_write_a_minus() {
    let table = "symbol;last\nCL;-1,5\nCL;\u{2212}1.234,5\nCL;(2,50)\nCL;-$3,25\nCL;€ -4,5\nES;-1,5\nCL;--1\n";
    let rows = described(&decode_body(table.as_bytes(), 9, &names()).unwrap().0);
    assert_eq!(rows[..5], ["//-1.5", "//-1234.5", "//-2.50", "//-3.25", "//-4.5"]);
    assert!(rows[5].ends_with(HOW_TO_ALLOW) && rows[6].contains("not a number"), "{rows:?}");
}

struct Symbols(PriceRange);

impl BarCalendar for Symbols {
    fn now(&self) -> i64 {
        i64::MAX
    }

    fn trading_day(&self, _: Option<&[u8]>, _: i64) -> Option<i64> {
        None
    }

    fn end_of_day(&self, _: Option<&[u8]>, _: i64) -> Option<i64> {
        None
    }

    fn price_range(&self, _: Option<&[u8]>) -> PriceRange {
        self.0
    }
}

#[test]
fn bars_cross_zero_and_lose_only_their_turnover() {
    let table = "date,open,high,low,close,volume,turnover
        2020-04-20,17.73,17.85,-40.32,-37.63,100,-2000
        2020-04-21,0,0,0,0,5,0
        2020-04-22,0.01,0.02,0.01,0.2,5,1\n";
    let read = |range| read_bar_body(table.as_bytes(), Interval::Day, None, None, &Symbols(range));
    let bars = read(PriceRange::Signed).unwrap().bars;
    let shown: Vec<_> =
        bars.iter().map(|it| format!("{} {} {} {:?}", it.high, it.low, it.close, it.turnover)).collect();
    assert_eq!(shown, ["17.85 -40.32 -37.63 None", "0 0 0 None", "0.2 0.01 0.2 Some(1)"]);
    assert!(read(PriceRange::Positive).unwrap_err().message.ends_with(HOW_TO_ALLOW));
}

fn signed_closes(table: &str, columns: Option<&str>) -> Result<Vec<String>, String> {
    let body = read_bar_body(table.as_bytes(), Interval::Day, columns, None, &Symbols(PriceRange::Signed));
    Ok(body.map_err(|error| error.message)?.bars.iter().map(|bar| bar.close.to_string()).collect())
}

#[test]
fn negative_bars_need_no_header() {
    let table = "2020-04-20,17.73,17.85,-40.32,-37.63,247947\n2020-04-21,-14,13.86,-16.74,10.01,2288230\n";
    assert_eq!(signed_closes(table, None).unwrap(), ["-37.63", "10.01"]);
}

#[test]
fn numbers_in_the_names_of_columns_do_not_make_a_row() {
    let table =
        "Tag;Zone 1 EUR;Zone 2 EUR;Zone 3 EUR;Zone 4 EUR\n13.01.2024;-0,10;1,5;2,5;3,5\n14.01.2024;2,25;1;2;3\n";
    assert_eq!(signed_closes(table, Some("time,close,-,-,-")).unwrap(), ["-0.10", "2.25"]);
}

#[test]
fn slipped_digit_of_a_signed_symbol_is_refused() {
    let refusal = signed_closes("date,open,high,low,close\n2020-01-01,5000,6,4,5\n", None).unwrap_err();
    assert!(refusal.contains("open 5000 is far outside"), "{refusal}");
}

#[test]
fn turnover_is_unknown_after_a_price_that_is_not_positive_in_any_order() {
    let number = |text: &str| PriceRange::Signed.parse(text.as_bytes()).unwrap();
    for prices in [["2", "-1", "3"], ["-1", "2", "3"], ["2", "3", "0"], ["0", "2", "3"]] {
        let mut totals = TradeTotals::ZERO;
        prices.iter().for_each(|price| totals.add_trade(number(price), number("1"), 0));
        assert_eq!((totals.known_turnover(), totals.vwap(), totals.trades), (None, None, 3), "{prices:?}");

        let rest = totals.without(&TradeTotals::of_trade(number("2"), number("1"), 0)).unwrap();
        assert_eq!((rest.known_turnover(), rest.volume.to_string()), (None, "2".to_owned()));
    }
}

#[test]
fn patterns_name_symbols() {
    for text in ["", "C*L", "ticker:CL", "C L"] {
        assert!(SignedSymbols::new(&[text.to_owned()]).is_err(), "{text}");
    }
}
