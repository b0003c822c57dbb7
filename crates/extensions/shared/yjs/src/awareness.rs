//! Cursors and other states that live as long as their client is connected.

mod entry;
#[cfg(test)]
mod tests;

use std::{
    cmp::Ordering,
    collections::{HashMap, VecDeque},
    hash::Hash,
    time::{Duration, Instant},
};

use self::entry::{Clock, Entry, GONE, encode};
use crate::AwarenessError;

/// Clients renew their state every 15 seconds, and remove the state of others after 30.
const RENEWED_WITHIN: Duration = Duration::from_secs(30);

/// How many removed states are remembered. Only clients that reconnect within seconds need them.
const REMOVED_MAX: usize = 256;

/// The states of all clients of a document.
///
/// `C` identifies a connection in the whole cluster, and `U` its user. All anonymous connections should have the same
/// user.
///
/// # Which connection a state belongs to
///
/// A message may contain states of several clients: `y-websocket` sends back all states that it receives, from the
/// server and from other browser tabs. So a state belongs to the connection that has sent it first. Messages of other
/// connections about the same client are ignored, with one exception: after the network has failed, a client comes back
/// with the same id, and the server may not have noticed the end of the old connection. The new connection takes the
/// state over if it has no other yet, if its user is the same, and if its clock is not older. The end of the old
/// connection then changes nothing.
///
/// If a state is removed by mistake, its client notices it and sends the state again. If one is kept by mistake, it
/// expires.
#[derive(Debug)]
pub struct Awareness<C, U> {
    limits: AwarenessLimits,
    states: HashMap<u64, State<C, U>>,
    /// How many states each connection has.
    connections: HashMap<C, usize>,
    /// Removed states, the oldest first.
    removed: VecDeque<Removed>,
}

/// Bounds for the states of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AwarenessLimits {
    /// The length of one state. A cursor with a name and a colour has about 200 bytes.
    pub state_bytes_max: usize,
    /// For how many client ids a connection may send states. Normally it is one, and a browser tab may speak for others
    /// that are offline.
    pub clients_per_connection_max: usize,
}

impl Default for AwarenessLimits {
    fn default() -> Self {
        Self { state_bytes_max: 16 * 1024, clients_per_connection_max: 8 }
    }
}

#[derive(Debug)]
struct State<C, U> {
    clock: Clock,
    json: Box<str>,
    connection: C,
    user: U,
    renewed_at: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Removed {
    client: u64,
    clock: Clock,
}

impl<C, U> State<C, U> {
    fn entry(&self, client: u64) -> Entry<'_> {
        Entry { client, clock: self.clock.number, json: &self.json }
    }
}

impl<C: Copy + Eq + Hash, U: Clone + Eq> Awareness<C, U> {
    /// No states.
    #[must_use]
    pub fn new(limits: AwarenessLimits) -> Self {
        Self { limits, states: HashMap::new(), connections: HashMap::new(), removed: VecDeque::new() }
    }

    /// The number of clients with a state.
    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether no client has a state.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Applies an awareness update of a connection. Returns the part that is new, as an update for all other clients.
    pub fn apply(
        &mut self,
        update: &[u8],
        connection: C,
        user: &U,
        now: Instant,
    ) -> Result<Option<Vec<u8>>, AwarenessError> {
        let entries = entry::decode(update, self.limits.state_bytes_max)?;
        // A client that connects sends its own state first, alone.
        let may_take_over = entries.len() == 1 && !self.connections.contains_key(&connection);
        let accept = |entry: &Entry<'_>| self.accepted_clock(entry, connection, may_take_over.then_some(user));
        let accepted = entries.iter().filter_map(|entry| Some((entry, accept(entry)?)));
        let accepted: Vec<_> = accepted.collect();
        self.check_count(accepted.iter().map(|(entry, _)| *entry), connection)?;

        let mut changed = Vec::with_capacity(accepted.len());
        for (entry, clock) in accepted {
            let known = self.states.get(&entry.client).map(|state| state.clock.number);
            let entry = Entry { clock: clock.number, ..*entry };
            if entry.json == GONE {
                self.remove(entry.client, clock);
            } else {
                let state = State { clock, json: entry.json.into(), connection, user: user.clone(), renewed_at: now };
                self.insert(entry.client, state);
            }
            if known != Some(clock.number) || entry.json == GONE {
                changed.push(entry);
            }
        }
        Ok((!changed.is_empty()).then(|| encode(&changed)))
    }

    /// Whether an update of a connection may change something, without applying it.
    #[must_use]
    pub fn has_news_from(&self, connection: C, update: &[u8]) -> bool {
        // The first message of a connection may take over a state that is not new.
        !self.connections.contains_key(&connection) || self.has_news(update)
    }

