//! The trades of both sides of a network partition count once, in the bars and in their delayed copies.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Node},
    eventually_or,
    network::Network,
};
use tokio::time::sleep;

use crate::partition::plan;

const CUT: Duration = Duration::from_secs(30);
const SYMBOLS: usize = 9;

/// Each symbol has a trade in this time.
const TRADE_INTERVAL: Duration = Duration::from_millis(50);

const INTERVALS_US: [(&str, i64); 3] = [("1s", 1_000_000), ("1m", 60_000_000), ("1d", 86_400_000_000)];

/// The two feeds publish to these nodes, of which the second is cut off.
const FEEDS: [usize; 2] = [0, 2];

/// Of three trades, each feed has one for itself, and both have the third.
#[derive(Default)]
struct Exchange {
    /// The time of each trade. Its place is its id, and its size is one more.
    times: RefCell<Vec<i64>>,
    waiting: [RefCell<Vec<Value>>; 2],
    is_closed: Cell<bool>,
    client: reqwest::Client,
}

impl Exchange {
    async fn trade(&self) {
        while !self.is_closed.get() {
            let id = self.times.borrow().len();
            let ts = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
            self.times.borrow_mut().push(ts);

            let size = (id + 1).to_string();
            let trade =
                |index| json!({"symbol": format!("S{index}"), "trade": id, "ts": ts, "last": size, "last_size": size});
            for (_, waiting) in self.waiting.iter().enumerate().filter(|(feed, _)| id % 3 != *feed) {
                waiting.borrow_mut().extend((0..SYMBOLS).map(trade));
            }
            sleep(TRADE_INTERVAL).await;
        }
    }

    /// Sends each trade of a feed until it is acknowledged.
    async fn publish(&self, feed: usize, node: &Node) {
        let waiting = &self.waiting[feed];
        while !self.is_closed.get() || !waiting.borrow().is_empty() {
            sleep(TRADE_INTERVAL).await;
            let batch = waiting.take();
            let request = self.client.post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&batch);
            let report: Value = request.send().await.unwrap().json().await.unwrap();

            let rejected = report["rejected"].as_array().map_or(&[][..], Vec::as_slice);
            assert!(rejected.iter().all(|rejection| rejection["retryable"] == true), "{report}");
            if report["rejected_total"] != 0 {
                waiting.borrow_mut().splice(..0, batch);
            }
        }
    }

    async fn read(&self, node: &Node, path: &str) -> Value {
        self.client.get(node.url(path)).bearer_auth(PUBLISH_KEY).send().await.unwrap().json().await.unwrap()
    }

    /// The volume of each bar by its start.
    fn volumes(&self, length_us: i64) -> BTreeMap<i64, u64> {
        let mut volumes = BTreeMap::new();
        for (ts, size) in self.times.borrow().iter().zip(1..) {
            *volumes.entry(ts - ts % length_us).or_default() += size;
        }
        volumes
    }

    /// The first thing that a node shows wrongly.
    async fn mistake(&self, node: &Node, symbol: &str) -> Option<String> {
        let volume = |figures: &Value| figures["volume"].as_str().and_then(|volume| volume.parse::<u64>().ok());
        for (interval, length_us) in INTERVALS_US {
            let answer =
                self.read(node, &format!("/v1/bars/{symbol}?price=trade&interval={interval}&limit=1000")).await;
            let bars = answer["bars"].as_array().into_iter().flatten();
            let shown: BTreeMap<_, _> = bars.filter_map(|bar| bar["start"].as_i64().zip(volume(bar))).collect();
            let expected = self.volumes(length_us);
            let starts = || expected.keys().chain(shown.keys());
            if let Some(start) = starts().find(|start| shown.get(start) != expected.get(start)) {
                return Some(format!("{interval} at {start}: {:?} for {:?}", shown.get(start), expected.get(start)));
            }
        }

        let quote = self.read(node, &format!("/v1/quotes/{symbol}")).await;
        let day = self.volumes(INTERVALS_US[2].1).pop_last().map(|(_, volume)| volume);
        let last = self.times.borrow().len().to_string();
        (volume(&quote["stats"]["day"]) != day || quote["last"] != last).then(|| format!("{quote} for {day:?}, {last}"))
    }

    async fn expect_all(&self, node: &Node) {
        for symbol in (0..SYMBOLS).flat_map(|index| [format!("S{index}"), format!("DELAYED.S{index}")]) {
            let mut mistake = None;
            let is_right = eventually_or(async || {
                mistake = self.mistake(node, &symbol).await;
                mistake.is_none()
            });
            assert!(is_right.await, "{symbol}: {mistake:?}");
        }

        let times = self.times.borrow().clone();
        for index in 0..SYMBOLS {
            let range = self.read(node, &format!("/v1/trades/S{index}?from={}&limit=10000", times[0])).await;
            assert_eq!(range["trades"].as_array().map(Vec::len), Some(times.len()), "the list of S{index}");
        }
    }
}

async fn trades_count_once(network: Network, cut: impl FnOnce(&Network)) {
    let folder = tempfile::tempdir().unwrap();
    let delayed = ["market.delay={ \"*\" = \"3s\" }", "auth.anonymous.read=false"];
    let mut plan = plan(&network, 3).with(&delayed).with(&["store.kind=embedded", "market.attract_max=0"]);
    let path = |key: &str, node: usize| format!("{key}.path={}", folder.path().join(format!("{key}{node}")).display());
    plan.sets_of_each = (0..3).map(|node| vec![path("store", node), path("tick_log", node)]).collect();
    let cluster = Cluster::start(plan).await;

    let exchange = Exchange::default();
    let faults = async {
        sleep(CUT / 6).await;
        cut(&network);
        sleep(CUT).await;
        network.heal();
        sleep(CUT / 3).await;
        exchange.is_closed.set(true);
    };
    let [first, second] = [0, 1].map(|feed| exchange.publish(feed, &cluster.nodes[FEEDS[feed]]));
    tokio::join!(exchange.trade(), first, second, faults);
    exchange.expect_all(&cluster.nodes[1]).await;
}

#[test]
#[ignore = "make test-faults: slow"]
fn trades_of_both_sides_count_once() {
    Network::run("trades_of_both_sides_count_once", 3, async |network| {
        trades_count_once(network, |network| network.split(&[2])).await;
    });
}

#[test]
#[ignore = "make test-faults: slow"]
fn trades_count_once_if_a_node_receives_nothing() {
    Network::run("trades_count_once_if_a_node_receives_nothing", 3, async |network| {
        trades_count_once(network, |network| (0..2).for_each(|other| network.cut_one_way(other, 2))).await;
    });
}

#[test]
#[ignore = "make test-faults: slow"]
fn trades_count_once_if_a_node_is_not_heard() {
    Network::run("trades_count_once_if_a_node_is_not_heard", 3, async |network| {
        trades_count_once(network, |network| (0..2).for_each(|other| network.cut_one_way(2, other))).await;
    });
}
