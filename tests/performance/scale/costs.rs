//! The parameters of the model, and how they are computed from measurements of real clusters.

use std::{thread, time::Duration};

use crate::{
    measured::{Cluster, Measured},
    page::{bytes, time},
    scenarios::{Load, LoadResult, Topics, churn, constant_load, crash, join, percentile, run},
    world::Placement,
};

/// The overhead of a packet: the headers of HTTP/2 and gRPC, and the lane and part of its messages.
const PACKET_BYTES: u64 = 9 + 5 + 3 + 2 + 2;
/// The overhead of each message: its protobuf key and length.
const MESSAGE_BYTES: u64 = 3;

/// The parameters. Times are CPU time in microseconds, unless stated otherwise.
#[derive(Debug, Clone)]
pub(crate) struct Costs {
    /// CPU cores per machine.
    pub(crate) cores: usize,
    /// The extra cost of the first job after an idle period, as a fraction, and the amount of work after which it has mostly disappeared.
    pub(crate) cold_penalty: f64,
    pub(crate) warming_us: f64,
    /// The time from writing a packet until an idle peer reads it.
    pub(crate) link_latency_us: f64,
    /// The same time between a node and its clients.
    pub(crate) client_latency_us: f64,
    /// Writing and reading a packet with one message.
    pub(crate) packet_sent_us: f64,
    pub(crate) packet_read_us: f64,
    /// Each further message of a packet.
    pub(crate) message_us: f64,
    /// One end of a new link, and one end of a broken link.
    pub(crate) link_made_us: f64,
    pub(crate) link_lost_us: f64,
    /// Handling a request with a quote, from the socket to the stamp.
    pub(crate) publish_us: f64,
    /// Writing an update to one more socket.
    pub(crate) deliver_us: f64,
    /// The cost for a client of sending a quote, and of reading an update.
    pub(crate) client_send_us: f64,
    pub(crate) client_read_us: f64,
    /// The background work of a node per second: a fixed part, a part for each of the first three peers, with which it gossips, and a part per peer.
    pub(crate) upkeep_us: f64,
    pub(crate) upkeep_gossip_us: f64,
    pub(crate) upkeep_peer_us: f64,
    /// Heartbeats to one peer, in bytes per second.
    pub(crate) heartbeat_bytes: f64,
    /// One gossip exchange in bytes: a fixed part, and a part per node.
    pub(crate) gossip_bytes: f64,
    pub(crate) gossip_node_bytes: f64,
    /// The time from the start of a process until it connects to others, and from its end until its peers know, in milliseconds.
    pub(crate) start_ms: f64,
    pub(crate) end_ms: f64,
}

impl Costs {
    /// The start values for fitting the parameters that cannot be measured directly.
    const GUESS: Self = Self {
        cores: 2,
        cold_penalty: 0.7,
        warming_us: 1_000.0,
        link_latency_us: 40.0,
        client_latency_us: 40.0,
        packet_sent_us: 20.0,
        packet_read_us: 50.0,
        message_us: 1.0,
        link_made_us: 500.0,
        link_lost_us: 50.0,
        publish_us: 100.0,
        deliver_us: 10.0,
        client_send_us: 50.0,
        client_read_us: 20.0,
        upkeep_us: 0.0,
        upkeep_gossip_us: 0.0,
        upkeep_peer_us: 0.0,
        heartbeat_bytes: 0.0,
        gossip_bytes: 0.0,
        gossip_node_bytes: 0.0,
        start_ms: 15.0,
        end_ms: 2.0,
    };

    /// Computes the parameters from the clusters that were measured for this purpose.
    pub(crate) fn of(measured: &Measured) -> Self {
        let clusters: Vec<_> = measured.clusters.iter().filter(|cluster| !cluster.is_check).collect();
        let (two, many) = (clusters[0], clusters[clusters.len() - 1]);
        let line = |value: fn(&Cluster) -> f64| fit_line(&clusters, value);
        let peers = |cluster: &Cluster| (cluster.processes - 1) as f64;
        // With more than three peers, only the number of links makes a difference. It is small, so it needs the largest cluster.
        let next = clusters[clusters.len() - 2];
        let largest = measured.clusters.iter().max_by_key(|cluster| cluster.processes).unwrap_or(many);
        let upkeep_peer_us = (largest.idle.cpu_us - next.idle.cpu_us) / (peers(largest) - peers(next));
        let without_links = |cluster: &Cluster| cluster.idle.cpu_us - upkeep_peer_us * peers(cluster);
        let upkeep_gossip_us =
            (without_links(next) - without_links(two)) / (gossip_peers(next.processes) - gossip_peers(two.processes));
        let (_, heartbeat_bytes) = line(|cluster| cluster.idle.mesh_bytes);
        let exchange = |cluster: &Cluster| cluster.idle.gossip_bytes / exchanges(cluster.processes);
        let gossip_node_bytes = (exchange(many) - exchange(two)) / (many.processes - two.processes) as f64;
        let batches = two.batches.as_ref().expect("the batches are measured with two processes");
        let costs = Self {
            cores: measured.cores,
            message_us: batches.other_us,
            upkeep_us: without_links(two) - upkeep_gossip_us * gossip_peers(two.processes),
            upkeep_gossip_us,
            upkeep_peer_us,
            heartbeat_bytes,
            gossip_bytes: exchange(two) - gossip_node_bytes * two.processes as f64,
            gossip_node_bytes,
            ..Self::GUESS
        };
        let costs = fit_parameters(costs, &clusters, &OF_LOAD, load_ratios);
        fit_parameters(costs, &clusters, &OF_CHANGES, change_ratios)
    }

