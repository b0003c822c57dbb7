//! `tickwire bars`

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use jiff::{Timestamp, ToSpan as _};
use serde_json::{Value, json};

use super::{Server, answering, fails, run, stderr, stdout, symbols::with_instruments};

const HEADER: &str = "symbol,interval,start,open,high,low,close,volume,turnover,trades,gap\n";

fn with_bars(rows: &str) -> Server {
    let server = Server::start_with_store();
    server.succeeds(&["import", &server.file("bars.csv", &format!("{HEADER}{rows}"))]);
    server
}

/// The rows that a command prints.
fn rows(server: &Server, args: &[&str]) -> Vec<String> {
    server.succeeds(&[&["bars"], args].concat()).lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn all_pages_are_downloaded_oldest_first_and_merged_across_their_borders() {
    let first: Timestamp = "2024-01-01T00:00:00Z".parse().unwrap();
    let row =
        |minute: i64| format!("A,1m,{},1.10,{}.50,1.00,1.20,2,2.30,3,false\n", first + minute.minutes(), minute + 1);
    let minutes: String = (0..10_320).map(row).collect();
    let server = with_bars(&minutes);

    assert!(server.succeeds(&["bars", "A"]) == format!("{HEADER}{minutes}"));
    assert!(rows(&server, &["A", "--limit", "10001"]).iter().eq(minutes.lines().skip(319)));

    let merged = rows(&server, &["A", "--interval", "3m"]);
    assert_eq!(merged.len(), 3_440);
    assert!(merged.iter().all(|row| row.ends_with(",6,6.90,9,false")));

    let mut closed = server.command(&["bars", "A"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(closed.stdout.take());
    let output = closed.wait_with_output().unwrap();
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
}

#[test]
fn import_reads_a_download_back_to_equal_bars() {
    // One bar shows no interval, a spreadsheet would change two of the symbols, and EUR/USD has no trades.
    let table = "\
'005930,1h,2024-01-02T01:00:00Z,71000,71500,70900,71200,12,854400,4,false
'=A1,1h,2024-01-02T01:00:00Z,0.000000012300,0.000000012400,0.000000012200,0.000000012300,9000000000.5,,1,false
EUR/USD,1h,2024-01-02T01:00:00Z,1.10000,1.10015,1.09990,1.10010,,,42,false
";
    let server = with_bars(table);
    let download = server.succeeds(&["bars", "005930", "=A1", "EUR/USD", "--interval", "1h"]);
    assert_eq!(download, format!("{HEADER}{table}"));

    let mid = server.succeeds(&["bars", "EUR/USD", "--interval", "1h"]);
    assert!(mid.starts_with("symbol,interval,start,open,high,low,close,count,gap\n"), "{mid}");
    server.succeeds(&["import", &server.file("mid.csv", &mid), "--symbol", "COPY"]);
    let json = |symbol| server.succeeds(&["bars", symbol, "--interval", "1h", "--json"]);
    assert_eq!(json("COPY").replace("COPY", "EUR/USD"), json("EUR/USD"));
    let bar: Value = serde_json::from_str(&json("COPY")).unwrap();
    assert_eq!((&bar["open"], &bar["count"], &bar["price"]), (&json!("1.10000"), &json!(42), &json!("mid")));
}

#[test]
fn weeks_and_years_are_merged_from_days_and_are_whole() {
    let server = with_bars(
        "A,1d,2023-12-29,9,9,8,8,1,8,1,false\nA,1d,2024-01-02,10,12.50,9.5,11,0.1,1,2,false\n\
         A,1d,2024-01-05,11,12,9.25,10.0,0.2,2,3,false\nA,1d,2024-01-08,10,10,10,10,5,,1,false\n",
    );
    let week = "A,1w,2024-01-01,10,12.50,9.25,10.0,0.3,3,5,false";
    assert_eq!(rows(&server, &["A", "--interval", "1w", "--from", "2024-01-03", "--until", "2024-01-03"]), [week]);
    assert_eq!(rows(&server, &["A", "--interval", "1w", "--limit", "2"])[0], week);
    let years = ["A,12mo,2023-01-01,9,9,8,8,1,8,1,false", "A,12mo,2024-01-01,10,12.50,9.25,10,5.3,,6,false"];
    assert_eq!(rows(&server, &["A", "--interval", "1y"]), years);

    // They must not come back as days.
    for interval in ["1w", "1mo", "1y"] {
        let table = server.succeeds(&["bars", "A", "--interval", interval, "--limit", "1"]);
        assert_eq!(server.run(&["import", &server.file("merged.csv", &table)]).status.code(), Some(1), "{interval}");
    }
}

#[test]
fn times_can_be_spelled_in_the_usual_ways() {
    let row = |time| format!("A,1m,{time},1,1,1,1,1,1,1,false");
    let all = ["2024-04-30T23:59:00Z", "2024-05-16T13:30:00Z", "2024-06-01T00:00:00Z"].map(row);
    let server = with_bars(&(all.join("\n") + "\n"));

    for day in ["2024-05-16", "20240516", "16.05.2024", "5/16/2024", "May 16, 2024", "16 September 2024", "2024-05"] {
        let expected = if day.contains("September") { &[][..] } else { &all[1..2] };
        assert_eq!(rows(&server, &["A", "--from", day, "--to", day]), expected, "{day}");
    }
    for time in ["2024-05-16 09:30", "2024-05-16T15:30:00+02:00", "1715866200"] {
        assert_eq!(rows(&server, &["A", "--from", time, "--zone", "America/New_York"]), all[1..], "{time}");
        assert_eq!(rows(&server, &["A", "--until", time, "--zone", "-04:00"]), all[..1], "{time}");
    }
    assert_eq!(rows(&server, &["A", "--from", "50y", "--until", "1w"]), all);

    fails(&["bars", "A", "--from", "01/02/2024"], 2, &["--from", "ambiguous"]);
    fails(&["bars", "A", "--from", "2024", "--until", "2023"], 2, &["later than --from"]);
}

#[test]
fn unknown_symbol_fails_the_command_but_not_the_other_symbols() {
    let row = "A,1m,2024-05-16T13:30:00Z,1,1,1,1,1,1,1,false\n";
    let output = with_bars(row).run(&["bars", "NONE", "A"]);
    assert_eq!((output.status.code(), stdout(&output)), (Some(1), format!("{HEADER}{row}")));
    assert!(stderr(&output).contains("NONE has no bars"), "{output:?}");
}

#[test]
fn csv_flag_and_commas_work_as_for_symbols() {
    let table = "A,1m,2024-05-16T13:30:00Z,1,1,1,1,1,1,1,false\nB,1m,2024-05-16T13:30:00Z,2,2,2,2,1,2,1,false\n";
    assert_eq!(with_bars(table).succeeds(&["bars", "A,B", "--csv"]), format!("{HEADER}{table}"));
    fails(&["bars", "A", "--csv", "--json"], 2, &["cannot be used with"]);
}

#[test]
fn symbol_in_the_wrong_case_gets_a_suggestion() {
    let server = with_bars("AAPL,1m,2024-05-16T13:30:00Z,1,1,1,1,1,1,1,false\n");
    server.succeeds(&["publish", "EURUSD", "--last", "1"]);

    for (symbol, meant) in [("aapl", Some("AAPL")), ("EurUsd", Some("EURUSD")), ("aap", None)] {
        let output = server.run(&["bars", symbol]);
        let messages = stderr(&output);
        let suggested = messages.split_once("did you mean ").map(|(_, rest)| rest.trim_end_matches(['?', '\n']));
        assert_eq!((output.status.code(), suggested), (Some(1), meant), "{messages}");
    }
}

#[test]
fn adjusting_a_symbol_without_splits_causes_a_warning() {
    let server = with_instruments("symbol,splits\nSPLIT,2020-08-31 4:1\nWHOLE,\n");
    for (symbol, warns) in [("SPLIT", false), ("WHOLE", true), ("UNLISTED", true)] {
        server.succeeds(&["publish", symbol, "--last", "1"]);
        let deadline = Instant::now() + Duration::from_secs(30);
        while !server.run(&["bars", symbol]).status.success() {
            assert!(Instant::now() < deadline, "{symbol} gets no bar");
        }

        let output = server.run(&["bars", symbol, "--adjusted"]);
        let has_warned = stderr(&output).contains(&format!("no splits of {symbol}"));
        assert_eq!((output.status.code(), has_warned), (Some(0), warns), "{output:?}");
        assert_eq!(stderr(&server.run(&["bars", symbol])).matches("splits").count(), 0);
    }
}

#[test]
fn gaps_and_missing_nodes_are_reported_beside_exact_bars() {
    let turnover = "123456789.123456789012345678901234567890123456";
    let bar = json!({
        "start": 0, "open": "1", "high": "1", "low": "1", "close": "1", "count": 1, "gap": true,
        "volume": "1.0", "turnover": turnover, "trades": 1,
    });
    for (missing, code) in [(&[][..], 0), (&["node2"], 1)] {
        let url = answering(200, &json!({"symbol": "A", "price": "trade", "bars": [bar], "missing": missing}));
        let output = run(&["bars", "A", "--url", &url]);
        assert_eq!(stdout(&output), format!("{HEADER}A,1m,1970-01-01T00:00:00Z,1,1,1,1,1.0,{turnover},1,true\n"));
        assert_eq!((output.status.code(), stderr(&output).contains("node2 is missing")), (Some(code), code == 1));
        assert!(stderr(&output).contains("1 bar flagged with gap"), "{output:?}");
    }
}
