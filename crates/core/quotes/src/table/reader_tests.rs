//! Whole files as a publisher reads them.

use proptest::prelude::*;

use super::{
    RowTime, TableRecord,
    reader::{FileFacts, FileOptions, TableReader},
    records::{ANY_DELIMITER, Records, split_records},
};
use crate::{Field, text::Lines, timestamp::days_from_civil};

fn file(name: &str, columns: &str) -> FileOptions {
    FileOptions {
        file: FileFacts {
            name: Some(name.to_owned()),
            symbol: Some("FILE".into()),
            day: Some(days_from_civil(2024, 7, 1)),
        },
        columns: (!columns.is_empty()).then(|| columns.parse().unwrap()),
        symbol: None,
        fields: None,
    }
}

/// Checks that the records, rejections and then the warnings of a table begin with these texts.
#[track_caller]
fn check(text: &str, options: &FileOptions, show: fn(&TableRecord) -> String, expected: &[&str]) {
    let lines: Vec<_> = split_records(text.as_bytes(), ANY_DELIMITER).collect();
    let seen = TableReader::open(&lines, options).map_or_else(
        |error| vec![error.to_string()],
        |mut reader| {
            let records = lines.iter().filter_map(|line| reader.read(line).transpose());
            let mut seen: Vec<_> =
                records.map(|record| record.map_or_else(|error| error.to_string(), |it| show(&it))).collect();
            seen.extend(std::iter::from_fn(|| reader.next_warning()));
            seen
        },
    );
    let agrees =
        seen.len() == expected.len() && seen.iter().zip(expected).all(|(seen, expected)| seen.starts_with(expected));
    assert!(agrees, "{seen:#?}");
}

fn time(record: &TableRecord) -> String {
    let Some(RowTime::Utc(time)) = record.row.time else { return "none".to_owned() };
    jiff::Timestamp::from_nanosecond(time.into()).unwrap().to_string()
}

fn symbol(record: &TableRecord) -> String {
    record.row.symbol.as_deref().unwrap_or("FILE").to_owned()
}

fn size(record: &TableRecord) -> String {
    record
        .trade
        .as_ref()
        .and(record.row.number(Field::LastSize))
        .map_or("quote".to_owned(), |size| format!("{size} shares"))
}

fn terms(record: &TableRecord) -> String {
    let terms = record.trade.as_ref().unwrap().terms;
    format!("{} {}", terms.auction.map_or("-", |auction| auction.as_str()), terms.effect.unwrap_or_default().as_str())
}

#[test]
fn named_zone_follows_summer_time() {
    let text = "time,bid\n2024-01-02 09:30,1\n2024-03-10 02:30,1\n09:30:00,1\n2024-07-02 09:30Z,1";
    let expected =
        ["2024-01-02T14:30", "ts 2024-03-10T02:30:00 does not exist", "2024-07-01T13:30", "2024-07-02T09:30"];
    check(text, &file("x.csv", "zone=America/New_York"), time, &expected);
}

#[test]
fn incomplete_time_becomes_the_present_only_for_a_quote_that_can_be_current() {
    let options = FileOptions::default();
    let now = jiff::Timestamp::now().strftime("%F %T");
    let refused = "ts 2024-01-02T09:30:00 has no time zone";

    check("time,price,size\n2024-01-02 09:30,1,2", &options, time, &[refused]);
    check("time,bid\n2024-01-02 09:30,1", &options, time, &[refused]);
    check("time,bid\n09:30:00,1", &file("x.csv", ""), time, &["ts 2024-07-01T09:30:00 has no time zone"]);
    check("time,price,size\n09:30:00,1,2", &options, time, &["ts 09:30:00 has no date"]);
    check(&format!("time,price,size\n{now},1,2"), &options, time, &["ts "]);

    check(&format!("time,bid\n{now},1"), &options, time, &["none", "the times have no time zone"]);
    check("time,bid\n09:30:00,1", &options, time, &["none", "the times have no date"]);
}

#[test]
fn order_of_rows_decides_a_repeated_hour() {
    let options = file("x.csv", "zone=america/new_york");
    let rows =
        ["00:59:00", "01:30:05", "01:30:00", "01:10:00", "01:40:00"].map(|clock| format!("2024-11-03 {clock},1\n"));
    let expected = [
        "2024-11-03T04:59",
        "2024-11-03T05:30",
        "2024-11-03T05:30",
        "2024-11-03T06:10",
        "2024-11-03T06:40",
        "some times occur twice",
    ];
    check(&format!("time,bid\n{}", rows.concat()), &options, time, &expected);
    check("time,bid\n2024-11-03 01:30,1", &options, time, &["ts 2024-11-03T01:30:00 occurs twice"]);
}

#[test]
fn times_of_day_past_midnight_get_a_warning() {
    let expected = ["2024-07-01T23:59", "2024-07-01T00:01", "the times of day begin again"];
    check("time,bid\n23:59:00,1\n00:01:00,1", &file("x.csv", "zone=UTC"), time, &expected);
}

