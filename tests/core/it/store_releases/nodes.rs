//! What an embedded store knows about the other nodes of its cluster, and the history that it has inherited from them.

use reqwest::Method;
use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Node, Place},
    eventually,
};

use super::{
    imports,
    market::{self, read_symbol},
    seen,
    store::{Store, StoreKind, wait_until_saved},
};

const FORMER_NODE: &str = "former";
const LOST_NODE: &str = "lost";

/// Only the retired node had the bars of this symbol.
const INHERITED: &str = "SILVER";

/// Lets a second node join and leave.
pub(super) async fn write(cluster: &Cluster) {
    Peer::new(cluster, FORMER_NODE).await.join().await.leave().await;
}

/// Retired and forgotten nodes do not count as absent.
pub(super) async fn expect(node: &Node) {
    let status = node.admin("/store").await.unwrap();
    seen::assert_same(&status["absent_nodes"], &json!([{"node": FORMER_NODE}]));
}

/// One node retires, one is forgotten, and one loses its data. Returns the bars that the retired node had.
pub(super) async fn write_departures(cluster: &Cluster) -> Value {
    let mut retired = Peer::new(cluster, "retired").await;
    let inherited = retired.write_history_alone().await;
    retired.join().await.retire().await;

    Peer::new(cluster, "forgotten").await.join().await.leave().await;
    operate(&cluster.nodes[0], Method::DELETE, "/store/nodes/forgotten").await;

    Peer::new(cluster, LOST_NODE).await.join().await.leave().await;
    // The node returns with an empty store. Retiring it does not clear that loss.
    Peer::new(cluster, LOST_NODE).await.join().await.retire().await;
    inherited
}

pub(super) async fn expect_departures(node: &Node, inherited: &Value) {
    seen::eventually_same(async || read_symbol(node, INHERITED).await, inherited).await;
    assert_eq!(node.admin("/store").await.unwrap()["lost_folders"], json!([LOST_NODE]));
    let bars = node.get(&format!("/v1/bars/{INHERITED}?interval=1d")).await.unwrap();
    assert_eq!(bars["missing"], json!([FORMER_NODE, LOST_NODE]));
}

/// A second node of the release, with its own embedded store.
struct Peer<'a> {
    cluster: &'a Cluster,
    node: Node,
    _store: Store,
}

impl<'a> Peer<'a> {
    async fn new(cluster: &'a Cluster, name: &str) -> Self {
        let store = Store::empty(StoreKind::Embedded).await;
        let settings = settings_of(cluster, &["auth.", "drain."]).into_iter().chain(store.settings()).collect();
        let mut node = Node::new(name, Place::free(), None, settings, cluster.folder());
        node.program.clone_from(&cluster.nodes[0].program);
        Self { cluster, node, _store: store }
    }

    /// Runs outside of the cluster, so that no other store gets a copy.
    async fn write_history_alone(&mut self) -> Value {
        self.node.spawn();
        self.node.ready().await;
        imports::import_days(&self.node, INHERITED).await;
        market::publish(&self.node, &[market::quote(INHERITED, 7)]).await;
        let history = eventually("the quote has its bar", async || {
            Some(read_symbol(&self.node, INHERITED).await).filter(|seen| seen["bars"]["1s"][0].is_object())
        })
        .await;
        seen::assert_same(&history["bars"]["1d"], &json!([{"close": "11.5"}, {"close": "21.5"}, {"close": "7.50"}]));
        self.node.drain().await;
        history
    }

    async fn join(mut self) -> Self {
        self.node.sets.extend(settings_of(self.cluster, &["cluster."]));
        self.node.spawn();
        self.node.ready().await;
        wait_until_saved(&self.cluster.nodes[0], &format!("node/{}", self.node.name)).await;
        self
    }

    async fn retire(self) {
        operate(&self.node, Method::POST, "/retire").await;
        let progress = async || self.node.admin("/retire").await.unwrap_or_default();
        seen::eventually_same(progress, &json!({"state": "retired"})).await;
        self.leave().await;
    }

    async fn leave(mut self) {
        self.node.drain().await;
        self.cluster.agree().await;
    }
}

fn settings_of(cluster: &Cluster, prefixes: &[&str]) -> Vec<String> {
    let all = cluster.nodes[0].sets.iter();
    all.filter(|set| prefixes.iter().any(|prefix| set.starts_with(prefix))).cloned().collect()
}

/// Repeats the request, because a node refuses it until it has noticed the last change of the cluster.
async fn operate(node: &Node, method: Method, path: &str) {
    eventually(&format!("{} accepts {method} {path}", node.name), async || {
        let request = reqwest::Client::new().request(method.clone(), node.admin_url(path)).bearer_auth(PUBLISH_KEY);
        request.send().await.unwrap().status().is_success().then_some(())
    })
    .await;
}
