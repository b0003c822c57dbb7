//! Whether a node reaches all expected nodes of its cluster.

use std::{
    fmt,
    net::SocketAddr,
    time::{Duration, Instant},
};

use tickwire_cluster::{ClusterReport, DiscoveryReport, LinkFailure};
use tickwire_timing::Backoff;

use crate::lifecycle::Check;

/// The most link failures that a warning names.
const FAILURES_SHOWN: usize = 3;

/// The number of nodes that this node sees, and the number that it expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterHealth {
    /// `cluster.expect`.
    pub expected: Option<u32>,
    /// Live nodes, including this one.
    pub seen: u32,
    /// Live nodes with a link to this one, direct or through another node.
    pub linked: u32,
    /// Addresses from discovery at which no node is seen.
    pub unseen_addresses: usize,
    /// Why discovery failed.
    discovery_error: Option<String>,
    /// For each address without a link: the address, the cause and the fix.
    link_failures: Vec<String>,
}

impl ClusterHealth {
    pub fn of(report: &ClusterReport, expected: Option<u32>) -> Self {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let is_seen = |address: &SocketAddr| report.members.iter().any(|member| member.address == *address);
        let discovery = report.discovery.as_ref();
        let unseen = |found: &DiscoveryReport| {
            found.named.iter().filter(|address| !is_seen(address) && !found.own.contains(address)).count()
        };
        Self {
            expected,
            seen: count(report.members.len()).max(1),
            linked: count(report.members.iter().filter(|member| member.link.is_some()).count()),
            unseen_addresses: discovery.map_or(0, unseen),
            discovery_error: discovery.and_then(|discovery| discovery.error.clone()),
            link_failures: Vec::new(),
        }
    }

    pub(crate) fn with_link_failures(self, failures: &[LinkFailure]) -> Self {
        Self { link_failures: failures.iter().map(ToString::to_string).collect(), ..self }
    }

    /// Live nodes that no message reaches. Gossip over UDP can hear a node whose TCP port is closed.
    const fn unreachable(&self) -> u32 {
        self.seen.saturating_sub(self.linked + 1)
    }

    /// The number of expected nodes that no message reaches, if `cluster.expect` is set.
    pub fn missing(&self) -> Option<u32> {
        self.expected.map(|expected| expected.saturating_sub(self.linked + 1))
    }

    /// Whether messages reach fewer nodes than `cluster.expect`.
    pub fn is_incomplete(&self) -> bool {
        self.missing().is_some_and(|missing| missing > 0)
    }

    /// Whether the node reaches no other node although there should be some. The usual causes are a wrong address,
    /// secret or firewall rule.
    pub fn is_isolated(&self) -> bool {
        let expects_others = self.expected.is_some_and(|expected| expected > 1);
        let has_found_others = self.seen > 1 || self.unseen_addresses > 0 || !self.link_failures.is_empty();
        self.linked == 0 && (expects_others || has_found_others || self.discovery_error.is_some())
    }

    /// The warning for operators. `None` if messages reach all expected and all live nodes.
    pub fn warning(&self) -> Option<String> {
        if self.is_isolated() {
            return Some(format!("this node is ALONE: {}", self.with_causes()));
        }
        (self.is_incomplete() || self.unreachable() > 0).then(|| self.with_causes())
    }

    fn with_causes(&self) -> String {
        let mut parts = vec![self.to_string()];
        parts.extend(self.link_failures.iter().take(FAILURES_SHOWN).cloned());
        if self.link_failures.len() > FAILURES_SHOWN {
            parts.push(format!("{} more in the log", self.link_failures.len() - FAILURES_SHOWN));
        }
        parts.join("; ")
    }

    /// The check for `/readyz`. Missing nodes make a node unready only if they are `required`: after a network
    /// partition each side misses the other, and no node would be ready.
    pub fn check(&self, required: bool) -> Check {
        let check = Check::new("cluster", (required && self.is_incomplete()).then(|| self.with_causes()));
        check.with_note(self.warning()).with_finding(self.to_string())
    }
}

impl fmt::Display for ClusterHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(expected) = self.expected {
            write!(f, "{expected} nodes expected, ")?;
        }
        write!(f, "{} seen", self.seen)?;
        if self.unreachable() > 0 {
            write!(f, ", {} of them without a link", self.unreachable())?;
        }
        if self.unseen_addresses > 0 {
            write!(f, ", {} more addresses named by discovery", self.unseen_addresses)?;
        }
        match &self.discovery_error {
            Some(error) => write!(f, "; discovery does not answer: {error}"),
            None => Ok(()),
        }
    }
}

/// Decides when the health of the cluster is worth a log line. A lasting problem is repeated with growing pauses. A
/// problem that is gone after 10 s is not logged, because nodes that start together miss each other for a moment.
#[derive(Debug, Default)]
pub struct ClusterHealthMonitor(Option<Reminder>);

#[derive(Debug)]
struct Reminder {
    next: Instant,
    logged: u32,
}

