//! Whole tables in each known layout, and tables that are refused.

use proptest::prelude::*;

use super::*;
use crate::Field;

fn detect(text: &str, file_name: &str, columns: &str) -> Result<Table, TableError> {
    let lines: Vec<_> = text.lines().map(str::as_bytes).collect();
    let columns = (!columns.is_empty()).then(|| columns.parse()).transpose()?;
    Table::detect(&lines, Some(file_name), columns.as_ref())
}

/// The rows of a table as canonical CSV, with the time in nanoseconds before them.
fn read(text: &str, file_name: &str, columns: &str) -> Vec<String> {
    let mut table = detect(text, file_name, columns).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let row = |line: &str| match table.parse(line.as_bytes()) {
        Ok(row) => row.map(|row| show(&row)),
        Err(rejection) => Some(rejection.to_string()),
    };
    text.lines().filter_map(row).collect()
}

fn show(row: &TableRow) -> String {
    let numbers = row.numbers.iter().map(|number| number.map_or("-".to_owned(), |number| number.to_string()));
    let time = row.time.map_or("-".to_owned(), |time| format!("{time:?}"));
    format!("{} {time} {}", row.symbol.as_deref().unwrap_or("-"), numbers.collect::<Vec<_>>().join(" "))
}

/// 2024-01-02T09:30:00Z in nanoseconds.
const TIME: i64 = 1_704_187_800_000_000_000;

