//! Decides how long a starting node waits for its peers. Pure: time is an argument.
//!
//! A node that starts without a link to a living peer takes symbols that this peer owns. So the more evidence there is of such a peer, the longer
//! the node waits. Time in which this process is late does not count, because the answers may already be in its sockets.

use std::time::Duration;

use tickwire_faults::{MeshMutation, mutated};
use tokio::time::Instant;

use crate::{dial_schedule::Contact, handshake::HANDSHAKE_TIMEOUT};

/// How often [`StartWait::tick`] is called.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// A tick that comes later than this shows that the process is busy or was stopped.
const LATENESS_MAX: Duration = Duration::from_millis(50);

/// The longest wait, unless `cluster.join_timeout` is longer. A firewall can keep a living peer out of reach for good.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The state of the peers, as a starting node sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerEvidence {
    /// Discovery has answered, even if it returned no address.
    pub(crate) has_discovered: bool,
    /// A ready peer has sent its list of links, so the members of its cluster are known.
    pub(crate) has_witness: bool,
    /// Every living node has a link to this one, and has sent its list of links.
    pub(crate) has_all_links: bool,
    /// The strongest sign of life at an address that the start still waits for.
    pub(crate) contact: Option<Contact>,
}

/// How the wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    /// Every peer is linked, or is known not to run.
    Complete,
    /// Some peers may be missing.
    TimedOut,
}

/// The time that a starting node has waited.
#[derive(Debug)]
pub(crate) struct StartWait {
    join_timeout: Duration,
    last_tick: Instant,
    /// The time in which this process was on time.
    listened: Duration,
    /// One [`TICK`] for each tick, however late it came. This ends the wait of a process that is always late.
    waited: Duration,
}

impl StartWait {
    pub(crate) const fn new(now: Instant, join_timeout: Duration) -> Self {
        Self { join_timeout, last_tick: now, listened: Duration::ZERO, waited: Duration::ZERO }
    }

    /// Discovery has answered for the first time. Its addresses get their full time.
    pub(crate) const fn discovered(&mut self, now: Instant) {
        *self = Self::new(now, self.join_timeout);
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        let gap = now.duration_since(std::mem::replace(&mut self.last_tick, now));
        self.waited += gap.min(TICK);
        if gap <= TICK + LATENESS_MAX {
            self.listened += gap;
        }
    }

    /// `None` while the node has to wait.
    pub(crate) fn end(&self, peers: PeerEvidence) -> Option<WaitEnd> {
        if peers.has_discovered && peers.has_all_links && peers.contact.is_none() {
            return Some(WaitEnd::Complete);
        }
        let wait_max = WAIT_MAX.max(self.join_timeout);
        let limit = match peers.contact {
            _ if mutated(MeshMutation::LivingPeerNotAwaited) => self.join_timeout,
            _ if !peers.has_all_links => wait_max,
            Some(Contact::Node) => wait_max,
            _ if peers.has_witness => self.join_timeout,
            _ if !peers.has_discovered => wait_max,
            Some(Contact::OpenPort) => HANDSHAKE_TIMEOUT.max(self.join_timeout),
            Some(Contact::Silent) | None => self.join_timeout,
        };
        (self.listened >= limit || self.waited >= wait_max).then_some(WaitEnd::TimedOut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOIN_TIMEOUT: Duration = Duration::from_millis(500);
    const ALONE: PeerEvidence =
        PeerEvidence { has_discovered: true, has_witness: false, has_all_links: true, contact: None };

    /// How long the wait takes, if the ticks come at this interval.
    fn time_waited(peers: PeerEvidence, interval: Duration) -> Duration {
        let start = Instant::now();
        let mut wait = StartWait::new(start, JOIN_TIMEOUT);
        let mut waited = Duration::ZERO;
        while wait.end(peers).is_none() {
            waited += interval;
            wait.tick(start + waited);
        }
        waited
    }

    #[test]
    fn wait_grows_with_the_evidence_of_a_living_peer() {
        let contact = |contact| PeerEvidence { contact: Some(contact), ..ALONE };
        let cases = [
            (ALONE, Duration::ZERO),
            (contact(Contact::Silent), JOIN_TIMEOUT),
            (contact(Contact::OpenPort), HANDSHAKE_TIMEOUT),
            (PeerEvidence { has_witness: true, ..contact(Contact::OpenPort) }, JOIN_TIMEOUT),
            (PeerEvidence { has_witness: true, ..contact(Contact::Node) }, WAIT_MAX),
            (PeerEvidence { has_witness: true, has_all_links: false, ..ALONE }, WAIT_MAX),
            (PeerEvidence { has_discovered: false, ..ALONE }, WAIT_MAX),
            (PeerEvidence { has_discovered: false, has_witness: true, ..ALONE }, JOIN_TIMEOUT),
        ];
        for (peers, expected) in cases {
            assert_eq!(time_waited(peers, TICK), expected, "{peers:?}");
        }
    }

    #[test]
    fn late_process_does_not_take_its_own_delay_for_silence() {
        let silent = PeerEvidence { contact: Some(Contact::Silent), ..ALONE };
        assert_eq!(time_waited(silent, TICK * 6), WAIT_MAX * 6);
    }

    #[test]
    fn slow_discovery_does_not_use_up_the_time_of_its_addresses() {
        let start = Instant::now();
        let mut wait = StartWait::new(start, JOIN_TIMEOUT);
        (1..=20).for_each(|tick| wait.tick(start + TICK * tick));
        wait.discovered(start + TICK * 20);
        assert_eq!(wait.end(PeerEvidence { contact: Some(Contact::Silent), ..ALONE }), None);
    }
}
