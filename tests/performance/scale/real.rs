//! Measures real clusters on this machine.

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    sync::{
        atomic::{AtomicU16, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tickwire_bench::{Load, Rate, Target, Via, mesh};
use tickwire_client::{Client, Options};
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Place, Plan},
    network::Network,
};

/// The waiting time before a measurement.
const SETTLE: Duration = Duration::from_secs(1);

/// The duration of a measurement.
const MEASURED: Duration = Duration::from_secs(2);

/// The time until the load generator has connected its sockets and publishers.
const BEFORE: Duration = Duration::from_millis(2_000);

/// The use of resources by an idle cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Rates {
    /// CPU time of a node in microseconds per second.
    pub(crate) cpu_us: f64,
    /// Bytes per second that a node sends on its links, without TCP and IP headers.
    pub(crate) mesh_bytes: f64,
    /// Bytes of encrypted gossip per second that a node sends.
    pub(crate) gossip_bytes: f64,
}

/// The results of a load that is published at the owner and followed at all nodes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Loaded {
    /// Updates per second.
    pub(crate) updates: u64,
    /// The number of symbols.
    pub(crate) symbols: usize,
    /// CPU time of the owner per update, in microseconds.
    pub(crate) owner_us: f64,
    /// CPU time of another node per update.
    pub(crate) other_us: f64,
    /// CPU time of the load generator per update.
    pub(crate) load_us: f64,
    /// Bytes per second that a node sends on its links.
    pub(crate) mesh_bytes: f64,
    /// Median delivery time at the owner, in microseconds.
    pub(crate) owner_p50_us: f64,
    /// Median delivery time at the other nodes.
    pub(crate) other_p50_us: f64,
    /// The 99th percentile of the delivery time at the other nodes.
    pub(crate) other_p99_us: f64,
}

/// All counters at one time.
struct Sample {
    at: Instant,
    nodes: Vec<f64>,
    own: f64,
    mesh_bytes: f64,
    gossip_bytes: f64,
}

impl Sample {
    /// At the start of a measurement. The metrics are read before the CPU time, because reading them costs the nodes CPU time.
    async fn before(cluster: &Cluster) -> Self {
        let gossip_bytes = gossip_bytes(cluster).await;
        let mesh_bytes = mesh_bytes(cluster);
        Self { mesh_bytes, gossip_bytes, ..Self::of_cores(cluster) }
    }

    /// At the end of a measurement, the CPU time is read first.
    async fn after(cluster: &Cluster) -> Self {
        let sample = Self::of_cores(cluster);
        let mesh_bytes = mesh_bytes(cluster);
        Self { mesh_bytes, gossip_bytes: gossip_bytes(cluster).await, ..sample }
    }

    fn of_cores(cluster: &Cluster) -> Self {
        Self {
            at: Instant::now(),
            nodes: cluster.running().map(|node| cpu_us(node.id().unwrap())).collect(),
            own: cpu_us(std::process::id()),
            mesh_bytes: 0.0,
            gossip_bytes: 0.0,
        }
    }
}

async fn gossip_bytes(cluster: &Cluster) -> f64 {
    cluster.sum("tickwire_gossip_sent_bytes_total", "").await as f64
}

/// Groups of free ports. Choosing random ports would sooner or later give two processes the same one.
fn free_places() -> impl Iterator<Item = Place> {
    static NEXT: AtomicU16 = AtomicU16::new(10_000);
    let next = || NEXT.fetch_add(4, Ordering::Relaxed);
    std::iter::repeat_with(next).map(|port| Place::local([0, 1, 2, 3].map(|more| port + more))).filter(Place::is_free)
}

/// Starts a cluster on loopback without a load balancer.
pub(crate) async fn start(nodes: usize) -> Cluster {
    let places = free_places().map(|place| (place, None)).take(nodes).collect();
    let cluster = Cluster::start(Plan { places, balancer: None, ..Plan::new(0) }).await;
    tokio::time::sleep(SETTLE).await;
    cluster
}

/// Measures an idle cluster.
pub(crate) async fn idle(cluster: &Cluster) -> Rates {
    let before = Sample::before(cluster).await;
    tokio::time::sleep(MEASURED).await;
    let after = Sample::after(cluster).await;
    let (seconds, nodes) = (after.at.duration_since(before.at).as_secs_f64(), before.nodes.len() as f64);
    let of = |sample: &Sample| sample.nodes.iter().sum::<f64>();
    Rates {
        cpu_us: (of(&after) - of(&before)) / nodes / seconds,
        mesh_bytes: (after.mesh_bytes - before.mesh_bytes) / nodes / seconds,
        gossip_bytes: (after.gossip_bytes - before.gossip_bytes) / nodes / seconds,
    }
}

