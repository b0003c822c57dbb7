//! Decides when an edge node connects to the core cluster, and which of its links carries the updates.

use std::time::{Duration, Instant};

use tickwire_faults::mutated;

use crate::{CoreHeartbeat, EdgeMutation};

/// How often each side sends a heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A link counts as lost after this much silence.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The longest time between two heartbeats that an edge node can choose.
pub const HEARTBEAT_MAX: Duration = Duration::from_secs(300);

/// If the heartbeat of the standby link is overdue by more than this, the same outage has hit both links.
const STANDBY_DELAY_MAX: Duration = Duration::from_millis(1_500);

/// The time between two attempts while there is no link. They overlap, because an attempt that began during an outage
/// may hang long after it.
const DIAL_INTERVAL: Duration = Duration::from_millis(400);

/// The longest pause between two attempts to get a standby link, in heartbeats. A load balancer may choose the same
/// node again and again.
const STANDBY_HEARTBEATS_MAX: u32 = 16;

/// The most handshakes at the same time. Each takes some kilobytes, and on a slow link they delay each other until all
/// fail.
const HANDSHAKES_MAX: usize = 2;

/// A handshake that takes longer may hang, and no longer counts.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(8);

/// The pause after the core cluster has refused the key.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);

/// A task for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Dial the address with this index. The link gets this number.
    Dial {
        /// The number of the link.
        link: u64,
        /// The index of the address.
        address: usize,
    },
    /// Request all followed topics over this link, and take updates only from it.
    Activate(u64),
    /// End this link.
    Close(u64),
    /// No link carries updates any more.
    Outage,
}

/// The links of an edge node.
#[derive(Debug)]
pub struct Uplinks {
    addresses: usize,
    /// The number of the last attempt.
    dialed: u64,
    active: Option<Link>,
    standby: Option<Link>,
    /// The attempts that have a connection and no heartbeat yet, with the start of the connection.
    handshakes: Vec<(u64, Instant)>,
    next_dial: Instant,
    /// The pause after the next attempt to get a standby link.
    standby_interval: Duration,
    round_trip: Duration,
    heartbeat: Duration,
    /// Whether the core cluster has had several nodes, so that one address can lead to another one.
    has_seen_peers: bool,
}

#[derive(Debug)]
struct Link {
    number: u64,
    node: String,
    nodes: u32,
    is_draining: bool,
    heard_at: Instant,
}

impl Uplinks {
    /// For a core cluster with this many addresses, at least one, and this interval between heartbeats.
    #[must_use]
    pub fn new(addresses: usize, heartbeat: Duration, now: Instant) -> Self {
        Self {
            addresses: addresses.max(1),
            dialed: 0,
            active: None,
            standby: None,
            handshakes: Vec::new(),
            next_dial: now,
            standby_interval: DIAL_INTERVAL,
            round_trip: Duration::ZERO,
            heartbeat,
            has_seen_peers: false,
        }
    }

    /// The link that carries the updates, and the name of its node.
    #[must_use]
    pub fn active(&self) -> Option<(u64, &str)> {
        self.active.as_ref().map(|link| (link.number, &*link.node))
    }

    /// The name of the core node of the standby link.
    #[must_use]
    pub fn standby(&self) -> Option<&str> {
        self.standby.as_ref().map(|link| &*link.node)
    }

    /// Attempts are further apart on a link with a long round trip, because each takes several.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// An attempt has its TCP connection.
    pub fn connected(&mut self, link: u64, now: Instant) {
        self.handshakes.push((link, now));
    }

    /// The core cluster has refused the key.
    pub fn refused(&mut self, now: Instant) {
        self.next_dial = self.next_dial.max(now + REFUSED_PAUSE);
    }

    /// Something has arrived on a link. On a slow link, heartbeats wait behind other messages.
    pub fn heard(&mut self, link: u64, now: Instant) {
        if let Some(link) = self.find(link) {
            link.heard_at = now;
        }
    }