#[test]
fn flags_of_lean_mark_auctions_and_notices() {
    let ends = ["20200040,0", "80.0,0", "1000080,0", "4000000,0", "1000001,0", "200a,1", ",0", "x,0"];
    let text = ends.map(|end| format!("34200000,1820000,100,N,{end}\n")).concat();
    let expected =
        ["open all", "close all", "close all", "- none", "- none", "- volume", "- all", "the conditions are \"x\""];
    check(&text, &file("20240701_acme_Trade_Tick.csv", "zone=UTC"), terms, &expected);
}

#[test]
fn column_marks_auctions() {
    for names in ["time,price,size,id,Auction", "ts,last,last_size,trade,auction"] {
        let rows = ["OPEN", "", "closing", "noon"].map(|auction| format!("1704187800,1,2,7,{auction}\n")).concat();
        let expected = ["open", "-", "close", "-", "the column auction has values"];
        check(&format!("{names}\n{rows}"), &file("x.csv", ""), terms, &expected);
    }
}

#[test]
fn file_of_one_instrument_keeps_its_name() {
    let options = file("x.csv", "");
    check("instrument_id,bid\n13,1\n13,2", &options, symbol, &["FILE", "FILE"]);
    check("instrument_id,bid\n13,1\n56,2", &options, symbol, &["13", "56"]);
    check("product_id,bid\nBTC-USD,1", &options, symbol, &["BTC-USD"]);
    check(
        "product_id,bid\nBTC-USD,1",
        &FileOptions { symbol: Some("BTC".into()), ..options.clone() },
        symbol,
        &["FILE"],
    );
    let lines: [&[u8]; 3] = [b"instrument_id,bid", b"13,1", b"56,2"];
    let mut reader = TableReader::open(&lines[..2], &options).unwrap();
    let [.., later] = lines.map(|line| reader.read(line));
    assert!(later.unwrap_err().to_string().starts_with("instrument_id is \"56\", and \"13\" in the first rows"));
}

#[test]
fn running_volume_counts_by_its_steps() {
    let rows = ["A,1,1000", "B,1,50", "A,1,1200", "A,1,1200", "A,1,1100", "B,1,55", "A,1,30"];
    let text = format!("\tsymbol\tlast\tvolume\n{}", rows.map(|row| format!("0,{row}\n")).concat().replace(',', "\t"));
    let expected = ["quote", "quote", "200 shares", "quote", "the running volume falls", "5 shares", "30 shares"];
    check(&text, &file("x.csv", "volume=total"), size, &expected);
}

#[test]
fn night_session_of_ctp_gets_its_calendar_day() {
    let text = "TradingDay,InstrumentID,LastPrice,UpdateTime,UpdateMillisec,ActionDay
20240108,rb2405,1,21:00:00,500,20240105
20240108,m2405,1,21:00:01,0,20240108
20240105,SR405,1,21:00:02,0,20240105
20240108,au2406,1,01:00:00,0,
20240108,rb2405,1,09:00:00,0,20240108";
    let expected = [
        "2024-01-05T13:00:00.5Z",
        "2024-01-05T13:00:01Z",
        "2024-01-05T13:00:02Z",
        "2024-01-05T17:00",
        "2024-01-08T01:00",
        "night sessions",
    ];
    for zone in ["zone=Asia/Shanghai", "zone=+08:00"] {
        check(text, &file("x.csv", zone), time, &expected);
    }
}

#[test]
fn bad_first_row_is_no_title() {
    let text = "Trades,2024\n1704187800,oops,2\n1704187801,1.5,3";
    check(text, &file("x.csv", "time,price,size"), size, &["last is not a number", "3 shares"]);
}

proptest! {
    #[test]
    fn files_and_bodies_have_the_same_rows(text in "x,y\n[a,;\"\n]{0,40}") {
        let mut records = Records::new(Lines::new(std::io::Cursor::new(text.clone())).unwrap());
        let of_file: Vec<_> = std::iter::from_fn(|| records.next_line().unwrap().map(|line| line.bytes.to_vec())).collect();
        prop_assert_eq!(of_file.len(), text.lines().count());
        prop_assert_eq!(of_file, split_records(text.as_bytes(), ANY_DELIMITER).collect::<Vec<_>>());
    }
}

#[test]
fn fixed_point_scale_applies_to_the_prices_of_the_day() {
    let fields = crate::named::FieldNames::new(&["delta".to_owned()]).ok();
    let options = FileOptions { fields, ..file("x.csv", "scale=100") };
    let show = |record: &TableRecord| Vec::from_iter(record.named.assignments()).join(" ");

    let text = "symbol,last,previous_close,day_volume,delta\nA,1250,1225,300,50\n";
    check(text, &options, show, &["previous_close=12.25 day_volume=300 delta=50"]);
}