#[test]
fn known_layouts_are_read() {
    let utc = |nanoseconds: i64| format!("Utc({})", TIME + nanoseconds);
    let local = |nanoseconds: i64| format!("Local({})", TIME + nanoseconds);
    for (name, file, text, expected) in [
        (
            "the product's own",
            "quotes.csv",
            "symbol,bid,ask,bid_size,ask_size,last,last_size,ts,id,publisher,pseq\nACME,1.10,1.2,3,4,5,6,1704187800000000,x,p,7\n",
            format!("ACME {} 1.10 1.2 3 4 5 6", utc(0)),
        ),
        (
            "quote CSV",
            "gbpjpy.csv",
            "34200000.25,190.1,190.12\n",
            "- OfDay(34200000250000) 190.1 190.12 - - - -".to_owned(),
        ),
        (
            "Dukascopy",
            "EURUSD_Ticks_02.01.2024.csv",
            "Gmt time,Ask,Bid,AskVolume,BidVolume\n02.01.2024 09:30:00.250,1.09543,1.09541,0.9,1.35\n",
            format!("- {} 1.09541 1.09543 1.35 0.9 - -", utc(250_000_000)),
        ),
        (
            "Dukascopy with local time",
            "x.csv",
            "Local time,Ask,Bid,AskVolume,BidVolume\n02.01.2024 12:30:00.250 GMT+0300,1.09543,1.09541,0.9,1.35\n",
            format!("- {} 1.09541 1.09543 1.35 0.9 - -", utc(250_000_000)),
        ),
        (
            "TrueFX",
            "EURUSD-2024-01.csv",
            "EUR/USD,20240102 09:30:00.250,1.09541,1.09543\n",
            format!("EUR/USD {} 1.09541 1.09543 - - - -", utc(250_000_000)),
        ),
        (
            "HistData",
            "DAT_ASCII_EURUSD_T_202401.csv",
            "20240102 043000250,1.095410,1.095430,0\n",
            format!("- {} 1.095410 1.095430 - - - -", utc(250_000_000)),
        ),
        (
            "MetaTrader",
            "EURUSD_202401020000_202401022359.csv",
            "<DATE>\t<TIME>\t<BID>\t<ASK>\t<LAST>\t<VOLUME>\t<FLAGS>\n2024.01.02\t09:30:00.250\t1.09541\t1.09543\t\t\t6\n",
            format!("- {} 1.09541 1.09543 - - - -", local(250_000_000)),
        ),
        (
            "Binance bookTicker",
            "BTCUSDT-bookTicker-2024-01-02.csv",
            "update_id,best_bid_price,best_bid_qty,best_ask_price,best_ask_qty,transaction_time,event_time\n7,45000.1,2,45000.2,3,1704187800000000,1704187800000004\n",
            format!("- {} 45000.1 45000.2 2 3 - -", utc(0)),
        ),
        (
            "Binance bookTicker without names",
            "BTCUSDT-bookTicker-2024-01-02.csv",
            "7,45000.1,2,45000.2,3,1704187800000000,1704187800000004\n",
            format!("- {} 45000.1 45000.2 2 3 - -", utc(0)),
        ),
        (
            "Binance trades",
            "BTCUSDT-trades-2024-01-02.csv",
            "id,price,qty,quote_qty,time,is_buyer_maker\n7,45000.1,0.5,22500.05,1704187800000000,true\n",
            format!("- {} - - - - 45000.1 0.5", utc(0)),
        ),
        (
            "Binance aggTrades without names",
            "BTCUSDT-aggTrades-2024-01-02.csv",
            "7,45000.1,0.5,9,9,1704187800000000,True,True\n",
            format!("- {} - - - - 45000.1 0.5", utc(0)),
        ),
        (
            "tardis quotes",
            "binance_quotes_2024-01-02_BTCUSDT.csv",
            "exchange,symbol,timestamp,local_timestamp,ask_amount,ask_price,bid_price,bid_amount\nbinance,BTCUSDT,1704187800000000,1704187800000400,3,45000.2,45000.1,2\n",
            format!("BTCUSDT {} 45000.1 45000.2 2 3 - -", utc(0)),
        ),
        (
            "databento with plain prices",
            "xnas-itch-20240102.mbp-1.csv",
            "ts_recv,ts_event,rtype,publisher_id,instrument_id,action,side,depth,price,size,flags,ts_in_delta,sequence,bid_px_00,ask_px_00,bid_sz_00,ask_sz_00,bid_ct_00,ask_ct_00,symbol\n2024-01-02T09:30:00.000000000Z,2024-01-02T09:29:59.999999000Z,1,2,7,A,B,0,10.010000000,5,0,0,1,10.010000000,10.020000000,5,6,1,1,ACME\n",
            format!("ACME {} 10.010000000 10.020000000 5 6 - -", utc(0)),
        ),
        (
            "databento with fixed prices",
            "xnas-itch-20240102.bbo-1s.csv",
            "ts_recv,ts_event,bid_px_00,ask_px_00,bid_sz_00,ask_sz_00,symbol\n1704187800000000,1704187800000000,10010000000,9223372036854775807,5,0,ACME\n",
            format!("ACME {} 10.01 - 5 0 - -", utc(0)),
        ),
        (
            "Kaiko trades",
            "Kraken_BTCUSD_trades_2024_01_02.csv",
            "id,exchange,symbol,date,price,amount,sell\n7,kk,btcusd,1704187800000000,45000.1,0.5,false\n",
            format!("btcusd {} - - - - 45000.1 0.5", utc(0)),
        ),
        (
            "CoinAPI quotes",
            "quotes.csv",
            "id_site_coinapi;time_exchange;time_coinapi;ask_px;ask_sx;bid_px;bid_sx\n;2024-01-02T09:30:00.2500000;2024-01-02T09:30:00.3000000;45000.2;3;45000.1;2\n",
            format!("- {} 45000.1 45000.2 2 3 - -", utc(250_000_000)),
        ),
        (
            "Finam trades",
            "SBER_240102.txt",
            "<TICKER>;<PER>;<DATE>;<TIME>;<LAST>;<VOL>\nSBER;0;20240102;093000;271.9;10\n",
            format!("SBER {} - - - - 271.9 10", local(0)),
        ),
        (
            "Lean quotes of a currency pair",
            "20240102_eurusd_tick_quote.csv",
            "34200000,1.09541,1.09543\n",
            "- OfDay(34200000000000) 1.09541 1.09543 - - - -".to_owned(),
        ),
        (
            "Lean quotes",
            "20240102_btcusd_tick_quote.csv",
            "34200000,45000.1,2,45000.2,3\n",
            "- OfDay(34200000000000) 45000.1 45000.2 2 3 - -".to_owned(),
        ),
        (
            "Lean trades",
            "20240102_BTCUSD_TICK_TRADE.csv",
            "34200000,45000.1,2\n",
            "- OfDay(34200000000000) - - - - 45000.1 2".to_owned(),
        ),
    ] {
        assert_eq!(read(text, file, ""), [expected], "{name}");
    }
}

