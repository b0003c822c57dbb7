//! Many nodes that start at once.

use std::time::{Duration, Instant};

use serde_json::json;
use tickwire_tests::cluster::{Node, Place};

use crate::scene::optimised_binary;

const NODES: usize = 50;

/// Two busy cores need less than this for fifty processes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The sum of a metric over all nodes.
async fn sum(nodes: &[Node], metric: &str) -> f64 {
    let mut sum = 0.0;
    for node in nodes {
        sum += node.metric(metric, "").await;
    }
    sum
}

/// All processes share the machine, so each of them gets little time while it makes its links. Links that already work must survive that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn fifty_nodes_that_start_at_once_break_no_link() {
    tickwire_trust::install_crypto_provider();
    let folder = tempfile::tempdir().unwrap();
    let places: Vec<_> = std::iter::repeat_with(Place::free).take(NODES).collect();
    let seeds: Vec<_> = places.iter().map(|place| place.mesh).collect();
    let sets = ["cluster.discovery=static".to_owned(), format!("cluster.seeds={}", json!(seeds))];
    let node = |(index, place)| Node::new(&format!("n{index}"), place, None, sets.to_vec(), folder.path());
    let mut nodes: Vec<_> = places.into_iter().enumerate().map(node).collect();
    let began = Instant::now();
    for node in &mut nodes {
        node.program = optimised_binary();
        node.spawn();
    }
    // One node after the other, because requests to all nodes would keep them from making their links.
    for node in &nodes {
        while node.metric("tickwire_mesh_link_up", "").await < (NODES - 1) as f64 {
            assert!(began.elapsed() < TIMEOUT, "{} has no link to some nodes", node.name);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    let linked = began.elapsed();
    // Links that are about to break for lack of heartbeats need some seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let [breaks, refused] =
        [sum(&nodes, "tickwire_mesh_breaks_total").await, sum(&nodes, "tickwire_mesh_refused_total").await];
    println!("{NODES} nodes are linked after {linked:.1?}; {breaks} links broke, {refused} handshakes failed");
    assert!(breaks == 0.0, "{breaks} links broke while {NODES} nodes started");
}
