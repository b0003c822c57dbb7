//! What all nodes know about a connection of a user.

use std::num::NonZeroU32;

/// Which sessions stay when a user has too many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnLimit {
    /// The newest ones.
    CloseOldest,
    /// The oldest ones.
    RefuseNewest,
}

/// The limits that apply to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    /// The sessions of its user.
    pub sessions: NonZeroU32,
    /// The connections of its session.
    pub connections: NonZeroU32,
}

/// Identifies a connection. Older ones sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    /// By the clock of its node.
    pub started_us: i64,
    /// Breaks ties.
    pub random: u64,
}

/// Which sessions a connection lets go first. Each connection states its own, so nodes agree even while their settings
/// differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precedence {
    /// Newer ones.
    Newer,
    /// Older ones.
    Older,
    /// All others, unless they give way too and are older.
    GivesWay,
}

/// The place of a session among those of its user. The lowest ones stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionRank {
    /// Follows from the precedence and the start time.
    order: i64,
    /// A random number that breaks ties.
    id: u64,
}

/// One connection of a user. Connections that share their session, a login or their client are one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserConnection {
    /// Never changes.
    pub id: ConnectionId,
    /// The first connection of its session, as far as its node knows. That connection may have ended.
    pub session: ConnectionId,
    /// From the policy of its node.
    pub precedence: Precedence,
    /// Digests of the logins that its first and its newest token name. Empty if connections are counted instead.
    pub logins: Vec<u64>,
    /// A digest of the name that its client keeps when it reconnects.
    pub client: Option<u64>,
}

impl Precedence {
    /// `can_be_abandoned` is for protocols whose clients leave without a sign. Such a session never keeps a newer one
    /// out.
    #[must_use]
    pub fn new(policy: OnLimit, can_be_abandoned: bool) -> Self {
        match policy {
            OnLimit::CloseOldest => Self::Newer,
            OnLimit::RefuseNewest if can_be_abandoned => Self::GivesWay,
            OnLimit::RefuseNewest => Self::Older,
        }
    }

    pub(super) fn rank(self, ConnectionId { started_us, random }: ConnectionId) -> SessionRank {
        let order = match self {
            Self::Newer => started_us.saturating_neg(),
            Self::Older => started_us,
            Self::GivesWay => i64::MAX.saturating_sub(started_us),
        };
        SessionRank { order, id: random }
    }
}

impl UserConnection {
    /// A connection that is a session of its own.
    #[must_use]
    pub fn new(id: ConnectionId, precedence: Precedence) -> Self {
        Self { id, session: id, precedence, logins: Vec::new(), client: None }
    }
}
