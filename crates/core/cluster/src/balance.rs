//! Decides how many sockets a node closes, so that a new node gets its share of clients. Pure.
//!
//! Each node decides for itself, in rounds. [`Settling`] says whether a round takes place, and [`BalanceRule::excess`] how many sockets it closes. The load
//! balancer decides where these clients connect next.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tickwire_faults::mutated;
use tickwire_pubsub::{MemberState, NodeId, View};

tickwire_faults::mutations! {
    /// A deliberate bug in the balance of sockets. The simulator must find each of them.
    BalanceMutation:

    /// A node also closes the sockets of clients that have already moved.
    MovedSocketsClosed,
    /// The oldest node decides which sockets may move, instead of the youngest one.
    OldestNodeDecides,
    /// Sockets that were opened while the new node started do not move.
    SlowStartIgnored,
    /// A node does not wait again when nodes come or leave.
    ChangeNotAwaited,
    /// A node that does not answer is left out of the average.
    SilentNodeIgnored,
    /// A node that is not ready counts for the average.
    UnreadyNodeCounted,
    /// A node closes all sockets above its limit in one round.
    ExcessClosedAtOnce,
}

/// A node may have this percentage of the average number of sockets.
const LIMIT_PERCENT: u64 = 110;

/// The settings of the balance. They should be the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BalanceRule {
    /// How long the same nodes must have been ready before sockets move.
    pub delay: Duration,
    /// The part of its sockets that a node closes in one round, at most.
    pub step: f64,
    /// A node may always have this many sockets more than the average.
    pub tolerance: u64,
}

impl Default for BalanceRule {
    fn default() -> Self {
        Self { delay: Duration::from_mins(5), step: 0.01, tolerance: 100 }
    }
}

/// A node's report about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketLoad {
    /// The number of its sockets.
    pub sockets: u64,
    /// The time since its start, rounded down to whole seconds.
    pub uptime_s: u64,
}

/// The sockets that a node closes in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Excess {
    /// Their number, at most.
    pub sockets: usize,
    /// Younger sockets stay open, because their clients may have moved already.
    pub opened_before: Instant,
}

impl BalanceRule {
    /// The sockets that the local node of `view` closes now. `loads` are the answers to a request that was sent at `asked_at`.
    ///
    /// `None` if the node is within its limit, or if the load of a ready node is unknown.
    #[must_use]
    pub fn excess(&self, view: &View, loads: &BTreeMap<NodeId, SocketLoad>, asked_at: Instant) -> Option<Excess> {
        let mut counted = BTreeMap::new();
        for member in view.members() {
            if member.state != MemberState::Ready && !mutated(BalanceMutation::UnreadyNodeCounted) {
                continue;
            }
            if loads.contains_key(&member.node) || !mutated(BalanceMutation::SilentNodeIgnored) {
                counted.insert(&member.node, loads.get(&member.node)?);
            }
        }
        let own = counted.get(view.local())?.sockets;
        let total = counted.values().map(|load| load.sockets).fold(0, u64::saturating_add);
        let above = own.saturating_sub(self.limit(total, counted.len() as u64));
        let uptimes = counted.values().map(|load| load.uptime_s);
        let youngest = if mutated(BalanceMutation::OldestNodeDecides) { uptimes.max() } else { uptimes.min() }?;
        let sockets = usize::try_from(above.min(self.step_of(own))).ok().filter(|sockets| *sockets > 0)?;
        Some(Excess { sockets, opened_before: self.first_move(youngest, asked_at)? })
    }

    fn limit(&self, total: u64, nodes: u64) -> u64 {
        let by_percentage = total.saturating_mul(LIMIT_PERCENT) / 100 / nodes;
        by_percentage.max((total / nodes).saturating_add(self.tolerance))
    }

    #[expect(clippy::cast_possible_truncation, reason = "the result is a whole number, and at most `sockets`")]
    fn step_of(&self, sockets: u64) -> u64 {
        if mutated(BalanceMutation::ExcessClosedAtOnce) { sockets } else { (sockets as f64 * self.step).ceil() as u64 }
    }

    /// The earliest time at which any node can have closed a socket because of a node with this uptime. It compares no clocks of different nodes.
    fn first_move(&self, uptime_s: u64, asked_at: Instant) -> Option<Instant> {
        if mutated(BalanceMutation::MovedSocketsClosed) {
            return Some(asked_at);
        }
        let delay = if mutated(BalanceMutation::SlowStartIgnored) { Duration::ZERO } else { self.delay };
        // The uptime was rounded down, so the node may have started a second earlier.
        (asked_at + delay).checked_sub(Duration::from_secs(uptime_s.saturating_add(1)))
    }
}

/// Remembers since when the same nodes are ready. A rolling restart moves all clients anyway, so the balance waits for its end.
#[derive(Debug, Default)]
pub struct Settling {
    ready: Vec<NodeId>,
    since: Option<Instant>,
}

impl Settling {
    /// Notes the view of this round. Returns whether the same nodes have been ready for the delay of `rule`.
    pub fn is_settled(&mut self, view: &View, rule: &BalanceRule, now: Instant) -> bool {
        let ready = view.members().iter().filter(|member| member.state == MemberState::Ready);
        let ready: Vec<_> = ready.map(|member| member.node.clone()).collect();
        if ready != self.ready && !mutated(BalanceMutation::ChangeNotAwaited) {
            self.since = None;
        }
        self.ready = ready;
        now.saturating_duration_since(*self.since.get_or_insert(now)) >= rule.delay
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Member;

    use super::*;

    /// The decision of the first of some ready nodes, which have run for ten minutes.
    fn excess(sockets: &[u64], now: Instant) -> Option<Excess> {
        let nodes = (0..sockets.len()).map(|index| NodeId::new(&index.to_string(), 1));
        let member = |node| Member { node, state: MemberState::Ready, zone: "".into(), linked: true };
        let view = View::new(NodeId::new("0", 1), nodes.clone().map(member).collect());
        let loads = nodes.zip(sockets).map(|(node, &sockets)| (node, SocketLoad { sockets, uptime_s: 600 }));
        BalanceRule::default().excess(&view, &loads.collect(), now)
    }

    #[test]
    fn node_closes_a_step_of_the_sockets_above_both_limits() {
        let cases: [(&[u64], _); 7] = [
            (&[20_000], None),
            (&[20_000, 0], Some(200)),
            (&[0, 20_000], None),
            (&[11_000, 9_000], None),
            (&[11_007, 8_993], Some(7)),
            (&[200, 0], None),
            (&[250, 0], Some(3)),
        ];
        for (sockets, expected) in cases {
            assert_eq!(excess(sockets, Instant::now()).map(|excess| excess.sockets), expected, "{sockets:?}");
        }
    }

    #[test]
    fn only_sockets_from_before_the_first_possible_move_are_closed() {
        let started_at = Instant::now();
        let asked_at = started_at + Duration::from_millis(600_999);
        let opened_before = excess(&[20_000, 0], asked_at).unwrap().opened_before;
        assert_eq!(opened_before, started_at + BalanceRule::default().delay - Duration::from_millis(1));
    }
}
