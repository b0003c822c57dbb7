//! Slow peers, invalid traffic on the ports between nodes, and more quotes than a cluster can handle.

use std::{net::SocketAddr, time::Duration};

use tickwire_tests::{
    cluster::{Place, Plan, free_port},
    load::Pace,
    relay::{Recorded, Relay},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
};

use crate::scene::Scene;

/// Sends the next batch as soon as the last one is acknowledged.
const FLOOD: Pace = Pace { every: Duration::from_millis(1), batch: 100 };

/// Starts three nodes, with a relay in front of the last one. That node may open both of its links first, past the relay; then they start again.
async fn start_with_relay(name: &'static str) -> (Scene, Relay) {
    for _ in 0..20 {
        let mut plan = Plan::new(3);
        let Place { mesh, advertised, .. } = &mut plan.places[2].0;
        *advertised = SocketAddr::new(mesh.ip(), free_port());
        let relay = Relay::start(*advertised, *mesh).await;
        // With this one seed, the last node has nobody to dial at first.
        plan.discovery = vec!["cluster.discovery=static".to_owned(), format!(r#"cluster.seeds=["{advertised}"]"#)];
        let scene = Scene::start(name, plan).await;
        if relay.is_connected() {
            return (scene, relay);
        }
    }
    panic!("expected a link through the relay");
}

/// The slow node gets fewer updates, and `n` counts the merged ones. The other nodes are not affected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn slow_peer_does_not_affect_other_nodes() {
    let (mut scene, relay) = start_with_relay("a slow peer").await;
    scene.publish_at(&[0]);
    for node in 0..3 {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    relay.slow_down(Duration::from_millis(100));
    scene.publish_at_pace(&[1], Pace { every: Duration::from_millis(100), batch: 20 });
    tokio::time::sleep(Duration::from_secs(10)).await;
    scene.report_gaps("n3 reads only 40 KB/s");
    relay.slow_down(Duration::ZERO);
    scene.wait_for_new_values().await;
    scene.report_gaps("n3 reads at full speed");
    scene.conclude().await;
}

/// Overloaded nodes refuse quotes that they cannot accept, and lose none that they have accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn overloaded_nodes_refuse_quotes_and_lose_none() {
    let mut scene = Scene::start("full queues", Plan::new(3)).await;
    for node in 0..3 {
        scene.publish_at_pace(&[node], FLOOD);
    }
    for node in 0..3 {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    scene.report_gaps("three publishers at full speed");
    scene.conclude().await;
}

/// Sends random bytes and recorded traffic between the nodes, complete, truncated and modified.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn invalid_and_replayed_traffic_on_mesh_ports_is_ignored() {
    let (mut scene, relay) = start_with_relay("garbage and replays").await;
    scene.publish_at(&[0]);
    for node in 0..3 {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let recorded = relay.recorded();
    assert!(
        recorded.connections.iter().any(|connection| connection.len() > 1_000),
        "expected a link through the relay"
    );
    assert!(!recorded.datagrams.is_empty(), "expected gossip through the relay");
    println!("replaying {} connections and {} datagrams", recorded.connections.len(), recorded.datagrams.len());
    for node in &scene.cluster.nodes {
        send_invalid_traffic(node.place.mesh, &recorded).await;
    }
    scene.wait_for_new_values().await;
    scene.report_gaps("invalid traffic on every mesh port");
    for node in &scene.cluster.nodes {
        let links = node.admin("/cluster").await.unwrap();
        for member in links["members"].as_array().unwrap().iter().filter(|member| member["self"] == false) {
            assert!(member["link"]["up_s"].as_f64().unwrap() > 1.0, "a link was reopened: {links}");
        }
    }
    scene.conclude().await;
}

async fn send_invalid_traffic(mesh: SocketAddr, recorded: &Recorded) {
    let mut random = fastrand::Rng::with_seed(7);
    let mut noise = |length: usize| std::iter::repeat_with(|| random.u8(..)).take(length).collect::<Vec<_>>();
    let mut connections = recorded.connections.clone();
    let mut datagrams = recorded.datagrams.clone();
    for connection in &recorded.connections {
        connections.push(connection[..connection.len() / 2].to_vec());
        let mut modified = connection.clone();
        // The first 24 bytes are the preface of HTTP/2. Changing it would only test the protocol detection.
        modified.iter_mut().skip(24).step_by(97).for_each(|byte| *byte ^= 1);
        connections.push(modified);
    }
    for datagram in &recorded.datagrams {
        let mut modified = datagram.clone();
        modified.iter_mut().skip(datagram.len() / 2).take(1).for_each(|byte| *byte ^= 1);
        datagrams.push(modified);
    }
    for length in [0, 1, 100, 1_400, 9_000, 60_000] {
        connections.push(noise(length));
        datagrams.push(noise(length));
    }
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for datagram in datagrams {
        socket.send_to(&datagram, mesh).await.unwrap();
    }
    for connection in connections {
        let mut stream = TcpStream::connect(mesh).await.unwrap();
        // The node may close the connection at any time.
        let _ = stream.write_all(&connection).await;
        let mut answer = [0; 1024];
        let _ = tokio::time::timeout(Duration::from_millis(20), stream.read(&mut answer)).await;
    }
}