#[test]
fn spreadsheets_and_people_write_the_same_table_in_many_ways() {
    let expected = ["ACME - 1.1025 1.15 100 - - -", "BETA - 2.5 2.75 - - - -"];
    for text in [
        "symbol,bid,ask,bid_size\nACME,1.1025,1.15,100\nBETA,2.5,2.75,\n",
        "Symbol, BID ,Ask,Bid Size\nACME, 1.1025,1.15 ,100\n\nBETA,2.5,2.75\n,,,\n\n",
        "sep=;\nsymbol;bid;ask;bidSize\nACME;1,1025;1,15;100\nBETA;2,5;2,75;\n",
        "symbol\tbid\task\tbid_size\nACME\t1.1025\t1.15\t100\nBETA\t2.5\t2.75\t\n",
        "Prices of Monday\n\n\"TICKER\",\"Bid\",\"Ask\",\"BID-SIZE\",\n\"ACME\",\"1,1025\",\"1,15\",\"100\",\n\"BETA\",\"2,5\",\"2,75\",,\n",
        "# made by hand\n| symbol | bid | ask | bid size |\n|---|---|---|---|\n| ACME | 1.1025 | 1.15 | 100 |\n| BETA | 2.5 | 2.75 | |\n",
        "symbol bid  ask   bid_size\nACME   1.1025 1.15 100\nBETA   2.5 2.75 nan\n",
        "ask,note,bid_size,symbol,bid\n1.15,x,100,ACME,1.1025\nask,note,bid_size,symbol,bid\n2.75,y,null,BETA,2.5\n",
    ] {
        assert_eq!(read(text, "x.csv", ""), expected, "{text}");
    }
    assert_eq!(detect("ask,Note 1,bid\n1.15,x,1\n", "x.csv", "").unwrap().ignored(), ["Note 1"]);
}

#[test]
fn rows_around_the_quotes_are_skipped() {
    let expected = ["EUR/USD Utc(1704187800000000000) 1.5 1.6 - - - -"];
    for text in [
        "My report,,,,\n,,,,\nEUR/USD,20240102 09:30:00.000,1.5,1.6,\nTotal,,1.5,1.6,\n",
        "symbol,timestamp (UTC),bid,ask,volume\n,,$,$,-\nEUR/USD,2024-01-02 09:30,$1.5,$1.6,7\n```\nSum,,1.5,1.6,7\n",
    ] {
        assert_eq!(read(text, "x.csv", ""), expected, "{text}");
    }
    // An empty cell in the first row does not hide the layout.
    let rows = read("20240102 043000250,,1.6,0\n20240102 043000250,1.5,1.6,0\n", "x.csv", "");
    assert_eq!(rows[0], "- Utc(1704187800250000000) - 1.6 - - - -");
}

#[test]
fn metatrader_rows_keep_the_side_that_did_not_change() {
    let text = "<DATE>\t<TIME>\t<BID>\t<ASK>\t<LAST>\t<VOLUME>\t<FLAGS>
2024.01.02\t09:30:00.000\t1.5\t\t\t\t2
2024.01.02\t09:30:00.000\t1.5\t1.6\t0\t0\t6
2024.01.02\t09:30:00.000\t\t1.7\t\t\t4
2024.01.02\t09:30:00.000\t\t\t1.65\t10\t24
2024.01.02\t09:30:00.000\t1.4\t\t\t\t2
";
    let rows = read(text, "x.csv", "");
    let numbers: Vec<_> = rows.iter().map(|row| row.split_once(") ").unwrap().1).collect();
    assert_eq!(numbers, ["1.5 - - - - -", "1.5 1.6 - - - -", "1.5 1.7 - - - -", "- - - - 1.65 10", "1.4 1.7 - - - -"]);
}

