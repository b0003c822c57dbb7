//! What a node reports if gossip hears its peer, but no link reaches it.

use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Plan},
    command, eventually,
    network::Network,
};

use crate::partition::plan;

#[test]
#[ignore = "needs root"]
fn node_without_a_link_is_not_ready_and_names_the_cause() {
    Network::run("node_without_a_link_is_not_ready_and_names_the_cause", 2, async |network| {
        let plan = Plan { balancer: None, ..plan(&network, 2) };
        let mut cluster = Cluster::start(plan.with(&["cluster.expect=2", "cluster.require=true"])).await;
        let node = &cluster.nodes[0];
        let has_gossip = async || (node.admin("/cluster").await?["members"][1]["gossip"] == true).then_some(());
        eventually("gossip hears the peer", has_gossip).await;
        network.cut_link(0, 1);
        let failure = format!("no link to {}", cluster.nodes[1].place.mesh);
        eventually("the node is not ready and says why", async || {
            let answer = reqwest::get(node.admin_url("/readyz")).await.ok()?;
            let is_unready = answer.status() == 503;
            (is_unready && answer.text().await.ok()?.contains(&failure)).then_some(())
        })
        .await;
        for words in [&["cluster", "status"][..], &["check", "--expect", "2", "--within", "5s"]] {
            let mut program = command(binary());
            let output =
                program.args(words).args(["--admin", &node.admin_url(""), "--key", PUBLISH_KEY]).output().await;
            let text = String::from_utf8(output.unwrap().stderr).unwrap();
            assert!(text.contains(&failure) && text.contains("firewall"), "{words:?}: {text}");
        }
        network.heal();
        cluster.ready(0).await;
    });
}
