//! The scenarios of the model, and their results.

use std::time::Duration;

use futures_util::FutureExt as _;
use tickwire_pubsub::{MemberState, Topic};

use crate::{
    costs::Costs,
    node::symbol,
    world::{Observations, Placement, Update, World},
};

/// The number of symbols in a cluster that changes.
const SYMBOLS: usize = 200;

/// The interval of the checks for convergence.
const CHECK_INTERVAL: Duration = Duration::from_micros(200);

/// A cluster that has not converged after this time is broken.
const CONVERGENCE_MAX: Duration = Duration::from_secs(20);

/// A link is given up after this time without a message (`SILENCE_MAX` of a real link). Heartbeats are sent every second.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
const HEARTBEAT: Duration = Duration::from_secs(1);

/// The duration of a split.
const SPLIT: Duration = Duration::from_secs(15);

/// A connection attempt fails after this time. The pause before the next attempt doubles from the first value to the last one.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Linux repeats the first packet of a connection after each second.
const SYN_RETRY: Duration = Duration::from_secs(1);

/// A load of quotes and subscriptions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) symbols: usize,
    /// Updates per second of all symbols together.
    pub(crate) updates: u32,
    /// The number of nodes at which each symbol is followed.
    pub(crate) followed_at: usize,
    /// Whether quotes are published at the owner of their symbol, or at random nodes.
    pub(crate) at_owner: bool,
    /// Whether nodes pass updates on for the owner.
    pub(crate) has_relays: bool,
}

/// The results of a load.
#[derive(Debug, Clone)]
pub(crate) struct LoadResult {
    /// Delivery times to clients at the symbol's owner, in microseconds, sorted.
    pub(crate) owner_latencies: Vec<f64>,
    /// Delivery times to clients at other nodes.
    pub(crate) other_latencies: Vec<f64>,
    /// Bytes per second that a node sends on its links.
    pub(crate) mesh_bytes: f64,
    /// CPU time per update in microseconds: of the first owner, of each other node, and of all clients together.
    pub(crate) owner_us: f64,
    pub(crate) other_us: f64,
    pub(crate) load_us: f64,
    pub(crate) longest_queue: usize,
}

/// The symbols that the clients of a node follow if each symbol is followed at `at` nodes.
fn followed(node: usize, nodes: usize, symbols: usize, at: usize) -> Vec<usize> {
    (0..symbols).filter(|symbol| (node + nodes - symbol * 7 % nodes) % nodes < at).collect()
}

/// Runs a scenario in virtual time.
pub(crate) fn run<T>(scenario: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    // All tasks that are woken at the same time must run before the next event.
    let runtime = runtime.enable_time().start_paused(true).event_interval(1 << 20).build().unwrap();
    runtime.block_on(scenario)
}

/// Measures a constant load.
pub(crate) async fn constant_load(
    costs: &Costs,
    placement: Placement,
    nodes: usize,
    load: Load,
    time: Duration,
) -> LoadResult {
    let Load { symbols, updates, followed_at, at_owner, has_relays } = load;
    let mut world = World::new(costs, placement, nodes, symbols, |node| followed(node, nodes, symbols, followed_at));
    if !has_relays {
        world.nodes.iter().flatten().for_each(|node| node.pubsub.set_relayed_from(usize::MAX));
    }
    publish_all_once(&mut world, symbols).await;
    let owners: Vec<_> = (0..symbols).map(|symbol| world.owner_of(symbol)).collect();
    let warm_up = Duration::from_millis(200);
    let period = Duration::from_secs(1) / updates;
    let mut number = 0;
    let mut end = Duration::ZERO;
    while end < warm_up + time {
        let symbol = number % symbols;
        let at = if at_owner { owners[symbol] } else { world.random.usize(..nodes) };
        // A random offset, so that updates do not coincide with other periodic events.
        let late = period.mul_f64(world.random.f64());
        world.publish(end + late, Update { symbol, at });
        (number, end) = (number + 1, end + period);
    }
    world.advance(warm_up).await;
    world.observed = Observations::default();
    let before = world.cpu_time.clone();
    world.advance(time).await;
    let seen = std::mem::take(&mut world.observed);
    let seconds = time.as_secs_f64() * nodes as f64;
    let idle_us = costs.upkeep(nodes - 1) / f64::from(updates);
    let cpu_time = |node: usize| {
        (world.cpu_time[node] - before[node]).as_secs_f64() * 1e6 / time.as_secs_f64() / f64::from(updates)
    };
    let others = (0..nodes).filter(|node| *node != owners[0]).map(cpu_time).sum::<f64>() / (nodes - 1) as f64;
    let latencies = |is_at_owner: bool| {
        let deliveries =
            seen.deliveries.iter().filter(|(delivery, _)| (delivery.node == owners[delivery.symbol]) == is_at_owner);
        let mut latencies: Vec<_> = deliveries.map(|(_, latency)| latency.as_secs_f64() * 1e6).collect();
        latencies.sort_by(f64::total_cmp);
        latencies
    };
    LoadResult {
        owner_latencies: latencies(true),
        other_latencies: latencies(false),
        mesh_bytes: seen.bytes as f64 / seconds + costs.heartbeat_bytes * (nodes - 1) as f64,
        owner_us: cpu_time(owners[0]) - idle_us,
        other_us: others - idle_us,
        load_us: cpu_time(nodes + 1),
        longest_queue: seen.longest_queue,
    }
}