#[test]
fn unchanged_side_is_that_of_the_same_symbol() {
    let text = "<TICKER>,<BID>,<ASK>\nACME,1.5,1.6\nBETA,200,\nACME,,1.7\nBETA,,201\n";
    assert_eq!(
        read(text, "x.csv", ""),
        ["ACME - 1.5 1.6 - - - -", "BETA - 200 - - - - -", "ACME - 1.5 1.7 - - - -", "BETA - 200 201 - - - -"]
    );
}

#[test]
fn sums_of_a_spreadsheet_are_no_quotes() {
    let symbols = "symbol,bid,time\nACME,1,2024-01-02T09:30:00Z\nSUM,2,\nTotal,3,2024-01-02T09:30:00Z\nSum,3,\n";
    assert_eq!(read(symbols, "x.csv", ""), [format!("ACME Utc({TIME}) 1 - - - - -"), "SUM - 2 - - - - -".to_owned()]);
    let times = "time,bid,ask\n2024-01-02T09:30:00Z,1,2\nTOTAL,1,2\n,1,2\n";
    assert_eq!(
        read(times, "x.csv", ""),
        [&format!("- Utc({TIME}) 1 2 - - - -"), "the cell of the time is empty, as in a row with sums"]
    );
}

#[test]
fn rows_above_the_header_are_not_dropped() {
    let error = detect("EURUSD,1.5,1.6\nsymbol,bid,ask\nEURUSD,1.5,1.6\n", "x.csv", "").unwrap_err().to_string();
    assert!(error.contains("line 1 is a row above the names of the columns"), "{error}");
}

#[test]
fn warning_names_at_most_ten_columns() {
    let names: Vec<_> = (0..15).map(|number| format!("note{number}")).collect();
    let table = detect(&format!("bid,ask,{}\n", names.join(",")), "x.csv", "").unwrap();
    assert_eq!((table.ignored().len(), table.ignored()[10].as_str()), (11, "and 5 more"));
}

#[test]
fn lean_stock_quotes_change_one_side_and_have_scaled_prices() {
    let text = "34200000,137450,100,0,0,D,1,0\n34200001,0,0,137500,200,D,1,0\n";
    assert_eq!(
        read(text, "20240102_bac_Quote_Tick.csv", ""),
        ["- OfDay(34200000000000) 13.745 - 100 - - -", "- OfDay(34200001000000) 13.745 13.75 100 200 - -"]
    );
}

#[test]
fn scale_of_prices_does_not_depend_on_their_spelling() {
    let expected = ["- OfDay(34200000000000) - 13.75 - 200 - -", "- OfDay(34200001000000) 13.745 13.75 100 200 - -"];
    for text in [
        "34200000,0.0,0.0,137500.0,200,D,1,0\n34200001,137450.0,100,0.0,0.0,D,1,0\n",
        "34200000,0,0,1.375e5,200,D,1,0\n34200001,1.3745E+05,100,0,0,D,1,0\n",
        "34200000;0,00;0;137.500,00;200;D;1;0\n34200001;137450,00;100;0;0;D;1;0\n",
        "0,1,2,3,4,5,6,7\n34200000,0,0,137500,200,D,1,0\n34200001,137450,100,0,0,D,1,0\n",
        // These prices have been converted.
        "34200000,0,0,13.75,200,D,1,0\n34200001,13.745,100,0,0,D,1,0\n",
    ] {
        for name in ["20240102_bac_Quote_Tick.csv", "20240102_bac_Quote_Tick_clean.csv"] {
            assert_eq!(read(text, name, ""), expected, "{name}: {text}");
        }
    }
    for prices in ["10010000000.0,9.223372036854776e+18", "1.001e10,0", "10.01,"] {
        let text = format!("ts_recv,bid_px_00,ask_px_00,symbol\n1.7041878e+18,{prices},ACME\n");
        let rows = read(&text, "x.csv", "");
        assert!(rows[0].starts_with(&format!("ACME Utc({TIME}) 10.01 ")), "{rows:?}");
    }
}