/// Measures a cluster under load. The values of the idle cluster are subtracted.
pub(crate) async fn loaded(cluster: &Cluster, idle: &Rates, updates: u64, symbols: usize) -> Loaded {
    let load = Load {
        scenario: "mesh",
        sockets: 1,
        symbols,
        topics_per_socket: symbols,
        rate: Rate::PerSecond(updates),
        payload: 200,
        publishers: 1,
        batch: 256,
        readers: 1,
        storms: 0,
        slow: None,
        warm_up: Duration::from_millis(500),
        duration: MEASURED + Duration::from_millis(500),
        cpu: None,
    };
    let target = |node: &tickwire_tests::cluster::Node| {
        let socket = Options::new(&node.url("/socket").replacen("http", "ws", 1)).unwrap();
        let grpc = format!("http://{}", node.place.grpc);
        Target::tickwire(socket, grpc, Some(PUBLISH_KEY.to_owned()), Via::Grpc).unwrap().admin(node.admin_url(""))
    };
    let targets: Vec<_> = cluster.running().map(target).collect();
    let watch = async {
        tokio::time::sleep(BEFORE).await;
        let before = Sample::before(cluster).await;
        tokio::time::sleep(MEASURED).await;
        (before, Sample::after(cluster).await)
    };
    let (report, (before, after)) = tokio::join!(mesh(&targets[0], &targets[1..], &load, true), watch);
    let report = report.unwrap();
    let (there, here) = (report.delivered.unwrap(), report.mesh.unwrap().here);
    let seconds = after.at.duration_since(before.at).as_secs_f64();
    let count = seconds * updates as f64;
    let node = |node: usize| (after.nodes[node] - before.nodes[node] - idle.cpu_us * seconds) / count;
    let others = after.nodes.len() - 1;
    Loaded {
        updates,
        symbols,
        owner_us: node(0),
        other_us: (1..=others).map(node).sum::<f64>() / others as f64,
        load_us: (after.own - before.own) / count,
        mesh_bytes: (after.mesh_bytes - before.mesh_bytes) / after.nodes.len() as f64 / seconds,
        owner_p50_us: here.latency.p50_us as f64,
        other_p50_us: there.latency.p50_us as f64,
        other_p99_us: there.latency.p99_us as f64,
    }
}

/// The cost of changes of interest: a client of the first node joins and leaves rooms without other members, and every node is told about each
/// change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Churn {
    /// The changes per second that were reached.
    pub(crate) changes: f64,
    /// CPU time of each other node per change, in microseconds.
    pub(crate) other_us: f64,
    /// Bytes on the link to each other node per change.
    pub(crate) bytes: f64,
}

pub(crate) async fn churn(cluster: &Cluster, idle: &Rates) -> Churn {
    let url = cluster.nodes[0].url("/socket").replacen("http", "ws", 1);
    let client = Client::connect(Options::new(&url).unwrap()).await.unwrap();
    let before = Sample::before(cluster).await;
    let mut ticks = tokio::time::interval(Duration::from_millis(4));
    let mut joins = 0;
    while before.at.elapsed() < MEASURED {
        ticks.tick().await;
        let (_, channel) = client.join(&format!("room:churn-{joins}"), json!({})).await.unwrap();
        channel.leave();
        joins += 1;
    }
    let after = Sample::after(cluster).await;
    client.close().await;
    let (seconds, changes) = (after.at.duration_since(before.at).as_secs_f64(), f64::from(2 * joins));
    let others = before.nodes.len() - 1;
    let spent: f64 = (1..=others).map(|node| after.nodes[node] - before.nodes[node]).sum();
    let bytes = after.mesh_bytes - before.mesh_bytes - idle.mesh_bytes * seconds * before.nodes.len() as f64;
    Churn {
        changes: changes / seconds,
        other_us: (spent / others as f64 - idle.cpu_us * seconds) / changes,
        bytes: bytes / others as f64 / changes,
    }
}

/// The times until a cluster has noticed a new node and a killed one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Change {
    /// The time from the start of the node until it is ready and linked with all others.
    pub(crate) joined_ms: f64,
    /// The time from the end of the node until all others consider it dead.
    pub(crate) removed_ms: f64,
}

pub(crate) async fn change(cluster: &mut Cluster) -> Change {
    let began = seconds_of_day();
    let place = cluster.add(free_places().next().expect("free ports are left"), None);
    tokio::time::sleep(SETTLE).await;
    cluster.agree().await;
    let joined_ms = (last_log_time(cluster, began, &["linked", "ready"]) - began) * 1e3;
    let ended = seconds_of_day();
    cluster.nodes[place].kill().await;
    tokio::time::sleep(SETTLE).await;
    cluster.agree().await;
    let removed_ms = (last_log_time(cluster, ended, &["a node is gone"]) - ended) * 1e3;
    cluster.nodes.remove(place);
    Change { joined_ms, removed_ms }
}

