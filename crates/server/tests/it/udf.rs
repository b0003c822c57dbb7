//! TradingView's UDF protocol.

use std::{io::Write as _, time::Duration};

use serde_json::{Value, json};

use crate::node::{TestNode, eventually};

/// Publishes one quote a minute from 1970-01-01T00:01:00Z on, without the fourth minute, and waits for their bars.
async fn with_bars(sets: &[&str]) -> TestNode {
    let node = TestNode::start(sets).await;
    let quote = |minute: i64| {
        let time = format!("1970-01-01T00:0{minute}:00Z");
        json!({"symbol": "EURUSD", "bid": minute.to_string(), "ask": format!("{minute}.01"), "ts": time})
    };
    node.publish(json!([1, 2, 3, 5].map(quote))).await;
    node.publish(json!([{"symbol": "CHFEUR", "bid": "1"}, {"symbol": "GBPUSD", "bid": "1", "last": "1.5"}])).await;
    eventually("the bars are there", async || {
        history(&node, "to=999").await["t"].as_array().is_some_and(|times| times.len() == 4)
    })
    .await;
    node
}

async fn history(node: &TestNode, range: &str) -> Value {
    let token = node.token("ann", &["ticker:*"], Duration::from_secs(60));
    get(node, &format!("/udf/history?symbol=EURUSD&resolution=1&{range}"), Some(&token)).await.1
}

