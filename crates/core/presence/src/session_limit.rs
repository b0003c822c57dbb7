//! Limits the simultaneous sessions of each user in the whole cluster. Pure.
//!
//! A node keeps only its own sessions. When one begins, the node asks its peers for the sessions of that user, and peers that have some ask in turn.
//! All nodes sort the sessions in the same order, and each ends those of its own that are beyond the limit. A session counts only if two answers
//! that are [`SESSION_OVERLAP`] apart list it, so neither a crashed node nor a connection that is just closing can displace a live one.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use tickwire_faults::mutated;

tickwire_faults::mutations! {
    /// A deliberate bug in the session limit. The simulator must find each of them.
    #[non_exhaustive]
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
}

/// How long a user may exceed the limit. When a client reconnects, its new connection can arrive before the end of the old one.
pub const SESSION_OVERLAP: Duration = Duration::from_millis(500);

/// The most users in one check, which bounds the size of a request.
const USERS_MAX: usize = 2_000;

/// Which sessions stay when a user has too many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnLimit {
    /// The newest ones.
    CloseOldest,
    /// The oldest ones.
    RefuseNewest,
}

/// The place of a session among those of its user. The lowest ones stay.
///
/// The policy is a part of the rank, so nodes agree on the order even while their settings differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionRank {
    /// Follows from the policy and the start time.
    pub order: i64,
    /// A random number that breaks ties.
    pub id: u64,
}

impl SessionRank {
    /// `can_be_abandoned` is for protocols whose clients leave without a sign. Such a session never keeps a newer one out.
    #[must_use]
    pub fn new(policy: OnLimit, started_us: i64, can_be_abandoned: bool, id: u64) -> Self {
        let order = match policy {
            OnLimit::CloseOldest => -started_us,
            OnLimit::RefuseNewest if can_be_abandoned => i64::MAX.saturating_sub(started_us),
            OnLimit::RefuseNewest => started_us,
        };
        Self { order, id }
    }
}

/// Asks a peer for the sessions of one user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionQuery {
    /// The user.
    pub user: Arc<str>,
    /// Whether the asking node has a session that the peer may not have seen.
    pub announces: bool,
}

/// The sessions of a peer, for each query in order.
pub type SessionAnswer = Vec<Vec<SessionRank>>;

/// The queries that a node sends to all linked peers. It runs one check at a time.
#[derive(Debug)]
pub struct SessionCheck {
    /// The users to ask about.
    pub queries: Vec<SessionQuery>,
    began_at: Duration,
}

/// The limited sessions of one node. All times are read from one monotonic clock.
#[derive(Debug, Default)]
pub struct SessionLimit {
    users: BTreeMap<Arc<str>, User>,
    /// The next checks, at most one for each user.
    due: BTreeSet<(Duration, Arc<str>)>,
    is_draining: bool,
}

#[derive(Debug, Default)]
struct User {
    /// Each session with the limit of its token.
    own: Vec<(SessionRank, NonZeroU32)>,
    /// While the user exceeds the limit: since when each session in the cluster has been seen.
    seen: BTreeMap<SessionRank, Duration>,
    due_at: Option<Duration>,
    is_announced: bool,
}

impl SessionLimit {
    /// Adds a session, or changes its limit.
    pub fn insert(&mut self, name: &Arc<str>, rank: SessionRank, limit: NonZeroU32, now: Duration) {
        let user = self.users.entry(Arc::clone(name)).or_default();
        user.own.retain(|(known, _)| *known != rank);
        user.own.push((rank, limit));
        user.is_announced = false;
        self.schedule(name, now);
    }

    /// Removes a session that has ended.
    pub fn remove(&mut self, name: &Arc<str>, rank: SessionRank) {
        let Some(user) = self.users.get_mut(name) else { return };
        user.own.retain(|(known, _)| *known != rank);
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
            user.iter().flat_map(|user| &user.own).map(|(rank, _)| *rank).collect()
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

    /// Takes the answer of each peer, or `None` if it has failed. Returns the sessions that the caller must end and [remove](Self::remove).
    pub fn end_check(
        &mut self,
        check: &SessionCheck,
        answers: &[Option<SessionAnswer>],
        now: Duration,
    ) -> Vec<SessionRank> {
        let must_repeat = answers.contains(&None) && !mutated(SessionMutation::SessionCheckNotRepeated);
        let mut ending = Vec::new();
        for (index, query) in check.queries.iter().enumerate() {
            let Some(user) = self.users.get_mut(&query.user) else { continue };
            user.see(answers.iter().flatten().filter_map(|answer| answer.get(index)).flatten().copied(), now);
            let suspected = user.excess(|_| true);
            let confirmed = user.excess(|since| {
                since + SESSION_OVERLAP <= check.began_at || mutated(SessionMutation::SessionCountedAtOnce)
            });
            let is_settled = suspected == confirmed;
            ending.extend(confirmed);
            if is_settled {
                user.seen.clear();
            }
            if must_repeat && query.announces {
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
    fn see(&mut self, remote: impl Iterator<Item = SessionRank>, now: Duration) {
        let before = std::mem::take(&mut self.seen);
        let all = remote.chain(self.own.iter().map(|(rank, _)| *rank));
        self.seen = all.map(|rank| (rank, before.get(&rank).copied().unwrap_or(now))).collect();
        if mutated(SessionMutation::EndedSessionCounted) {
            self.seen.extend(before);
        }
    }

    /// The own sessions that are beyond their limit, among those that count by the time since which they have been seen.
    fn excess(&self, counts: impl Fn(Duration) -> bool) -> Vec<SessionRank> {
        let order: Vec<_> = self.seen.iter().filter(|(_, since)| counts(**since)).map(|(rank, _)| *rank).collect();
        let is_beyond = |(rank, limit): &&(SessionRank, NonZeroU32)| {
            order.binary_search(rank).is_ok_and(|place| place >= limit.get() as usize)
        };
        self.own.iter().filter(is_beyond).map(|(rank, _)| *rank).collect()
    }
}
