//! Limits the simultaneous sessions of each user in the whole cluster. Pure.
//!
//! A node keeps only its own connections. When one begins, the node asks its peers for the connections of that user,
//! and peers that have some ask in turn. All nodes group them into the same sessions and sort these in the same order,
//! and each ends those of its own that are in excess. A connection counts only if two answers that are
//! [`SESSION_OVERLAP`] apart list it, so neither a crashed node nor a connection that is just closing can displace a
//! live one.

mod connection;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tickwire_faults::mutated;

pub use self::connection::{Allowance, ConnectionId, OnLimit, Precedence, UserConnection};
use self::session::{Session, excess, sessions_of};

tickwire_faults::mutations! {
    /// A deliberate bug in the session limit. The simulator must find each of them.
    SessionMutation:

    /// A session counts as soon as one answer lists it.
    SessionCountedAtOnce,
    /// A session still counts although the newest answers do not list it.
    EndedSessionCounted,
    /// The sessions of a draining node count.
    DrainingSessionCounted,
    /// A node does not check its sessions when a peer announces another one.
    AnnouncementIgnored,
    /// A check is not repeated although a peer has not answered.
    SessionCheckNotRepeated,
    /// A new link starts no check.
    SessionsUncheckedAfterPartition,
    /// Connections of the same login count as separate sessions.
    LoginIgnored,
    /// A session may have any number of connections.
    SessionUnbounded,
    /// A session with too many connections keeps its oldest ones.
    OldestConnectionsStay,
    /// A connection stays although its client has reconnected.
    PredecessorKept,
    /// A connection is replaced before its successor has learnt its session.
    ReplacedBeforeTakeover,
    /// Connections are one session only as long as they share a login or a client.
    SessionForgotten,
    /// The checks end although the connections of a session still name different ones.
    ChecksEndBeforeAgreement,
}

/// How long a user may exceed the limit. When a client reconnects, its new connection can arrive before the end of the old one.
pub const SESSION_OVERLAP: Duration = Duration::from_millis(500);

/// The most users in one check, which bounds the size of a request.
const USERS_MAX: usize = 2_000;

/// Why a connection must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Excess {
    /// Its user has too many sessions.
    Sessions,
    /// Its session has too many connections.
    Connections,
    /// Its client has reconnected.
    Replaced,
}

/// Asks a peer for the connections of one user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionQuery {
    /// The user.
    pub user: Arc<str>,
    /// Whether the asking node has a connection that the peer may not have seen.
    pub announces: bool,
}

/// The connections of a peer, for each query in order.
pub type SessionAnswer = Vec<Vec<UserConnection>>;

/// The queries that a node sends to all linked peers. It runs one check at a time.
#[derive(Debug)]
pub struct SessionCheck {
    /// The users to ask about.
    pub queries: Vec<SessionQuery>,
    began_at: Duration,
}

/// The limited connections of one node. All times are read from one monotonic clock.
#[derive(Debug, Default)]
pub struct SessionLimit {
    users: BTreeMap<Arc<str>, User>,
    /// The next checks, at most one for each user.
    due: BTreeSet<(Duration, Arc<str>)>,
    is_draining: bool,
}

#[derive(Debug, Default)]
struct User {
    own: BTreeMap<ConnectionId, (UserConnection, Allowance)>,
    /// While the user exceeds a limit: since when each connection in the cluster has been seen.
    seen: BTreeMap<ConnectionId, Duration>,
    due_at: Option<Duration>,
    is_announced: bool,
}

/// The result of a check for one user.
struct Verdict {
    ending: Vec<(ConnectionId, Excess)>,
    /// Whether no further connection would end if all of them counted.
    is_final: bool,
    is_agreed: bool,
}

impl SessionLimit {
    /// Adds a connection, or changes its logins and its allowance.
    pub fn insert(&mut self, name: &Arc<str>, mut connection: UserConnection, allowance: Allowance, now: Duration) {
        let user = self.users.entry(Arc::clone(name)).or_default();
        if let Some((known, _)) = user.own.get(&connection.id) {
            connection.session = known.session;
        }

        user.own.insert(connection.id, (connection, allowance));
        user.is_announced = false;
        self.schedule(name, now);
    }

    /// Removes a connection that has ended.
    pub fn remove(&mut self, name: &Arc<str>, id: ConnectionId) {
        let Some(user) = self.users.get_mut(name) else { return };
        user.own.remove(&id);
        if user.own.is_empty()
            && let Some(due_at) = self.users.remove(name).and_then(|user| user.due_at)
        {
            self.due.remove(&(due_at, Arc::clone(name)));
        }
    }

    /// Checks all users again, because the peer of a new link may have admitted them too.
    pub fn linked(&mut self, now: Duration) {
        if !mutated(SessionMutation::SessionsUncheckedAfterPartition) {
            let names: Vec<_> = self.users.keys().cloned().collect();
            names.iter().for_each(|name| self.schedule(name, now));
        }
    }

    /// The node has begun to close its connections, so they must no longer displace others.
    pub fn drain(&mut self) {
        self.is_draining = !mutated(SessionMutation::DrainingSessionCounted);
    }