/// The most updates per second that one owner can send to clients at all nodes without a growing queue.
pub(crate) fn updates_max(costs: &Costs, nodes: usize, has_relays: bool) -> u32 {
    const TIME: Duration = Duration::from_millis(500);
    let is_sustained = |updates: u32| {
        let load = Load { symbols: 1, updates, followed_at: nodes, at_owner: true, has_relays };
        let seen = run(constant_load(costs, Placement::Separate, nodes, load, TIME));
        let delivered = seen.owner_latencies.len() + seen.other_latencies.len();
        delivered as f64 >= 0.98 * f64::from(updates) * TIME.as_secs_f64() * nodes as f64
    };
    let (mut sustained, mut too_many) = (100_u32, 20_000_u32);
    while too_many > sustained + sustained / 32 {
        let updates = (sustained * too_many).isqrt();
        *(if is_sustained(updates) { &mut sustained } else { &mut too_many }) = updates;
    }
    sustained
}

/// The cost of a change of interest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InterestCost {
    /// CPU time of the node itself and of each other node, in microseconds.
    pub(crate) own_us: f64,
    pub(crate) other_us: f64,
    /// Bytes to each other node.
    pub(crate) bytes: f64,
}

/// The topics that a client follows for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topics {
    /// Rooms without other members.
    Rooms,
    /// Symbols that have a value.
    Symbols,
}

/// Topics get their only client in the cluster and lose it again, one after the other.
pub(crate) async fn churn(costs: &Costs, placement: Placement, nodes: usize, topics: Topics) -> InterestCost {
    const TOPICS: u32 = 30;
    /// Long enough for all nodes to handle a change before the next one, so that two changes never share a packet.
    const PAUSE: Duration = Duration::from_millis(10);
    let symbols = if topics == Topics::Symbols { TOPICS as usize } else { 0 };
    let mut world = World::new(costs, placement, nodes, symbols, |_| Vec::new());
    publish_all_once(&mut world, symbols).await;
    let before = world.cpu_time.clone();
    world.observed = Observations::default();
    for number in 0..TOPICS {
        let topic = match topics {
            Topics::Rooms => Topic::new(&format!("room:churn-{number}")).unwrap(),
            Topics::Symbols => symbol(number as usize).ticker_topic(),
        };
        let subscription = world.follow(0, &topic);
        world.advance(PAUSE).await;
        drop(subscription);
        world.advance(PAUSE).await;
    }
    let (peers, changes) = ((nodes - 1) as f64, f64::from(2 * TOPICS));
    let idle_us = costs.upkeep(nodes - 1) * PAUSE.as_secs_f64();
    let cpu_time = |node: usize| (world.cpu_time[node] - before[node]).as_secs_f64() * 1e6 / changes - idle_us;
    InterestCost {
        own_us: cpu_time(0),
        other_us: (1..nodes).map(cpu_time).sum::<f64>() / peers,
        bytes: world.observed.bytes as f64 / changes / peers,
    }
}

/// The percentile of sorted values.
pub(crate) fn percentile(values: &[f64], percent: usize) -> f64 {
    values.get(values.len() * percent / 100).copied().unwrap_or(f64::NAN)
}

/// The duration of a change in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Convergence {
    /// Until all nodes agree on the members and are linked.
    pub(crate) links_ms: f64,
    /// Until each symbol has exactly one owner, the preferred one.
    pub(crate) owners_ms: f64,
}

/// A cluster in which each symbol has a value and is followed at three nodes.
async fn cluster_with_quotes(costs: &Costs, placement: Placement, nodes: usize) -> World {
    let mut world = World::new(costs, placement, nodes, SYMBOLS, |node| followed(node, nodes, SYMBOLS, 3));
    publish_all_once(&mut world, SYMBOLS).await;
    world
}

/// Publishes each symbol once, so that its owner has announced it before the measurement.
async fn publish_all_once(world: &mut World, symbols: usize) {
    world.advance(Duration::from_millis(500)).await;
    for symbol in 0..symbols {
        let at = world.owner_of(symbol);
        world.publish(Duration::from_millis(2) * u32::try_from(symbol).unwrap(), Update { symbol, at });
    }
    world.advance(Duration::from_secs(1)).await;
}

