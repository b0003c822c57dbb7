//! The failure detection of the simulated nodes: silent links and gossip.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tickwire_pubsub::{NodeId, testing::Network};
use tokio::time::Instant;

use crate::{
    node::{Node, NodeInfos},
    world::{SYMBOLS, Shared},
};

/// The time after which a silent link is broken.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// The time after which gossip gives up a node.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval of the checks. Rejected links are made again after one interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A round of gossip runs after this many checks.
const CHECKS_PER_GOSSIP_ROUND: u64 = 10;

/// Breaks silent links and runs the gossip of all nodes until the end of the run.
pub(crate) async fn detect(network: Arc<Network>, shared: Arc<Shared>, node_infos: NodeInfos) {
    let (mut silent, mut to_relink, mut gossip) = (BTreeMap::new(), BTreeSet::new(), Gossip::default());
    for check in 0_u64.. {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let nodes: Vec<_> = shared.running_nodes.lock().unwrap().values().cloned().collect();
        let blackholes = network.blackholes();
        silent.retain(|pair, _| blackholes.contains(pair));
        for pair in blackholes {
            if silent.entry(pair.clone()).or_insert_with(Instant::now).elapsed() >= SILENCE_MAX {
                network.cut(&pair.0, &pair.1);
            }
        }
        for node in &nodes {
            for (peer, topics) in node.pubsub.backlog_sizes() {
                assert!(
                    topics <= SYMBOLS,
                    "{}: the backlog for {peer} has {topics} topics, but only {SYMBOLS} exist",
                    node.id
                );
            }
        }
        // A node that has been cut off in between stays cut off.
        for (one, other) in std::mem::take(&mut to_relink) {
            if !shared.is_gone(&one) && !shared.is_gone(&other) {
                network.link(&one, &other);
            }
        }
        for node in &nodes {
            // A fault may have cut the link since. Then it stays cut.
            for peer in node.members.rejected_links().into_iter().filter(|peer| network.is_linked(&node.id, peer)) {
                network.cut(&node.id, &peer);
                to_relink.insert((node.id.clone(), peer));
            }
        }
        if check % CHECKS_PER_GOSSIP_ROUND == 0 {
            let frozen = shared.frozen.lock().unwrap().clone();
            let awake: Vec<_> = nodes.into_iter().filter(|node| Some(&node.id) != frozen.as_ref()).collect();
            gossip.run_round(&network, &awake, &node_infos);
        }
    }
}

/// A simple model of gossip: it reaches every node over any path of working links, and gives up a node some seconds after its last message.
#[derive(Debug, Default)]
struct Gossip {
    /// The time when each node last heard of each other node.
    heard: BTreeMap<NodeId, BTreeMap<NodeId, Instant>>,
}

impl Gossip {
    /// Each node gossips once.
    fn run_round(&mut self, network: &Network, nodes: &[Arc<Node>], node_infos: &NodeInfos) {
        self.heard.retain(|listener, _| nodes.iter().any(|node| node.id == *listener));
        let blackholes = network.blackholes();
        let is_connected = |one: &NodeId, other: &NodeId| {
            let is_blackholed = blackholes.contains(&(one.clone(), other.clone()))
                || blackholes.contains(&(other.clone(), one.clone()));
            network.is_linked(one, other) && !is_blackholed
        };
        for node in nodes {
            let heard = self.heard.entry(node.id.clone()).or_default();
            for other in reachable(&node.id, nodes, is_connected) {
                heard.insert(other, Instant::now());
            }
            heard.retain(|_, last| last.elapsed() < GOSSIP_TIMEOUT);
            // Of each name, only the newest incarnation counts.
            let newest: BTreeMap<_, _> = heard.keys().map(|other| (&other.name, other)).collect();
            let node_infos = node_infos.lock().unwrap();
            let members: Vec<_> = newest.values().filter_map(|other| node_infos.get(*other).cloned()).collect();
            drop(node_infos);
            node.observe(|observer, now| observer.gossip_changed(now, &members));
        }
    }
}

/// All nodes that gossip from one node can reach.
fn reachable(from: &NodeId, nodes: &[Arc<Node>], is_connected: impl Fn(&NodeId, &NodeId) -> bool) -> BTreeSet<NodeId> {
    let (mut reachable, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(one) = next.pop() {
        for other in nodes.iter().map(|node| &node.id).filter(|other| *other != from && is_connected(one, other)) {
            if reachable.insert(other.clone()) {
                next.push(other);
            }
        }
    }
    reachable
}