/// A change that is worth a log line.
#[derive(Debug, PartialEq, Eq)]
pub enum HealthChange {
    /// Expected nodes are missing.
    Degraded(String),
    /// All expected nodes are visible again.
    Recovered,
}

impl ClusterHealthMonitor {
    /// The pauses between log lines: 10 s, 20 s and so on, up to an hour.
    const PAUSES: Backoff = Backoff { first: Duration::from_secs(5), cap: Duration::from_secs(3600) };

    /// Takes the current health. Call it every few seconds.
    pub fn update(&mut self, health: &ClusterHealth, now: Instant) -> Option<HealthChange> {
        let Some(warning) = health.warning() else {
            return self.0.take().filter(|reminder| reminder.logged > 0).map(|_| HealthChange::Recovered);
        };
        let Some(reminder) = &mut self.0 else {
            self.0 = Some(Reminder { next: now + Self::PAUSES.delay_at(0, 1.0), logged: 0 });
            return None;
        };
        if now < reminder.next {
            return None;
        }
        reminder.logged += 1;
        reminder.next = now + Self::PAUSES.delay_at(reminder.logged, 1.0);
        Some(HealthChange::Degraded(warning))
    }
}

#[cfg(test)]
mod tests {
    use tickwire_cluster::MemberReport;
    use tickwire_pubsub::{MemberState, NodeId};

    use super::*;

    fn health(expected: Option<u32>, seen: u32, unseen_addresses: usize) -> ClusterHealth {
        ClusterHealth {
            expected,
            seen,
            linked: seen - 1,
            unseen_addresses,
            discovery_error: None,
            link_failures: Vec::new(),
        }
    }

    #[test]
    fn node_that_no_message_reaches_is_missing() {
        let link_failures = vec!["no link to 10.0.0.2:4100".to_owned()];
        let heard_only = ClusterHealth { linked: 0, link_failures, ..health(Some(2), 2, 0) };
        assert_eq!(heard_only.missing(), Some(1));
        assert!(heard_only.is_isolated());
        let problem = "2 nodes expected, 2 seen, 1 of them without a link; no link to 10.0.0.2:4100";
        assert_eq!(heard_only.check(true).problem.unwrap(), problem);
        let unexpected = ClusterHealth { linked: 1, ..health(None, 3, 0) };
        assert_eq!(unexpected.warning().unwrap(), "3 seen, 1 of them without a link");
    }

    #[test]
    fn node_without_peers_is_isolated_if_others_are_expected() {
        assert!(!health(None, 1, 0).is_isolated(), "the first node of a cluster");
        assert!(health(None, 1, 2).is_isolated());
        assert!(health(Some(3), 1, 0).is_isolated());
        assert!(!health(Some(3), 2, 2).is_isolated());
        assert!(health(Some(3), 1, 2).warning().unwrap().contains("ALONE: 3 nodes expected, 1 seen, 2 more"));
        assert_eq!(health(Some(3), 2, 2).missing(), Some(1));
        assert_eq!(health(Some(3), 3, 2).warning(), None);
    }

    /// A pod in a dual-stack cluster has two addresses, and its service lists both.
    #[test]
    fn second_address_of_this_node_is_not_a_missing_node() {
        let [first, second, other] =
            ["10.0.0.1:4100", "[fd00::1]:4100", "10.0.0.2:4100"].map(|address| address.parse::<SocketAddr>().unwrap());
        let member = MemberReport {
            node: NodeId::new("a", 1),
            address: first,
            zone: "".into(),
            version: String::new(),
            state: MemberState::Ready,
            gossip: true,
            link: None,
        };
        let is_isolated = |named: &[SocketAddr]| {
            let discovery = DiscoveryReport {
                kind: "kubernetes",
                found: named.to_vec(),
                named: named.to_vec(),
                own: vec![first, second],
                last_answer: None,
                error: None,
            };
            let report = ClusterReport { members: vec![member.clone()], discovery: Some(discovery) };
            ClusterHealth::of(&report, None).is_isolated()
        };
        assert!(!is_isolated(&[first, second]));
        assert!(is_isolated(&[first, second, other]));
    }

    #[test]
    fn lasting_problem_is_logged_with_growing_pauses_and_its_end_once() {
        let (mut monitor, start) = (ClusterHealthMonitor::default(), Instant::now());
        let degraded = health(Some(2), 1, 0);
        let day = (0..86_400).step_by(5).map(|second| start + Duration::from_secs(second));
        let logged = day.filter(|now| monitor.update(&degraded, *now).is_some()).count();
        assert!((20..40).contains(&logged), "{logged}");
        let later = start + Duration::from_secs(90_000);
        assert_eq!(
            ClusterHealthMonitor::default().update(&degraded, start),
            None,
            "the problem may be gone in a moment"
        );
        assert_eq!(monitor.update(&health(Some(2), 2, 0), later), Some(HealthChange::Recovered));
        assert_eq!(monitor.update(&health(Some(2), 2, 0), later), None);
    }
}