/// The time in milliseconds until all nodes are linked again after a network split. It depends on the moments of the connection attempts, so this is
/// the mean of several splits, and of several clusters if they are small. `None` if the user may not create network namespaces.
pub(crate) fn heal_ms(nodes: usize) -> Option<f64> {
    let clusters = (20 / nodes).max(1);
    let times: Vec<f64> = thread::scope(|scope| {
        let clusters: Vec<_> = (0..clusters).map(|_| scope.spawn(move || heal_ms_of_one(nodes))).collect();
        clusters.into_iter().flat_map(|cluster| cluster.join().unwrap()).collect()
    });
    println!("{nodes} processes were linked again after {times:.0?} ms");
    (!times.is_empty()).then(|| times.iter().sum::<f64>() / times.len() as f64)
}

fn heal_ms_of_one(nodes: usize) -> Vec<f64> {
    const TIMES: usize = 5;
    let (sender, receiver) = mpsc::sync_channel(TIMES);
    Network::run("scale", nodes, async |network| {
        let place = |machine| (Place::alone_at(Network::address(machine)), Some(network.namespace(machine)));
        let plan = Plan { places: (0..nodes).map(place).collect(), balancer: None, ..Plan::new(0) };
        let cluster = Cluster::start(plan).await;
        for _ in 0..TIMES {
            tokio::time::sleep(3 * SETTLE).await;
            network.split(&(nodes / 2..nodes).collect::<Vec<_>>());
            // The same duration as in the model.
            tokio::time::sleep(Duration::from_millis(fastrand::u64(13_500..16_500))).await;
            let healed = seconds_of_day();
            network.heal();
            tokio::time::sleep(3 * SETTLE).await;
            cluster.agree().await;
            sender.send((last_log_time(&cluster, healed, &["linked"]) - healed) * 1e3).unwrap();
        }
    });
    receiver.try_iter().collect()
}

/// The time of the last log line with one of these messages, from any node.
fn last_log_time(cluster: &Cluster, since: f64, messages: &[&str]) -> f64 {
    let logs: Vec<_> = cluster.nodes.iter().map(tickwire_tests::cluster::Node::log).collect();
    let lines = logs.iter().flat_map(|log| log.lines()).filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let times = lines.filter(|line| messages.iter().any(|message| line["message"] == **message));
    let times = times.filter_map(|line| seconds_of(line["timestamp"].as_str()?)).filter(|time| *time >= since);
    times.fold(since, f64::max)
}

/// The seconds since midnight of an RFC 3339 time.
fn seconds_of(time: &str) -> Option<f64> {
    let mut parts = time.split_once('T')?.1.trim_end_matches('Z').split(':').map(str::parse::<f64>);
    let (hours, minutes, seconds) = (parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?);
    Some((hours * 60.0 + minutes) * 60.0 + seconds)
}

fn seconds_of_day() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64() % 86_400.0
}

/// The CPU time of a process with all its threads (`/proc/PID/task/TID/schedstat`, first field).
fn cpu_us(process: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let time = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<f64>().ok()
    };
    threads.filter_map(time).sum::<f64>() / 1e3
}

/// The CPU time of these clusters and of this process.
pub(crate) fn ours_us(clusters: &[(Cluster, bool)]) -> f64 {
    let nodes = clusters.iter().flat_map(|(cluster, _)| cluster.running()).filter_map(|node| node.id());
    nodes.map(cpu_us).sum::<f64>() + cpu_us(std::process::id())
}

/// The CPU time of all processes together (`/proc/stat`).
pub(crate) fn machine_cpu_us() -> f64 {
    let text = fs::read_to_string("/proc/stat").unwrap();
    let fields: Vec<f64> = text.lines().next().unwrap().split_whitespace().skip(1).flat_map(str::parse).collect();
    let busy: f64 = fields[..3].iter().chain(&fields[5..8]).sum();
    busy * 1e6 / rustix::param::clock_ticks_per_second() as f64
}

/// The bytes on all links so far, in both directions. These are the connections that the nodes accepted on their mesh ports.
fn mesh_bytes(cluster: &Cluster) -> f64 {
    let output = Command::new("ss").args(["-tinHO"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let ports: BTreeSet<_> = cluster.running().map(|node| node.place.mesh.to_string()).collect();
    let of = |line: &str, field: &str| -> f64 {
        let found = line.split_whitespace().find_map(|word| word.strip_prefix(field)?.parse().ok());
        found.unwrap_or_default()
    };
    let taken = text.lines().filter(|line| line.split_whitespace().nth(3).is_some_and(|local| ports.contains(local)));
    taken.map(|line| of(line, "bytes_sent:") + of(line, "bytes_received:")).sum()
}
