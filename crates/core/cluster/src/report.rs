//! The state of the cluster, for operators.

use std::{fmt::Write as _, net::SocketAddr, sync::Arc, time::Duration};

use tickwire_pubsub::{MemberState, NodeId};

use crate::metrics::{LINK_UP, ROUND_TRIP};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default)]
pub struct ClusterReport {
    /// The nodes that are alive, including this one.
    pub members: Vec<MemberReport>,
    /// `None` for a single node without a cluster.
    pub discovery: Option<DiscoveryReport>,
}

/// A node that is alive.
#[derive(Debug, Clone)]
pub struct MemberReport {
    /// Its name and incarnation.
    pub node: NodeId,
    /// The address that peers dial.
    pub address: SocketAddr,
    /// Its failure domain.
    pub zone: Arc<str>,
    /// Its version.
    pub version: String,
    /// The state that the node reports.
    pub state: MemberState,
    /// Whether gossip hears the node.
    pub gossip: bool,
    /// The link to the node. `None` for this node itself, and if there is no link.
    pub link: Option<LinkReport>,
}

/// A link to a peer.
#[derive(Debug, Clone)]
pub struct LinkReport {
    /// The node that forwards the messages. `None` for a direct link.
    pub through: Option<NodeId>,
    /// Whether nobody on the way can read or change the messages.
    pub is_encrypted: bool,
    /// How long the link has been up.
    pub up: Duration,
    /// The round trip of the last heartbeat. Indirect links have no heartbeats.
    pub round_trip: Option<Duration>,
    /// Bytes sent on it.
    pub sent_bytes: u64,
    /// Bytes received on it.
    pub received_bytes: u64,
}

/// The state of discovery.
#[derive(Debug, Clone)]
pub struct DiscoveryReport {
    /// `static`, `dns`, `dns_srv` or `kubernetes`.
    pub kind: &'static str,
    /// All addresses that discovery has returned and that are still remembered.
    pub found: Vec<SocketAddr>,
    /// The addresses in the last result that was not empty. Nodes that have left are missing here after a while, and in Kubernetes as soon as
    /// they shut down.
    pub named: Vec<SocketAddr>,
    /// The addresses of this node: the one that peers dial, and further ones that discovery has returned.
    pub own: Vec<SocketAddr>,
    /// The time since the last successful lookup.
    pub last_answer: Option<Duration>,
    /// The error of the last lookup, if it failed.
    pub error: Option<String>,
}

impl ClusterReport {
    /// Appends the metrics of each peer that is alive, in Prometheus' text format. They are not gauges of the metrics library, because
    /// those never disappear, and every node that has left would look like a broken link.
    pub fn write_prometheus(&self, local: &NodeId, out: &mut String) {
        let peers = || self.members.iter().filter(|member| member.node != *local);
        let up = peers().map(|peer| (&peer.node, if peer.link.is_some() { 1.0 } else { 0.0 }));
        write_gauge(LINK_UP, "Whether there is a link to a node that is alive", up, out);
        let round_trip = peers().filter_map(|peer| Some((&peer.node, peer.link.as_ref()?.round_trip?.as_secs_f64())));
        write_gauge(ROUND_TRIP, "Round trip of the last heartbeat", round_trip, out);
    }
}

fn write_gauge<'a>(name: &str, help: &str, peers: impl Iterator<Item = (&'a NodeId, f64)>, out: &mut String) {
    let mut peers = peers.peekable();
    if peers.peek().is_some() {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} gauge");
    }
    for (peer, value) in peers {
        let peer = peer.name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let _ = writeln!(out, "{name}{{peer=\"{peer}\"}} {value}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alive_peer_without_a_link_is_reported_as_down() {
        let [local, linked, lost] = ["a", "b", "c\"d"].map(|name| NodeId::new(name, 1));
        let round_trip = Some(Duration::from_millis(2));
        let link = LinkReport {
            through: None,
            is_encrypted: true,
            up: Duration::ZERO,
            round_trip,
            sent_bytes: 0,
            received_bytes: 0,
        };
        let member = |node: &NodeId, link| MemberReport {
            node: node.clone(),
            address: ([10, 0, 0, 1], 4100).into(),
            zone: "".into(),
            version: String::new(),
            state: MemberState::Ready,
            gossip: true,
            link,
        };
        let members = vec![member(&local, None), member(&linked, Some(link)), member(&lost, None)];
        let mut out = String::new();
        ClusterReport { members, discovery: None }.write_prometheus(&local, &mut out);
        let series: Vec<_> = out.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            series,
            [
                r#"tickwire_mesh_link_up{peer="b"} 1"#,
                r#"tickwire_mesh_link_up{peer="c\"d"} 0"#,
                r#"tickwire_mesh_round_trip_seconds{peer="b"} 0.002"#,
            ]
        );
    }
}
