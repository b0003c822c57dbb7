//! The embedded stores of three nodes. After handovers and a crash, the bars of the same symbols and periods lie in
//! parts on several disks, and some disks have outdated versions of them.

use std::{fs, path::Path};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tickwire_tests::{
    binary,
    cluster::{Cluster, Node, Plan},
    eventually,
};

use super::{
    market::{publish, time_us},
    seen,
    store::{Store, StoreKind, wait_until_saved},
};

pub(super) const FOLDER: &str = "parts";

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Each belongs to the node at the same index, while that one runs.
const SYMBOLS: [&str; 3] = ["SAP", "IBM", "AAPL"];

const SETTINGS: [&str; 6] = [
    "edition=2027",
    "drain.delay=0s",
    "drain.spread=0s",
    "store.load_timeout=60s",
    "store.keep=3660d",
    // Otherwise the symbols would gather on the node that receives them.
    "market.attract_max=0",
];

/// The times of the ticks, in milliseconds after 11:50. The first is on the previous day. Neighbours share a second,
/// a minute or a longer bar.
const TIMES_MS: [i64; 11] = [-50_000_000, 0, 500, 20_000, 70_000, 80_000, 400_000, 410_000, 410_500, 420_000, 500_000];

/// The prices of the ticks. Their extremes are in different parts.
const PRICES: [u32; 11] = [50, 52, 41, 55, 53, 48, 57, 69, 54, 33, 51];

const INTERVALS: [&str; 7] = ["1s", "5s", "1m", "5m", "15m", "1h", "1d"];

/// The stores of all nodes.
struct Disks(Vec<Store>);

impl Disks {
    async fn empty() -> Self {
        Self(join_all(NODES.map(|_| Store::empty(StoreKind::Embedded))).await)
    }

    async fn restore(folder: &Path) -> Self {
        Self(join_all(NODES.map(async |node| Store::restore(StoreKind::Embedded, &folder.join(node)).await)).await)
    }

    async fn back_up(&self, folder: &Path) {
        for (node, store) in NODES.iter().zip(&self.0) {
            fs::create_dir(folder.join(node)).unwrap();
            store.back_up(&folder.join(node)).await;
        }
    }

    /// The nodes do not run yet. After their start, they wait for each other until `expected` of them do.
    async fn cluster(&self, program: &Path, expected: usize) -> Cluster {
        let sets_of_each = self.0.iter().map(|store| store.settings().into()).collect();
        let plan = Plan { program: program.to_owned(), sets_of_each, ..Plan::new(NODES.len()) };
        Cluster::stopped(plan.with(&SETTINGS).with(&[&format!("cluster.expect={expected}")])).await
    }
}

/// Saves the disks, and the answers that the release gives from copies of them: from each alone, and from all.
pub(super) async fn write(program: &Path, folder: &Path) {
    let disks = Disks::empty().await;
    scatter_bars(disks.cluster(program, NODES.len()).await).await;
    disks.back_up(folder).await;

    let mut alone = json!({});
    let disks = Disks::restore(folder).await;
    let mut cluster = disks.cluster(program, 1).await;
    for (index, name) in NODES.into_iter().enumerate() {
        cluster.start_again(index).await;
        alone[name] = eventually("the disk is read", async || read_days(&cluster.nodes[index]).await).await;
        cluster.nodes[index].kill().await;
    }
    for symbol in &SYMBOLS[1..] {
        let has_whole_day = |node: &str| alone[node][symbol][1]["trades"] == TIMES_MS.len() - 1;
        assert!(!NODES.into_iter().any(has_whole_day), "one disk has all trades of {symbol}: {alone}");
    }

    let disks = Disks::restore(folder).await;
    let mut cluster = disks.cluster(program, NODES.len()).await;
    cluster.start_all_again().await;
    expect_all_trades(&cluster.nodes[0]).await;
    let together = eventually("all disks are read", async || read(&cluster.nodes[0]).await).await;
    seen::save(folder, &json!({"alone": alone, "together": together}));
}

