//! `tickwire symbols`

use std::process::Stdio;

use serde_json::{Value, json};

use super::{Server, answering, fails, run, stderr, stdout};

pub(super) fn with_instruments(table: &str) -> Server {
    with_instruments_and(table, &[])
}

fn with_instruments_and(table: &str, further: &[&str]) -> Server {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("instruments.csv");
    std::fs::write(&file, table).unwrap();
    let instruments = format!("--set=market.instruments={}", file.display());
    Server::start_with(home, "127.0.0.1:0", &[&[instruments.as_str()], further].concat())
}

#[test]
fn all_pages_of_symbols_with_and_without_a_quote_are_listed_in_order() {
    let names: Vec<_> = (0..3_300).map(|number| format!("S{number:04}")).collect();
    let instruments: String = names.iter().step_by(2).map(|name| format!("{name},Share\n")).collect();
    let server = with_instruments(&format!("symbol,name\n{instruments}"));
    let quoted = names.iter().enumerate().filter(|(index, _)| matches!(index % 6, 0 | 1 | 3 | 5));
    let quotes: String = quoted.map(|(_, name)| format!("{name},1,2\n")).collect();
    server.succeeds(&["publish", "--file", &server.file("quotes.csv", &format!("symbol,bid,ask\n{quotes}"))]);

    let output = server.run(&["symbols"]);
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
    assert_eq!(stdout(&output).lines().collect::<Vec<_>>(), names);

    let mut closed = server.command(&["symbols", "--json"]);
    let mut closed = closed.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(closed.stdout.take());
    let output = closed.wait_with_output().unwrap();
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
}

#[test]
fn symbols_are_filtered_and_keep_their_digits_and_text() {
    let server = with_instruments("symbol,name\nAAPL,\"Apple, Inc.\"\n005930,=1+1\n");
    server.succeeds(&["publish", "AAPL", "--bid", "189.50", "--ask", "189.600", "--ts", "2024-05-02T14:00:00Z"]);
    server.succeeds(&["publish", "EURUSD", "--bid", "1"]);

    assert_eq!(server.succeeds(&["symbols", "apple", "*usd"]), "AAPL\nEURUSD\n");
    assert_eq!(server.succeeds(&["symbols", "usd*"]), "");
    let line: Value = serde_json::from_str(&server.succeeds(&["symbols", "aapl", "--json"])).unwrap();
    assert_eq!((&line["ask"], &line["instrument"]["name"]), (&json!("189.600"), &json!("Apple, Inc.")));

    let table = server.succeeds(&["symbols", "--csv"]);
    let rows: Vec<_> = table.lines().collect();
    assert_eq!(
        rows[..2],
        ["symbol,name,type,exchange,currency,bid,ask,last,ts,status,delay", "'005930,'=1+1,,,,,,,,,"]
    );
    assert!(rows[2].starts_with("AAPL,\"Apple, Inc.\",,,,189.50,189.600,,2024-05-02T14:00:00Z,"), "{table}");
}

#[test]
fn commas_separate_patterns_except_in_a_name() {
    let server = with_instruments("symbol,name\nAAPL,\"Apple, Inc.\"\nIBM,IBM\nTSLA,\"Tesla, Inc.\"\n");
    for patterns in [&["AAPL,IBM"][..], &["a*,i*"], &["AAPL,", "IBM"], &["Apple, Inc.", "IBM"]] {
        assert_eq!(server.succeeds(&[&["symbols"], patterns].concat()), "AAPL\nIBM\n", "{patterns:?}");
    }
}

#[test]
fn token_lists_only_the_symbols_that_it_may_read() {
    let server = with_instruments_and("symbol,name\nA1,Share\nB1,Share\n", &["--set=auth.anonymous.read=false"]);
    for symbol in ["A2", "B2"] {
        server.succeeds(&["publish", symbol, "--bid", "1"]);
    }
    let token = server.succeeds(&["token", "--sub", "ann", "--allow", "ticker:B*"]);
    assert_eq!(server.succeeds(&["symbols", "--token", token.trim()]), "B1\nB2\n");
}

#[test]
fn incomplete_list_is_printed_with_its_cause() {
    let url = answering(200, &json!({"quotes": [{"symbol": "A"}], "missing": ["node2"]}));
    let output = run(&["symbols", "--url", &url]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(1), "A\n"));
    assert!(stderr(&output).contains("node2 is missing"), "{output:?}");

    fails(&["symbols", "--url", "127.0.0.1:1"], 3, &["cannot connect"]);
}
