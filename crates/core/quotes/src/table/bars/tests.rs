//! The layouts of vendors, with invented prices.

use super::*;
use crate::{
    rejection::excerpt,
    table::records::{ANY_DELIMITER, split_records},
};

fn options(columns: &str) -> BarOptions {
    BarOptions {
        columns: if columns.is_empty() { BarColumns::default() } else { columns.parse().unwrap() },
        ..BarOptions::default()
    }
}

/// Each bar as `symbol start open,high,low,close,volume,turnover,trades,interval`.
fn read_with(path: &str, text: &str, options: &BarOptions) -> Result<Vec<String>, BarTableError> {
    let lines: Vec<&[u8]> = split_records(text.as_bytes(), ANY_DELIMITER).collect();
    let mut table = BarTable::detect(&lines, BarFile { path: Some(Path::new(path)), member: None }, options)?.unwrap();
    let interval = table.interval();
    let is_named = table.file_symbol_likeness() == Some(Likeness::Symbol);
    let named = table.file_symbol().filter(|_| is_named).map_or("?".to_owned(), Symbol::to_string);
    let mut bars = Vec::new();
    for (number, line) in (1..).zip(lines) {
        let mut result = Ok(());
        table.read(number, line, true, &NoCalendar, |symbol, row| {
            if let BarRow::Invalid(error, _) = &row {
                result = Err(error.clone());
            }
            let BarRow::Bar(bar, _) = row else { return };
            let mut body = TableBar::HEADER.as_bytes().to_vec();
            bar.write_row(interval, &mut body);
            assert_eq!(
                read_bar_body(&body, interval, None, None, &NoCalendar).map(|body| body.bars),
                Ok(vec![TableBar { line: 2, ..bar }])
            );
            let row = std::str::from_utf8(&body[TableBar::HEADER.len()..]).unwrap().trim();
            let symbol = symbol.map_or(named.clone(), excerpt);
            bars.push(format!(
                "{symbol} {} {}",
                TableBar::show_time(bar.start, interval),
                row.split_once(',').unwrap().1
            ));
        });
        result?;
    }
    Ok(bars)
}

/// A table with the same prices at each time.
fn at(times: &[&str]) -> String {
    times.iter().fold("time;open;high;low;close\n".to_owned(), |text, time| text + time + ";2;4;1;3\n")
}

fn starts(times: &[&str], options: &BarOptions) -> Vec<String> {
    read_with("X", &at(times), options).unwrap().iter().map(|bar| bar.split(' ').nth(1).unwrap().to_owned()).collect()
}

