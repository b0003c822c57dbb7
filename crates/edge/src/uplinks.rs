//! Decides when an edge node dials the core, and which of its links carries the updates.

use std::time::{Duration, Instant};

use tickwire_faults::mutated;

use crate::{CoreHeartbeat, EdgeMutation};

/// How often each side sends a heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A link counts as lost after this much silence.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A second uplink that has been silent for longer is on the same broken line as the first one.
const STANDBY_SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// The time between two attempts without a link. They overlap, because an attempt that began during a cut may hang long after it.
const DIAL_INTERVAL: Duration = Duration::from_millis(400);

/// The longest time between two attempts to get a second uplink. A load balancer may lead to the same node again and again.
const STANDBY_INTERVAL_MAX: Duration = Duration::from_secs(16);

/// The pause after the core has refused the key.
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
    /// Send all interest over this link, and take updates only from it.
    Activate(u64),
    /// End this link.
    Close(u64),
    /// No link carries updates any more.
    Cut,
}

/// The links of an edge node.
#[derive(Debug)]
pub struct Uplinks {
    addresses: usize,
    /// The number of the last attempt.
    dialed: u64,
    active: Option<Link>,
    standby: Option<Link>,
    next_dial: Instant,
    /// The pause after the next attempt to get a second uplink.
    standby_interval: Duration,
    round_trip: Duration,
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
    /// For a core with this many addresses, at least one.
    #[must_use]
    pub fn new(addresses: usize, now: Instant) -> Self {
        Self {
            addresses: addresses.max(1),
            dialed: 0,
            active: None,
            standby: None,
            next_dial: now,
            standby_interval: DIAL_INTERVAL,
            round_trip: Duration::ZERO,
        }
    }

    /// The link that carries the updates, and the name of its node.
    #[must_use]
    pub fn active(&self) -> Option<(u64, &str)> {
        self.active.as_ref().map(|link| (link.number, &*link.node))
    }

    /// The name of the node of the second uplink.
    #[must_use]
    pub fn standby(&self) -> Option<&str> {
        self.standby.as_ref().map(|link| &*link.node)
    }

    /// Attempts are further apart on a line with a long round trip, because each takes several.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// The core has refused the key.
    pub fn refused(&mut self, now: Instant) {
        self.next_dial = self.next_dial.max(now + REFUSED_PAUSE);
    }

    /// Something has arrived on a link. On a slow line, heartbeats wait behind other messages.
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
        self.choose(false, now)
    }

    /// A link has ended.
    pub fn closed(&mut self, number: u64, now: Instant) -> Vec<Action> {
        let was_active = self.active.take_if(|link| link.number == number).is_some();
        if was_active || self.standby.take_if(|link| link.number == number).is_some() {
            self.dial_soon(now);
        }
        self.choose(was_active, now)
    }

    /// Call it at least ten times a second.
    pub fn tick(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_silent = |link: &&Link| now >= link.heard_at + SILENCE_MAX && !mutated(EdgeMutation::SilenceIgnored);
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

    /// Lets the second uplink take over if the first one is gone or drains.
    fn choose(&mut self, has_lost_active: bool, now: Instant) -> Vec<Action> {
        let is_needed = self.active.as_ref().is_none_or(|active| active.is_draining);
        let is_useless = |standby: &mut Link| {
            (standby.is_draining && self.active.is_some())
                || (is_needed && now >= standby.heard_at + STANDBY_SILENCE_MAX)
                || (has_lost_active && mutated(EdgeMutation::StandbyUnused))
        };
        let mut actions = Vec::from_iter(self.standby.take_if(is_useless).map(|link| Action::Close(link.number)));
        if let Some(standby) = self.standby.take_if(|_| is_needed) {
            let number = standby.number;
            actions.extend(self.active.replace(standby).map(|link| Action::Close(link.number)));
            actions.push(Action::Activate(number));
            self.dial_soon(now);
        }
        actions.extend((has_lost_active && self.active.is_none()).then_some(Action::Cut));
        actions
    }

    fn dial(&mut self, now: Instant) -> Option<Action> {
        if now < self.next_dial || self.standby.is_some() {
            return None;
        }
        let pause = match &self.active {
            Some(active) if active.nodes < 2 => return None,
            Some(active) if !active.is_draining => {
                let pause = self.standby_interval;
                self.standby_interval = (2 * pause).min(STANDBY_INTERVAL_MAX);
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
