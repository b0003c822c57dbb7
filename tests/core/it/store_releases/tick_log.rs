//! A tick log with cursors: the sinks `quotes` and `trades` have sent everything, and `behind` has stopped with a batch of quotes on its way.

use std::path::Path;

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Plan},
    command,
    folders::copy_folder,
};

use super::{
    halts::{halt, resumption},
    market::{publish, time_us},
    receiver::Receiver,
    release::Release,
    seen, signs, summaries,
};

/// The folder of a release with the log and its rows.
pub(super) const FOLDER: &str = "tick_log";

const LOG: &str = "ticks";

async fn start(release: &Release, program: &Path, log: &Path, sinks: &[Value]) -> Cluster {
    let path = format!("tick_log.path={}", log.display());
    let sinks = format!("sink={}", json!(sinks));
    let plan = Plan { program: program.to_owned(), ..Plan::new(1) };
    release
        .start(plan.with(&[
            r#"channel=[{pattern="ticker:*",kind="ticker"}]"#,
            &path,
            &sinks,
            "tick_log.keep=3660d",
            "drain.delay=0s",
            "drain.spread=1s",
            "drain.deadline=10s",
        ]))
        .await
}

fn quote(number: i64) -> Value {
    json!({
        "symbol": "EURUSD", "bid": format!("1.{number}"), "ask": "2.50", "bid_size": "100", "ask_size": "0.50",
        "last": "1.75", "last_size": "3", "ts": time_us(10 - number), "publisher": "feed", "pseq": number,
    })
}

fn trade(id: u32, action: &str) -> Value {
    let price = if action == "new" { "4500.25" } else { "4500.50" };
    json!({"symbol": "ES=F", "trade": id, "action": action, "last": price, "last_size": "2", "side": "sell", "ts": time_us(0)})
}

pub(super) async fn write(release: &Release, program: &Path, folder: &Path) {
    let quotes = Receiver::start().await;
    let trades = Receiver::start().await;
    let behind = Receiver::start().await;
    let fields = Receiver::start().await;
    let sinks = [
        quotes.sink("quotes", "quotes"),
        trades.sink("trades", "trades"),
        behind.sink("behind", "quotes"),
        fields.sink("fields", "fields"),
    ];
    let mut cluster = start(release, program, &folder.join(LOG), &sinks).await;
    publish(&cluster.nodes[0], &[quote(1), quote(2)]).await;
    let mut sent_quotes = quotes.take(2).await;
    behind.take(2).await;

    // A restart begins a new run of the log, whose id is part of the token of the unconfirmed batch.
    cluster.nodes[0].drain().await;
    cluster.start_again(0).await;
    let node = &mut cluster.nodes[0];
    let mut first_trade = trade(1, "new");
    first_trade["auction"] = "open".into();
    publish(node, &[first_trade, trade(2, "new"), quote(3)]).await;
    let unconfirmed = behind.next_batch().await.token;
    drop(behind);

    // These take positions in the log, but no sink may send them as quotes.
    publish(node, &[halt("EURUSD"), resumption("EURUSD")]).await;
    publish(node, &[quote(4), trade(1, "correct"), trade(2, "cancel"), quote(5)]).await;
    sent_quotes.extend(quotes.take(3).await);
    let mut sent_trades = trades.take(4).await;

    // The first sign begins a segment of format 2, after those of format 1.
    publish(node, &[signs::quote(), signs::trade(1, "0"), summaries::named_fields()]).await;
    sent_quotes.extend(quotes.take(1).await);
    sent_trades.extend(trades.take(1).await);

    let mut seen = json!({"unconfirmed": unconfirmed});
    seen["fields"] = fields.take(2).await.into();
    seen["quotes"] = sent_quotes.into();
    seen["trades"] = sent_trades.into();
    node.drain().await;
    seen::save(folder, &seen);
}

pub(super) async fn expect(release: &Release, folder: &Path) {
    expect_all_ticks(release, folder).await;
    expect_cursors(release, folder).await;
    if release.is_at_least("0.5.0") {
        expect_auction(release, folder).await;
    }
}

/// Sinks without a cursor get the same rows as those of the release.
async fn expect_all_ticks(release: &Release, folder: &Path) {
    let seen = seen::load(folder);
    let log = tempfile::tempdir().unwrap();
    copy_folder(&folder.join(LOG), log.path());
    let quotes = Receiver::start().await;
    let trades = Receiver::start().await;
    let fields = Receiver::start().await;
    let sinks =
        [quotes.sink("new-quotes", "quotes"), trades.sink("new-trades", "trades"), fields.sink("new-fields", "fields")];
    let cluster = start(release, &binary(), log.path(), &sinks).await;

    expect_rows(&quotes, &seen["quotes"]).await;
    expect_rows(&trades, &seen["trades"]).await;
    if release.is_at_least("0.7.0") {
        expect_rows(&fields, &seen["fields"]).await;
    }
    cluster.assert_no_errors();
}

async fn expect_cursors(release: &Release, folder: &Path) {
    let seen = seen::load(folder);
    let log = tempfile::tempdir().unwrap();
    copy_folder(&folder.join(LOG), log.path());
    let trades = Receiver::start().await;
    let behind = Receiver::start().await;
    let cluster =
        start(release, &binary(), log.path(), &[trades.sink("trades", "trades"), behind.sink("behind", "quotes")])
            .await;

    // Receivers drop a repeated batch by its token, so it must have the same rows.
    let repeated = behind.next_batch().await;
    assert_eq!(repeated.token, seen["unconfirmed"]);
    let quotes = &seen["quotes"];
    seen::assert_same(&repeated.confirm().await.into(), &json!([quotes[2]]));

    publish(&cluster.nodes[0], &[quote(6), trade(3, "new")]).await;
    let unsent = quotes.as_array().unwrap()[3..].iter().cloned();
    expect_rows(&behind, &unsent.chain([json!({"bid": "1.6"})]).collect()).await;
    expect_rows(&trades, &json!([{"trade": "3"}])).await;
    assert_eq!(cluster.sum("tickwire_sink_lost_total", "").await, 0);
    cluster.assert_no_errors();
}

async fn expect_rows(receiver: &Receiver, rows: &Value) {
    let count = rows.as_array().unwrap().len();
    seen::assert_same(&receiver.take(count).await.into(), rows);
}

/// Sinks do not get the mark of an auction, but a replay does.
async fn expect_auction(release: &Release, folder: &Path) {
    let cluster = release.start(Plan::new(1)).await;
    let node = &cluster.nodes[0];
    let mut replay = command(binary());
    replay.arg("replay").arg(folder.join(LOG)).args(["--to", &node.url(""), "--speed", "100"]);
    let output = replay.env("TICKWIRE_KEY", PUBLISH_KEY).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let replayed = node.get("/v1/trades/ES=F").await.unwrap();
    seen::assert_same(&replayed["trades"][0], &json!({"trade": "1", "auction": "open"}));
}