    /// The parameters with units and origins, for the documentation.
    pub(crate) fn table(&self) -> Vec<(&'static str, String, &'static str)> {
        let ms = |ms: f64| time(ms * 1e3);
        let (fitted, idle) = ("fitted", "idle clusters");
        vec![
            ("a packet with one message, written", time(self.packet_sent_us), fitted),
            ("… read", time(self.packet_read_us), fitted),
            ("each further message in it", time(self.message_us), "CPU time of another node per update, at 20,000/s"),
            ("a request with a quote, read and stamped", time(self.publish_us), fitted),
            ("an update, written to a socket", time(self.deliver_us), fitted),
            (
                "a client publishes, reads",
                format!("{}, {}", time(self.client_send_us), time(self.client_read_us)),
                fitted,
            ),
            ("extra cost of each of these after an idle period", format!("{:.0} %", self.cold_penalty * 100.0), fitted),
            ("… which disappears after this much work", time(self.warming_us), fitted),
            ("network latency between nodes", time(self.link_latency_us), fitted),
            ("… between a node and a client", time(self.client_latency_us), fitted),
            (
                "one end of a link: make it, break it",
                format!("{}, {}", time(self.link_made_us), time(self.link_lost_us)),
                fitted,
            ),
            ("from the start of a process until it connects to others", ms(self.start_ms), fitted),
            ("from the end of a killed process until its peers know", ms(self.end_ms), fitted),
            ("CPU time of an idle node per second", time(self.upkeep_us), idle),
            ("… for each of the first three peers", time(self.upkeep_gossip_us), idle),
            ("… for each peer", time(self.upkeep_peer_us), idle),
            ("heartbeats to one peer per second", bytes(self.heartbeat_bytes), idle),
            ("a gossip exchange of three messages", bytes(self.gossip_bytes), idle),
            ("… for each live node", bytes(self.gossip_node_bytes), idle),
        ]
    }

    pub(crate) fn link_latency(&self) -> Duration {
        micros(self.link_latency_us)
    }

    pub(crate) fn client_latency(&self) -> Duration {
        micros(self.client_latency_us)
    }

    /// The round trips until both ends can use a new link: TCP, HTTP/2, two hellos, two proofs, a welcome, and the second stream.
    pub(crate) fn handshake(&self) -> Duration {
        self.link_latency() * 10
    }

    pub(crate) fn warming(&self) -> Duration {
        micros(self.warming_us)
    }

    /// The background work of a node with this many peers, in microseconds per second.
    pub(crate) fn upkeep(&self, peers: usize) -> f64 {
        self.upkeep_us + self.upkeep_gossip_us * gossip_peers(peers + 1) + self.upkeep_peer_us * peers as f64
    }

    pub(crate) fn write(&self, messages: usize) -> Duration {
        micros(self.packet_sent_us + self.message_us * messages.saturating_sub(1) as f64)
    }

    pub(crate) fn read(&self, messages: usize) -> Duration {
        micros(self.packet_read_us + self.message_us * messages.saturating_sub(1) as f64)
    }

    pub(crate) fn link(&self) -> Duration {
        micros(self.link_made_us)
    }

    pub(crate) fn unlink(&self) -> Duration {
        micros(self.link_lost_us)
    }

    pub(crate) fn send(&self) -> Duration {
        micros(self.client_send_us)
    }

    pub(crate) fn publish(&self) -> Duration {
        micros(self.publish_us)
    }

    pub(crate) fn deliver(&self) -> Duration {
        micros(self.deliver_us)
    }

    pub(crate) fn receive(&self) -> Duration {
        micros(self.client_read_us)
    }

    /// The interval between two pieces of background work.
    pub(crate) fn upkeep_pause(&self, peers: usize, piece: Duration) -> Duration {
        piece.mul_f64(1e6 / self.upkeep(peers))
    }

    /// The size of a packet on the network, for messages of these lengths.
    pub(crate) fn packet_bytes(bodies: impl Iterator<Item = usize>) -> u64 {
        PACKET_BYTES + bodies.map(|body| MESSAGE_BYTES + body as u64).sum::<u64>()
    }

    /// The gossip that a node sends, in bytes per second.
    pub(crate) fn gossip(&self, nodes: usize) -> f64 {
        exchanges(nodes) * (self.gossip_bytes + self.gossip_node_bytes * nodes as f64)
    }
}

type Parameter = fn(&mut Costs) -> &mut f64;

