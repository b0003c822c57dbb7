//! The predictions of the model: for measured clusters, to check the model, and for larger ones.

use std::{thread, time::Duration};

use crate::{
    costs::{Costs, predict},
    measured::{Cluster, Measured},
    page::{bytes, time},
    scenarios::{Convergence, Load, Topics, churn, constant_load, crash, heal, join, percentile, run, updates_max},
    world::Placement,
};

/// The cluster sizes on the page.
const SIZES: [usize; 6] = [3, 5, 10, 50, 100, 200];

/// The duration of a load in the model, and the updates per second in the whole cluster.
const MEASURED: Duration = Duration::from_secs(2);
const UPDATES: u32 = 500;

/// The time until a split heals depends on the moments of the connection attempts, so this is a mean of several runs. Large clusters need fewer runs:
/// with many pairs, the slowest one varies little.
fn healed(costs: &Costs, placement: Placement, nodes: usize) -> Convergence {
    let times = (100 / nodes).max(1);
    let heals: Vec<_> = (0..times).map(|seed| run(heal(costs, placement, nodes, seed as u64))).collect();
    let mean = |value: fn(&Convergence) -> f64| heals.iter().map(value).sum::<f64>() / times as f64;
    Convergence { links_ms: mean(|heal| heal.links_ms), owners_ms: mean(|heal| heal.owners_ms) }
}

/// The result of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flow {
    /// Delivery times from a publisher to a client: the mean and the 99th percentile.
    pub(crate) mean_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) mesh_bytes: f64,
    /// The maximum number of messages that waited on one link.
    pub(crate) longest_queue: usize,
}

/// The results for one cluster size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Forecast {
    pub(crate) nodes: usize,
    pub(crate) join: Convergence,
    pub(crate) crash: Convergence,
    pub(crate) heal: Convergence,
    /// The bytes that a node sends per second.
    pub(crate) gossip_bytes: f64,
    pub(crate) heartbeat_bytes: f64,
    /// The CPU time of an idle node per second.
    pub(crate) idle_us: f64,
    /// The CPU time that a node needs per second if the interest of every node in a symbol, or in a room, changes once in this time.
    pub(crate) symbol_interest_us: f64,
    pub(crate) room_interest_us: f64,
    /// Each symbol is followed at 3 nodes and published at any node or at its owner. In `all`, it is followed at all nodes.
    pub(crate) anywhere: Flow,
    pub(crate) owner: Flow,
    pub(crate) all: Flow,
    /// The most updates per second of one owner that all nodes follow: with relays, and if the owner sends each update to every node.
    pub(crate) updates_max: u32,
    pub(crate) direct_max: u32,
}

/// A predicted and measured value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Check {
    pub(crate) processes: usize,
    pub(crate) what: &'static str,
    pub(crate) show: fn(f64) -> String,
    pub(crate) model: f64,
    pub(crate) real: f64,
}

/// Predicts all sizes, in parallel.
pub(crate) fn sizes(costs: &Costs) -> Vec<Forecast> {
    // The largest size takes as long as all others together.
    thread::scope(|scope| {
        let largest = scope.spawn(|| size(costs, SIZES[SIZES.len() - 1]));
        let mut sizes: Vec<_> = SIZES[..SIZES.len() - 1].iter().map(|nodes| size(costs, *nodes)).collect();
        sizes.push(largest.join().unwrap());
        sizes
    })
}

fn size(costs: &Costs, nodes: usize) -> Forecast {
    let peers = (nodes - 1) as f64;
    let flow = |followed_at: usize, at_owner: bool| {
        let load = Load { symbols: 200, updates: UPDATES, followed_at, at_owner, has_relays: true };
        let seen = run(constant_load(costs, Placement::Separate, nodes, load, MEASURED));
        // For publishing at the owner, the figure is one step between nodes. For publishing anywhere, it is the mean of all clients, including those
        // at the owner.
        let mut latencies = seen.other_latencies;
        if !at_owner {
            latencies.extend(seen.owner_latencies);
            latencies.sort_by(f64::total_cmp);
        }
        let mean_us = latencies.iter().sum::<f64>() / latencies.len() as f64;
        Flow {
            mean_us,
            p99_us: percentile(&latencies, 99),
            mesh_bytes: seen.mesh_bytes,
            longest_queue: seen.longest_queue,
        }
    };
    let interest_us = |topics| {
        let interest = run(churn(costs, Placement::Separate, nodes, topics));
        interest.own_us + interest.other_us * peers
    };
    Forecast {
        nodes,
        join: run(join(costs, Placement::Separate, nodes)),
        crash: run(crash(costs, Placement::Separate, nodes)),
        heal: healed(costs, Placement::Separate, nodes),
        gossip_bytes: costs.gossip(nodes),
        heartbeat_bytes: costs.heartbeat_bytes * peers,
        idle_us: costs.upkeep(nodes - 1),
        symbol_interest_us: interest_us(Topics::Symbols),
        room_interest_us: interest_us(Topics::Rooms),
        anywhere: flow(3, false),
        owner: flow(3, true),
        all: flow(nodes, true),
        updates_max: updates_max(costs, nodes, true),
        direct_max: updates_max(costs, nodes, false),
    }
}

/// Compares the model with the clusters that were not used to fit it.
pub(crate) fn checks(costs: &Costs, measured: &Measured) -> Vec<Check> {
    let clusters: Vec<_> = measured.clusters.iter().filter(|cluster| cluster.is_check).collect();
    clusters.into_iter().flat_map(|cluster| check(costs, cluster)).collect()
}

fn check(costs: &Costs, cluster: &Cluster) -> Vec<Check> {
    let Cluster { processes, idle, load, change, healed_ms, .. } = cluster;
    let nodes = *processes;
    let seen = predict(costs, cluster, MEASURED);
    let interest = run(churn(costs, Placement::Shared, nodes, Topics::Rooms));
    let peers = (nodes - 1) as f64;
    let ms = |ms: f64| time(ms * 1e3);
    let mut checks = vec![
        (
            "delivery at the owner, p50",
            time as fn(f64) -> String,
            percentile(&seen.owner_latencies, 50),
            load.owner_p50_us,
        ),
        ("delivery at the other nodes, p50", time, percentile(&seen.other_latencies, 50), load.other_p50_us),
        ("CPU time of the owner per update", time, seen.owner_us, load.owner_us),
        ("CPU time of another node per update", time, seen.other_us, load.other_us),
        ("CPU time of an idle node per second", time, costs.upkeep(nodes - 1), idle.cpu_us),
        ("CPU time of another node per change of interest", time, interest.other_us, cluster.churn.other_us),
        ("bytes to each node per change of interest", bytes, interest.bytes, cluster.churn.bytes),
        ("gossip per node and second", bytes, costs.gossip(nodes), idle.gossip_bytes),
        ("idle links, per node and second", bytes, costs.heartbeat_bytes * peers, idle.mesh_bytes),
        ("links under load, per node and second", bytes, seen.mesh_bytes, load.mesh_bytes),
        ("a node joins", ms, run(join(costs, Placement::Shared, nodes)).links_ms, change.joined_ms),
        ("a node crashes", ms, run(crash(costs, Placement::Shared, nodes)).links_ms, change.removed_ms),
    ];
    if let Some(real) = *healed_ms {
        checks.push(("a split heals", ms, healed(costs, Placement::Shared, nodes).links_ms, real));
    }
    let check = |(what, show, model, real)| Check { processes: nodes, what, show, model, real };
    checks.into_iter().map(check).collect()
}