/// Waits until all nodes are linked and every symbol has its owner.
async fn wait_until_converged(world: &mut World, is_linked: impl Fn(&World) -> bool) -> Convergence {
    let started = world.now;
    let mut links_ms = None;
    while world.now - started < CONVERGENCE_MAX {
        let passed = (world.now - started).as_secs_f64() * 1e3;
        if links_ms.is_none() && is_linked(world) {
            links_ms = Some(passed);
        }
        if let Some(links_ms) = links_ms
            && world.owners_are_right(SYMBOLS)
        {
            return Convergence { links_ms, owners_ms: passed };
        }
        world.advance(CHECK_INTERVAL).await;
    }
    panic!("{} nodes do not converge", world.running_nodes().count());
}

/// A new node starts.
pub(crate) async fn join(costs: &Costs, placement: Placement, nodes: usize) -> Convergence {
    let mut world = cluster_with_quotes(costs, placement, nodes).await;
    let started = world.now;
    let new = world.start_last();
    for peer in 0..nodes {
        world.dial(Duration::from_secs_f64(costs.start_ms / 1e3), new, peer);
    }
    while world.memberships[new].links().count() < nodes
        || world.nodes[new].as_ref().is_none_or(|node| node.market.settled().now_or_never().is_none())
    {
        world.advance(CHECK_INTERVAL).await;
    }
    world.announce(new, MemberState::Ready);
    let ready = (world.now - started).as_secs_f64() * 1e3;
    let rest = wait_until_converged(&mut world, |_| true).await;
    Convergence { links_ms: ready, owners_ms: ready + rest.owners_ms }
}

/// The process of a node is killed.
pub(crate) async fn crash(costs: &Costs, placement: Placement, nodes: usize) -> Convergence {
    let mut world = cluster_with_quotes(costs, placement, nodes).await;
    world.crash(0);
    let seen = wait_until_converged(&mut world, |world| {
        world.running_nodes().all(|node| !world.memberships[node].is_alive(0))
    })
    .await;
    Convergence { links_ms: seen.links_ms + costs.end_ms, owners_ms: seen.owners_ms + costs.end_ms }
}

/// A split of the cluster into two halves heals.
pub(crate) async fn heal(costs: &Costs, placement: Placement, nodes: usize, seed: u64) -> Convergence {
    let mut world = cluster_with_quotes(costs, placement, nodes).await;
    world.random = fastrand::Rng::with_seed(seed);
    let is_cut = |one: usize, other: usize| (one < nodes / 2) != (other < nodes / 2);
    let pairs: Vec<_> = (0..nodes).flat_map(|one| (0..one).map(move |other| (other, one))).collect();
    let pairs: Vec<_> = pairs.into_iter().filter(|(one, other)| is_cut(*one, *other)).collect();
    for (one, other) in &pairs {
        for (node, peer) in [(one, other), (other, one)] {
            let heard = HEARTBEAT.mul_f64(world.random.f64());
            world.lose(SILENCE_MAX - heard, *node, *peer);
        }
    }
    // Both halves are stable again long before the split heals, so a short wait is enough.
    world.advance(Duration::from_secs(5)).await;
    for (lower, higher) in pairs {
        let after = reconnect_after(&mut world.random);
        world.dial(after, lower, higher);
    }
    wait_until_converged(&mut world, |world| {
        world.running_nodes().all(|node| world.memberships[node].links().count() == nodes - 1)
    })
    .await
}

/// The time until two nodes are linked again after a split, from the moment when they can reach each other.
///
/// The node with the lower name makes the link. If the other node connects, this only requests a callback, which has no effect during an attempt of
/// the lower node.
fn reconnect_after(random: &mut fastrand::Rng) -> Duration {
    let split = SPLIT.mul_f64(0.9 + random.f64() / 5.0);
    let (lower, higher) = (DialSchedule::next(split, random), DialSchedule::next(split, random));
    let callback_request = higher.retried.unwrap_or(higher.next);
    match lower.retried {
        Some(retried) => retried,
        // After a callback request, the next attempt follows after the shortest pause.
        None if callback_request < lower.ended => lower.ended + PAUSE.mul_f64(0.75),
        None => lower.next.min(callback_request),
    }
}

/// The connection attempts of a node from the end of the split.
#[derive(Debug, Clone, Copy)]
struct DialSchedule {
    /// The time when the operating system repeats the first packet of the current attempt.
    retried: Option<Duration>,
    /// The time when the current attempt fails. Zero between two attempts.
    ended: Duration,
    /// The start of the next attempt.
    next: Duration,
}

impl DialSchedule {
    fn next(split: Duration, random: &mut fastrand::Rng) -> Self {
        let mut started = SILENCE_MAX - HEARTBEAT.mul_f64(random.f64());
        let mut pause = PAUSE;
        loop {
            let ended = started + DIAL_TIMEOUT;
            let next = ended + pause.mul_f64(0.5 + random.f64() / 2.0);
            if next >= split {
                let times = (0..).map(|again| started + SYN_RETRY * again).take_while(|retried| *retried < ended);
                let retried = times.filter(|retried| *retried >= split).min().map(|retried| retried - split);
                return Self { retried, ended: ended.saturating_sub(split), next: next - split };
            }
            (started, pause) = (next, (pause * 2).min(BACKOFF_MAX));
        }
    }
}