    fn find(&mut self, number: u64) -> Option<&mut Link> {
        self.active.iter_mut().chain(&mut self.standby).find(|link| link.number == number)
    }

    /// Takes a heartbeat. The first one of a link completes its attempt.
    pub fn heartbeat(&mut self, number: u64, heartbeat: &CoreHeartbeat, now: Instant) -> Vec<Action> {
        let CoreHeartbeat { ref node, nodes, is_draining, .. } = *heartbeat;
        let link = Link { number, node: node.clone(), nodes, is_draining, heard_at: now };
        self.handshakes.retain(|(link, _)| *link != number);
        self.has_seen_peers |= nodes >= 2;
        let is_other_node = self.active.as_ref().is_none_or(|active| active.node != link.node);
        let has_room = self.standby.is_none() && is_other_node;
        match self.find(number) {
            Some(known) => {
                let has_changed = (known.nodes, known.is_draining) != (nodes, is_draining);
                *known = link;
                if has_changed {
                    self.dial_soon(now);
                }
            }
            None if has_room => self.standby = Some(link),
            None => return vec![Action::Close(number)],
        }
        if self.active.as_ref().is_some_and(|active| active.nodes < 2 && !active.is_draining) {
            return self.leave_lone_node(number, now);
        }
        self.choose(false, now)
    }

    /// Moves from a core node without peers to one that has some. Only a new heartbeat of the standby link counts,
    /// because its node may be the peer that has died.
    fn leave_lone_node(&mut self, heard: u64, now: Instant) -> Vec<Action> {
        match self.standby.take_if(|standby| standby.number == heard) {
            Some(standby) if standby.nodes >= 2 && !standby.is_draining => self.activate(standby, now),
            // The next attempt may find a better node.
            Some(_) => vec![Action::Close(heard)],
            None => Vec::new(),
        }
    }

    fn activate(&mut self, link: Link, now: Instant) -> Vec<Action> {
        let activation = Action::Activate(link.number);
        self.dial_soon(now);
        self.active.replace(link).map(|former| Action::Close(former.number)).into_iter().chain([activation]).collect()
    }

    /// A link has ended.
    pub fn closed(&mut self, number: u64, now: Instant) -> Vec<Action> {
        let was_active = self.active.take_if(|link| link.number == number).is_some();
        // Attempts to get a standby link can hang on a frozen node, and must not delay a new active link.
        self.handshakes.retain(|(link, _)| *link != number && !was_active);
        if was_active || self.standby.take_if(|link| link.number == number).is_some() {
            self.dial_soon(now);
        }
        self.choose(was_active, now)
    }

    /// Call it at least ten times a second.
    pub fn tick(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_silent =
            |link: &&Link| now >= link.heard_at + silence_max(self.heartbeat) && !mutated(EdgeMutation::SilenceIgnored);
        let silent: Vec<_> =
            self.standby.iter().chain(&self.active).filter(is_silent).map(|link| link.number).collect();
        for number in silent {
            actions.push(Action::Close(number));
            actions.extend(self.closed(number, now));
        }
        actions.extend(self.dial(now));
        actions
    }

    fn dial_soon(&mut self, now: Instant) {
        (self.next_dial, self.standby_interval) = (now, DIAL_INTERVAL);
    }

    /// Lets the standby link take over if the active one is gone or its node drains.
    fn choose(&mut self, has_lost_active: bool, now: Instant) -> Vec<Action> {
        let is_needed = self.active.as_ref().is_none_or(|active| active.is_draining);
        let is_useless = |standby: &mut Link| {
            (standby.is_draining && self.active.is_some())
                || (is_needed && now >= standby.heard_at + self.heartbeat + STANDBY_DELAY_MAX)
                || (has_lost_active && mutated(EdgeMutation::StandbyUnused))
        };
        let mut actions = Vec::from_iter(self.standby.take_if(is_useless).map(|link| Action::Close(link.number)));
        if let Some(standby) = self.standby.take_if(|_| is_needed) {
            actions.extend(self.activate(standby, now));
        }
        actions.extend((has_lost_active && self.active.is_none()).then_some(Action::Outage));
        actions
    }

