//! Why addresses have no link, for operators. Pure: time is an argument.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use tokio::time::Instant;

/// Shorter failures are not logged, because nodes that start or restart cause them.
const LOG_DELAY: Duration = Duration::from_secs(5);

/// Why the last attempt to open a link to an address has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkFailure {
    /// The address that was dialled.
    pub address: SocketAddr,
    /// The error at that address.
    pub cause: String,
    /// Advice for the operator.
    pub fix: &'static str,
}

impl fmt::Display for LinkFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no link to {}: {} ({})", self.address, self.cause, self.fix)
    }
}

/// The last failure of each address.
#[derive(Debug, Default)]
pub(crate) struct LinkFailures(BTreeMap<SocketAddr, RecordedFailure>);

#[derive(Debug)]
struct RecordedFailure {
    failure: LinkFailure,
    /// The first of the failures in a row.
    since: Instant,
    is_logged: bool,
}

impl LinkFailures {
    /// Records a failure. Returns whether to log it: once for each address and fix, when the failures have lasted for a while.
    pub(crate) fn record(&mut self, now: Instant, failure: &LinkFailure) -> bool {
        let first = || RecordedFailure { failure: failure.clone(), since: now, is_logged: false };
        let recorded = self.0.entry(failure.address).or_insert_with(first);
        recorded.is_logged &= recorded.failure.fix == failure.fix;
        recorded.failure = failure.clone();
        let is_due = !recorded.is_logged && now.duration_since(recorded.since) >= LOG_DELAY;
        recorded.is_logged |= is_due;
        is_due
    }

    /// Keeps only the failures of these addresses.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(SocketAddr) -> bool) {
        self.0.retain(|address, _| keep(*address));
    }

    pub(crate) fn remove(&mut self, address: SocketAddr) {
        self.0.remove(&address);
    }

    pub(crate) fn all(&self) -> Vec<LinkFailure> {
        self.0.values().map(|recorded| recorded.failure.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_failure_is_logged_once_for_each_fix() {
        let mut failures = LinkFailures::default();
        let start = Instant::now();
        let closed = LinkFailure { address: ([10, 0, 0, 1], 4100).into(), cause: "closed".to_owned(), fix: "open it" };
        let blocked = LinkFailure { fix: "allow it", ..closed.clone() };
        assert!(!failures.record(start, &closed));
        assert!(failures.record(start + LOG_DELAY, &closed));
        assert!(!failures.record(start + LOG_DELAY * 9, &closed));
        assert!(failures.record(start + LOG_DELAY * 9, &blocked));
        assert_eq!(failures.all(), [blocked]);
        failures.remove(closed.address);
        assert!(!failures.record(start + LOG_DELAY * 10, &closed), "a new failure may end soon");
    }
}
