//! The nodes that have left the cluster a short time ago. They stay in the list of nodes, so that an operator who comes
//! later still sees them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde_json::json;
use tickwire_pubsub::{Member, MemberState, NodeId, View};

use super::{AdminState, Row, rows::row};

/// How long a node is listed after it was lost, and after it has stopped on purpose.
const LOST_LISTED: Duration = Duration::from_mins(10);
const STOPPED_LISTED: Duration = Duration::from_mins(1);

/// The last state of each node, by its name. Nodes that have left are forgotten when they are no longer listed.
#[derive(Debug, Default)]
pub struct Departures(Mutex<BTreeMap<Arc<str>, LastSeen>>);

#[derive(Debug)]
struct LastSeen {
    member: Member,
    left_at: Option<Instant>,
}

impl AdminState {
    /// Must be called for every change of the membership, or a node that was a member only briefly would have no row.
    pub fn view_changed(&self, view: &View) {
        self.departures.update(view.members(), |node| self.mode.has_said_goodbye(node), Instant::now());
    }

    /// The number of nodes that have gone without a drain within this time, and are not among these peers.
    pub fn lost_lately(&self, peers: &[NodeId], time: Duration) -> usize {
        let is_lost = |seen: &&LastSeen| {
            let node = &seen.member.node;
            peers.iter().chain([self.peers.local()]).all(|peer| peer.name != node.name)
                && seen.left_at.is_none_or(|at| at.elapsed() < time)
                && !seen.has_drained()
                && !self.mode.has_said_goodbye(node)
        };
        self.departures.0.lock().values().filter(is_lost).count()
    }
}

impl Departures {
    fn update(&self, members: &[Member], has_said_goodbye: impl Fn(&NodeId) -> bool, now: Instant) {
        let mut nodes = self.0.lock();
        nodes.retain(|_, seen| seen.left_at.is_none() || seen.listed_absence(now).is_some());
        for seen in nodes.values_mut() {
            seen.left_at.get_or_insert(now);
            if has_said_goodbye(&seen.member.node) {
                seen.member.state = MemberState::Draining;
            }
        }
        for member in members {
            nodes.insert(Arc::clone(&member.node.name), LastSeen { member: member.clone(), left_at: None });
        }
    }

    /// The rows of the nodes that have left.
    pub fn rows(&self, now: Instant) -> Vec<Row> {
        self.0.lock().values().filter_map(|seen| seen.row(now)).collect()
    }
}

impl LastSeen {
    fn has_drained(&self) -> bool {
        self.member.state == MemberState::Draining
    }

    /// The time since the node has left, as long as it is listed.
    fn listed_absence(&self, now: Instant) -> Option<Duration> {
        let listed = if self.has_drained() { STOPPED_LISTED } else { LOST_LISTED };
        Some(now.saturating_duration_since(self.left_at?)).filter(|absence| *absence < listed)
    }

    fn row(&self, now: Instant) -> Option<Row> {
        let seconds = self.listed_absence(now)?.as_secs();
        let ago = if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) };
        let problem = (!self.has_drained()).then(|| format!("lost {ago} ago: it has crashed, hangs or is cut off"));
        Some(row(json!({
            "node": &*self.member.node.name,
            "zone": &*self.member.zone,
            "state": if self.has_drained() { "stopped" } else { "lost" },
            "left_s": seconds,
            "problems": Vec::from_iter(problem),
        })))
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::MemberState::{Draining, Ready};

    use super::*;

    fn members(nodes: &[(&str, MemberState)]) -> Vec<Member> {
        let member =
            |&(name, state): &(&str, _)| Member { node: NodeId::new(name, 1), state, zone: "".into(), linked: true };
        nodes.iter().map(member).collect()
    }

    #[test]
    fn node_is_listed_for_a_while_after_it_has_left_or_until_it_returns() {
        let departures = Departures::default();
        let start = Instant::now();
        let listed = |seconds| {
            let rows = departures.rows(start + Duration::from_secs(seconds));
            let text = |row: &Row, key: &str| row[key].as_str().unwrap().to_owned();
            rows.iter().map(|row| format!("{} {}", text(row, "node"), text(row, "state"))).collect::<Vec<_>>()
        };
        let update = |seconds, nodes: &[(&str, MemberState)]| {
            let has_said_goodbye = |node: &NodeId| *node.name == *"e" && nodes.len() < 5;
            departures.update(&members(nodes), has_said_goodbye, start + Duration::from_secs(seconds));
        };
        update(0, &[("a", Ready), ("b", Ready), ("c", Draining), ("d", Ready), ("e", Ready)]);
        assert_eq!(listed(0), [""; 0]);
        update(0, &[("a", Ready)]);
        assert_eq!(listed(59), ["b lost", "c stopped", "d lost", "e stopped"]);
        update(60, &[("a", Ready), ("d", Ready)]);
        assert_eq!(listed(599), ["b lost"]);
        assert_eq!(listed(600), [""; 0]);
        update(600, &[("a", Ready), ("d", Ready)]);
        assert_eq!(departures.0.lock().len(), 2);
    }
}
