//! Decides when to open an indirect link to which node. Pure: time is an argument.

use std::{collections::BTreeMap, time::Duration};

use tickwire_pubsub::{NodeId, View};
use tokio::time::Instant;

/// A direct link that breaks is usually made again within this time.
const DELAY: Duration = Duration::from_millis(500);

/// The pause between two attempts for the same node.
const RETRY: Duration = Duration::from_secs(1);

/// The nodes without a direct link, and when to open an indirect one. A node that was never dialled without success is not among them: nodes that
/// start together need some time to link.
#[derive(Debug, Default)]
pub(crate) struct IndirectSchedule(BTreeMap<NodeId, Instant>);

impl IndirectSchedule {
    /// A direct link has ended, or could not be made.
    pub(crate) fn direct_link_failed(&mut self, now: Instant, node: &NodeId) {
        self.0.entry(node.clone()).or_insert(now + DELAY);
    }

    pub(crate) fn directly_linked(&mut self, node: &NodeId) {
        self.0.remove(node);
    }

    /// The nodes to which this one should open an indirect link now: they are alive and have no link at all.
    pub(crate) fn due(&mut self, now: Instant, view: &View) -> Vec<NodeId> {
        self.0.retain(|node, _| view.is_alive(node));
        let is_unlinked = |node: &NodeId| view.member(node).is_some_and(|member| !member.linked);
        let due = self.0.iter_mut().filter(|(node, next)| **next <= now && is_unlinked(node));
        due.map(|(node, next)| {
            *next = now + RETRY;
            node.clone()
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{Member, MemberState};

    use super::*;

    /// The view of the node "a", in which "b" is alive and "c" is dead.
    fn view(is_linked: bool) -> View {
        let member =
            |name, linked| Member { node: NodeId::new(name, 1), state: MemberState::Ready, zone: "".into(), linked };
        View::new(NodeId::new("a", 1), vec![member("a", true), member("b", is_linked)])
    }

    #[test]
    fn indirect_link_is_due_while_a_live_node_has_no_link() {
        let (mut schedule, start) = (IndirectSchedule::default(), Instant::now());
        let (b, after) = (NodeId::new("b", 1), |time| start + Duration::from_millis(time));
        assert_eq!(schedule.due(start, &view(false)), [], "no attempt has failed yet");
        schedule.direct_link_failed(start, &b);
        schedule.direct_link_failed(after(400), &b);
        schedule.direct_link_failed(start, &NodeId::new("c", 1));
        assert_eq!(schedule.due(after(499), &view(false)), []);
        assert_eq!(schedule.due(after(500), &view(false)), std::slice::from_ref(&b));
        assert_eq!(schedule.due(after(600), &view(false)), [], "the attempt may still succeed");
        assert_eq!(schedule.due(after(5_000), &view(true)), [], "the indirect link is up");
        assert_eq!(schedule.due(after(5_001), &view(false)), std::slice::from_ref(&b), "it has ended");
        schedule.directly_linked(&b);
        assert_eq!(schedule.due(after(9_000), &view(false)), []);
    }
}
