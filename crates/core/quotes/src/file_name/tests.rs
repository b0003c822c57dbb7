use super::*;
use crate::timestamp::days_from_civil;

fn parsed(path: &str) -> FileName {
    FileName::parse(Path::new(path), None)
}

/// Checks the symbols of some names, and that an import would take them without asking.
fn assert_symbols(cases: &[(&str, &str)]) {
    for (path, expected) in cases {
        let name = parsed(path);
        assert_eq!((name.symbol().unwrap().as_str(), name.likeness()), (*expected, Likeness::Symbol), "{path}");
    }
}

#[test]
fn documented_names_keep_their_symbols() {
    assert_symbols(&[
        ("EURUSD-2014-05-07.csv", "EURUSD"),
        ("eurusd_20140507.csv", "EURUSD"),
        ("EURUSD_07.05.2014.csv", "EURUSD"),
        ("EURUSD_Ticks_2024.01.02-2024.01.03.csv", "EURUSD"),
        ("20180404_BTCUSD_TICK_TRADE.csv", "BTCUSD"),
        ("DAT_ASCII_EURUSD_T_201202.csv", "EURUSD"),
        ("BTCUSDT-bookTicker-2023-05.zip", "BTCUSDT"),
        ("BTCUSDT-trades.csv", "BTCUSDT"),
        ("BTCUSDT-aggTrades.csv", "BTCUSDT"),
        ("BTCUSDT_Ticks.csv", "BTCUSDT"),
        ("spot-btcusdt_20240808.jsonl", "BTCUSDT"),
        ("usdm-btcusdt_20240808.jsonl", "BTCUSDT.P"),
        ("cm-btcusd_perp_20240808.jsonl", "BTCUSD.P"),
        ("fxcm-eurusd-20140508-quote.csv.gz", "EURUSD.FXCM"),
        ("EURUSD/2014-05-07.csv", "EURUSD"),
        ("eurusd/20140507_quote.zip", "EURUSD"),
        ("eurusd (1).csv", "EURUSD"),
        ("eurusd - Copy.csv", "EURUSD"),
        ("^GSPC.csv", "^GSPC"),
        ("EURUSD=X_2024-01-02.csv", "EURUSD=X"),
        ("M&M.NS.csv", "M&M.NS"),
        ("BRK-B.csv", "BRK-B"),
        ("BTCUSDT-1m-2024-01.zip", "BTCUSDT"),
        ("EURUSD60.csv", "EURUSD"),
        ("aapl_us_d.csv", "AAPL.US"),
        ("RELIANCE.csv", "RELIANCE"),
        ("aapl.zip", "AAPL"),
        ("btcusdt.csv", "BTCUSDT"),
        ("IBM-2024.csv", "IBM"),
    ]);
    assert_eq!(parsed("feeds/prices_20240102.csv").instrument(), "prices");
    for name in ["my_ticks", "MY_TICKS"] {
        assert_eq!(parsed(name).symbol().unwrap().as_str(), "MY_TICKS");
    }
}

#[test]
fn codes_of_shares_and_contracts_stay_in_the_symbol() {
    assert_symbols(&[
        ("SH_600001.csv", "SH_600001"),
        ("SH-600002_1d.csv", "SH-600002"),
        ("600519.csv.gz", "600519"),
        ("200012.SZ.csv", "200012.SZ"),
        ("BTCUSDT_240628-1m-2024-01.zip", "BTCUSDT_240628"),
        ("minute/es/20131008_es_minute_quote_201312.csv", "ES_201312"),
        ("20131007_gc_tick_trade_201310.csv", "GC_201310"),
    ]);
    assert_eq!(parsed("ES_H24.csv").instrument(), "es_h24");

    let of_lean =
        FileName::with_convention(Path::new("es_trade.zip"), Some("es_trade_201312.csv"), Convention::Lean).symbol();
    assert_eq!(of_lean.unwrap().as_str(), "ES_201312");
}

