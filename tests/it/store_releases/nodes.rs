//! The names of the nodes that were in the cluster. Only folders have them.

use tickwire_tests::{
    cluster::{Cluster, Node, Place},
    eventually,
};

use super::store::{Store, StoreKind};

const FORMER_NODE: &str = "former";

/// Lets a second node join and leave.
pub(super) async fn write(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    let store = Store::empty(StoreKind::Embedded).await;
    let common = node.sets.iter().filter(|set| set.starts_with("cluster.") || set.starts_with("drain."));
    let settings = common.cloned().chain(store.settings()).collect();
    let mut former = Node::new(FORMER_NODE, Place::free(), None, settings, cluster.folder());
    former.program.clone_from(&node.program);
    former.spawn();
    former.ready().await;
    eventually("the store has the second node", async || {
        let export = reqwest::get(node.admin_url("/store/export")).await.unwrap().text().await.unwrap();
        export.contains(&format!("node/{FORMER_NODE}")).then_some(())
    })
    .await;
    former.drain().await;
    cluster.agree().await;
}

pub(super) async fn expect(node: &Node) {
    let status = node.admin("/store").await.unwrap();
    assert_eq!(status["absent_nodes"][0]["node"], FORMER_NODE, "{status}");
}
