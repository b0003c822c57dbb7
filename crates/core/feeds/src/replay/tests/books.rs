//! Recorded book records, and the depth in recorded streams.

use std::collections::HashMap;

use tickwire_quotes::{Book, BookKind};

use super::*;

fn with_depth(config: ReplayConfig) -> Timeline {
    let mut tracks = open(config).unwrap().tracks;
    tracks.iter_mut().for_each(Track::read_depth);
    Timeline::new(tracks)
}

/// The kinds and numbers of the first eight records, and the problems.
fn played(lines: &[String], repeat: bool) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("depth.jsonl");
    std::fs::write(&path, lines.join("\n")).unwrap();
    let mut timeline = with_depth(ReplayConfig { repeat, ..at_once(vec![path]) });
    let describe = |tick: Tick| match tick.quote.book().map(|record| record.fields()) {
        Some(book) => format!("{}{}", book.kind.as_str(), book.seq.map(|seq| format!(" {seq}")).unwrap_or_default()),
        None => "quote".to_owned(),
    };
    let records: Vec<_> = std::iter::from_fn(|| timeline.next_tick()).take(8).map(describe).collect();
    let problems = timeline.take_problems().reported;
    (records.join(", "), problems.iter().map(|it| format!("{}: {}", it.line, it.what)).collect())
}

fn delta(instrument: &str, id: u64) -> String {
    format!(r#"{{"e":"depthUpdate","E":1704153601000,"s":"{instrument}","U":{id},"u":{id},"b":[["1","2"]],"a":[]}}"#)
}

fn snapshot(id: u64) -> String {
    format!(r#"{{"lastUpdateId":{id},"bids":[["1","1"]],"asks":[]}}"#)
}

#[test]
fn late_snapshot_is_followed_by_the_deltas_that_it_lacks_in_each_pass() {
    let lines = [delta("X", 1), delta("X", 2), snapshot(1), delta("X", 3), snapshot(2)];
    let pass = "snapshot 1, delta 2, delta 3, stale";
    assert_eq!(played(&lines, false), (pass.to_owned(), vec![]));
    assert_eq!(played(&lines, true).0, format!("{pass}, {pass}"));
    let wrapped = lines.map(|line| serde_json::json!({"ts": 1_704_153_601, "raw": line}).to_string());
    assert_eq!(played(&wrapped, false).0, pass);
}

#[test]
fn gap_is_reported_with_its_line_and_lasts_until_a_snapshot() {
    let (records, problems) = played(&[snapshot(1), delta("X", 3), delta("X", 4), snapshot(3)], false);
    assert_eq!(records, "snapshot 1, stale, snapshot 3, delta 4, stale");
    assert_eq!(problems, ["2: the book of X has a gap after number 1, and is stale until its next snapshot"]);
}

#[test]
fn book_that_stands_still_while_the_stream_goes_on_is_stale() {
    let quote = r#"{"u":1,"s":"X","b":"1","B":"2","a":"3","A":"4"}"#.to_owned();
    for (later, expected, cause) in [
        (quote, "snapshot 9, quote, stale, quote", "without deltas"),
        (delta("X", 2), "snapshot 9, stale", "old numbers"),
    ] {
        let lines =
            [format!("1704153600 {}", snapshot(9)), format!("1704153610 {later}"), format!("1704153616 {later}")];
        let (records, problems) = played(&lines, false);
        assert_eq!(records, expected);
        assert!(problems[0].starts_with("3: ") && problems[0].ends_with(cause), "{problems:?}");
    }
}

#[test]
fn snapshot_needs_a_name_among_several_instruments() {
    let (records, problems) = played(&[delta("X", 2), snapshot(1), delta("Y", 2)], false);
    assert_eq!(records, "");
    assert!(problems[0].starts_with("2: the depth names no instrument"), "{problems:?}");
    assert!(problems[1].contains("X and 1 more is not played"), "{problems:?}");
    let named = snapshot(1).replace('{', r#"{"symbol":"Y","#);
    assert_eq!(played(&[delta("X", 2), named, delta("Y", 2)], false).0, "snapshot 1, delta 2, stale");
}

#[test]
fn records_of_the_api_play_as_lines_and_as_a_list() {
    let lines = [
        r#"{"symbol":"A","ask":2}"#,
        r#"{"symbol":"A","book":"snapshot","book_seq":7,"bids":[[1,1]],"ts":1704153601}"#,
        r#"{"symbol":"A","book":"delta","book_seq":8,"bids":[[1,0]]}"#,
        r#"{"symbol":"A","book":"snapshot","book_seq":1,"bids":[]}"#,
    ];
    let expected = ("quote, snapshot 7, delta 8, snapshot 1, stale".to_owned(), vec![]);
    assert_eq!(played(&lines.map(str::to_owned), false), expected);
    assert_eq!(played(&[format!("[{}]", lines.join(",\n"))], false), expected);
}

#[test]
fn recorded_depth_has_the_best_prices_that_the_venue_states() {
    let Some(data) = recorded_data() else { return };
    let path = data.join("binance-raw/spot-ethusdt_20240808.jsonl.gz");
    let text = tickwire_quotes::text::Text::open(&path).unwrap().read_all(64 << 20).unwrap();
    let messages =
        text.split(|byte| *byte == b'\n').take(5_000).filter_map(|line| line.splitn(2, |byte| *byte == b' ').nth(1));
    let tickers = messages.filter_map(|message| crate::book_ticker::parse(message).unwrap());
    let stated: HashMap<_, _> =
        tickers.map(|it| (it.update_id, [it.bid.zip(it.bid_size), it.ask.zip(it.ask_size)])).collect();
    let mut timeline = with_depth(at_once(vec![path]));
    let mut records = std::iter::from_fn(|| timeline.next_tick()).take(5_000).filter_map(|it| it.quote.book().cloned());
    let mut book = Book::new(&records.next().unwrap(), Book::LEVELS_MAX);
    let mut compared = 0;
    for record in records {
        assert_eq!(record.fields().kind, BookKind::Delta);
        book.apply(&record);
        if let Some(best) = stated.get(&book.seq()) {
            assert_eq!([book.bids(), book.asks()].map(|side| side.best().map(|it| (it.price, it.size))), *best);
            compared += 1;
        }
    }
    assert!(compared >= 20, "{compared}");
}
