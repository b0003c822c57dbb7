//! This version and the next one on one store. The next one is `tests/tools/next_version.rs`.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use serde_json::json;
use tickwire_store::{EmbeddedConfig, PostgresConfig, RedisConfig, StoreConfig};
use tickwire_tests::{
    PUBLISH_KEY, Signal, binary,
    cluster::{Cluster, Node, Plan},
    databases::{Database, Kind},
    eventually,
    load::{Numbers, Pace, Publisher, Watcher},
    soon,
};

/// The field that the next version adds to all values.
const NEW_FIELD: &[u8] = &[0xc0, 0x3e, 7];

const PACE: Pace = Pace { every: Duration::from_millis(50), batch: 1 };

fn next_version() -> PathBuf {
    let program = tickwire_tests::target::programs().join("examples/next_version");
    assert!(program.is_file(), "{} is missing: make next-version builds it", program.display());
    program
}

/// A cluster under load, and symbols that are quoted only once. Their values come from the store after a restart of all nodes.
struct Upgrade {
    cluster: Cluster,
    numbers: Arc<Numbers>,
    quiet: Vec<String>,
}

impl Upgrade {
    async fn start(nodes: usize, store: &[String]) -> Self {
        let sets: Vec<_> = store.iter().map(String::as_str).collect();
        let plan =
            Plan { balancer: None, ..Plan::new(nodes) }.with(&sets).with(&["drain.delay=0s", "drain.spread=100ms"]);
        let cluster = Cluster::start(plan).await;
        Self { cluster, numbers: Arc::new(Numbers::new(20)), quiet: Vec::new() }
    }

    fn publish(&self, name: &str) -> Publisher {
        let urls: Vec<_> = self.cluster.nodes.iter().map(|node| node.url("")).collect();
        Publisher::start(name, &self.numbers, &urls, PACE)
    }

    /// Quotes a new symbol at a node.
    async fn quote_once(&mut self, node: usize) {
        let symbol = format!("QUIET{}", self.quiet.len());
        publish(&self.cluster.nodes[node], &symbol, self.quiet.len()).await;
        self.quiet.push(symbol);
    }

    /// Replaces a node by one of another version, while the others run.
    async fn replace(&mut self, node: usize, program: PathBuf) {
        self.cluster.nodes[node].drain().await;
        self.cluster.nodes[node].program = program;
        self.cluster.start_again(node).await;
        self.cluster.agree().await;
        self.quote_once(node).await;
        // All versions save values at the same time.
        for node in self.cluster.running() {
            let before = node.metric("tickwire_store_saved_total", "").await;
            let has_saved =
                async || (node.metric("tickwire_store_saved_total", "").await > before + 20.0).then_some(());
            eventually(&format!("{} saves values", node.name), has_saved).await;
        }
    }

    async fn stop_all(&mut self) {
        for node in &self.cluster.nodes {
            node.signal(Signal::TERM);
        }
        for node in &mut self.cluster.nodes {
            assert_eq!(node.ended().await.code(), Some(0));
        }
    }

    /// Starts all nodes, and checks that they have the values of all symbols that were quoted once.
    async fn start_all(&mut self) {
        self.cluster.start_all_again().await;
        let values = self.cluster.same_values(&self.quiet).await;
        assert!(values.into_iter().eq(0..self.quiet.len() as u64), "{:?}", self.quiet);
        for node in &self.cluster.nodes {
            assert_eq!(node.metric("tickwire_store_unreadable_total", "").await, 0.0, "{}", node.name);
        }
    }
}

async fn publish(node: &Node, symbol: &str, bid: usize) {
    let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
    let answer = request.json(&json!([{"symbol": symbol, "bid": bid.to_string()}])).send().await.unwrap();
    assert_eq!(answer.status(), 202);
}

