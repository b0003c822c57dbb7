//! Decides when to dial which address. Pure: time and randomness are arguments.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use tickwire_timing::Backoff;
use tokio::time::Instant;

use crate::{dial::DialOutcome, membership::NodeInfo};

/// Pauses between failed attempts.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(25), cap: Duration::from_secs(1) };

/// After this many failures in a row, the node at an address is not expected back soon.
const QUICK_FAILURES_MAX: u32 = 30;

/// The pause if no node is expected back soon, or if the node there must not be linked.
const LONG_PAUSE: Duration = Duration::from_secs(10);

/// A link that breaks sooner than this counts as a failure, because its cause may break the next link too.
const SHORT_LINK: Duration = Duration::from_secs(5);

/// An address is forgotten if no source has named it and no node has answered there for this long.
const RETENTION: Duration = Duration::from_secs(10 * 60);

/// If discovery lists at most this many addresses that no node advertises, they may belong to load balancers. More of them belong to the nodes.
const BALANCERS_MAX: usize = 4;

/// All addresses at which nodes may be.
#[derive(Debug, Default)]
pub(crate) struct DialSchedule {
    targets: BTreeMap<SocketAddr, DialTarget>,
    /// Incarnations of the linked nodes, by name, and since when they are linked. Linked nodes are not dialled.
    linked: BTreeMap<Arc<str>, (u64, Instant)>,
}

/// The strongest sign of life at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Contact {
    /// Nothing has answered yet.
    Silent,
    /// A connection was accepted. The system also does that for a process that is slow or stopped.
    OpenPort,
    /// A node of this cluster has answered.
    Node,
}

#[derive(Debug)]
struct DialTarget {
    /// The node that last answered there.
    name: Option<Arc<str>>,
    /// An attempt has not ended yet.
    is_dialling: bool,
    next_dial: Instant,
    failures: u32,
    /// The links to the node there that broke soon, in a row, and the incarnation of that node.
    short_links: u32,
    incarnation: u64,
    /// `None` once the start of this node no longer waits for this address.
    contact: Option<Contact>,
    /// Each connection may reach another node, so the address is dialled even if the last one that answered is linked.
    may_be_balancer: bool,
    /// When a source last named the address, or a node last answered there.
    last_used: Instant,
}

impl DialSchedule {
    /// Adds addresses at which nodes may be. New addresses are dialled at once.
    pub(crate) fn add(&mut self, now: Instant, addresses: impl IntoIterator<Item = SocketAddr>) {
        for address in addresses {
            self.target(now, address).last_used = now;
        }
    }

    /// Takes the addresses that discovery lists now. Call it regularly: it keeps them from being forgotten. `is_single_node` says
    /// whether an address is known to lead to one node only.
    pub(crate) fn listed(
        &mut self,
        now: Instant,
        addresses: &[SocketAddr],
        is_single_node: impl Fn(SocketAddr) -> bool,
    ) {
        self.add(now, addresses.iter().copied());
        let others: Vec<_> = addresses.iter().filter(|address| !is_single_node(**address)).collect();
        for (address, target) in &mut self.targets {
            target.may_be_balancer = others.len() <= BALANCERS_MAX && others.contains(&address);
        }
    }

