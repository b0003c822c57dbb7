//! `make cluster`: three nodes on this machine.
//!
//! The first argument is the feed, in the syntax of the configuration. With `haproxy` as the second, that stands in front of them.
//! The variable `FIRST_PORT` moves all ports.
#![allow(clippy::unwrap_used, reason = "a tool for a terminal")]

use std::{convert::Infallible, io::Write as _, process::ExitCode, time::Duration};

use futures_util::future::select_all;
use tickwire_tests::{
    PUBLISH_KEY, Signal,
    cluster::{Cluster, Node, Place, Plan, free_port},
    eventually_or,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

/// The port that `make run` uses for the web page.
const PORT: u16 = 4000;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// If a start takes longer, its reason is shown.
const USUAL_START: Duration = Duration::from_secs(2);

/// Long enough to see on the page that the other nodes take over.
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// Prints a line. Unlike `println!`, it does not panic if the terminal is closed.
macro_rules! say {
    ($($argument:tt)*) => {{
        let _ = writeln!(std::io::stdout(), $($argument)*);
    }};
}

/// Uses the same ports in each run, unless they are taken. Without a load balancer, the first node has the ports of `make run`.
fn plan(feed: &str, first_port: u16, is_balanced: bool) -> Plan {
    let mut plan = Plan::new(0).with(&["auth.publish=open", "log.level=info"]);
    // The nodes choose one of them for such a feed.
    let nodes_with_feed = if feed.contains("kind=\"websocket\"") { 3 } else { 1 };
    plan.sets_of_each.extend(vec![vec![format!("feed=[{feed}]")]; nodes_with_feed]);
    for node in 0..3 {
        let port = first_port + (node + u16::from(is_balanced)) * 10;
        let ports = [port, port + 1, port + 40, port + 100];
        let mut place = Place::local(ports);
        if !place.is_free() {
            place = Place::free();
            say!("One of the ports {ports:?} is in use, so n{} listens on {}.", node + 1, place.http);
        }
        plan.places.push((place, None));
    }
    if is_balanced {
        let port =
            if std::net::TcpListener::bind(("127.0.0.1", first_port)).is_ok() { first_port } else { free_port() };
        if port != first_port {
            say!("Port {first_port} is in use, so HAProxy listens on {port}.");
        }
        plan.balancer = Some(([127, 0, 0, 1], port).into());
    }
    plan
}

fn show(cluster: &Cluster) {
    let first = &cluster.nodes[0];
    let url = if cluster.front.is_some() { cluster.url("") } else { first.url("") };
    say!("\nOpen {url}/ for the page. Each node serves all symbols.\n");
    say!("node  process  public port              admin page, which asks for the key below");
    for node in &cluster.nodes {
        let process = node.id().unwrap_or_default();
        say!("{:<5} {process:<8} {:<24} {}", node.name, node.url("/"), node.admin_url("/"));
    }
    say!("\nFor the command line:");
    say!("  export TICKWIRE_URL={url} TICKWIRE_ADMIN_URL={}", first.admin_url(""));
    say!("  export TICKWIRE_KEY={PUBLISH_KEY}");
    say!("  {} cluster status", cluster.program.display());
    say!("\nLogs are in {}. If you kill a node, it is restarted after some seconds.", cluster.folder().display());
    say!("Ctrl-C drains the nodes one after another. A second one kills them.");
}

/// Waits without a time limit, because a large recording takes long to open.
async fn wait_until_ready(node: &mut Node) -> Result<(), String> {
    let (started, mut reported) = (Instant::now(), String::new());
    loop {
        if let Some(status) = node.has_ended() {
            return Err(format!("{} exited with {status}\n{}", node.name, node.errors().join("\n")));
        }
        let Err(reason) = node.readiness().await else { return Ok(()) };
        if started.elapsed() > USUAL_START && reason != reported {
            say!("{} is not ready: {reason}", node.name);
            reported = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Starts the nodes, and supervises them. Ends only if a node exits during the start.
async fn run(cluster: &mut Cluster) -> Result<Infallible, String> {
    for node in &mut cluster.nodes {
        // The node then removes the key that `make run` has left for its port. The command line would send that key.
        node.runtime_folder = None;
        node.spawn();
    }
    for index in 0..cluster.nodes.len() {
        wait_until_ready(&mut cluster.nodes[index]).await?;
        cluster.balance(index).await;
    }
    show(cluster);
    let mut reported = vec![Ok(()); cluster.nodes.len()];
    loop {
        sleep(POLL_INTERVAL).await;
        for (node, reported) in cluster.nodes.iter_mut().zip(&mut reported) {
            supervise(node, reported).await;
        }
    }
}

/// Restarts a node that has exited, and reports when its readiness changes.
async fn supervise(node: &mut Node, reported: &mut Result<(), String>) {
    if let Some(status) = node.has_ended() {
        say!("{} exited with {status}", node.name);
        sleep(RESTART_DELAY).await;
        node.spawn();
    }
    let readiness = node.readiness().await;
    match &readiness {
        same if same == reported => {}
        Ok(()) => say!("{} is ready again", node.name),
        Err(reason) => say!("{} is not ready: {reason}", node.name),
    }
    *reported = readiness;
}

async fn drain(cluster: &mut Cluster) {
    for node in cluster.nodes.iter_mut().filter(|node| node.runs()) {
        say!("draining {}", node.name);
        node.signal(Signal::TERM);
        if !eventually_or(async || node.has_ended().is_some()).await {
            say!("{} does not end, and is killed", node.name);
            node.kill().await;
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    // Before any node starts. The nodes have their own process groups, so the terminal's signals do not reach them.
    let mut signals =
        [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(|kind| signal(kind).unwrap());
    let mut next_signal = async || {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    };
    let feed = std::env::args().nth(1).unwrap_or_else(|| "{kind=\"simulated\"}".to_owned());
    let is_balanced = std::env::args().nth(2).is_some_and(|balancer| balancer == "haproxy");
    let Ok(first_port @ 1..=65_000) = std::env::var("FIRST_PORT").map_or(Ok(PORT), |port| port.parse()) else {
        say!("FIRST_PORT must be a number from 1 to 65000");
        return ExitCode::FAILURE;
    };
    // Dropping the cluster kills the nodes that still run.
    let mut cluster = Cluster::stopped(plan(&feed, first_port, is_balanced)).await;
    tokio::select! {
        Err(failure) = run(&mut cluster) => {
            say!("{failure}");
            return ExitCode::FAILURE;
        }
        () = next_signal() => {}
    }
    tokio::select! {
        () = drain(&mut cluster) => {}
        () = next_signal() => {}
    }
    ExitCode::SUCCESS
}