    fn dial(&mut self, now: Instant) -> Option<Action> {
        self.handshakes.retain(|(_, began)| now < *began + HANDSHAKE_TIME_MAX);
        if now < self.next_dial || self.standby.is_some() || self.handshakes.len() >= HANDSHAKES_MAX {
            return None;
        }
        let pause = match &self.active {
            Some(active) if active.nodes < 2 && self.addresses == 1 && !self.has_seen_peers => return None,
            Some(active) if !active.is_draining => {
                let pause = self.standby_interval;
                self.standby_interval = (2 * pause).min(STANDBY_HEARTBEATS_MAX * self.heartbeat);
                pause
            }
            _ => DIAL_INTERVAL,
        };
        self.next_dial = now + pause.max(self.round_trip.min(SILENCE_MAX));
        let address = usize::try_from(self.dialed % self.addresses as u64).unwrap_or_default();
        self.dialed += 1;
        Some(Action::Dial { link: self.dialed, address })
    }
}

/// The silence after which a link with this heartbeat interval counts as lost.
#[must_use]
pub fn silence_max(heartbeat: Duration) -> Duration {
    SILENCE_MAX + 2 * heartbeat.saturating_sub(HEARTBEAT_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(node: &str, nodes: u32) -> CoreHeartbeat {
        CoreHeartbeat { node: node.to_owned(), nodes, ..CoreHeartbeat::default() }
    }

    #[test]
    fn edge_node_leaves_a_lone_core_node_for_one_with_peers() {
        let now = Instant::now();
        let mut uplinks = Uplinks::new(3, HEARTBEAT_INTERVAL, now);
        uplinks.tick(now);
        assert_eq!(uplinks.heartbeat(1, &heartbeat("a", 1), now), [Action::Activate(1)]);
        assert_eq!(uplinks.tick(now), [Action::Dial { link: 2, address: 1 }]);
        assert_eq!(uplinks.heartbeat(2, &heartbeat("b", 1), now), [Action::Close(2)]);
        assert_eq!(uplinks.tick(now + DIAL_INTERVAL), [Action::Dial { link: 3, address: 2 }]);
        assert_eq!(uplinks.heartbeat(3, &heartbeat("c", 2), now), [Action::Close(1), Action::Activate(3)]);
    }

    #[test]
    fn edge_node_behind_a_load_balancer_looks_for_the_lost_peers_of_its_core_node() {
        let now = Instant::now();
        let mut uplinks = Uplinks::new(1, HEARTBEAT_INTERVAL, now);
        uplinks.heartbeat(1, &heartbeat("a", 1), now);
        assert_eq!(uplinks.tick(now), []);
        uplinks.heartbeat(1, &heartbeat("a", 3), now);
        uplinks.heartbeat(1, &heartbeat("a", 1), now);
        assert!(matches!(uplinks.tick(now)[..], [Action::Dial { .. }]));
    }

    #[test]
    fn edge_node_stays_with_a_core_node_whose_only_peer_has_died() {
        let now = Instant::now();
        let mut uplinks = Uplinks::new(2, HEARTBEAT_INTERVAL, now);
        uplinks.heartbeat(1, &heartbeat("a", 2), now);
        uplinks.heartbeat(2, &heartbeat("b", 2), now);
        assert_eq!(uplinks.heartbeat(1, &heartbeat("a", 1), now), []);
    }

    #[test]
    fn only_attempts_with_a_connection_delay_further_ones() {
        for (connects, expected) in [(false, 25), (true, 4)] {
            let start = Instant::now();
            let mut uplinks = Uplinks::new(1, HEARTBEAT_INTERVAL, start);
            for now in (0..25).map(|step| start + step * DIAL_INTERVAL) {
                if let ([Action::Dial { link, .. }], true) = (&uplinks.tick(now)[..], connects) {
                    uplinks.connected(*link, now);
                }
            }
            assert_eq!(uplinks.dialed, expected);
        }
    }
}