#[test]
fn layouts_of_vendors_are_read() {
    let cases = [
        (
            "BRK-B.csv",
            "",
            "Date,Open,High,Low,Close,Adj Close,Volume\n1962-01-02,2,4,1,3,0.5,70\n1962-01-03,null,null,null,null,null,null",
            "BRK-B 1962-01-02 2,4,1,3,70,,,1d",
        ),
        (
            "7203.T_1d.csv",
            "",
            "Date,Open,High,Low,Close,Volume,Dividends,Stock Splits\n2024-01-04 00:00:00+09:00,2,4,1,3,70,0,0",
            "7203.T 2024-01-04 2,4,1,3,70,,,1d",
        ),
        (
            "daily.csv",
            "",
            "Price,Close,Close,High,High,Low,Low,Open,Open\nTicker,A,7203.T,A,7203.T,A,7203.T,A,7203.T\nDate,,,,,,,,\n2024-01-02,3,7,4,8,1,5,2,6",
            "7203.T 2024-01-02 6,8,5,7,,,,1d|A 2024-01-02 2,4,1,3,,,,1d",
        ),
        (
            "daily.csv",
            "",
            "Ticker,A,A,A,A\nPrice,Open,High,Low,Close\nDate,,,,\n2024-01-02,2,4,1,3",
            "A 2024-01-02 2,4,1,3,,,,1d",
        ),
        (
            "acme_us_d.csv",
            "",
            "Data,Otwarcie,Najwyzszy,Najnizszy,Zamkniecie,Wolumen\n2024-01-02,2,4,1,3,70.5",
            "ACME.US 2024-01-02 2,4,1,3,70.5,,,1d",
        ),
        (
            "x.txt",
            "",
            "<TICKER>,<PER>,<DATE>,<TIME>,<OPEN>,<HIGH>,<LOW>,<CLOSE>,<VOL>,<OPENINT>\nSUM,D,20240102,000000,2,4,1,3,70,0",
            "SUM 2024-01-02 2,4,1,3,70,,,1d",
        ),
        (
            "x.txt",
            "zone=Europe/Warsaw",
            "<TICKER>,<PER>,<DATE>,<TIME>,<OPEN>,<HIGH>,<LOW>,<CLOSE>\nA,5,20240102,93500,2,4,1,3",
            "A 2024-01-02T08:35:00Z 2,4,1,3,,,,5m",
        ),
        (
            "BTCUSDT-1m-2024-01.csv",
            "",
            "1704067200000,2,4,1,3,70,1704067259999,210,9,1,3,0",
            "BTCUSDT 2024-01-01T00:00:00Z 2,4,1,3,70,210,9,1m",
        ),
        (
            "klines.csv",
            "",
            "1735689600000000,2,4,1,3,70,1735775999999999,210,9,1,3,0",
            "? 2025-01-01 2,4,1,3,70,210,9,1d",
        ),
        (
            "X.csv",
            "",
            "open_time,open,high,low,close,volume,close_time,quote_volume,count\n1704067200000,2,4,1,3,70,1704070799999,210,9",
            "X 2024-01-01T00:00:00Z 2,4,1,3,70,210,9,1h",
        ),
        (
            "EURUSD60.csv",
            "zone=America/New_York+7",
            "2024.03.12,09:00,2,4,1,3,70",
            "EURUSD 2024-03-12T06:00:00Z 2,4,1,3,,,,1h",
        ),
        ("EURUSDDaily.csv", "", "2024.03.12,2,4,1,3,70,0", "EURUSD 2024-03-12 2,4,1,3,,,,1d"),
        (
            "US30_M5_202401020930_202401020935.csv",
            "zone=+02:00",
            "<DATE>\t<TIME>\t<OPEN>\t<HIGH>\t<LOW>\t<CLOSE>\t<TICKVOL>\t<VOL>\t<SPREAD>\n2024.01.02\t09:30:00\t2\t4\t1\t3\t9\t70\t1",
            "US30 2024-01-02T07:30:00Z 2,4,1,3,70,,,5m",
        ),
        (
            "x.txt",
            "zone=UTC",
            "ticker,per,date,time,o,h,l,c,note\nA,5,20240102.0,93500.0,2,4,1,3,\"a\nb\"\nTotal,5,20240102,93500,2,4,1,3,",
            "A 2024-01-02T09:35:00Z 2,4,1,3,,,,5m",
        ),
        (
            "daily.csv",
            "",
            "Close,High,Low,Open,Price\nC,C,C,C,Ticker\n,,,,Date\n3,4,1,2,2024-01-02",
            "C 2024-01-02 2,4,1,3,,,,1d",
        ),
        ("daily/acme.csv", "", "19980102 00:00,20100,40000,10000,30000,70", "ACME 1998-01-02 2.01,4,1,3,70,,,1d"),
        (
            "crypto/bitflyer/hour/btcjpy_trade.csv",
            "",
            "20240102 01:00,20000,40000,10000,30000,7",
            "BTCJPY 2024-01-02T01:00:00Z 20000,40000,10000,30000,7,,,1h",
        ),
        (
            "equity/usa/minute/d/20131007_trade.csv",
            "",
            "34200000,20001,40001,10001,30001,70",
            "D 2013-10-07T13:30:00Z 2.0001,4.0001,1.0001,3.0001,70,,,1m",
        ),
        (
            "20140501_eurusd_second_quote.csv",
            "zone=UTC",
            "0,,,,,0,2.3,4.3,1.3,3.3,0\n5000,2.1,4.1,1.1,3.1,0,2.3,4.3,1.3,3.3,0",
            "EURUSD 2014-05-01T00:00:05Z 2.2,4.2,1.2,3.2,,,,1s",
        ),
        (
            "X_1d.csv",
            "",
            "Date,Close/Last,Volume,Open,High,Low\n01/31/2024,$3.00,\"7,000\",$2.00,$4.00,$1.00",
            "X 2024-01-31 2.00,4.00,1.00,3.00,7000,,,1d",
        ),
        (
            "X_1d.csv",
            "",
            "Date,Price,Open,High,Low,Vol.\n\"Jan 02, 2024\",\"3,000.5\",2,\"4,000.5\",1,1.25M",
            "X 2024-01-02 2,4000.5,1,3000.5,1250000,,,1d",
        ),
        (
            "X_1d.csv",
            "",
            "Kurse: Erster, Hoch, Tief, Schluss\n\nDatum;Erster;Hoch;Tief;Schluss;Volumen\n02.01.2024;2,5;4,125;1;3;7.000\nTotal;;;;;7.000",
            "X 2024-01-02 2.5,4.125,1,3,7000,,,1d",
        ),
        ("X_1d.csv", "date,low,high,open,close,-,time=days", "45293,1,4,2,3,x", "X 2024-01-02 2,4,1,3,,,,1d"),
        (
            "X_1d.csv",
            "",
            ",open,high,low,close\n2024-01-02,2,3.0,1,3.0000000000000004",
            "X 2024-01-02 2,3.0000000000000004,1,3.0000000000000004,,,,1d",
        ),
    ];
    for (path, columns, text, expected) in cases {
        assert_eq!(
            read_with(path, text, &options(columns)).map(|bars| bars.join("|")),
            Ok(expected.to_owned()),
            "{text}"
        );
    }
}

