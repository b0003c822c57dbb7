//! The common part of all fault tests: a cluster under load, clients that check every update, and the conditions that must hold after a fault.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_tests::{
    binary,
    cluster::{Cluster, Plan},
    eventually, eventually_or,
    load::{Log, Numbers, Pace, PhoenixClients, Publisher, Seen, SymbolReport, Watcher},
};
use tokio::sync::{Mutex, MutexGuard};

/// The default number of symbols.
const SYMBOLS: usize = 24;
/// Some hundred updates per second.
const PACE: Pace = Pace { every: Duration::from_millis(100), batch: 1 };
/// An older value must not be reported as live.
const LIVE: Duration = Duration::from_secs(5);

/// Runs one cluster at a time, because these tests measure times.
static TURN: Mutex<()> = Mutex::const_new(());

/// The binary for loads with which unoptimised nodes overload two cores.
pub(crate) fn optimised_binary() -> PathBuf {
    let binary = binary();
    if !binary.ends_with("debug/tickwire") {
        return binary;
    }
    let optimised = binary.with_file_name("../guard/tickwire");
    assert!(optimised.is_file(), "{} is missing: make guard-binary builds it", optimised.display());
    optimised
}

/// How many more tasks a node may have than before the fault. Some connections only end after a while.
const TASKS_MORE: u64 = 20;
/// How much more memory a node may use, in addition to twice the previous amount.
const BYTES_MORE: u64 = 32 << 20;

/// The resources that a node uses.
#[derive(Debug, Default, Clone, Copy)]
struct Usage {
    tasks: u64,
    bytes: u64,
}

impl Usage {
    /// For each resource, the highest value of all nodes.
    async fn most(cluster: &Cluster) -> Self {
        let mut most = Self::default();
        for node in cluster.running() {
            let tasks = node.admin("/debug/tasks").await.unwrap_or_default();
            let memory = node.admin("/debug/memory").await.unwrap_or_default();
            most.tasks = most.tasks.max(tasks["runtime"]["alive_tasks"].as_u64().unwrap_or_default());
            most.bytes = most.bytes.max(memory["resident_bytes"].as_u64().unwrap_or_default());
        }
        most
    }
}

/// A cluster under load.
pub(crate) struct Scene {
    pub(crate) name: &'static str,
    pub(crate) cluster: Cluster,
    pub(crate) numbers: Arc<Numbers>,
    pub(crate) log: Arc<Log>,
    publishers: Vec<Publisher>,
    begun: usize,
    watchers: Vec<(String, Watcher)>,
    phoenix: Option<PhoenixClients>,
    /// The highest usage before the fault.
    usual: Usage,
    _turn: MutexGuard<'static, ()>,
}

impl Scene {
    /// Starts a cluster without load.
    pub(crate) async fn start(name: &'static str, plan: Plan) -> Self {
        Self::start_with(name, plan, SYMBOLS).await
    }

    /// Starts a cluster for a load with this number of symbols.
    pub(crate) async fn start_with(name: &'static str, plan: Plan, symbols: usize) -> Self {
        let turn = TURN.lock().await;
        let cluster = Cluster::start(plan).await;
        let (numbers, log) = (Arc::new(Numbers::new(symbols)), Arc::default());
        Self {
            name,
            cluster,
            numbers,
            log,
            publishers: Vec::new(),
            begun: 0,
            watchers: Vec::new(),
            phoenix: None,
            usual: Usage::default(),
            _turn: turn,
        }
    }

    /// Publishes all symbols to the first of these nodes that answers.
    pub(crate) fn publish_at(&mut self, nodes: &[usize]) {
        self.publish_at_pace(nodes, PACE);
    }

    /// Publishes all symbols to the first of these nodes that answers, at this pace.
    pub(crate) fn publish_at_pace(&mut self, nodes: &[usize], pace: Pace) {
        let urls: Vec<_> = nodes.iter().map(|node| self.cluster.nodes[*node].url("")).collect();
        self.publish(&urls, pace);
    }

