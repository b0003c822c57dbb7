//! A cluster of real nodes, which may have a load balancer in front, for fault tests and `make cluster`.
//!
//! ```no_run
//! # async fn example() {
//! use tickwire_tests::cluster::{Cluster, Plan};
//!
//! let mut cluster = Cluster::start(Plan::new(3)).await;
//! cluster.nodes[0].kill().await;
//! cluster.agree().await;
//! # }
//! ```

mod balancer;
mod node;
mod place;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Once,
};

use serde_json::{Value, json};
use tempfile::TempDir;

pub use balancer::Balancer;
pub use node::Node;
pub use place::{Place, free_port};

use crate::{binary, eventually_or, process::with_common_sets};

/// The cluster secret. A node that listens on other addresses than loopback does not start without one.
const CLUSTER_SECRET: &str = "a-secret-of-thirty-two-bytes-or-more-for-nodes";

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The addresses of each node and its network namespace.
    pub places: Vec<(Place, Option<String>)>,
    /// The address of the load balancer; `None` starts no load balancer.
    pub balancer: Option<SocketAddr>,
    /// Settings for discovery. If empty, the initial nodes are the static seeds.
    pub discovery: Vec<String>,
    /// Settings for all nodes. They override the defaults of the tests.
    pub sets: Vec<String>,
    /// The program of the nodes: the binary under test, or another version.
    pub program: PathBuf,
    /// Settings for single nodes by index, such as a zone or a feed. The list may be shorter than the list of nodes.
    pub sets_of_each: Vec<Vec<String>>,
}

impl Plan {
    /// A plan with this number of nodes on loopback, without a load balancer.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        Self {
            places: std::iter::repeat_with(|| (Place::free(), None)).take(nodes).collect(),
            balancer: None,
            discovery: Vec::new(),
            sets: Vec::new(),
            program: binary(),
            sets_of_each: Vec::new(),
        }
    }

    /// Adds a load balancer on loopback. It needs HAProxy.
    #[must_use]
    pub fn balanced(self) -> Self {
        Self { balancer: Some(([127, 0, 0, 1], free_port()).into()), ..self }
    }

    /// Adds settings for all nodes.
    #[must_use]
    pub fn with(mut self, sets: &[&str]) -> Self {
        self.sets.extend(sets.iter().map(|set| (*set).to_owned()));
        self
    }
}

/// A running cluster. Dropping it kills its processes and, if the test failed, prints the ends of their logs. `TICKWIRE_FAULTS_LOG` sets the log
/// level.
#[derive(Debug)]
pub struct Cluster {
    /// The program of nodes that are added later.
    pub program: PathBuf,
    /// All nodes, including those that are stopped.
    pub nodes: Vec<Node>,
    /// The address for clients: the load balancer, if there is one.
    pub front: Option<SocketAddr>,
    balancer: Option<Balancer>,
    sets: Vec<String>,
    /// Parts of log lines of the level ERROR that a test expects.
    expected_errors: Vec<String>,
    folder: TempDir,
}

impl Cluster {
    /// Starts all nodes at once and waits until they are ready and agree.
    pub async fn start(plan: Plan) -> Self {
        let mut cluster = Self::stopped(plan).await;
        cluster.start_all_again().await;
        cluster
    }

