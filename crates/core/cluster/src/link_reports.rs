//! Gathers the changes of this node's links, and decides when to report them to the peers. Pure: time is an argument.
//!
//! If each new link were reported at once, the messages between nodes that start together would grow with the cube of their number.

use std::{collections::BTreeMap, time::Duration};

use tickwire_pubsub::NodeId;
use tokio::time::Instant;

use crate::membership::NodeInfo;

/// The pauses between reports while links keep changing: each is four times as long as the one before.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];

/// After this time without a report, the next change is reported at once.
const QUIET: Duration = Duration::from_secs(2);

/// A lost link waits at most this long, because peers decide by it whether a node is dead. So does its return.
const LOSS_DELAY_MAX: Duration = Duration::from_millis(10);

/// Lost links are remembered for this long.
const LOSS_RETENTION: Duration = Duration::from_secs(60);

/// The changes that the peers do not know yet.
#[derive(Debug, Default)]
pub(crate) struct LinkReports {
    /// The newest state of each changed link: whether it is up.
    changes: BTreeMap<NodeId, (NodeInfo, bool)>,
    /// The links that were lost recently.
    lost: BTreeMap<NodeId, Instant>,
    next: Option<Instant>,
    last: Option<Instant>,
    pause: Duration,
}

impl LinkReports {
    /// The link to a peer is up, or is lost.
    pub(crate) fn add(&mut self, now: Instant, peer: &NodeInfo, is_linked: bool) {
        self.changes.insert(peer.node.clone(), (peer.clone(), is_linked));
        let is_first = is_linked && self.lost.remove(&peer.node).is_none();
        if !is_linked {
            self.lost.retain(|_, since| now.duration_since(*since) < LOSS_RETENTION);
            self.lost.insert(peer.node.clone(), now);
        }
        let pause = if is_first { self.pause } else { self.pause.min(LOSS_DELAY_MAX) };
        let due = self.last.map_or(now, |last| now.max(last + pause));
        self.next = Some(self.next.map_or(due, |next| next.min(due)));
    }

    /// When the next report is due. `None` if nothing has changed.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// The changes to report now.
    pub(crate) fn take(&mut self, now: Instant) -> Vec<(NodeInfo, bool)> {
        if self.next.is_none_or(|next| next > now) {
            return Vec::new();
        }
        let was_quiet = self.last.is_none_or(|last| now.duration_since(last) > QUIET);
        let [first, longest] = PAUSES;
        self.pause = if was_quiet { first } else { (self.pause * 4).min(longest) };
        (self.last, self.next) = (Some(now), None);
        std::mem::take(&mut self.changes).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::MemberState;

    use super::*;

    fn peer(number: u16) -> NodeInfo {
        NodeInfo {
            node: NodeId::new(&number.to_string(), 1),
            address: ([10, 0, 0, 1], number).into(),
            zone: "".into(),
            version: String::new(),
            state: MemberState::Ready,
        }
    }

    #[test]
    fn nodes_that_start_together_send_few_reports() {
        let (mut reports, start) = (LinkReports::default(), Instant::now());
        let mut sizes = Vec::new();
        for (link, time) in (0..50).zip((0..).step_by(80)) {
            let now = start + Duration::from_millis(time);
            reports.add(now, &peer(link), true);
            sizes.extend(Some(reports.take(now).len()).filter(|changes| *changes > 0));
        }
        assert_eq!(sizes[0], 1, "the first change is reported at once");
        assert!(sizes.len() < 10, "{sizes:?}");
    }

    #[test]
    fn lost_link_is_reported_soon_and_replaces_its_earlier_state() {
        let (mut reports, start) = (LinkReports::default(), Instant::now());
        let after = |time| start + Duration::from_millis(time);
        for time in [0, 20, 100] {
            reports.add(after(time), &peer(1), true);
            assert_eq!(reports.take(after(time)).len(), 1);
        }
        reports.add(after(101), &peer(2), true);
        assert_eq!(reports.next(), Some(after(420)));
        reports.add(after(102), &peer(2), false);
        assert_eq!(reports.next(), Some(after(110)));
        assert_eq!(reports.take(after(109)), []);
        assert_eq!(reports.take(after(110)), [(peer(2), false)]);
        assert_eq!(reports.next(), None);
        reports.add(after(112), &peer(2), true);
        assert_eq!(reports.next(), Some(after(120)), "its return is as urgent");
    }
}