#[test]
fn points_between_thousands_are_not_taken_for_converted_prices() {
    for time in ["34.200.009,367", "34.200.009"] {
        let rows = read(&format!("{time};137.450;100;D;1;0\n"), "20240102_bac_Trade_Tick.csv", "");
        assert!(rows[0].contains("can mean 137.450 or 137450"), "{rows:?}");
    }
}

#[test]
fn error_of_a_spreadsheet_is_no_comment() {
    let rows = read("#DIV/0!,1.5,1.6\n# a comment\n34200000,1.5,1.6\n", "x.csv", "");
    assert!(rows.len() == 2 && rows[0].starts_with("ts #DIV/0! is not a time"), "{rows:?}");
}

#[test]
fn one_large_price_does_not_scale_the_others() {
    let rows = read("symbol,ts_recv,bid\nSMALL,1714555800,2850\nLARGE,1714555800,15000000\n", "x.csv", "");
    assert!(rows[0].contains(" 2850 ") && rows[1].contains(" 15000000 "), "{rows:?}");
}

#[test]
fn unclear_scale_is_refused() {
    let text = format!("{}34200001,137450.5,100,D,1,0\n", "34200000,137450,100,D,1,0\n".repeat(9));
    let name = "20240102_bac_Trade_Tick.csv";
    let error = detect(&text, name, "").unwrap_err().to_string();
    assert!(error.contains("but 137450.5 is not; add scale=10000 to --columns, or scale=1"), "{error}");
    assert!(read(&text, name, "scale=10000")[9].ends_with(" 13.74505 100"));
    assert!(read(&text, name, "scale=1")[9].ends_with(" 137450.5 100"));
}

#[test]
fn small_times_that_make_no_sense_as_milliseconds_need_their_unit() {
    let local = format!("Local({TIME})");
    let of_day = "OfDay(34200000000000)";
    for (header, first, second, unit, expected) in [
        ("time", "45293.3958333333", "45293.3958449074", "time=days", local.as_str()),
        ("ts", "45293.3958333333", "45293.3958449074", "time=days,zone=Z", &format!("Utc({TIME})")),
        ("date", "45293", "45294", "time=days", "Local(1704153600000000000)"),
        ("date,time", "45293,0.3958333333", "45293,0.3958449074", "time=days", &local),
        ("date,time", "45293,09:30:00", "45293,09:30:01", "time=days", &local),
        ("date,time", "2024-01-02,0.3958333333", "2024-01-02,0.3958449074", "time=days", &local),
        ("time", "0.3958333333", "0.3958449074", "time=days", of_day),
        ("time", "34200.000", "34200.189", "time=s", of_day),
        ("time", "14400.000", "14400.456", "time=s", "OfDay(14400000000000)"),
        ("time", "45293.3958333333", "0", "time=days", &local),
        ("time", "93000", "93001", "time=hhmmss", of_day),
        ("time", "93000000", "93000250", "time=hhmmss", of_day),
        ("time", "45293.5", "45294", "time=ms", "OfDay(45293500000)"),
    ] {
        let text = format!("{header},bid,ask\n{first},1.5,1.6\n{second},1.5,1.6\n");
        let error = detect(&text, "x.csv", "").unwrap_err().to_string();
        assert!(error.starts_with("line 2: times such as") && error.contains("time=days"), "{error}");
        assert_eq!(read(&text, "x.csv", unit)[0], format!("- {expected} 1.5 1.6 - - - -"), "{text}");
    }
    assert!(detect("45293.395833,1.5,1.6\n", "x.csv", "").is_err());
    // A market with few quotes.
    assert_eq!(read("45293.5,1.5,1.6\n47012.5,1.5,1.6\n", "x.csv", "")[0], "- OfDay(45293500000) 1.5 1.6 - - - -");
    assert_eq!(read("date,bid\n20240102,1.5\n", "x.csv", ""), ["- Local(1704153600000000000) 1.5 - - - - -"]);
    let late = read("time,bid\n34200000,1.5\n93000250,1.5\n", "x.csv", "");
    assert!(late[1].contains("is out of range for its unit"), "{late:?}");
}

