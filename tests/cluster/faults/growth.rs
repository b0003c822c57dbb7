//! A cluster that grows moves some of its clients to the new node.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tickwire_tests::{
    cluster::{Place, Plan},
    eventually,
    load::Seen,
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use crate::scene::Scene;

const CLIENTS: usize = 60;

/// A load balancer that takes the nodes in turn, so most clients that move come back to an old node. Each client has its own port, which tells
/// the clients apart.
#[derive(Default)]
struct RoundRobin {
    nodes: Vec<SocketAddr>,
    /// The client of each connection so far.
    connections: Vec<usize>,
}

impl RoundRobin {
    fn choose(&mut self, client: usize) -> SocketAddr {
        self.connections.push(client);
        self.nodes[self.connections.len() % self.nodes.len()]
    }
}

async fn pass_on(client: usize, port: TcpListener, balancer: Arc<Mutex<RoundRobin>>) {
    loop {
        let (mut front, _) = port.accept().await.unwrap();
        let node = balancer.lock().unwrap().choose(client);
        let mut back = TcpStream::connect(node).await.unwrap();
        front.set_nodelay(true).unwrap();
        back.set_nodelay(true).unwrap();
        // Either side may reset the connection.
        let _ = tokio::io::copy_bidirectional(&mut front, &mut back).await;
    }
}

/// The maximum age is short, so it would move each client many times if the balance did not replace it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_node_gets_its_share_and_no_client_moves_twice_or_misses_an_update() {
    let sets = [
        "balance.delay=3s",
        "balance.interval=200ms",
        "balance.step=0.1",
        "balance.tolerance=1",
        "limits.max_connection_age=2s",
    ];
    let mut scene = Scene::start_with("growth", Plan::new(3).with(&sets), 2).await;
    scene.publish_at(&[0]);
    let nodes = scene.cluster.running().map(|node| node.place.http).collect();
    let balancer = Arc::new(Mutex::new(RoundRobin { nodes, connections: Vec::new() }));
    let mut ports = JoinSet::new();
    for client in 0..CLIENTS {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", port.local_addr().unwrap());
        ports.spawn(pass_on(client, port, Arc::clone(&balancer)));
        scene.watch(format!("client {client}"), url).await;
    }
    scene.wait_for_updates().await;

    let place = Place::free();
    // No client reconnects before the new node is ready.
    balancer.lock().unwrap().nodes.push(place.http);
    let new = scene.cluster.add(place, None);
    scene.cluster.ready(new).await;
    eventually("no node has more than 110 % of the average", async || {
        let mut sockets = Vec::new();
        for node in scene.cluster.running() {
            sockets.push(node.metric("tickwire_connections", "").await);
        }
        let total: f64 = sockets.iter().sum();
        (total == CLIENTS as f64 && sockets.iter().all(|own| *own <= total / 4.0 * 1.1)).then_some(())
    })
    .await;
    scene.wait_for_new_values().await;

    let connections = eventually("the metric counts each move", async || {
        let closed = scene.cluster.sum("tickwire_balance_closed_total", "").await;
        let connections = balancer.lock().unwrap().connections.clone();
        (connections.len() as u64 == CLIENTS as u64 + closed).then_some(connections)
    })
    .await;
    println!("growth: {} of {CLIENTS} clients have moved", connections.len() - CLIENTS);
    for client in 0..CLIENTS {
        let moves = connections.iter().filter(|of| **of == client).count() - 1;
        assert!(moves <= 1, "client {client} has moved {moves} times");
    }
    scene.conclude_with(Seen::assert_whole).await;
}