    /// Starts only the load balancer.
    pub async fn stopped(plan: Plan) -> Self {
        static PROVIDER: Once = Once::new();
        PROVIDER.call_once(|| {
            tickwire_trust::install_crypto_provider();
        });
        let folder = tempfile::tempdir().unwrap();
        let mut discovery = plan.discovery;
        if discovery.is_empty() {
            let seeds: Vec<_> = plan.places.iter().map(|(place, _)| place.advertised).collect();
            discovery = vec!["cluster.discovery=static".to_owned(), format!("cluster.seeds={}", json!(seeds))];
        }
        let own = [
            format!("cluster.secret={CLUSTER_SECRET}"),
            "cluster.poll_interval=1s".to_owned(),
            "drain.delay=500ms".to_owned(),
            "drain.spread=500ms".to_owned(),
        ];
        let balancer = match plan.balancer {
            Some(address) => Some(Balancer::start(address, folder.path()).await),
            None => None,
        };
        let level = std::env::var("TICKWIRE_FAULTS_LOG").ok().map(|level| format!("log.level={level}"));
        let sets = own.into_iter().chain(discovery).chain(level).chain(plan.sets).collect();
        let program = plan.program;
        let front = plan.balancer;
        let mut cluster =
            Self { program, front, nodes: Vec::new(), balancer, sets, expected_errors: Vec::new(), folder };
        let mut sets_of_each = plan.sets_of_each.into_iter();
        for (place, namespace) in plan.places {
            cluster.add_stopped(place, namespace, sets_of_each.next().unwrap_or_default());
        }
        cluster
    }

    /// Starts another node without waiting for it. Returns its index.
    pub fn add(&mut self, place: Place, namespace: Option<String>) -> usize {
        let index = self.add_stopped(place, namespace, Vec::new());
        self.nodes[index].spawn();
        index
    }

    fn add_stopped(&mut self, place: Place, namespace: Option<String>, sets: Vec<String>) -> usize {
        let index = self.nodes.len();
        let name = format!("n{}", index + 1);
        let sets = with_common_sets(self.sets.iter().cloned().chain(sets));
        let mut node = Node::new(&name, place, namespace, sets, self.folder.path());
        node.program.clone_from(&self.program);
        self.nodes.push(node);
        index
    }

    /// Waits until a node is ready, and adds it to the load balancer.
    pub async fn ready(&mut self, index: usize) {
        self.nodes[index].ready().await;
        self.balance(index).await;
    }

    /// Adds a node to the load balancer, if there is one.
    pub async fn balance(&mut self, index: usize) {
        if let Some(balancer) = &mut self.balancer {
            balancer.add(&self.nodes[index]).await;
        }
    }

    /// Drains a node and removes it from the load balancer for good.
    pub async fn retire(&mut self, index: usize) {
        self.nodes[index].drain().await;
        if let Some(balancer) = &mut self.balancer {
            balancer.remove(&self.nodes[index]).await;
        }
    }

    /// Starts a stopped node again and waits until it is ready.
    pub async fn start_again(&mut self, index: usize) {
        self.nodes[index].spawn();
        self.ready(index).await;
    }

    /// Starts all stopped nodes again at the same time, and waits until all nodes agree.
    pub async fn start_all_again(&mut self) {
        self.start_all_again_despite(&[]).await;
    }

    /// The same for a cluster that [cannot settle](Self::agree_despite).
    pub async fn start_all_again_despite(&mut self, pending: &[&str]) {
        self.nodes.iter_mut().filter(|node| !node.runs()).for_each(Node::spawn);
        for index in 0..self.nodes.len() {
            self.ready(index).await;
        }
        self.agree_despite(pending).await;
    }

