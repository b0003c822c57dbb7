//! The recent disconnects of users, for sites and nodes that have missed some while they were cut off.

use std::{collections::BTreeMap, hash::Hash, time::Duration};

use hashbrown::HashMap;
use tickwire_faults::mutated;

tickwire_faults::mutations! {
    /// A deliberate bug in the log of disconnects. The simulator must find each of them.
    DisconnectMutation:

    /// Each new link applies the recent disconnects again.
    DisconnectRepeated,
    /// A missed disconnect is ignored if its user has had an earlier one.
    SecondDisconnectMissed,
    /// The version of a disconnect is only the time of a clock that may be behind.
    DisconnectByClock,
}

/// How long a disconnect is remembered.
pub const DISCONNECTS_KEPT: Duration = Duration::from_hours(24);

/// One disconnect in the answer of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastDisconnect<K> {
    /// The clients that it selects.
    pub whose: K,
    /// Grows with each disconnect of these clients.
    pub version: i64,
    /// The time since it happened.
    pub age: Duration,
}

/// The answer to a node that catches up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentDisconnects<K> {
    /// The oldest one comes first.
    pub past: Vec<PastDisconnect<K>>,
    /// The list has all disconnects of this age or less.
    pub complete_for: Duration,
}

/// The last disconnect of each user. All methods take the time since the start of this node.
#[derive(Debug)]
pub struct DisconnectLog<K> {
    capacity: usize,
    known: HashMap<K, Known>,
    by_time: BTreeMap<Order, K>,
    last_number: u64,
    highest_version: i64,
    /// No disconnect after this time is missing.
    complete_since: Duration,
}

/// The time of a disconnect, and a number that makes it unique. Times count from [`DISCONNECTS_KEPT`] before the start of the node.
type Order = (Duration, u64);

#[derive(Debug)]
struct Known {
    version: i64,
    order: Order,
}

impl<K: Clone + Eq + Hash> DisconnectLog<K> {
    /// Beyond `capacity`, the oldest disconnects are forgotten.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            known: HashMap::new(),
            by_time: BTreeMap::new(),
            last_number: 0,
            highest_version: 0,
            complete_since: DISCONNECTS_KEPT,
        }
    }

    /// The version for a disconnect that begins at this node. It is higher than all known ones, even if the clocks of nodes differ.
    #[must_use]
    pub fn next_version(&self, unix_us: i64) -> i64 {
        if mutated(DisconnectMutation::DisconnectByClock) {
            unix_us
        } else {
            unix_us.max(self.highest_version.saturating_add(1))
        }
    }

    /// Notes a disconnect that happens now. Returns whether it is new.
    pub fn add(&mut self, whose: K, version: i64, uptime: Duration) -> bool {
        let version = match self.known.get(&whose) {
            Some(known) if known.version == version => return false,
            // Two disconnects of one user can cross.
            Some(known) => known.version.max(version),
            None => version,
        };
        self.insert(PastDisconnect { whose, version, age: Duration::ZERO }, uptime);
        true
    }

    /// The disconnects up to an age.
    pub fn recent(&self, within: Duration, uptime: Duration) -> RecentDisconnects<K> {
        let now = DISCONNECTS_KEPT + uptime;
        let since = now.saturating_sub(within.min(DISCONNECTS_KEPT));
        let past = |(&(at, _), whose): (&Order, &K)| PastDisconnect {
            whose: whose.clone(),
            version: self.known[whose].version,
            age: now.saturating_sub(at),
        };
        RecentDisconnects {
            past: self.by_time.range((since, 0)..).map(past).collect(),
            complete_for: now.saturating_sub(since.max(self.complete_since)),
        }
    }

    /// Grows with each disconnect that this node learns of.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.last_number
    }

    /// The disconnects that this node has learned of after a position, with their versions. The ones from before its start are left out.
    #[must_use]
    pub fn after(&self, position: u64) -> Vec<(K, i64)> {
        let later = self.by_time.range((DISCONNECTS_KEPT, 0)..).filter(|((_, number), _)| *number > position);
        later.map(|(_, whose)| (whose.clone(), self.known[whose].version)).collect()
    }

    /// Takes over the disconnects of another node. Returns the ones that this node did not know.
    pub fn merge(&mut self, other: RecentDisconnects<K>, uptime: Duration) -> Vec<PastDisconnect<K>> {
        let now = DISCONNECTS_KEPT + uptime;
        // A full log has applied and forgotten the disconnects up to this time.
        let forgotten_until = (self.known.len() >= self.capacity).then_some(self.complete_since);
        let is_new = |past: &PastDisconnect<K>| match self.known.get(&past.whose) {
            Some(_) if mutated(DisconnectMutation::DisconnectRepeated) => true,
            Some(known) => known.version < past.version && !mutated(DisconnectMutation::SecondDisconnectMissed),
            None => Some(now.saturating_sub(past.age)) > forgotten_until,
        };
        let missed: Vec<_> = other.past.into_iter().filter(is_new).collect();
        self.complete_since =
            forgotten_until.unwrap_or(self.complete_since.min(now.saturating_sub(other.complete_for)));
        missed.iter().for_each(|past| self.insert(past.clone(), uptime));
        missed
    }

    fn insert(&mut self, PastDisconnect { whose, version, age }: PastDisconnect<K>, uptime: Duration) {
        self.last_number += 1;
        self.highest_version = self.highest_version.max(version);
        let order = ((DISCONNECTS_KEPT + uptime).saturating_sub(age), self.last_number);
        if let Some(earlier) = self.known.insert(whose.clone(), Known { version, order }) {
            self.by_time.remove(&earlier.order);
        }
        self.by_time.insert(order, whose);
        while let Some(oldest) =
            self.by_time.first_entry().filter(|it| it.key().0 < uptime || self.known.len() > self.capacity)
        {
            self.complete_since = self.complete_since.max(oldest.key().0);
            self.known.remove(&oldest.remove());
        }
    }
}