#[test]
fn lines_below_the_header_do_not_change_the_layout() {
    let expected = [format!("ACME Local({TIME}) 1.5 1.6 - - - -")];
    for below in [
        "------,----,----,---,---",
        "--,--,--,--,--",
        "======",
        "──────,────,────,───,───",
        ",yyyy-mm-dd,hh:mm:ss,USD,USD",
        "text,date,time,number,number\n(code),(ISO 8601),(UTC+1),[$],[$]",
    ] {
        let text =
            format!("symbol,date,time,bid,ask\n{below}\nACME,2024-01-02,09:30:00,1.5,1.6\n\n(1 rows affected)\n");
        assert_eq!(read(&text, "x.csv", ""), expected, "{text}");
    }
    let bad_row = read("symbol,bid,ask\nACME,x,y\n", "x.csv", "");
    assert!(bad_row[0].starts_with("bid is not a number"), "{bad_row:?}");
}

#[test]
fn second_time_column_is_read_where_the_first_is_empty() {
    let row = |nanoseconds: i64| format!("- Utc({}) 1.5 - - - - -", TIME + nanoseconds);
    let text = "local_timestamp,timestamp,bid\n1704187801,1704187800,1.5\n1704187801,,1.5\n1704187801,NaT,1.5\n";
    assert_eq!(read(text, "x.csv", ""), [row(0), row(1_000_000_000), row(1_000_000_000)]);
    assert_eq!(read("ts,date,time,bid\n,2024-01-02,09:30:00Z,1.5\n", "x.csv", ""), [row(0)]);
    // Each column has the time zone of its name.
    let zones = read("Gmt time,Local time,bid\n2024-01-02 09:30,,1.5\n,2024-01-02 09:30,1.5\n", "x.csv", "");
    assert_eq!(zones, [row(0), format!("- Local({TIME}) 1.5 - - - - -")]);
}

#[test]
fn best_prices_have_the_lowest_level_of_the_header() {
    let time = "- OfDay(34200000000000)";
    for (header, expected) in [
        ("time,last_price,bid_price_1,bid_volume_1,ask_price_1,ask_volume_1", "1 3 2 4 9 -"),
        ("time,last,bid_price_0,bid_price_1,ask_price_0,ask_price_1", "1 3 - - 9 -"),
        ("time,last,bid,bid1,ask,ask1", "1 3 - - 9 -"),
    ] {
        let seen = read(&format!("{header}\n09:30:00,9,1,2,3,4\n"), "x.csv", "");
        assert_eq!(seen, [format!("{time} {expected}")], "{header}");
    }
}

#[test]
fn unknown_layouts_are_refused_with_the_columns_that_read_them() {
    for (text, columns) in [
        ("1704187800000000,1.09541,1.09543\n1704187801000000,1.09541,1.09543\n", "time,bid,ask"),
        ("2019.01.01 22:00:00.500,1.14572,1.14612\n", "time,bid,ask"),
        ("Zeit;Geld;Brief\n09:30:00;1,0954;1,0955\n", "time,bid,ask"),
        ("Zeit,Geld,Brief\n34200000,1.0954,1.0955\n", "time,bid,ask"),
        ("ACME,2024-01-02T09:30:00Z,10.1,5,10.2,6\n", "symbol,time,bid,bid_size,ask,ask_size"),
        ("2024.01.02,09:30:00,1.0954,1.0955,7\n", "date,time,bid,ask,-"),
    ] {
        let error = detect(text, "x.csv", "").unwrap_err().to_string();
        assert!(error.contains(&format!("--columns {columns}")), "{error}");
        let rows = read(text, "x.csv", columns);
        assert!(!rows.is_empty() && rows.iter().all(|row| row.contains("(")), "{rows:?}");
    }
}