async fn get(node: &TestNode, path: &str, token: Option<&str>) -> (u16, Value) {
    let request = node.client.get(node.http(path));
    let request = if let Some(token) = token { request.bearer_auth(token) } else { request };
    let answer = request.send().await.unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

#[tokio::test]
async fn history_returns_columns_of_numbers() {
    let node = with_bars(&[]).await;
    assert_eq!(
        history(&node, "from=60&to=180").await,
        json!({"s": "ok", "t": [60, 120], "o": [1.005, 2.005], "h": [1.005, 2.005], "l": [1.005, 2.005], "c": [1.005, 2.005], "v": [1, 1]})
    );
    assert_eq!(history(&node, "from=240&to=301&countback=3").await["t"], json!([120, 180, 300]));
    assert_eq!(history(&node, "from=200&to=300").await, json!({"s": "no_data", "nextTime": 180}));
    assert_eq!(history(&node, "from=-100&to=0").await, json!({"s": "no_data"}));
    node.end().await;
}

#[tokio::test]
async fn symbols_are_described_and_found() {
    let node = with_bars(&[]).await;
    let (_, config) = node.get("/udf/config").await;
    assert_eq!((&config["supports_search"], &config["supported_resolutions"][0]), (&json!(true), &json!("1S")));
    let (_, info) = node.get("/udf/symbols?symbol=EURUSD").await;
    assert_eq!(
        (&info["ticker"], &info["pricescale"], &info["session"]),
        (&json!("EURUSD"), &json!(100), &json!("24x7"))
    );
    let (_, found) = node.get("/udf/search?query=eur&type=&exchange=&limit=30").await;
    let found: Vec<_> = found.as_array().unwrap().iter().map(|result| &result["symbol"]).collect();
    assert_eq!(found, ["EURUSD", "CHFEUR"]);
    let (_, quotes) = node.get("/udf/quotes?symbols=GBPUSD,NOSUCH").await;
    assert_eq!(
        (&quotes["s"], &quotes["d"][0]["v"]["lp"], &quotes["d"][1]["s"]),
        (&json!("ok"), &json!(1.5), &json!("error"))
    );
    let now = json!([{"symbol": "NEW", "bid": "1", "ask": "1"}, {"symbol": "NEW", "bid": "1.5", "ask": "1.5"}]);
    node.publish(now).await;
    eventually("the change is known", async || {
        node.get("/udf/quotes?symbols=NEW").await.1["d"][0]["v"]["chp"] == json!(50.0)
    })
    .await;
    let time = node.client.get(node.http("/udf/time")).send().await.unwrap().text().await.unwrap();
    assert!(time.parse::<u64>().is_ok(), "{time}");
    node.end().await;
}

#[tokio::test]
async fn symbols_have_the_sessions_of_their_market() {
    /// In hours since 1970.
    const JULY_2: i64 = 495_264;
    let mut calendar = tempfile::NamedTempFile::new().unwrap();
    let stocks = json!({"exchangeTimeZone": "America/New_York", "weekdays": "09:30-16:00", "holidays": ["7/3/2026"],
        "earlyCloses": {"12/24/2026": "13:00:00"}});
    write!(calendar, "{}", json!({"entries": {"Equity-usa-[*]": stocks}})).unwrap();
    let file = format!("bars.calendar={}", calendar.path().display());
    let node = TestNode::start(&[&file, "bars.markets={\"A*\"=\"Equity-usa\"}"]).await;
    // The second quote comes after the close, and the third one on a holiday.
    let times = ["2026-07-02T13:30:00Z", "2026-07-02T20:00:00Z", "2026-07-03T15:00:00Z", "2026-07-06T13:31:00Z"];
    node.publish(json!(times.map(|time| json!({"symbol": "AAPL", "bid": "1", "ask": "1", "ts": time})))).await;
    let starts = async |query: &str| {
        let (_, answer) = node.get(&format!("/v1/bars/AAPL?{query}")).await;
        let starts = answer["bars"].as_array().into_iter().flatten().map(|bar| bar["start"].as_i64().unwrap());
        starts.map(|start| start / 3_600_000_000 - JULY_2).collect::<Vec<_>>()
    };
    eventually("the bars are there", async || starts("interval=1d").await.len() == 2).await;
    assert_eq!(starts("interval=1d&fill=true").await, [0, 4 * 24]);
    assert_eq!(starts("interval=1h&fill=true").await, [13, 14, 15, 16, 17, 18, 19, 4 * 24 + 13]);
    let (_, info) = node.get("/udf/symbols?symbol=AAPL").await;
    let expected = json!({"session": "0930-1600", "timezone": "America/New_York", "session_holidays": "20260703",
        "corrections": "0930-1300:20261224", "intraday_multipliers": ["1", "5", "15"]});
    for (member, value) in expected.as_object().unwrap() {
        assert_eq!(info[member], *value, "{member}");
    }
    node.end().await;
}

#[tokio::test]
async fn refusals_have_the_form_of_the_protocol() {
    let node = TestNode::start(&[]).await;
    for (path, status, code) in [
        ("/udf/history?symbol=NOSUCH&resolution=1&from=0&to=9", 404, "unknown_symbol"),
        ("/udf/history?symbol=NOSUCH&resolution=7&from=0&to=9", 400, "invalid_params"),
        ("/udf/history?resolution=1&from=0&to=9", 400, "invalid_params"),
        ("/udf/symbols?symbol=NOSUCH", 404, "unknown_symbol"),
        ("/udf/symbols?symbol=%20", 400, "invalid_symbol"),
        ("/udf/search?limit=0", 400, "invalid_params"),
        ("/udf/quotes", 400, "invalid_params"),
    ] {
        let (seen, answer) = node.get(path).await;
        assert_eq!((seen, &answer["code"], &answer["s"]), (status, &json!(code), &json!("error")), "{path}: {answer}");
        assert_eq!(answer["errmsg"], answer["detail"]);
    }
    node.end().await;
}

#[tokio::test]
async fn udf_needs_the_right_to_read_the_symbol() {
    let node = with_bars(&["auth.anonymous.read=false"]).await;
    let token = node.token("ann", &["ticker:EURUSD"], Duration::from_secs(60));
    for path in ["/udf/history?resolution=1&to=999&symbol=", "/udf/symbols?symbol="] {
        assert_eq!(get(&node, &format!("{path}EURUSD"), Some(&token)).await.0, 200, "{path}");
        assert_eq!(get(&node, &format!("{path}CHFEUR"), Some(&token)).await.0, 403, "{path}");
        let (status, answer) = get(&node, &format!("{path}EURUSD"), None).await;
        assert_eq!((status, &answer["s"]), (401, &json!("error")), "{path}");
    }
    let (_, found) = get(&node, "/udf/search?query=", Some(&token)).await;
    assert_eq!(found.as_array().unwrap().len(), 1);
    let (_, found) = get(&node, "/v1/symbols?limit=1", Some(&token)).await;
    assert_eq!((&found["quotes"][0]["symbol"], &found["more"]), (&json!("EURUSD"), &json!(false)));
    assert_eq!(get(&node, "/v1/symbols", None).await.0, 401);
    let (_, quotes) = get(&node, "/udf/quotes?symbols=EURUSD,CHFEUR", Some(&token)).await;
    assert_eq!((&quotes["d"][0]["s"], &quotes["d"][1]["s"]), (&json!("ok"), &json!("error")));
    assert_eq!(get(&node, "/udf/config", None).await.0, 200);
    node.end().await;
}

#[tokio::test]
async fn change_and_range_of_a_quote_belong_to_its_price() {
    let node = TestNode::start(&[]).await;
    node.publish(json!({"symbol": "ACME", "bid": 100, "ask": 101, "last": 100.5})).await;
    node.publish(json!([{"symbol": "ACME", "bid": 102, "ask": 103}, {"symbol": "ACME", "last": 125}])).await;
    let values = async || node.get("/udf/quotes?symbols=ACME").await.1["d"][0]["v"].clone();
    eventually("the change is known", async || values().await["ch"] == json!(2.0)).await;
    let values = values().await;
    assert_eq!([&values["lp"], &values["open_price"], &values["high_price"]], [102.5, 100.5, 102.5]);
    node.end().await;
}

#[tokio::test]
async fn wrong_name_in_a_list_of_quotes_has_its_own_error() {
    let node = TestNode::start(&[]).await;
    node.publish(json!({"symbol": "A", "bid": "1"})).await;
    let (status, answer) = node.get("/udf/quotes?symbols=NO%20NAME,%20A,,B,").await;
    let entries = answer["d"].as_array().unwrap().iter().map(|entry| json!([entry["n"], entry["s"], entry["code"]]));
    let expected = json!([["NO NAME", "error", "invalid_symbol"], ["A", "ok", null], ["B", "error", "unknown_symbol"]]);
    assert_eq!((status, entries.collect::<Value>()), (200, expected));
    assert_eq!(node.get("/udf/quotes?symbols=,").await.0, 400);
    node.end().await;
}

#[tokio::test]
async fn price_with_floating_point_noise_adds_no_digits_to_a_chart() {
    let node = TestNode::start(&[]).await;
    let scale = async || node.get("/udf/symbols?symbol=A").await.1["pricescale"].clone();
    node.publish(json!({"symbol": "A", "bid": "1.0830412499999998", "ask": "1.08311"})).await;
    eventually("the price is in a bar", async || node.get("/v1/bars/A").await.0 == 200).await;
    assert_eq!(scale().await, 100_000);
    node.publish(json!({"symbol": "A", "bid": "1.08301", "ask": "1.08304"})).await;
    assert_eq!(scale().await, 100_000);
    node.end().await;
}

#[tokio::test]
async fn time_zone_of_a_symbol_is_one_that_the_library_lists() {
    let mut calendar = tempfile::NamedTempFile::new().unwrap();
    let hours = |zone| json!({"exchangeTimeZone": zone, "weekdays": "09:00-17:30"});
    write!(calendar, "{}", json!({"entries": {"OMV": hours("Europe/Vienna"), "NF": hours("America/St_Johns")}}))
        .unwrap();
    let node = TestNode::start(&[&format!("bars.calendar={}", calendar.path().display())]).await;
    node.publish(json!([{"symbol": "OMV", "bid": "1"}, {"symbol": "NF", "bid": "1"}])).await;
    assert_eq!(node.get("/udf/symbols?symbol=OMV").await.1["timezone"], "Europe/Berlin");
    assert_eq!(node.get("/udf/symbols?symbol=NF").await.1["timezone"], "America/St_Johns", "no zone has its rules");
    node.end().await;
}

#[tokio::test]
async fn search_finds_the_last_of_60_000_symbols() {
    let node = TestNode::start(&[]).await;
    for first in (0..60_000).step_by(10_000) {
        let quotes = (first..first + 10_000).map(|number| json!({"symbol": format!("S{number:05}"), "last": 1}));
        assert_eq!(node.publish(quotes.collect()).await["accepted"], 10_000);
    }
    assert_eq!(node.get("/udf/search?query=s59999").await.1[0]["symbol"], "S59999");
    let found = async |query: &str| {
        let (_, answer) = node.get(&format!("/v1/symbols?{query}")).await;
        let names: Value = answer["quotes"].as_array().unwrap().iter().map(|quote| quote["symbol"].clone()).collect();
        json!([names, answer["more"]])
    };
    assert_eq!(found("query=59999").await, json!([["S59999"], false]));
    assert_eq!(found("query=0001,s59999&limit=2").await, json!([["S59999", "S00001"], true]));
    assert_eq!(found("names=S59999,NO%20SUCH,S00007,").await, json!([["S00007", "S59999"], false]));
    assert_eq!(found("query=nothing").await, json!([[], false]));
    node.end().await;
}