    /// Publishes all symbols through the load balancer.
    pub(crate) fn publish_balanced(&mut self) {
        self.publish_balanced_at_pace(PACE);
    }

    /// Publishes all symbols through the load balancer, at this pace.
    pub(crate) fn publish_balanced_at_pace(&mut self, pace: Pace) {
        self.publish(&[self.cluster.url("")], pace);
    }

    fn publish(&mut self, urls: &[String], pace: Pace) {
        self.begun += 1;
        let name = format!("p{}", self.begun);
        self.publishers.push(Publisher::start(&name, &self.numbers, urls, pace));
    }

    /// Stops all publishers and prints their results.
    pub(crate) async fn stop_publishing(&mut self) {
        for publisher in self.publishers.drain(..) {
            println!("{}: {:?}", self.name, publisher.stop().await);
        }
    }

    /// Starts a client that subscribes to all symbols at a node.
    pub(crate) async fn watch_at(&mut self, node: usize) {
        let node = &self.cluster.nodes[node];
        self.watch(format!("a client of {}", node.name), node.url("")).await;
    }

    /// Starts a client that subscribes to all symbols through the load balancer.
    pub(crate) async fn watch_balanced(&mut self) {
        self.watch("a client of the balancer".to_owned(), self.cluster.url("")).await;
    }

    /// Starts phoenix.js clients that subscribe to some symbols through the load balancer.
    pub(crate) async fn watch_with_phoenix(&mut self) {
        let socket = self.cluster.url("/socket").replace("http://", "ws://");
        self.phoenix = Some(PhoenixClients::start(&socket, &self.numbers.symbols[..6]).await);
    }

    /// Starts a client that subscribes to all symbols at this address.
    pub(crate) async fn watch(&mut self, name: String, url: String) {
        // A snapshot from before the first quote has a different epoch than the first quote. The checks would count that as a change of epoch.
        let has_begun = async || self.numbers.acknowledged().iter().all(|number| *number > 0).then_some(());
        eventually("every symbol has a quote", has_begun).await;
        let watcher = Watcher::start(&name, &url, &self.numbers, &self.log).await;
        self.watchers.push((name, watcher));
    }

    /// Waits until all clients get updates, and starts the measurements.
    pub(crate) async fn wait_for_updates(&mut self) {
        self.wait_for_new_values().await;
        self.usual = Usage::most(&self.cluster).await;
        self.watchers.iter().for_each(|(_, watcher)| watcher.reset());
    }

    /// Waits until all clients have a value that is acknowledged after this call.
    pub(crate) async fn wait_for_new_values(&self) {
        let before = self.numbers.acknowledged();
        let next: Vec<_> = before.iter().map(|number| number + 2).collect();
        eventually("all clients have new values of all symbols", async || {
            self.watchers.iter().all(|(_, watcher)| watcher.has(&self.numbers, &next)).then_some(())
        })
        .await;
    }

    /// Restarts the nodes one by one, as an upgrade does.
    pub(crate) async fn restart_one_by_one(&mut self) {
        for index in 0..self.cluster.nodes.len() {
            self.restart(index).await;
        }
    }

    /// Drains a node and starts it again.
    pub(crate) async fn restart(&mut self, index: usize) {
        self.cluster.nodes[index].drain().await;
        self.cluster.start_again(index).await;
        self.cluster.agree().await;
        self.wait_for_new_values().await;
        self.report_gaps(&format!("n{} is restarted", index + 1));
    }