    /// Answers the check of a peer.
    pub fn answer(&mut self, queries: &[SessionQuery], now: Duration) -> SessionAnswer {
        let answer = |SessionQuery { user, announces }: &SessionQuery| {
            if *announces && !mutated(SessionMutation::AnnouncementIgnored) {
                self.schedule(user, now);
            }
            let user = self.users.get(user).filter(|_| !self.is_draining);
            user.iter().flat_map(|user| user.own.values()).map(|(connection, _)| connection.clone()).collect()
        };
        queries.iter().map(answer).collect()
    }

    /// The number of users who wait for a check.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.due.len()
    }

    /// Begins a check of the users who are due, if there are any.
    pub fn begin_check(&mut self, now: Duration) -> Option<SessionCheck> {
        let mut queries = Vec::new();
        while queries.len() < USERS_MAX && self.due.first().is_some_and(|(due_at, _)| *due_at <= now) {
            let (_, name) = self.due.pop_first()?;
            let Some(user) = self.users.get_mut(&name) else { continue };
            user.due_at = None;
            queries.push(SessionQuery { user: name, announces: !std::mem::replace(&mut user.is_announced, true) });
        }
        (!queries.is_empty()).then_some(SessionCheck { queries, began_at: now })
    }

    /// Takes the answer of each peer, or `None` if it has failed. Returns the connections that the caller must end and
    /// [remove](Self::remove).
    pub fn end_check(
        &mut self,
        check: &SessionCheck,
        answers: &[Option<SessionAnswer>],
        now: Duration,
    ) -> Vec<(ConnectionId, Excess)> {
        let must_repeat = answers.contains(&None) && !mutated(SessionMutation::SessionCheckNotRepeated);
        let mut ending = Vec::new();
        for (index, query) in check.queries.iter().enumerate() {
            let Some(user) = self.users.get_mut(&query.user) else { continue };
            let remote = answers.iter().flatten().filter_map(|answer| answer.get(index)).flatten();
            let verdict = user.judge(remote, check, now);
            ending.extend(verdict.ending);

            let is_settled = verdict.is_final && verdict.is_agreed;
            if is_settled {
                user.seen.clear();
            }
            if (must_repeat && query.announces) || !verdict.is_agreed {
                user.is_announced = false;
            }
            if must_repeat || !is_settled {
                let confirmable_at = user.seen.values().map(|since| *since + SESSION_OVERLAP);
                let next = confirmable_at.filter(|at| *at > check.began_at).min();
                self.schedule(&query.user, next.unwrap_or(now + SESSION_OVERLAP));
            }
        }
        ending
    }

    /// A planned check is never postponed, so that frequent logins cannot avoid it.
    fn schedule(&mut self, name: &Arc<str>, at: Duration) {
        if let Some(user) = self.users.get_mut(name).filter(|user| user.due_at.is_none()) {
            user.due_at = Some(at);
            self.due.insert((at, Arc::clone(name)));
        }
    }
}

impl User {
    fn judge<'a>(
        &mut self,
        remote: impl Iterator<Item = &'a UserConnection>,
        check: &SessionCheck,
        now: Duration,
    ) -> Verdict {
        let connections = self.see(remote, now);
        let sessions = sessions_of(&connections);

        let own = |id| self.own.get(&id).map(|(_, allowance)| *allowance);
        let is_confirmed = |id| {
            self.seen.get(&id).is_some_and(|since| *since + SESSION_OVERLAP <= check.began_at)
                || mutated(SessionMutation::SessionCountedAtOnce)
        };
        let ending = excess(&sessions, own, is_confirmed);
        let is_final = ending == excess(&sessions, own, |_| true);

        self.remember(&sessions);
        let is_agreed = sessions.iter().all(Session::is_agreed) || mutated(SessionMutation::ChecksEndBeforeAgreement);
        Verdict { ending, is_final, is_agreed }
    }

    /// Returns the connections of the user in the whole cluster.
    fn see<'a>(
        &mut self,
        remote: impl Iterator<Item = &'a UserConnection>,
        now: Duration,
    ) -> BTreeMap<ConnectionId, UserConnection> {
        let own = self.own.values().map(|(connection, _)| connection.clone());
        let mut all: BTreeMap<_, _> = remote.cloned().chain(own).map(|it| (it.id, it)).collect();
        if mutated(SessionMutation::EndedSessionCounted) {
            for id in self.seen.keys() {
                all.entry(*id).or_insert_with(|| UserConnection::new(*id, Precedence::Older));
            }
        }

        self.seen = all.keys().map(|id| (*id, self.seen.get(id).copied().unwrap_or(now))).collect();
        all
    }

    /// This keeps a session together and in its place when its first connection ends, or its tabs renew their tokens
    /// separately.
    fn remember(&mut self, sessions: &[Session<'_>]) {
        for session in sessions {
            for connection in &session.connections {
                if let Some((own, _)) = self.own.get_mut(&connection.id) {
                    own.session = session.id;
                }
            }
        }
    }
}