    /// Whether an update may contain something new. An update that is not valid may.
    #[must_use]
    pub fn has_news(&self, update: &[u8]) -> bool {
        let is_new = |entry: &Entry<'_>| match self.states.get(&entry.client) {
            Some(state) => state.clock.is_followed_by(entry),
            None => entry.json != GONE,
        };
        let entries = entry::decode(update, self.limits.state_bytes_max);
        entries.map_or(true, |entries| entries.iter().any(is_new))
    }

    /// Removes the states of a connection that has ended. Returns the update for the others.
    #[must_use]
    pub fn remove_connection(&mut self, connection: C) -> Option<Vec<u8>> {
        if !self.connections.contains_key(&connection) {
            return None;
        }
        self.remove_where(|state| state.connection == connection)
    }

    /// Removes the states that were not renewed for 30 seconds. Returns the update for all clients. Call it every few
    /// seconds on each node, and send the result only to clients of that node.
    #[must_use]
    pub fn expire(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.remove_where(|state| now.saturating_duration_since(state.renewed_at) >= RENEWED_WITHIN)
    }

    /// All states, for a client that joins.
    #[must_use]
    pub fn all(&self) -> Option<Vec<u8>> {
        let entries = self.states.iter().map(|(client, state)| state.entry(*client));
        let entries: Vec<_> = entries.collect();
        (!entries.is_empty()).then(|| encode(&entries))
    }

    /// Each state as an awareness update, with its connection and user, for a node that begins to follow the document.
    pub fn states(&self) -> impl Iterator<Item = (C, &U, Vec<u8>)> {
        self.states.iter().map(|(client, state)| (state.connection, &state.user, encode(&[state.entry(*client)])))
    }

    fn check_count<'a>(
        &self,
        accepted: impl Iterator<Item = &'a Entry<'a>>,
        connection: C,
    ) -> Result<(), AwarenessError> {
        let max = self.limits.clients_per_connection_max;
        let is_own = |client| self.states.get(&client).is_some_and(|state| state.connection == connection);
        let added = accepted.filter(|entry| entry.json != GONE && !is_own(entry.client)).count();
        let known = self.connections.get(&connection).copied().unwrap_or_default();
        if added > 0 && known + added > max { Err(AwarenessError::TooManyClients { max }) } else { Ok(()) }
    }

    /// The clock with which a state is accepted, or `None` if it is old or belongs to another connection. `reconnected`
    /// is the user of a connection that may take over a state.
    fn accepted_clock(&self, entry: &Entry<'_>, connection: C, reconnected: Option<&U>) -> Option<Clock> {
        if let Some(State { clock, connection: owner, user, .. }) = self.states.get(&entry.client) {
            let is_accepted = if *owner == connection {
                clock.is_followed_by(entry)
            } else {
                entry.json != GONE && entry.clock + clock.ahead >= clock.number && reconnected == Some(user)
            };
            return is_accepted.then(|| Clock { number: entry.clock + clock.ahead, ..*clock });
        }
        if entry.json == GONE {
            return None;
        }
        let removed = self.removed.iter().rfind(|removed| removed.client == entry.client);
        let Some(Removed { clock, .. }) = removed else { return Some(Clock { number: entry.clock, ahead: 0 }) };
        // Other clients may still send back a state that was removed.
        let ahead = if reconnected.is_some() { clock.ahead } else { 0 };
        match (entry.clock + ahead).cmp(&clock.number) {
            Ordering::Less => None,
            Ordering::Equal => reconnected.map(|_| Clock { number: clock.number + 1, ahead: ahead + 1 }),
            Ordering::Greater => Some(Clock { number: entry.clock + ahead, ahead }),
        }
    }

    fn insert(&mut self, client: u64, state: State<C, U>) {
        *self.connections.entry(state.connection).or_default() += 1;
        if let Some(before) = self.states.insert(client, state) {
            self.release(before.connection);
        }
    }

    fn remove(&mut self, client: u64, clock: Clock) {
        if let Some(state) = self.states.remove(&client) {
            self.release(state.connection);
        }
        if self.removed.len() == REMOVED_MAX {
            self.removed.pop_front();
        }
        self.removed.push_back(Removed { client, clock });
    }

    /// Counts one state less.
    fn release(&mut self, connection: C) {
        if let Some(count) = self.connections.get_mut(&connection) {
            *count -= 1;
            if *count == 0 {
                self.connections.remove(&connection);
            }
        }
    }

    fn remove_where(&mut self, is_selected: impl Fn(&State<C, U>) -> bool) -> Option<Vec<u8>> {
        let selected = self.states.iter().filter(|(_, state)| is_selected(state));
        let removed: Vec<_> = selected.map(|(client, state)| Removed { client: *client, clock: state.clock }).collect();
        for Removed { client, clock } in &removed {
            self.remove(*client, *clock);
        }
        // A removal has the clock of the state. With a higher one, others would also ignore the next state of a client
        // that comes back.
        let entry = |removed: &Removed| Entry { client: removed.client, clock: removed.clock.number, json: GONE };
        let entries: Vec<_> = removed.iter().map(entry).collect();
        (!entries.is_empty()).then(|| encode(&entries))
    }
}
