//! `make cluster`: three nodes on this machine.
//!
//! The first argument is the feed of the first node, in the syntax of the configuration. With `haproxy` as the second, that stands in front of them.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a tool for a terminal")]

use std::time::Duration;

use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Place, Plan, free_port},
};
use tokio::signal::unix::{SignalKind, signal};

/// The port that `make run` uses for the web page.
const PORT: u16 = 4000;

/// Uses the same ports in each run, unless they are taken. Without a load balancer, the first node has the ports of `make run`.
fn plan(feed: &str, is_balanced: bool) -> Plan {
    let mut plan = Plan::new(0).with(&["auth.publish=open", "log.level=info"]);
    plan.sets_of_each.push(vec![format!("feed=[{feed}]")]);
    for node in 0..3 {
        let port = PORT + (node + u16::from(is_balanced)) * 10;
        let place = Place::local([port, port + 1, port + 40, port + 100]);
        plan.places.push((if place.is_free() { place } else { Place::free() }, None));
    }
    if is_balanced {
        let port = if std::net::TcpListener::bind(("127.0.0.1", PORT)).is_ok() { PORT } else { free_port() };
        plan.balancer = Some(([127, 0, 0, 1], port).into());
    }
    plan
}

fn show(cluster: &Cluster) {
    let first = &cluster.nodes[0];
    let url = if cluster.front.is_some() { cluster.url("") } else { first.url("") };
    println!("\nOpen {url}/ for the page. Each node serves all symbols.\n");
    println!("node  process  public port              cluster status");
    for node in &cluster.nodes {
        let process = node.id().unwrap_or_default();
        println!("{:<5} {process:<8} {:<24} {}", node.name, node.url("/"), node.admin_url("/cluster"));
    }
    println!("\nFor the command line:");
    println!("  export TICKWIRE_URL={url} TICKWIRE_ADMIN_URL={}", first.admin_url(""));
    println!("  export TICKWIRE_KEY={PUBLISH_KEY}");
    println!("  {} cluster status", cluster.program.display());
    println!("\nLogs are in {}. If you kill a node, it is restarted after some seconds.", cluster.folder().display());
    println!("Ctrl-C drains the nodes one after another.");
}

#[tokio::main]
async fn main() {
    let feed = std::env::args().nth(1).unwrap_or_else(|| "{kind=\"simulated\"}".to_owned());
    let is_balanced = std::env::args().nth(2).is_some_and(|balancer| balancer == "haproxy");
    let mut cluster = Cluster::start(plan(&feed, is_balanced)).await;
    show(&cluster);
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let mut look = tokio::time::interval(Duration::from_millis(200));
    loop {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => break,
            _ = terminate.recv() => break,
            _ = look.tick() => {}
        }
        for index in 0..cluster.nodes.len() {
            let Some(status) = cluster.nodes[index].has_ended() else { continue };
            println!("{} exited with {status}", cluster.nodes[index].name);
            tokio::time::sleep(Duration::from_secs(3)).await;
            cluster.start_again(index).await;
            println!("{} is ready again", cluster.nodes[index].name);
        }
    }
    for node in cluster.nodes.iter_mut().filter(|node| node.runs()) {
        println!("draining {}", node.name);
        node.drain().await;
    }
}