    /// The URL of a path at the load balancer.
    ///
    /// # Panics
    /// If there is no load balancer.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.front.expect("there is a load balancer"))
    }

    /// The folder with the logs.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The nodes whose process runs.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.runs())
    }

    /// The sum of a counter over all running nodes, for the series whose labels contain `labels`.
    pub async fn sum(&self, metric: &str, labels: &str) -> u64 {
        let mut sum = 0.0;
        for node in self.running() {
            sum += node.metric(metric, labels).await;
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it counts")]
        let sum = sum as u64;
        sum
    }

    /// Waits until the running nodes see exactly each other as members, have settled, and each symbol has one owner.
    pub async fn agree(&self) {
        self.agree_despite(&[]).await;
    }

    /// The same if a test keeps a node or a database away, so that these values stay in `pending` of `/cluster`.
    pub async fn agree_despite(&self, pending: &[&str]) {
        let has_settled = |view: &Value| {
            // Nodes before 0.7.0 do not say what is pending.
            let mut reported = view["pending"].as_array().into_iter().flatten();
            reported.all(|value| pending.iter().any(|expected| value == expected))
        };

        let names: BTreeSet<_> =
            self.running().map(|node| format!("{} at {}", node.name, node.place.advertised)).collect();
        let mut seen = Vec::new();
        let agreed = eventually_or(async || {
            seen.clear();
            for node in self.running() {
                seen.push(node.admin("/cluster").await.unwrap_or_default());
            }
            let have_settled = seen.iter().all(|view| members(view) == names && has_settled(view));
            have_settled && self.owners_are_unique().await
        });
        assert!(agreed.await, "the nodes {names:?} do not agree: {}", json!(seen));
    }

    /// Whether the numbers of owned symbols add up to the number of symbols.
    async fn owners_are_unique(&self) -> bool {
        let (mut owned, mut symbols) = (0, BTreeSet::new());
        for node in self.running() {
            let view = node.admin("/cluster").await.unwrap_or_default();
            let own = view["members"].as_array().into_iter().flatten().find(|member| member["self"] == true);
            let Some(own) = own.and_then(|member| member["symbols_owned"].as_u64()) else { return false };
            let Some(list) = node.get("/v1/quotes?limit=1000").await else { return false };
            owned += own;
            symbols.extend(list["quotes"].as_array().into_iter().flatten().map(|quote| quote["symbol"].to_string()));
        }

        // The list leaves out delayed copies and halted symbols. Only with peers can a surplus mean a second owner.
        let listed = symbols.len() as u64;
        owned == listed || (self.nodes.len() == 1 && owned > listed)
    }

    /// Waits until all running nodes return the same quote for each of these symbols. Returns the bids.
    pub async fn same_values(&self, symbols: &[String]) -> Vec<u64> {
        let mut bids = Vec::new();
        for symbol in symbols {
            let mut answers = Vec::new();
            let agreed = eventually_or(async || {
                answers.clear();
                for node in self.running() {
                    let quote = node.get(&format!("/v1/quotes/{symbol}")).await.unwrap_or_default();
                    answers.push(json!([quote["epoch"], quote["seq"], quote["bid"], quote["status"]]));
                }
                answers.iter().all(|answer| *answer == answers[0] && !answer[0].is_null())
            });
            assert!(agreed.await, "the nodes answer {symbol} differently: {}", json!(answers));
            bids.push(answers[0][2].as_str().and_then(|bid| bid.parse().ok()).unwrap_or_default());
        }
        bids
    }

    /// Allows log lines of the level ERROR that contain this text.
    pub fn expect_error(&mut self, part: &str) {
        self.expected_errors.push(part.to_owned());
    }

    /// Fails if a node has logged an error that the test does not expect.
    ///
    /// # Panics
    /// If there is one.
    pub fn assert_no_errors(&self) {
        for node in &self.nodes {
            let is_expected = |line: &String| self.expected_errors.iter().any(|part| line.contains(part));
            let errors: Vec<_> = node.errors().into_iter().filter(|line| !is_expected(line)).collect();
            assert!(errors.is_empty(), "{} logged errors:\n{}", node.name, errors.join("\n"));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                println!("--- {} {:?}\n{}", node.name, node.place, node.log_tail());
            }
        }
    }
}

/// The ready members with a link in a node's view, including the node itself.
fn members(view: &Value) -> BTreeSet<String> {
    let text = |member: &Value| {
        let is_whole = member["state"] == "ready" && (member["self"] == true || !member["link"].is_null());
        match (member["node"].as_str(), member["address"].as_str()) {
            (Some(name), Some(address)) if is_whole => format!("{name} at {address}"),
            // An incomplete member must not equal any expected one.
            _ => member.to_string(),
        }
    };
    view["members"].as_array().into_iter().flatten().map(text).collect()
}