/// Each node hands its symbols over and gets them back. Then two nodes crash in turn, and the others continue their
/// bars without their disks. No trade is lost, because each node saves before its crash.
async fn scatter_bars(mut cluster: Cluster) {
    let mut ticks = 0..TIMES_MS.len();
    let mut publish_next = async |node: &Node| publish_tick(node, ticks.next().unwrap()).await;

    cluster.start_all_again().await;
    publish_next(&cluster.nodes[0]).await;
    publish_next(&cluster.nodes[0]).await;

    for index in 0..NODES.len() {
        cluster.nodes[index].drain().await;
        cluster.agree().await;
        publish_next(&cluster.nodes[(index + 1) % NODES.len()]).await;

        cluster.start_all_again().await;
        publish_next(&cluster.nodes[index]).await;
    }

    for index in [2, 1] {
        wait_until_saved(&cluster.nodes[index], "trades/").await;
        cluster.nodes[index].kill().await;
        cluster.agree().await;
        publish_next(&cluster.nodes[0]).await;
    }

    publish_next(&cluster.nodes[0]).await;
    cluster.nodes[0].drain().await;
    cluster.assert_no_errors();
}

pub(super) async fn expect(folder: &Path) {
    let seen = seen::load(folder);
    expect_each_alone(folder, &seen["alone"]).await;

    // The second start reads what this version has saved of the united bars.
    let disks = Disks::restore(folder).await;
    for store in &disks.0 {
        store.expect_readable().await;
    }
    let mut cluster = disks.cluster(&binary(), NODES.len()).await;
    for _ in 0..2 {
        cluster.start_all_again().await;
        for node in &cluster.nodes {
            seen::eventually_same(async || read(node).await.unwrap_or_default(), &seen["together"]).await;
        }
        assert_eq!(cluster.sum("tickwire_store_unreadable_total", "").await, 0);
        join_all(cluster.nodes.iter_mut().map(Node::drain)).await;
    }
    cluster.assert_no_errors();
}

async fn expect_each_alone(folder: &Path, alone: &Value) {
    let disks = Disks::restore(folder).await;
    let mut cluster = disks.cluster(&binary(), 1).await;
    for (index, name) in NODES.into_iter().enumerate() {
        cluster.start_again(index).await;
        let node = &mut cluster.nodes[index];
        seen::eventually_same(async || read_days(node).await.unwrap_or_default(), &alone[name]).await;
        node.kill().await;
    }
    cluster.assert_no_errors();
}

/// Publishes a trade and quotes of each symbol, and waits until they are in the bars.
///
/// The sizes are powers of two, so a volume tells which trades its bar has. The number of quotes grows, because of two
/// parts with as many quotes, 0.7.0 shows the open and close of whichever it happens to read last.
async fn publish_tick(node: &Node, number: usize) {
    let price = PRICES[number];
    let ts = time_us(10) + TIMES_MS[number] * 1_000;
    for symbol in SYMBOLS {
        let mut records = vec![json!({"symbol": symbol, "bid": price - 1, "ask": price + 1, "ts": ts}); number + 1];
        records.push(json!({"symbol": symbol, "trade": number, "last": price, "last_size": 1 << number, "ts": ts}));
        publish(node, &records).await;
    }

    for symbol in SYMBOLS {
        for series in ["mid", "trade"] {
            let path = format!("/v1/bars/{symbol}?price={series}&interval=1s&limit=1");
            let newest = async || node.get(&path).await.unwrap_or_default()["bars"].take();
            seen::eventually_same(newest, &json!([{"close": price.to_string()}])).await;
        }
    }
}

/// Waits until the days of each symbol have the volume of all its trades.
async fn expect_all_trades(node: &Node) {
    let days = json!([{"volume": "1"}, {"volume": ((1 << TIMES_MS.len()) - 2).to_string()}]);
    let expected = SYMBOLS.into_iter().map(|symbol| (symbol, days.clone())).collect();
    seen::eventually_same(async || read_days(node).await.unwrap_or_default(), &expected).await;
}

/// The daily bars of the trades of each symbol.
async fn read_days(node: &Node) -> Option<Value> {
    let mut days = json!({});
    for symbol in SYMBOLS {
        days[symbol] = bars_of(node.get(&format!("/v1/bars/{symbol}?price=trade&interval=1d")).await?);
    }
    Some(days)
}

/// All bars of each symbol. `None` while a disk is missing in an answer.
async fn read(node: &Node) -> Option<Value> {
    let mut seen = json!({});
    for symbol in SYMBOLS {
        for series in ["mid", "trade"] {
            for interval in INTERVALS {
                let answer = node.get(&format!("/v1/bars/{symbol}?price={series}&interval={interval}")).await?;
                if answer.get("missing").is_some() {
                    return None;
                }
                seen[symbol][series][interval] = bars_of(answer);
            }
        }
    }
    Some(seen)
}

/// Without `revision`, which depends on the order in which a node reads the parts.
fn bars_of(mut answer: Value) -> Value {
    for bar in answer["bars"].as_array_mut().unwrap() {
        bar.as_object_mut().unwrap().remove("revision");
    }
    answer["bars"].take()
}
