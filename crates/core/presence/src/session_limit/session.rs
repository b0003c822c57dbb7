//! Groups the connections of a user into sessions, and finds those that must end.

use std::collections::{BTreeMap, BTreeSet};

use tickwire_faults::mutated;

use super::{Allowance, ConnectionId, Excess, SessionMutation, UserConnection, connection::SessionRank};

/// The connections of one login on a device, newest first. There is at least one.
pub(super) struct Session<'a> {
    /// Its first connection, which may have ended.
    pub(super) id: ConnectionId,
    pub(super) connections: Vec<&'a UserConnection>,
}

/// What two connections of a session can have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Tie {
    Session(ConnectionId),
    Login(u64),
    Client(u64),
}

/// The sessions of a user. Those that stay come first.
pub(super) fn sessions_of(connections: &BTreeMap<ConnectionId, UserConnection>) -> Vec<Session<'_>> {
    let mut tied: BTreeMap<Tie, Vec<&UserConnection>> = BTreeMap::new();
    for connection in connections.values() {
        ties_of(connection).for_each(|tie| tied.entry(tie).or_default().push(connection));
    }

    let mut placed = BTreeSet::new();
    let mut sessions = Vec::new();
    for first in connections.values() {
        let mut members = Vec::new();
        let mut found = vec![first];
        while let Some(connection) = found.pop() {
            if placed.insert(connection.id) {
                members.push(connection);
                found.extend(ties_of(connection).filter_map(|tie| tied.remove(&tie)).flatten());
            }
        }
        sessions.extend(Session::new(members));
    }

    sessions.sort_by_cached_key(Session::rank);
    sessions
}

/// The `own` connections that must end. Only the connections for which `counts` holds can end or displace others.
pub(super) fn excess(
    sessions: &[Session<'_>],
    own: impl Fn(ConnectionId) -> Option<Allowance>,
    counts: impl Fn(ConnectionId) -> bool,
) -> Vec<(ConnectionId, Excess)> {
    let counted = sessions.iter().filter(|session| session.connections.iter().any(|it| counts(it.id)));
    let mut ending = Vec::new();
    for (sessions_ahead, session) in counted.enumerate() {
        let mut connections_ahead = 0;
        // Whether the newest connection of each client has taken over the session.
        let mut successors = BTreeMap::new();

        for connection in session.connections.iter().filter(|it| counts(it.id)) {
            let successor = connection.client.and_then(|client| successors.get(&client).copied());
            let cause = own(connection.id).and_then(|allowance| match successor {
                _ if sessions_ahead >= allowance.sessions.get() as usize => Some(Excess::Sessions),
                Some(has_taken_over) => may_replace(has_taken_over).then_some(Excess::Replaced),
                None => is_beyond(connections_ahead, allowance).then_some(Excess::Connections),
            });
            ending.extend(cause.map(|cause| (connection.id, cause)));

            if successor.is_none() {
                connections_ahead += 1;
                successors.extend(connection.client.map(|client| (client, connection.session == session.id)));
            }
        }
    }
    ending
}

/// The predecessor can be all that ties its successor to the session.
fn may_replace(has_taken_over: bool) -> bool {
    (has_taken_over || mutated(SessionMutation::ReplacedBeforeTakeover)) && !mutated(SessionMutation::PredecessorKept)
}

fn is_beyond(connections_ahead: u32, allowance: Allowance) -> bool {
    connections_ahead >= allowance.connections.get() && !mutated(SessionMutation::SessionUnbounded)
}

fn ties_of(connection: &UserConnection) -> impl Iterator<Item = Tie> {
    let logins = if mutated(SessionMutation::LoginIgnored) { &[] } else { &connection.logins[..] };
    let logins = logins.iter().copied().map(Tie::Login);
    let session =
        if mutated(SessionMutation::SessionForgotten) { None } else { Some(Tie::Session(connection.session)) };
    logins.chain(connection.client.map(Tie::Client)).chain(session)
}

impl<'a> Session<'a> {
    /// Under both policies the newest connections stay, because the older ones may be dead without their nodes knowing.
    fn new(mut connections: Vec<&'a UserConnection>) -> Option<Self> {
        connections.sort_by_key(|connection| connection.id);
        if !mutated(SessionMutation::OldestConnectionsStay) {
            connections.reverse();
        }

        let id = connections.iter().map(|connection| connection.session).min()?;
        Some(Self { id, connections })
    }

    fn rank(&self) -> Option<SessionRank> {
        self.connections.iter().map(|connection| connection.precedence.rank(self.id)).min()
    }

    /// Whether each connection names this session. Until then, the end of one of them can split it in two.
    pub(super) fn is_agreed(&self) -> bool {
        self.connections.iter().all(|connection| connection.session == self.id)
    }
}