/// The parameters that no single measurement shows. They determine the delivery under load.
const OF_LOAD: [Parameter; 10] = [
    |costs| &mut costs.publish_us,
    |costs| &mut costs.packet_sent_us,
    |costs| &mut costs.packet_read_us,
    |costs| &mut costs.client_send_us,
    |costs| &mut costs.client_read_us,
    |costs| &mut costs.deliver_us,
    |costs| &mut costs.cold_penalty,
    |costs| &mut costs.warming_us,
    |costs| &mut costs.link_latency_us,
    |costs| &mut costs.client_latency_us,
];

/// The parameters that determine how fast nodes are linked or detected as dead.
const OF_CHANGES: [Parameter; 4] = [
    |costs| &mut costs.start_ms,
    |costs| &mut costs.link_made_us,
    |costs| &mut costs.end_ms,
    |costs| &mut costs.link_lost_us,
];

/// The ratios between the model and a measured cluster under load.
fn load_ratios(costs: &Costs, cluster: &Cluster) -> Vec<f64> {
    let (seen, real) = (predict(costs, cluster, Duration::from_secs(1)), &cluster.load);
    let interest = run(churn(costs, Placement::Shared, cluster.processes, Topics::Rooms));
    vec![
        seen.owner_us / real.owner_us,
        seen.other_us / real.other_us,
        seen.load_us / real.load_us,
        percentile(&seen.owner_latencies, 50) / real.owner_p50_us,
        percentile(&seen.other_latencies, 50) / real.other_p50_us,
        interest.other_us / cluster.churn.other_us,
    ]
}

/// The ratios between the model and a measured cluster that changes.
fn change_ratios(costs: &Costs, cluster: &Cluster) -> Vec<f64> {
    let joined = run(join(costs, Placement::Shared, cluster.processes));
    let crashed = run(crash(costs, Placement::Shared, cluster.processes));
    vec![joined.links_ms / cluster.change.joined_ms, crashed.links_ms / cluster.change.removed_ms]
}

/// Changes one parameter after the other, in ever smaller steps, as long as the model gets closer to the measured clusters.
fn fit_parameters(mut costs: Costs, clusters: &[&Cluster], parameters: &[Parameter], ratios: Ratios) -> Costs {
    let mut least = distance(&costs, clusters, ratios);
    let mut step = 1.6_f64;
    while step > 1.02 {
        let before = least;
        for parameter in parameters {
            for factor in [step, 1.0 / step] {
                let mut other = costs.clone();
                *parameter(&mut other) *= factor;
                let distance = distance(&other, clusters, ratios);
                if distance < least {
                    (costs, least) = (other, distance);
                    break;
                }
            }
        }
        if least > before * 0.98 {
            step = step.sqrt();
        }
    }
    costs
}

type Ratios = fn(&Costs, &Cluster) -> Vec<f64>;

/// The distance between the model and the clusters: the sum of the squared logarithms of the ratios.
fn distance(costs: &Costs, clusters: &[&Cluster], ratios: Ratios) -> f64 {
    let of_one = |cluster: &Cluster| ratios(costs, cluster).iter().map(|ratio| ratio.ln().powi(2)).sum::<f64>();
    thread::scope(|scope| {
        let of_each: Vec<_> = clusters.iter().map(|cluster| scope.spawn(|| of_one(cluster))).collect();
        of_each.into_iter().map(|of_one| of_one.join().unwrap()).sum()
    })
}

/// Predicts the result of a measured cluster's load.
pub(crate) fn predict(costs: &Costs, cluster: &Cluster, time: Duration) -> LoadResult {
    let Cluster { processes, load, .. } = cluster;
    let updates = u32::try_from(load.updates).unwrap();
    let load = Load { symbols: load.symbols, updates, followed_at: *processes, at_owner: true, has_relays: false };
    run(constant_load(costs, Placement::Shared, *processes, load, time))
}

/// The gossip exchanges that a node starts per second: two, with up to three other nodes each.
fn exchanges(nodes: usize) -> f64 {
    2.0 * gossip_peers(nodes)
}

/// The number of nodes with which a node gossips at a time.
fn gossip_peers(nodes: usize) -> f64 {
    (nodes - 1).min(3) as f64
}

/// Fits a line by least squares: the value without peers, and the increase per peer.
fn fit_line(clusters: &[&Cluster], value: fn(&Cluster) -> f64) -> (f64, f64) {
    let peers = |cluster: &Cluster| (cluster.processes - 1) as f64;
    let (x, y) = (mean(clusters, peers), mean(clusters, value));
    let both: f64 = clusters.iter().map(|cluster| (peers(cluster) - x) * (value(cluster) - y)).sum();
    let slope = both / clusters.iter().map(|cluster| (peers(cluster) - x).powi(2)).sum::<f64>();
    (y - slope * x, slope)
}

fn mean(clusters: &[&Cluster], value: impl Fn(&Cluster) -> f64) -> f64 {
    clusters.iter().map(|cluster| value(cluster)).sum::<f64>() / clusters.len() as f64
}

fn micros(micros: f64) -> Duration {
    Duration::from_secs_f64(micros.max(0.0) / 1e6)
}
