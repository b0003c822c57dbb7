//! Compares the bars of recorded trades with the bars that DuckDB computes from the same files.

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;
use tickwire_bars::Interval;
use tickwire_tests::{
    Signal,
    cluster::{Cluster, Node},
    command, data, eventually_or,
};

use super::{bars, busiest_owner, plan_with_stores, publish};

/// The number of batches. Each has a part of every symbol's trades, and fewer than an owner remembers.
const BATCHES: usize = 40;

/// The trades of each market and symbol as lines of NDJSON. A debug build would need most of the test's time to unpack the files.
async fn recorded_trades(folder: &Path) -> BTreeMap<String, Vec<String>> {
    let mut trades = BTreeMap::<String, Vec<String>>::new();
    for line in run_python(include_str!("trades.py"), folder).await.split_inclusive('\n') {
        let (symbol, trade) = line.split_once(' ').unwrap();
        trades.entry(symbol.to_owned()).or_default().push(trade.to_owned());
    }
    trades
}

/// One line for each bar, as `bars.py` prints them.
async fn bars_of_duckdb(folder: &Path) -> Vec<String> {
    run_python(include_str!("bars.py"), folder).await.lines().map(without_final_zeros).collect()
}

/// The output of a script that gets a folder as its argument.
async fn run_python(script: &str, folder: &Path) -> String {
    let python = tickwire_tests::target::tools().join("duckdb/bin/python");
    assert!(python.exists(), "{} is missing: `make test-tools` installs it", python.display());
    let output = command(python).args(["-c", script]).arg(folder).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The same lines from a node. A bar with a gap has one more word.
async fn bars_of_node(node: &Node, symbols: impl Iterator<Item = &String>) -> Vec<String> {
    let mut lines = Vec::new();
    for symbol in symbols {
        for interval in Interval::ALL {
            for bar in bars(node, symbol, interval.name()).await {
                let figures =
                    ["open", "high", "low", "close", "volume", "turnover"].map(|name| bar[name].as_str().unwrap());
                let gap = if bar["gap"] == true { " gap" } else { "" };
                let line = format!(
                    "{symbol} {} {} {} {}{gap}",
                    interval.seconds(),
                    bar["start"],
                    figures.join(" "),
                    bar["trades"]
                );
                lines.push(without_final_zeros(&line));
            }
        }
    }
    lines
}

/// DuckDB gives all numbers of a column the same number of digits after the point.
fn without_final_zeros(line: &str) -> String {
    let words = line
        .split(' ')
        .map(|word| if word.contains('.') { word.trim_end_matches('0').trim_end_matches('.') } else { word });
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs DuckDB"]
async fn recorded_trades_sent_twice_through_a_drain_give_the_bars_of_duckdb() {
    let Some(data) = data::folder("bars of recorded trades") else { return };
    let recordings = data.join("binance-raw");
    let stores = tempfile::tempdir().unwrap();
    let (expected, trades) = tokio::join!(bars_of_duckdb(&recordings), recorded_trades(&recordings));
    let mut cluster = Cluster::start(plan_with_stores(3, stores.path()).with(&["market.attract_max=0"])).await;
    assert_eq!(trades.values().map(Vec::len).sum::<usize>(), 66_634);
    let batch = |number: usize| -> String {
        let part =
            |lines: &Vec<String>| lines[lines.len() * number / BATCHES..lines.len() * (number + 1) / BATCHES].concat();
        trades.values().map(part).collect()
    };

    let mut drained = 0;
    for number in 0..BATCHES {
        if number == BATCHES / 2 {
            drained = busiest_owner(&cluster).await;
            cluster.nodes[drained].signal(Signal::TERM);
        }
        // Two publishers send everything, each to another node.
        let lines = batch(number);
        let send = |offset: usize| publish(&cluster.nodes[(drained + offset) % 3], &lines);
        let reports: [Value; 2] = tokio::join!(send(1), send(2)).into();
        assert!(reports.iter().all(|report| report["rejected_total"] == 0), "{reports:?}");
    }
    assert!(cluster.nodes[drained].ended().await.success());
    // The node has the oldest seconds in its store. It also has old versions of the longer bars.
    cluster.start_again(drained).await;
    cluster.agree().await;
    publish(&cluster.nodes[drained], &batch(0)).await;

    for node in &cluster.nodes {
        let mut seen = Vec::new();
        eventually_or(async || {
            seen = bars_of_node(node, trades.keys()).await;
            seen == expected
        })
        .await;
        assert_eq!(seen.iter().zip(&expected).find(|(seen, expected)| seen != expected), None, "at {}", node.name);
        assert_eq!(seen.len(), expected.len());
    }
    assert!(expected.len() > 2_000, "{} bars", expected.len());
    cluster.assert_no_errors();
}