    /// A connection to an address was accepted.
    pub(crate) fn port_open(&mut self, address: SocketAddr) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.contacted(Contact::OpenPort);
        }
    }

    /// Dials a known address at once, because something has changed there.
    pub(crate) fn dial_now(&mut self, now: Instant, address: SocketAddr) {
        if let Some(target) = self.targets.get_mut(&address) {
            (target.next_dial, target.failures) = (now, 0);
        }
    }

    pub(crate) fn linked(&mut self, now: Instant, peer: &NodeInfo) {
        self.linked.insert(Arc::clone(&peer.node.name), (peer.node.incarnation, now));
        let target = self.target(now, peer.address);
        (target.name, target.last_used) = (Some(Arc::clone(&peer.node.name)), now);
    }

    /// The link to a node has ended. The node is dialled at once, unless it is gone for good or its links keep breaking.
    pub(crate) fn unlinked(&mut self, now: Instant, peer: &NodeInfo, is_gone: bool) {
        let linked = self.linked.get(&peer.node.name).copied();
        let Some((incarnation, since)) = linked.filter(|(incarnation, _)| *incarnation == peer.node.incarnation) else {
            // Another incarnation is already linked.
            return;
        };
        self.linked.remove(&peer.node.name);
        for target in self.targets.values_mut().filter(|target| target.name.as_ref() == Some(&peer.node.name)) {
            target.last_used = now;
            target.contact = None;
            target.count_link(incarnation, now.duration_since(since));
            target.failures = if is_gone { QUICK_FAILURES_MAX } else { target.short_links };
            target.next_dial = match target.short_links {
                _ if is_gone => now + LONG_PAUSE,
                0 | 1 => now,
                short_links => now + pause_after(short_links, 1.0),
            };
        }
    }

    /// The addresses to dial now. Each is skipped until its attempt has [ended](Self::dial_ended).
    pub(crate) fn due(&mut self, now: Instant) -> Vec<SocketAddr> {
        let Self { targets, linked } = self;
        let due = targets.iter_mut().filter(|(_, target)| target.needs_dial(linked) && target.next_dial <= now);
        due.map(|(address, target)| {
            target.is_dialling = true;
            *address
        })
        .collect()
    }

    pub(crate) fn next_dial(&self) -> Option<Instant> {
        self.targets.values().filter(|target| target.needs_dial(&self.linked)).map(|target| target.next_dial).min()
    }

    /// An attempt has ended. `chance`, from 0 to 1, spreads the attempts of different nodes.
    pub(crate) fn dial_ended(&mut self, now: Instant, address: SocketAddr, outcome: &DialOutcome, chance: f64) {
        let Some(target) = self.targets.get_mut(&address) else { return };
        target.is_dialling = false;
        target.note(now, outcome);
        target.failures = target.failures.saturating_add(1);
        let pause = match outcome {
            DialOutcome::ThisNode if !target.may_be_balancer => shorten(RETENTION, chance),
            DialOutcome::Refused => shorten(LONG_PAUSE, chance),
            // The end of the link decides about the next attempt. This pause is for a link that is rejected before it begins.
            DialOutcome::Linked(_) => pause_after(target.failures.min(QUICK_FAILURES_MAX), chance),
            _ => pause_after(target.failures, chance),
        };
        target.next_dial = target.next_dial.max(now + pause);
    }

    /// The strongest sign of life at the addresses that the start of this node waits for. `None` if there are no such addresses.
    pub(crate) fn awaited_contact(&self) -> Option<Contact> {
        self.targets.values().filter(|target| !target.is_linked(&self.linked)).filter_map(|target| target.contact).max()
    }

    /// Removes addresses that have not been used for a long time.
    pub(crate) fn expire(&mut self, now: Instant) {
        let Self { targets, linked } = self;
        targets.retain(|_, target| !target.needs_dial(linked) || now.duration_since(target.last_used) < RETENTION);
    }

    fn target(&mut self, now: Instant, address: SocketAddr) -> &mut DialTarget {
        self.targets.entry(address).or_insert_with(|| DialTarget {
            name: None,
            is_dialling: false,
            next_dial: now,
            failures: 0,
            short_links: 0,
            incarnation: 0,
            contact: Some(Contact::Silent),
            may_be_balancer: false,
            last_used: now,
        })
    }
}

/// The pause after this many failures in a row, at least one.
fn pause_after(failures: u32, chance: f64) -> Duration {
    if failures > QUICK_FAILURES_MAX {
        shorten(LONG_PAUSE, chance)
    } else {
        BACKOFF.steady_delay_at(failures - 1, chance)
    }
}

/// Between half of a pause and all of it.
fn shorten(pause: Duration, chance: f64) -> Duration {
    pause.mul_f64(0.5 + chance / 2.0)
}

impl DialTarget {
    /// Records the result of an attempt to reach the address.
    fn note(&mut self, now: Instant, outcome: &DialOutcome) {
        match outcome {
            DialOutcome::Linked(node) | DialOutcome::AlreadyLinked(node) => {
                self.name = Some(Arc::clone(&node.name));
                self.last_used = now;
                self.contacted(Contact::Node);
            }
            DialOutcome::NameInUse => self.contacted(Contact::Node),
            // A handshake can fail because one of the two nodes is slow.
            DialOutcome::Failed => self.contact = self.contact.filter(|contact| *contact > Contact::Silent),
            // The next connection may reach a peer.
            DialOutcome::ThisNode if self.may_be_balancer => {}
            DialOutcome::PortClosed => self.contact = None,
            DialOutcome::ThisNode | DialOutcome::Refused => {
                self.name = None;
                self.contact = None;
            }
        }
    }

    fn contacted(&mut self, contact: Contact) {
        self.contact = self.contact.map(|known| known.max(contact));
    }

    /// Counts a link that has ended.
    fn count_link(&mut self, incarnation: u64, lasted: Duration) {
        let earlier =
            if std::mem::replace(&mut self.incarnation, incarnation) == incarnation { self.short_links } else { 0 };
        self.short_links = if lasted < SHORT_LINK { earlier.saturating_add(1) } else { 0 };
    }

    fn is_linked(&self, linked: &BTreeMap<Arc<str>, (u64, Instant)>) -> bool {
        self.name.as_ref().is_some_and(|name| linked.contains_key(name))
    }

    fn needs_dial(&self, linked: &BTreeMap<Arc<str>, (u64, Instant)>) -> bool {
        !self.is_dialling && (self.may_be_balancer || !self.is_linked(linked))
    }
}

#[cfg(test)]
mod tests;