    /// Keeps the load running for a while. Fails if a client is shown an old value as live.
    pub(crate) async fn run_for(&self, time: Duration) {
        let end = tokio::time::Instant::now() + time;
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(100)).await;
            for (name, watcher) in &self.watchers {
                let stale_but_live = watcher.stale_but_live(LIVE);
                assert!(stale_but_live.is_empty(), "{name} is shown old values as live: {stale_but_live:?}");
            }
        }
    }

    /// Prints how long clients had no new value since the last call. Returns the time of the worst symbol for each client.
    pub(crate) fn report_gaps(&self, fault: &str) -> Vec<Duration> {
        println!("{}: {fault}: {} epochs so far", self.name, self.log.epochs());
        let report = |(name, watcher): &(String, Watcher)| {
            let (middle, worst) = watcher.silence();
            println!(
                "{}: {fault}: {name} had no new value for {middle:.2?} (median symbol), {worst:.2?} (worst)",
                self.name
            );
            watcher.reset();
            worst
        };
        self.watchers.iter().map(report).collect()
    }

    /// Stops the load and checks the result: the nodes agree on members, owners and values; no acknowledged value is lost; clients have the last
    /// values and have seen no violation.
    pub(crate) async fn conclude(self) {
        self.conclude_with(|_| ()).await;
    }

    /// Does the same as `conclude`, and also checks the statistics of each client.
    pub(crate) async fn conclude_with(mut self, mut check: impl FnMut(&Seen)) {
        let began = Instant::now();
        self.stop_publishing().await;
        self.cluster.agree().await;
        let acknowledged = self.numbers.acknowledged();
        let values = self.cluster.same_values(&self.numbers.symbols).await;
        for ((symbol, value), acknowledged) in self.numbers.symbols.iter().zip(values).zip(&acknowledged) {
            assert!(value >= *acknowledged, "{symbol} is {value}, expected at least the acknowledged {acknowledged}");
        }
        eventually("every client has the last values", async || {
            self.watchers.iter().all(|(_, watcher)| watcher.has(&self.numbers, &acknowledged)).then_some(())
        })
        .await;
        let counted = self.cluster.sum("tickwire_mesh_updates_lost_total", "").await;
        for (name, watcher) in self.watchers.drain(..) {
            let seen = watcher.stop().await;
            println!("{}: {name}: {seen:?}", self.name);
            assert!(seen.lost == 0 || seen.lost <= counted, "{} updates are lost, {counted} are counted", seen.lost);
            check(&seen);
        }
        if let Some(phoenix) = self.phoenix.take() {
            self.check_phoenix(phoenix, &acknowledged).await;
        }
        self.assert_resources_released().await;
        self.log.assert_clean();
        self.cluster.assert_no_errors();
        println!("{}: finished in {:.1?}", self.name, began.elapsed());
    }

    /// Waits until the nodes have released the tasks and the memory that the fault required.
    async fn assert_resources_released(&self) {
        let mut last = Usage::default();
        let bounds = Usage { tasks: self.usual.tasks + TASKS_MORE, bytes: self.usual.bytes * 2 + BYTES_MORE };
        let is_clean = eventually_or(async || {
            last = Usage::most(&self.cluster).await;
            last.tasks <= bounds.tasks && last.bytes <= bounds.bytes
        });
        assert!(is_clean.await, "a node still uses {last:?}, before the fault it was {:?}", self.usual);
        println!(
            "{}: {} tasks and {} MiB at most, {} and {} before",
            self.name,
            last.tasks,
            last.bytes >> 20,
            self.usual.tasks,
            self.usual.bytes >> 20
        );
    }

    async fn check_phoenix(&self, phoenix: PhoenixClients, acknowledged: &[u64]) {
        let accounts = phoenix.stop().await;
        let sum = |count: fn(&SymbolReport) -> u64| accounts.iter().map(count).sum::<u64>();
        println!(
            "{}: phoenix.js: {} updates, {} joins, {} of them without a gap",
            self.name,
            sum(|account| account.updates),
            sum(|account| account.joins),
            sum(|account| account.recoveries)
        );
        for account in accounts {
            assert!(account.problems.is_empty(), "{account:?}");
            let index = self.numbers.symbols.iter().position(|symbol| *symbol == account.symbol).unwrap();
            let bid: u64 = account.bid.and_then(|bid| bid.parse().ok()).unwrap_or_default();
            assert!(bid >= acknowledged[index], "{}: {} is {bid}", account.client, account.symbol);
        }
    }
}