/// Each version begins with one node, and then replaces the other one. At the end, all nodes stop, and know all values when they start again.
async fn upgrade_and_go_back(nodes: usize, store: &[String], place: StoreConfig) {
    // Each version must save values, so the symbols must not gather on one node.
    let settings = [store, &["market.attract_max=0".to_owned()]].concat();
    let mut upgrade = Upgrade::start(nodes, &settings).await;
    upgrade.quote_once(0).await;
    let log = Arc::default();
    for program in [next_version(), binary()] {
        let is_next = program != binary();
        let publisher = upgrade.publish(if is_next { "before" } else { "after" });
        let has_quotes = async || upgrade.numbers.acknowledged().iter().all(|number| *number > 0).then_some(());
        eventually("every symbol has a quote", has_quotes).await;
        let url = upgrade.cluster.nodes[nodes - 1].url("");
        let watcher = Watcher::start("a client", &url, &upgrade.numbers, &log).await;
        for node in 0..nodes {
            upgrade.replace(node, program.clone()).await;
        }
        publisher.stop().await;
        let last = upgrade.numbers.acknowledged();
        eventually("the client has the last values", async || watcher.has(&upgrade.numbers, &last).then_some(())).await;
        watcher.stop().await;
        upgrade.stop_all().await;
        // The store keeps its newer format when the older version returns.
        let saved = tickwire_store::open(place.clone()).await.unwrap();
        let status = saved.status().await.unwrap();
        assert_eq!((status.format, &*status.oldest_version), (4, "0.3.0"));
        let values: Vec<_> = saved.scan(b"quote/").try_concat().await.unwrap();
        assert_eq!(values.iter().any(|entry| entry.value.ends_with(NEW_FIELD)), is_next);
        drop(saved);
        upgrade.start_all().await;
        assert_eq!(upgrade.cluster.same_values(&upgrade.numbers.symbols).await, last);
    }
    log.assert_clean();
    upgrade.cluster.assert_no_errors();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn two_versions_share_a_postgres_database() {
    let database = Database::start(Kind::Postgres).await;
    let place = StoreConfig::Postgres(PostgresConfig::new(database.url()));
    upgrade_and_go_back(2, &database.settings(), place).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn two_versions_share_a_redis_server() {
    let database = Database::start(Kind::Redis).await;
    let place = StoreConfig::Redis(RedisConfig::new(database.url()));
    upgrade_and_go_back(2, &database.settings(), place).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_versions_use_a_folder_in_turn() {
    let folder = tempfile::tempdir().unwrap();
    let place = StoreConfig::Embedded(EmbeddedConfig::new(folder.path()));
    upgrade_and_go_back(1, &folder_settings(folder.path()), place).await;
}

fn folder_settings(folder: &Path) -> [String; 2] {
    ["store.kind=embedded".to_owned(), format!("store.path={}", folder.display())]
}

/// Starts this version on data that needs the next one.
async fn refuse_newer_data(store: &[String], known: u32) {
    let mut upgrade = Upgrade::start(1, store).await;
    upgrade.quote_once(0).await;
    upgrade.stop_all().await;
    set_oldest_reader(store, 4).await;

    let node = &mut upgrade.cluster.nodes[0];
    node.spawn();
    assert_eq!(node.ended().await.code(), Some(1));
    let message = &format!(
        "has format 4, which needs Tickwire 99.0.0 or newer. This version knows format {known}, and has changed nothing"
    );
    assert!(node.errors().iter().any(|line| line.contains(message)), "{}", node.log_tail());

    set_oldest_reader(store, 1).await;
    upgrade.start_all().await;
}

async fn set_oldest_reader(store: &[String], format: u32) {
    let set = format!("next.oldest_reader={format}");
    let mut command = tickwire_tests::command(next_version());
    let status = soon("the format is changed", command.args(store).arg(set).status()).await.unwrap();
    assert!(status.success());
}

#[tokio::test]
async fn newer_data_in_a_folder_is_refused_and_kept() {
    let folder = tempfile::tempdir().unwrap();
    refuse_newer_data(&folder_settings(folder.path()), 3).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn newer_data_in_a_database_is_refused_and_kept() {
    for kind in [Kind::Postgres, Kind::Redis] {
        refuse_newer_data(&Database::start(kind).await.settings(), 2).await;
    }
}