#[test]
fn refusals_name_the_line_and_the_cause() {
    let row = |row: &str| at(&["2024-01-02"]) + row;
    let cases = [
        (row("2024-01-03;50;4;1;3"), "line 3: open 50 is far outside of low 1 and high 4"),
        (row("2024-01-03;2;1;4;3"), "line 3: high 1 is below low 4"),
        (row("2024-01-03;2;4;1;0"), "line 3: close is 0"),
        (row("2024-01-03;2;4;;3"), "line 3: low is missing"),
        (row("2024-01-03;2;4;1"), "line 3: the row has 4 cells"),
        (row("2024-01-03;2;4;1,234;3"), "decimal=comma or decimal=point"),
        (row("2024-01-02;2;4;1;4"), "line 3: 2024-01-02 occurs twice, also in line 2"),
        (row("2024-01-03;16.828;16.963;16.648;16.769"), "decimal=point or decimal=comma"),
        (at(&["01/02/2024"]), "date=dmy"),
        (at(&["24/01/16", "24/01/17"]), "may begin with its year"),
        (at(&["24/01/16"]), "may begin with its year"),
        (at(&["200101", "200102", "200103"]), "is not a date"),
        (row("NaT;err;err;err;err"), "line 3: open \"err\""),
        ("date,o,h,l,c,v\n2024-01-02,0,0,0,0,7".to_owned(), "all prices are 0"),
        ("date,o,h,l,c,v\n2024-01-02,2,4,1,3.".to_owned(), "the row has 5 cells"),
        (format!("date,h,o,l,c\n{}", "2024-01-02,2,4,1,3\n".repeat(10)), "nearly every row"),
        ("2024-01-02,2,4,1,3,2.5\n2024-01-03,2,4,1,3,2.6".to_owned(), "without known names"),
        (at(&["2024-01-07 17:25+02:00", "2024-01-08 17:25+02:00", "2024-01-14 17:25+02:00"]), "--times end"),
        (row("time;close;high;low;open"), "line 3: open \"close\""),
        ("date,o,h,l,c,v\n2024-01-02,4,3,2,7\n".to_owned(), "lacks a cell"),
        ("code,o,h,l,c\nA,2,4,1,3".to_owned(), "--columns date=2024-05-01"),
        ("2024-01-02,2,4,1,3,2.5,70\n2024-01-03,2,4,1,3,2.6,9".to_owned(), "without known names"),
        (at(&["45293"]), "time=days"),
        (at(&["2024-01-02 17:00"]), "--times end or --times start"),
        (at(&["2024-01-02T15:00:00Z"]), "zone=America/New_York"),
        (at(&["2024-01-01", "2024-01-08", "2024-01-15", "2024-01-22", "2024-01-24"]), "bars of 1 week"),
        (at(&["2024-01-01", "2024-02-01", "2024-03-01", "2024-04-01"]), "bars of 1 month"),
        ("date,o,h,l,c,interval\n2024-01-01,2,4,1,3,1y".to_owned(), "12 months"),
        (at(&["1704067200", "1704067500", "1704067800", "1704068100"]), "import it as 5m"),
        ("20240102 00:00,37201,37403,37107,37309,7".to_owned(), "scale=10000 or scale=1"),
        ("20240101 00:00,100\n20240102 00:00,200,400,100,300,7".to_owned(), "line 1: the row has 2 cells"),
        ("1704067200,1,4,2,3,7".to_owned(), "--columns time,open"),
        ("date,open,high,low,adj close\n".to_owned(), "no column \"close\""),
        ("symbol,date,o,h,l,c\nA,20240102,2,4,1,3\nB,20240103,2,4,1,3".to_owned(), "line 3: the table has the symbols"),
        ("[[1704067200000,2,4,1,3,7]]".to_owned(), "JSON"),
    ];
    for (text, expected) in cases {
        let error = read_bar_body(text.as_bytes(), Interval::Day, None, None, &NoCalendar)
            .map(|body| body.bars)
            .expect_err(&text)
            .to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn body_is_sorted_and_can_be_empty() {
    let lines = |text: &str| {
        read_bar_body(text.as_bytes(), Interval::Day, None, None, &NoCalendar)
            .map(|body| body.bars)
            .unwrap()
            .iter()
            .map(|bar| bar.line)
            .collect::<Vec<_>>()
    };
    assert_eq!(lines(&at(&["01/13/2024", "01/12/2024"])), [3, 2]);
    assert!(lines(TableBar::HEADER).is_empty() && lines("").is_empty());
}

#[test]
fn time_of_a_day_becomes_its_trading_day() {
    for (time, columns, times) in [
        ("2024-01-02T05:00:00Z", "", None),
        ("2024-01-01T15:00:00Z", "zone=Asia/Tokyo", None),
        ("1704153600", "zone=America/New_York", None),
        ("2024-01-01T17:00:00-05:00", "", Some(BarTimes::Start)),
        ("2024-01-02 16:00", "", Some(BarTimes::End)),
        ("2024-01-03 00:00", "", Some(BarTimes::End)),
        ("2024-01-02", "", Some(BarTimes::End)),
    ] {
        assert_eq!(
            starts(&[time], &BarOptions { interval: Some(Interval::Day), times, ..options(columns) }),
            ["2024-01-02"],
            "{time}"
        );
    }
}

#[test]
fn order_of_rows_resolves_the_repeated_hour() {
    let options = BarOptions { interval: Some(Interval::Hour), ..options("zone=America/New_York") };
    let mut times = ["2024-11-03 00:00", "2024-11-03 01:00", "2024-11-03 01:00", "2024-11-03 02:00"];
    let mut expected = [4, 5, 6, 7].map(|hour| format!("2024-11-03T0{hour}:00:00Z"));
    assert_eq!(starts(&times, &options), expected);
    times.reverse();
    expected.reverse();
    assert_eq!(starts(&times, &options), expected);
    assert!(read_with("X", &at(&["2024-03-10 02:00"]), &options).unwrap_err().message.contains("does not exist"));
}

#[test]
fn minutes_need_a_zone_and_can_be_named_by_their_ends() {
    let times = ["2024-01-02 09:31", "2024-01-02 09:32"];
    assert!(read_with("X", &at(&times), &options("")).unwrap_err().message.contains("--columns zone="));
    let ends = BarOptions { times: Some(BarTimes::End), ..options("zone=UTC") };
    assert_eq!(starts(&times, &ends), ["2024-01-02T09:30:00Z", "2024-01-02T09:31:00Z"]);
}

#[test]
fn contracts_of_lean_stay_apart() {
    for (path, row) in [
        ("future/cme/minute/es/20131008_es_minute_quote_201312.csv", "60000,2,4,1,3,0,2,4,1,3,0"),
        ("future/cme/daily/es_trade_201312.csv", "20131008 00:00,2,4,1,3,70"),
    ] {
        let bars = read_with(path, row, &options("zone=UTC")).unwrap();
        assert!(bars[0].starts_with("ES_201312 2013-10-08"), "{bars:?}");
    }
}

#[test]
fn dates_have_many_spellings() {
    for date in
        ["01/16/24", "16.01.24", "16-Jan-24", "16JAN2024", "Tuesday, January 16, 2024", "2024年1月16日", "1/16/24 0:00"]
    {
        assert_eq!(
            starts(&[date], &BarOptions { interval: Some(Interval::Day), ..options("") }),
            ["2024-01-16"],
            "{date}"
        );
    }
    assert_eq!(starts(&["31-Dec-62"], &options("")), ["1962-12-31"]);
    for dates in [["240116", "240117"], ["160124", "170124"]] {
        assert_eq!(starts(&dates, &options("")), ["2024-01-16", "2024-01-17"]);
    }
}

#[test]
fn other_series_is_taken_if_it_has_its_own_symbol() {
    let rows = ["A,EQ", "A,E1", "B,E1", "C,N1", "7D28,N5", "E1,N0", "E1,N1", "F,DR"]
        .map(|row| format!("\n{row},2024-01-16,2,4,1,3"))
        .concat();
    let bars = read_with("all", &format!("symbol,series,date,o,h,l,c{rows}"), &options("")).unwrap();
    assert_eq!(bars, ["A", "B", "7D28", "F"].map(|symbol| format!("{symbol} 2024-01-16 2,4,1,3,,,,1d")));
}

#[test]
fn days_that_are_sorted_as_text_are_no_years() {
    let dates: Vec<_> = (1..=3).flat_map(|day| (2011..2021).map(move |year| format!("0{day}.01.{year}"))).collect();
    let found = starts(&dates.iter().map(String::as_str).collect::<Vec<_>>(), &options(""));
    assert_eq!((found.len(), found[29].as_str()), (30, "2020-01-03"));
}

#[test]
fn crypto_day_that_begins_at_midnight_utc_has_that_date() {
    for clock in ["16:00:00-08:00", "14:00:00-10:00"] {
        let times = [10, 11, 12, 13, 14, 15, 16].map(|day| format!("2024-01-{day}T{clock}"));
        assert_eq!(starts(&times.each_ref().map(String::as_str), &options(""))[0], "2024-01-11", "{clock}");
    }
}

#[test]
fn intraday_rows_of_three_dates_share_their_month() {
    let first_start = |dates: &[&str]| {
        let times: Vec<_> =
            dates.iter().flat_map(|date| (0..4).map(move |it| format!("{date}/2019 9:3{it}"))).collect();
        let bars = read_with("X", &at(&times.iter().map(String::as_str).collect::<Vec<_>>()), &options("zone=UTC"));
        bars.map(|bars| bars[0][2..12].to_owned()).map_err(|error| error.message.contains("date=dmy"))
    };
    assert_eq!(first_start(&["11/5", "11/6", "11/7"]).unwrap(), "2019-11-05");
    assert_eq!(first_start(&["5/11", "6/11", "7/11"]).unwrap(), "2019-11-05");
    assert_eq!(first_start(&["11/5", "11/6"]), Err(true));
    assert_eq!(first_start(&["1/5", "1/6", "1/7"]), Err(true));
}

#[test]
fn swapped_high_and_low_concern_the_whole_table() {
    let rows = (10..25).map(|day| format!("\n2024-01-{day},2,1,4,3")).collect::<Vec<_>>().concat();
    let error = read_with("X", &format!("date,open,high,low,close{rows}"), &options("")).unwrap_err();
    assert!(error.line.is_none() && error.message.contains("--columns"), "{error}");
}

#[test]
fn bar_at_the_close_without_one_at_the_open_gets_a_warning() {
    for (first, has_ends) in [("09:45", true), ("09:30", false)] {
        let times = [first, "15:15", "15:30", "15:45", "16:00"].map(|clock| format!("2024-01-16 {clock}"));
        let text = at(&times.each_ref().map(String::as_str));
        let body =
            read_bar_body(text.as_bytes(), Interval::from_seconds(900).unwrap(), Some("zone=UTC"), None, &NoCalendar);
        assert_eq!(body.unwrap().notes.concat().contains("--times end"), has_ends);
    }
}

#[test]
fn only_adjusted_prices_get_the_warning_about_splits() {
    for (path, header, is_adjusted) in [
        ("X", "Date,Close,High,Low,Open,Volume", true),
        ("X", "Date,Open,High,Low,Close,Adj. Open,Adj. Close", false),
        ("X_d.csv", "unix,open,high,low,close,volume", false),
    ] {
        let row = format!("2024-01-16{}", ",2".repeat(header.matches(',').count()));
        let file = BarFile { path: Some(Path::new(path)), member: None };
        let table = BarTable::detect(&[header.as_bytes(), row.as_bytes()], file, &options("")).unwrap().unwrap();
        assert_eq!(table.notes().concat().contains("splits"), is_adjusted, "{header}");
    }
}

#[test]
fn same_day_is_found_in_any_layout() {
    for (path, text) in [
        ("X", "Index,X.Open,X.High,X.Low,X.Close,X.Volume\n2024-01-16,2,4,1,3,100000"),
        ("X", "date,1. open,2. high,3. low,4. close,5. volume\n2024-01-16,2,4,1,3,\"1,00,000\""),
        ("X", "Fecha,Último,Apertura,Máximo,Mínimo,Vol.\n16.01.2024,3,2,4,1,100K\n,Máximo: 4,Mínimo: 1"),
        ("X", "日期,开盘,收盘,最高,最低,成交量\n2024-01-16,2,3,4,1,100000"),
        ("X", "Range,1,2,3,4\nDate,Open,High,Low,Last,Settle,Volume\n2024-01-16,2,4,1,,3,100000"),
        ("X", "date,open,high,low,close,Volume USD,Volume X\n2024-01-16,2,4,1,3,350000,100000"),
        ("X", "2024-01-16,2,4,1,3,100000"),
        (
            "all",
            "<Ticker>,<DTYYYYMMDD>,<OpenFixed>,<HighFixed>,<LowFixed>,<CloseFixed>,<Volume>\nX,20240116,2,4,1,3,100000",
        ),
        ("X", "secid,date,o,h,l,c,v,series\n101594,2024-01-16,2,4,1,3,100000"),
        ("X", "mdate,open_d,high_d,low_d,close_d,volume\n2024-01-16,2,4,1,3,100000"),
        ("all", "X,20240116,2,4,1,3,100000"),
        ("EQ160124.CSV", "SC_CODE,OPEN,HIGH,LOW,CLOSE,NO_OF_SHRS\nX,2,4,1,3,100000"),
        (
            "all",
            "symbol,series,o,h,l,c,tottrdqty,timestamp\nX,BL,9,9,9,9,1,16-JAN-2024\nX,EQ,2,4,1,3,100000,16-JAN-2024",
        ),
    ] {
        let bars = read_with(path, text, &options("")).expect(text);
        assert!(matches!(&bars[..], [bar] if bar.starts_with("X 2024-01-16 2,4,1,3,100000,")), "{text}: {bars:?}");
    }
}

#[test]
fn weekdays_tell_opening_times_from_closing_times_without_a_calendar() {
    for (days, clock) in
        [([10, 11, 14, 15, 16], "23:00"), ([11, 12, 15, 16, 17], "14:30"), ([11, 12, 15, 16, 17], "21:00")]
    {
        let times = days.map(|day| format!("2024-01-{day}T{clock}:00Z"));
        for zone in ["", "zone=UTC", "zone=America/New_York"] {
            let found = starts(&times.each_ref().map(String::as_str), &options(zone));
            assert_eq!(found, [11, 12, 15, 16, 17].map(|day| format!("2024-01-{day}")), "{clock} {zone}");
        }
    }
}

/// Tel Aviv and Riyadh close in the afternoon from Sunday to Thursday, which is when a day begins in East Asia.
#[test]
fn afternoons_from_sunday_to_thursday_need_a_zone() {
    let week = |clock: &str| {
        at(&[7, 8, 9, 10, 11, 14].map(|day| format!("2024-01-{day:02}T{clock}")).each_ref().map(String::as_str))
    };
    for clock in ["17:25:00", "12:00:00Z", "15:00:00Z"] {
        let error = read_with("X", &week(clock), &options("")).unwrap_err();
        assert!(error.message.contains("add its zone"), "{clock}: {error}");
    }
    for (clock, zone, first) in
        [("12:00:00Z", "zone=Asia/Riyadh", "X 2024-01-07"), ("15:00:00Z", "zone=Asia/Tokyo", "X 2024-01-08")]
    {
        assert!(read_with("X", &week(clock), &options(zone)).unwrap()[0].starts_with(first), "{zone}");
    }
}

#[test]
fn name_of_the_file_wins_over_a_single_code_of_the_vendor() {
    let symbols = |path, header: &str, codes: [&str; 2]| {
        let text = format!("{header},date,o,h,l,c\n{},2024-01-16,2,4,1,3\n{},2024-01-17,2,4,1,3", codes[0], codes[1]);
        let bars = read_with(path, &text, &options("")).unwrap();
        bars.iter().map(|bar| bar.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(symbols("SBER.ME.csv", "SECID", ["SBER", "SBER"]), ["SBER.ME", "SBER.ME"]);
    assert_eq!(symbols("NIFTY.csv", "Index Name", ["NIFTY 50", "NIFTY 50"]), ["NIFTY", "NIFTY"]);
    assert_eq!(symbols("history.csv", "SECID", ["SBER", "SBER"]), ["SBER", "SBER"]);
    assert_eq!(symbols("MOEX.csv", "SECID", ["SBER", "GAZP"]), ["SBER", "GAZP"]);
}

#[test]
fn other_rows_explain_an_unusual_time() {
    let days = BarOptions { interval: Some(Interval::Day), ..options("zone=UTC") };
    assert_eq!(starts(&["-120600", "-34200", "138600"], &days), ["1969-12-30", "1969-12-31", "1970-01-02"]);
    let changed_clocks = ["2023-10-27 00:00+03:00", "2023-10-28 00:00+03:00", "2023-10-28 23:00+02:00"];
    assert_eq!(starts(&changed_clocks, &days)[2], "2023-10-29");
    let summer = ["01", "02", "03"].map(|day| format!("2023-11-{day}T00:00:00Z"));
    let evenings = [&summer[0], &summer[1], &summer[2], "2023-11-06T01:00:00Z", "2023-11-13T01:00:00Z"];
    assert_eq!(starts(&evenings, &options("zone=America/Chicago"))[3], "2023-11-06");
    let hours = ["09:30", "10:00", "11:00", "12:00", "13:00"].map(|clock| format!("2024-01-02 {clock}"));
    assert_eq!(starts(&hours.each_ref().map(String::as_str), &options("zone=UTC"))[0], "2024-01-02T09:00:00Z");
}

#[test]
fn session_of_a_holiday_joins_the_next_day_unless_that_has_a_row() {
    const MONDAY: i64 = 19_737 * DAY;
    struct Holiday {
        opens: i64,
    }
    impl BarCalendar for Holiday {
        fn now(&self) -> i64 {
            i64::MAX
        }
        fn trading_day(&self, _: Option<&[u8]>, time: i64) -> Option<i64> {
            (self.opens..MONDAY + DAY + 22 * HOUR).contains(&time).then_some(MONDAY + DAY)
        }
        fn end_of_day(&self, _: Option<&[u8]>, _: i64) -> Option<i64> {
            None
        }
    }
    let evening = MONDAY - HOUR;
    for (opens, next, expected) in
        [(evening, 15, MONDAY), (evening, 16, MONDAY + DAY), (evening + DAY, 16, MONDAY + DAY)]
    {
        let times = [10, 11, 14, next, 17].map(|day| format!("2024-01-{day}T23:00:00Z"));
        let text = at(&times.each_ref().map(String::as_str));
        assert_eq!(
            read_bar_body(text.as_bytes(), Interval::Day, None, None, &Holiday { opens }).unwrap().bars[2].start,
            expected
        );
    }
}

#[test]
fn only_price_of_a_bar_is_its_open_high_low_and_close() {
    for (columns, text) in [
        ("", "date,close\n2024-01-16,2.5"),
        ("", "Daily close\n\nDate;Price\n16.01.2024;2,5"),
        ("", "Date,Settle\n2024-01-16,2.5"),
        ("", "Date,Last,Settle\n2024-01-16,,2.5"),
        ("", "close,symbol,date\n2.5,X,20240116"),
        ("", "Price,Close\nTicker,X\nDate,\n2024-01-16,2.5"),
        ("", "date,a,b,c,d,close\n2024-01-16,7,7,7,7,2.5"),
        ("", "observation_date,DEXUSEU\n2024-01-15,.\n2024-01-16,2.5"),
        ("", "2024-01-15,\n2024-01-16,2.5"),
        ("time=days", "Date,Price\n45307,2.5"),
        ("date,-,close", "Date,USD,EUR\n2024-01-16,7,2.5"),
        ("date,-,close", "2024-01-16,7,2.5"),
        ("date,-,-,-,close", "date,open,high,low,close\n2024-01-16,2,4,1,2.5"),
    ] {
        let bars = read_with("X", text, &options(columns));
        assert_eq!(bars, Ok(vec!["X 2024-01-16 2.5,2.5,2.5,2.5,,,,1d".to_owned()]), "{text}");
    }
}

#[test]
fn one_price_is_neither_repaired_nor_taken_for_quotes() {
    let read = |text: &str| read_bar_body(text.as_bytes(), Interval::Day, None, None, &NoCalendar).unwrap();
    let closes = read("Date,Price\n2024-01-16,2.5");
    assert!(!closes.has_volume && closes.verdicts.warnings().next().is_none());
    assert_eq!(closes.notes, ["each bar has one price, which is its open, high, low and close"]);
    assert!(read("date,close,volume\n2024-01-16,2.5,70").has_volume);
}

#[test]
fn ticks_and_other_series_are_not_bars_with_one_price() {
    for (text, expected) in [
        ("time,price,size\n1704067200,2,1", "tickwire replay"),
        ("time,bid,ask,last\n1704067200,1,3,2", "tickwire replay"),
        ("time,price\n1704067200,2\n1704067201,2\n1704067208,2", "tickwire replay"),
        ("date,volume\n2024-01-16,70", "--columns date,close"),
        ("Date,USD,EUR\n2024-01-16,7,2.5", "--columns date,close"),
        ("date,open,close\n2024-01-16,2,3", "no column \"high\""),
        ("Date,Price\n2020-04-20,-36.98", "line 2: close \"-36.98\" is below zero"),
    ] {
        let error = read_with("X", text, &options("")).expect_err(text).to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn settlement_beside_a_close_is_named_with_the_columns_that_choose_it() {
    let text = b"Date,Open,High,Low,Last,Change,Settle\n2024-01-16,2,4,1,3,0.1,3.5";
    let read = |columns| read_bar_body(text, Interval::Day, columns, None, &NoCalendar).unwrap();

    let by_default = read(None);
    assert_eq!(by_default.bars[0].close.to_string(), "3");
    assert!(by_default.notes[0].starts_with("the column \"Settle\" is not read"), "{:?}", by_default.notes);

    let chosen = read(by_default.notes[0].rsplit(' ').next());
    assert_eq!(chosen.bars[0].close.to_string(), "3.5");
    assert!(chosen.notes.is_empty(), "{:?}", chosen.notes);
}

#[test]
fn ticks_of_dotnet_are_not_nanoseconds_of_1990() {
    let hours = ["638397828000000000", "638397864000000000", "638397900000000000", "638397936000000000"];
    assert_eq!(starts(&hours, &options("zone=Europe/Berlin"))[0], "2024-01-02T08:00:00Z");
    assert!(read_with("X", &at(&hours), &options("")).unwrap_err().message.contains("has no time zone"));
    assert_eq!(starts(&["638397504000000000", "638398368000000000"], &options("")), ["2024-01-02", "2024-01-03"]);

    assert_eq!(starts(&["631238400000000000", "631324800000000000"], &options("")), ["1990-01-02", "1990-01-03"]);
}

#[test]
fn open_and_settlement_are_enough_for_a_bar() {
    let bars = read_with("X", "Date,Open,High,Low,Last,Settle\n2024-01-16,2,0.0,0.0,,3", &options(""));
    assert_eq!(bars.unwrap(), ["X 2024-01-16 2,3,2,3,,,,1d"]);
}