#[test]
fn words_about_content_and_interval_are_dropped() {
    assert_symbols(&[
        ("AAPL_min.csv", "AAPL"),
        ("AAPL_5_min.csv", "AAPL"),
        ("AAPL 5mins.csv", "AAPL"),
        ("600519_min.csv", "600519"),
        ("AAPL/20240102_min.csv", "AAPL"),
        ("AAPL Historical Data.csv", "AAPL"),
        ("daily-KO.csv", "KO"),
        ("XBTUSD_1440.csv", "XBTUSD"),
        ("EURUSD,H1.csv", "EURUSD"),
        ("IBM_1962-01-02_2024-01-02.csv", "IBM"),
        ("AAPL-2.csv", "AAPL"),
        ("20131007_t_minute_trade.csv", "T"),
    ]);
    assert_eq!(parsed("AAPL_5_min.csv").bar_seconds(), Some(300));
}

#[test]
fn short_words_are_symbols_in_capitals() {
    assert_symbols(&[
        ("FIX_1d.csv", "FIX"),
        ("MIN.csv", "MIN"),
        ("M.csv", "M"),
        ("d.csv", "D"),
        ("BAC-D.csv", "BAC-D"),
    ]);
    assert_symbols(&[("brk-b.csv", "BRK-B"), ("BAJAJ-AUTO.NS.csv", "BAJAJ-AUTO.NS"), ("GC=F.csv", "GC=F")]);
}

#[test]
fn other_names_do_not_look_like_symbols() {
    for name in ["Bitcoin", "bitcoin", "Gold"] {
        assert_eq!(parsed(name).likeness(), Likeness::Name, "{name}");
    }

    for name in [
        "min.csv",
        "1_min.csv",
        "2024_min.csv",
        "data.csv",
        "data_1.csv",
        "fix.csv",
        "Sheet1.csv",
        "2024.csv",
        "HISTORICALPRICES.csv",
        "HistoricalData_1704067200000.csv",
        "NASDAQ_AAPL, 1D.csv",
        "EUR_USD.csv",
        "AAPL_2.csv",
        "AAPL_02012024.csv",
        "FTSE 100 Historical Data.csv",
        "home/2024-01-02.csv",
        "EQ150124.CSV",
    ] {
        assert_eq!(parsed(name).likeness(), Likeness::Description, "{name}");
    }

    let joined = FileName::with_convention(Path::new("US305.csv"), None, Convention::MetaTrader);
    assert_eq!(joined.likeness(), Likeness::Description);
}

#[test]
fn only_a_date_with_one_reading_is_certain() {
    for name in ["all_20240115.csv", "all-2024-01-15.csv", "EQ150124.CSV"] {
        assert_eq!(parsed(name).certain_day(), Some(days_from_civil(2024, 1, 15)), "{name}");
    }
    for name in ["all_01-02-2024.csv", "all_202401.csv", "all_1704067200.csv"] {
        assert_eq!(parsed(name).certain_day(), None, "{name}");
    }
}