#[test]
fn trades_are_proposed_only_for_two_prices_without_sizes() {
    for (text, has_trades) in [
        ("2024-01-02 09:30:00,1.0954,1.0955\n", true),
        ("2024-01-02 09:30:00,1211.84,1211.53,370,400\n", false),
        ("2024-01-02 09:30:00,50.79,50.7,50.79,100\n", false),
    ] {
        let error = detect(text, "x.csv", "").unwrap_err().to_string();
        assert_eq!(error.contains("for trades"), has_trades, "{error}");
    }
}

#[test]
fn row_numbers_are_not_ids_of_quotes() {
    let id = |text: &str| {
        let mut table = detect(text, "x.csv", "").unwrap();
        let ignored = table.ignored().join(" ");
        let row = text.lines().find_map(|line| table.parse(line.as_bytes()).unwrap()).unwrap();
        (row.id.map(|id| id.to_string()), ignored)
    };
    assert_eq!(id("id,symbol,time,bid,ask\n1,ACME,2024-01-02T09:30:00Z,1,2\n"), (None, "id".to_owned()));
    assert_eq!(id("ID;Symbol;Bid;Ask\n1;ACME;1;2\n"), (Some("1".to_owned()), String::new()));
}

#[test]
fn trades_are_not_taken_for_quotes() {
    for text in ["34200000,45000.1,0.5\n34200001,45000.2,0.01\n", "34200000,1.0954,100000\n"] {
        let error = detect(text, "btcusd.csv", "").unwrap_err().to_string();
        assert!(error.contains("--columns time,price,size"), "{error}");
    }
    let ask_first = "1000,1.0955,1.0954\n2000,1.0955,1.0954\n3000,1.0956,1.0954\n";
    let error = detect(ask_first, "eurusd.csv", "").unwrap_err().to_string();
    assert!(error.contains("--columns time,ask,bid"), "{error}");
    assert_eq!(read(ask_first, "eurusd.csv", "time,ask,bid")[0], "- OfDay(1000000000) 1.0954 1.0955 - - - -");
}

