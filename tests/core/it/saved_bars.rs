//! Bars of a cluster after crashes, with folders and with a shared database.

use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Node, Plan},
    databases::{Database, Kind},
    eventually,
};

const SYMBOLS: usize = 12;
const MINUTE_US: i64 = 60_000_000;

/// The number of minutes in which the symbols have quotes before the crash.
const MINUTES: usize = 4;

fn symbol(index: usize) -> String {
    format!("BARS/{index}")
}

/// A cluster in which every symbol has saved bars.
struct Scene {
    cluster: Cluster,
    /// The start of the first minute with quotes. All of them are over.
    first: i64,
    /// The bars of each symbol except the newest one, which can have a gap after a crash.
    complete: Vec<Vec<Value>>,
}

impl Scene {
    async fn start(plan: Plan) -> Self {
        let cluster = Cluster::start(Plan { balancer: None, ..plan }).await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
        let first = (i64::try_from(now).unwrap() / MINUTE_US - 7) * MINUTE_US;
        let mut scene = Self { cluster, first, complete: Vec::new() };
        scene.publish(0..MINUTES).await;
        for index in 0..SYMBOLS {
            let all = async || Some(minutes(&scene.cluster.nodes[1], index).await).filter(|bars| bars.len() == MINUTES);
            let mut bars = eventually("all bars are there", all).await;
            assert!(bars.iter().all(|bar| bar["gap"].is_null() && bar["count"] == 1), "{}", json!(bars));
            bars.pop();
            scene.complete.push(bars);
        }
        // For each symbol at most two values, then its newest bars, its minutes, its bars of five seconds and three rows of seconds.
        eventually("all rows are saved", async || {
            let saved = scene.cluster.sum("tickwire_store_saved_total", "").await;
            (saved >= 8 * SYMBOLS as u64).then_some(())
        })
        .await;
        scene
    }

    /// Publishes a quote of each symbol in each of these minutes.
    async fn publish(&self, minutes: std::ops::Range<usize>) {
        let quote = |index: usize, minute: usize| {
            let (price, ts) = ((index + 1).to_string(), self.first + i64::try_from(minute).unwrap() * MINUTE_US);
            json!({"symbol": symbol(index), "bid": price, "ask": price, "ts": ts})
        };
        let quotes = (0..SYMBOLS).flat_map(|index| minutes.clone().map(move |minute| (index, minute)));
        let quotes: Vec<_> = quotes.map(|(index, minute)| quote(index, minute)).collect();
        let url = self.cluster.running().next().unwrap().url("/v1/quotes");
        let request = reqwest::Client::new().post(url).bearer_auth(PUBLISH_KEY).json(&quotes);
        let report: Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(report["accepted"], quotes.len(), "{report}");
    }

    /// Waits until every node returns all bars of each symbol: the complete ones, the one that was open, and one after the crash.
    async fn expect_bars(&self, has_gap: impl Fn(&Value) -> bool) {
        for (index, complete) in self.complete.iter().enumerate() {
            for node in self.cluster.running() {
                let what = format!("{} has the bars of {}: {}", node.name, symbol(index), json!(complete));
                let bars = eventually(&what, async || {
                    let bars = minutes(node, index).await;
                    (bars.starts_with(complete) && bars.len() == MINUTES + 1).then_some(bars)
                })
                .await;
                assert!(bars.iter().all(|bar| bar["count"] == 1), "no quote counts twice: {}", json!(bars));
                assert!(has_gap(&bars[MINUTES]), "{}", json!(bars));
            }
        }
        self.cluster.assert_no_errors();
    }
}

/// The minutes of a symbol, as a node returns them.
async fn minutes(node: &Node, index: usize) -> Vec<Value> {
    let answer = node.get(&format!("/v1/bars/{}?interval=1m", symbol(index))).await.unwrap_or_default();
    answer["bars"].as_array().cloned().unwrap_or_default()
}

fn with_folders(folder: &Path) -> Plan {
    let store = |node: usize| {
        let path = folder.join(node.to_string());
        vec!["store.kind=embedded".to_owned(), format!("store.path={}", path.display())]
    };
    Plan { sets_of_each: (0..3).map(store).collect(), ..Plan::new(3) }
}

#[tokio::test]
async fn node_that_returns_with_an_empty_folder_stays_missing() {
    let folder = tempfile::tempdir().unwrap();
    let Scene { mut cluster, .. } = Scene::start(with_folders(folder.path())).await;
    // Peers copy the mark of a folder within a second.
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.nodes[1].kill().await;
    std::fs::remove_dir_all(folder.path().join("1")).unwrap();
    cluster.start_again(1).await;
    cluster.agree().await;
    for node in &cluster.nodes {
        eventually("the mark", async || {
            let answer = node.get(&format!("/v1/bars/{}?interval=1m", symbol(0))).await.unwrap_or_default();
            (answer["missing"] == json!([cluster.nodes[1].name])).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn bars_in_folders_survive_the_loss_of_all_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let mut scene = Scene::start(with_folders(folder.path())).await;
    for node in &mut scene.cluster.nodes {
        node.kill().await;
    }
    // At first without the last node. New quotes of its symbols begin new bars on the others.
    for node in &mut scene.cluster.nodes[..2] {
        node.spawn();
    }
    for index in 0..2 {
        scene.cluster.ready(index).await;
    }
    scene.cluster.agree_despite(&["formation"]).await;
    let view = scene.cluster.nodes[0].admin("/cluster").await.unwrap();
    assert_eq!((&view["settled"], &view["pending"][0]), (&json!(false), &json!("formation")));
    let answer = scene.cluster.nodes[0].get(&format!("/v1/bars/{}", symbol(0))).await.unwrap();
    assert_eq!(answer["missing"], json!([scene.cluster.nodes[2].name]), "{answer}");
    scene.publish(MINUTES + 1..MINUTES + 2).await;
    scene.cluster.start_again(2).await;
    scene.cluster.agree().await;
    scene.expect_bars(|newest| newest["gap"] == true).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn next_owners_read_bars_from_the_shared_database() {
    let database = Database::start(Kind::Redis).await;
    let settings = database.settings();
    let plan = Plan::new(3).with(&settings.each_ref().map(String::as_str));
    let mut scene = Scene::start(plan).await;
    scene.cluster.nodes[0].kill().await;
    scene.cluster.agree().await;
    scene.publish(MINUTES + 1..MINUTES + 2).await;
    // Only the symbols of the killed node have a gap.
    scene.expect_bars(|_| true).await;
}