#[test]
fn names_have_a_source_and_a_day() {
    let day = |year, month, day| days_from_civil(year, month, day);
    for (name, source, expected) in [
        ("fx/oanda-eurusd-20140508-quote.csv.gz", "oanda-eurusd", day(2014, 5, 8)),
        ("spot-btcusdt_20240808.jsonl.gz", "spot-btcusdt", 19_943),
        ("cm-btcusd_perp_20240809.jsonl.gz", "cm-btcusd_perp", 19_944),
        ("EURUSD-2014-05-07.csv", "eurusd", day(2014, 5, 7)),
        ("2014-05-07-EURUSD.csv", "eurusd", day(2014, 5, 7)),
        ("EURUSD_2014_05_07.csv", "eurusd", day(2014, 5, 7)),
        ("EURUSD 2014.05.07.csv", "eurusd", day(2014, 5, 7)),
        ("EURUSD_07.05.2014.csv", "eurusd", day(2014, 5, 7)),
        ("EURUSD_05-30-2014.csv", "eurusd", day(2014, 5, 30)),
        ("eurusd20140507.csv", "eurusd", day(2014, 5, 7)),
        ("20180404_BTCUSD_TICK_TRADE.csv", "btcusd", day(2018, 4, 4)),
        ("20140508_eurusd_tick_quote.csv", "eurusd", day(2014, 5, 8)),
        ("DAT_ASCII_EURUSD_T_201202.csv", "eurusd", day(2012, 2, 1)),
        ("HISTDATA_COM_ASCII_EURUSD_T201202.zip", "eurusd", day(2012, 2, 1)),
        ("BTCUSDT-bookTicker-2023-05.zip", "btcusdt", day(2023, 5, 1)),
        ("BTCUSDT-bookTicker-2023-05-16.zip", "btcusdt", day(2023, 5, 16)),
        ("EURUSD_Ticks_2024.01.02-2024.01.03.csv", "eurusd", day(2024, 1, 2)),
        ("eurusd-tick-2024-01-02-2024-01-03.csv", "eurusd", day(2024, 1, 2)),
        ("EURUSD_202401020000_202401032359.csv", "eurusd", day(2024, 1, 2)),
        ("EURUSD_2012.csv", "eurusd", day(2012, 1, 1)),
        ("eurusd (1).csv", "eurusd", 0),
        ("EURUSD - Copy.csv", "eurusd", 0),
        ("EURUSD-2014-05-07 (2).csv", "eurusd", day(2014, 5, 7)),
        ("us2000_20240102.csv", "us2000", day(2024, 1, 2)),
        ("BTCUSDT_240628.jsonl", "btcusdt_240628", 0),
        ("600519.csv", "600519", 0),
        ("T_20240102.csv", "t", day(2024, 1, 2)),
        ("my_ticks.csv", "my_ticks", 0),
        ("BTCUSDT-trades.csv", "btcusdt", 0),
        ("BTCUSDT-aggTrades.zip", "btcusdt", 0),
        ("BRK.A.csv", "brk.a", 0),
        ("000001.SZ.csv.gz", "000001.sz", 0),
        ("000001.SH_20240102.csv", "000001.sh", day(2024, 1, 2)),
        ("USA500.IDXUSD_Ticks_02.01.2024-02.01.2024.csv", "usa500.idxusd", day(2024, 1, 2)),
        ("eurusd.ticks.csv", "eurusd", 0),
        ("20131007_gc_tick_trade_201310.csv", "gc_201310", day(2013, 10, 7)),
        ("EURUSD_tick_quote_20240102.csv", "eurusd", day(2024, 1, 2)),
        ("abc-20141308.csv", "abc-20141308", 0),
        ("oanda/eurusd/20140508_quote.zip", "eurusd", day(2014, 5, 8)),
        ("EURUSD/2014-05-08.csv", "eurusd", day(2014, 5, 8)),
        ("20140508.csv", "20140508", day(2014, 5, 8)),
        ("", "", 0),
    ] {
        let seen = parsed(name);
        assert_eq!((seen.source(), seen.day()), (source, expected), "{name}");
    }
}

#[test]
fn names_of_recording_programs_have_a_time() {
    for (name, second) in [
        ("btcusdt_20240102_130500.jsonl", 47_100),
        ("btcusdt-2024-01-02T13-05-00.jsonl", 47_100),
        ("btcusdt_2024-01-02-13.jsonl.gz", 46_800),
        ("btcusdt_1704200700.jsonl", 47_100),
        ("btcusdt_1704200700123.jsonl", 47_100),
        ("btcusdt_202401021305.jsonl", 47_100),
    ] {
        let seen = parsed(name);
        let expected = ("btcusdt", days_from_civil(2024, 1, 2), second);
        assert_eq!((seen.source(), seen.day(), seen.second()), expected, "{name}");
    }
}

#[test]
fn archive_named_by_its_day_has_the_source_of_its_file() {
    let name = FileName::parse(Path::new("x/20140508_quote.zip"), Some("a/20140508_eurusd_tick_quote.csv"));
    assert_eq!(name.source(), "eurusd");
}

#[test]
fn mapping_keys_begin_with_the_most_specific_one() {
    assert_eq!(parsed("EURUSD_1m-2014-05-07.csv").mapping_keys(), ["eurusd_1m-2014-05-07", "eurusd_1m", "eurusd"]);
}

proptest::proptest! {
    #[test]
    fn any_name_is_accepted(name in "[a-zA-Z0-9äİT_., ()-]{0,40}") {
        let _ = parsed(&name);
    }
}