#[test]
fn ambiguous_and_contradictory_tables_are_refused() {
    for (text, problem) in [
        ("", "the table is empty"),
        ("\n\n", "the table is empty"),
        (
            "time,bid,ask\n01/02/2024 09:30,1.5,1.6\n",
            "line 2: the date \"01/02/2024\" can begin with the day or the month; add date=dmy",
        ),
        ("time,bid,ask\n31/01/2024 09:30,1.5,1.6\n01/31/2024 09:30,1.5,1.6\n", "line 3: the date"),
        (
            "time;bid;ask\n09:30:00;149,123;149,126\n",
            "line 2: \"149,123\" can mean 149.123 or 149123; add decimal=comma",
        ),
        ("symbol,bid,bid\n", "column \"bid\" occurs twice"),
        ("symbol,bid,Bid Price\n", "columns \"bid\" and \"Bid Price\" mean the same"),
        ("time,open,high,low,close\n1,2,3,4,5\n", "the table has bars"),
        (
            "exchange,symbol,timestamp,local_timestamp,is_snapshot,side,price,amount\n",
            "order book (column \"is_snapshot\")",
        ),
        ("date,type,price,amount\n1704187800000,b,45000,1\n1704187800000,a,45001,1\n", "order book (column \"type\")"),
    ] {
        let error = detect(text, "x.csv", "").unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn settings_settle_what_a_table_leaves_open() {
    let dates = "time,bid,ask\n01/02/2024 09:30,1.5,1.6\n";
    assert_ne!(read(dates, "x.csv", "date=dmy"), read(dates, "x.csv", "date=mdy"));
    let settled = "time,bid,ask\n01/02/2024 09:30,1.5,1.6\n31/01/2024 09:30,1.5,1.6\n";
    assert_eq!(read(settled, "x.csv", "")[0], read(dates, "x.csv", "date=dmy")[0]);
    let commas = "time;bid;ask\n09:30:00;149,123;149,126\n";
    assert_eq!(read(commas, "x.csv", "decimal=comma"), ["- OfDay(34200000000000) 149.123 149.126 - - - -"]);
    let local = "time,bid,ask\n2024-01-02 11:30:00,1.5,1.6\n";
    assert_eq!(read(local, "x.csv", "zone=+02:00"), [format!("- Utc({TIME}) 1.5 1.6 - - - -")]);
    assert_eq!(read("ACME 137450\n", "x.csv", "symbol,last,scale=10000"), ["ACME - - - - - 13.745 -"]);
}

#[test]
fn bad_rows_are_rejected_with_their_reason() {
    let text =
        "symbol,bid,ask,bid_size\nACME,1,0825,1,0826\nACME,1.5\nACME,x,1.6,1\n\"ACME\",\"1,234\",1.6,1\nACME,1.5,1.6\n";
    assert_eq!(
        read(text, "x.csv", "")[..4],
        [
            "has 5 cells, the header has 4; a decimal comma needs another delimiter, or quotes around the number",
            "has 2 cells, the header has 4",
            "bid is not a number such as 1.0825 or 1.2e-05, seen \"x\"",
            "bid \"1,234\" can mean 1.234 or 1234; write it without thousands separator and with a decimal point",
        ]
    );
}

#[test]
fn rows_are_written_again_for_older_servers() {
    let text = "Symbol;Ask;Bid;bid_size;ts;id\nACME;1,6;0;0;2024-01-02T09:30:00+0000;\"a,b\"\nACME;1,6;1,5;;02.01.2024 09:30;\n";
    let mut table = detect(text, "x.csv", "").unwrap();
    let mut out = Vec::new();
    for line in text.lines() {
        if let Some(row) = table.parse(line.as_bytes()).unwrap() {
            row.write_csv(row.symbol.as_deref().unwrap(), &mut out);
            out.push(b'\n');
        }
    }
    assert_eq!(String::from_utf8(out).unwrap(), "ACME,,1.6,,,,,1704187800000000,\"a,b\",,\nACME,1.5,1.6,,,,,,,,\n");
    let header = detect(CSV_HEADER, "x.csv", "").unwrap();
    assert!(header.ignored().is_empty() && header.has_symbols());
}

#[test]
fn plain_rows_need_no_allocation_for_their_text() {
    let mut table = detect("28800780,1.09542,1.09554\n", "x.csv", "").unwrap();
    let row = table.parse(b"28800780,1.09542,1.09554").unwrap().unwrap();
    assert_eq!(row.number(Field::Ask).unwrap().to_string(), "1.09554");
}

proptest! {
    #[test]
    fn any_text_is_read_or_refused(text in "([a-z_0-9.,;:|\"\t /=<>-]{0,30}\n){0,5}", header: bool) {
        let text = if header { format!("time,symbol,bid,ask\n{text}") } else { text };
        if let Ok(mut table) = detect(&text, "x.csv", "") {
            for line in text.lines() {
                let _ = table.parse(line.as_bytes());
            }
        }
    }

    /// A row that is written again has the same content.
    #[test]
    fn written_rows_read_the_same(bid in "[1-9][0-9]{0,6}\\.[0-9]{1,9}", ask in "[1-9][0-9]{0,6}", id in "[a-z ,\"]{1,9}") {
        let line = format!("\"{}\";{bid};{ask}", id.replace('"', "\"\""));
        let text = format!("id;bid;ask\n{line}");
        let mut table = detect(&text, "x.csv", "").unwrap();
        table.parse(b"").unwrap();
        let row = table.parse(line.as_bytes()).unwrap().unwrap();
        let mut written = Vec::new();
        row.write_csv("ACME", &mut written);
        let mut again = detect(CSV_HEADER, "x.csv", "").unwrap();
        again.parse(b"").unwrap();
        let again = again.parse(&written).unwrap().unwrap();
        prop_assert_eq!(again.numbers, row.numbers);
        prop_assert_eq!(again.id, row.id.map(|id| id.trim().into()));
    }
}
