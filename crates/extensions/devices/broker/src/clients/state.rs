//! The session of a client on this node: its subscriptions and messages, with and without a connection.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, atomic::Ordering},
};

use futures_channel::oneshot;
use parking_lot::{Mutex, MutexGuard, RwLockWriteGuard};
use tickwire_pubsub::NodeId;

use super::{
    Address, Gateway, LastWill, Signal, Subscriber,
    known::KnownIds,
    pacing::Pacing,
    subscriptions::{Replay, Subscriptions},
};
use crate::{
    Broker, Credential, FilterTree, Session,
    cluster::DirectoryKey,
    routing::GroupRole,
    store::{SessionKey, session_key},
    wait::{Released, WaitGuard},
};

/// Identifies a session. It belongs to a credential and a client identifier together, so nobody can take over the
/// session of somebody else.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SessionId {
    /// The credential as text. It is the same on every node.
    pub owner: Box<str>,
    /// The name that the client has chosen. It is not empty.
    pub client_id: Box<str>,
}

/// A client, as long as the node remembers it.
pub(crate) struct ClientSession {
    pub(crate) id: SessionId,
    /// Unique on this node.
    pub(crate) number: u64,
    /// `None` on a single node.
    pub(crate) directory_key: Option<DirectoryKey>,
    /// `None` without a store.
    pub(crate) row_key: Option<Box<SessionKey>>,
    pub(crate) state: Mutex<SessionState>,
}

/// The role of this node for a session.
#[derive(Debug)]
pub(crate) enum Phase {
    /// A client connects, and has no session here yet.
    Empty,
    /// The node has the session, and delivers its messages.
    Held,
    /// The node has given the session away. It keeps the subscriptions, because messages may still arrive here.
    Left(Box<Departure>),
    /// The node has forgotten the session, and another one may have replaced it.
    Ended,
}

/// Where a session has gone.
#[derive(Debug)]
pub(crate) struct Departure {
    pub(crate) to: NodeId,
    /// Tells it apart from later departures of the same session.
    pub(crate) number: u64,
    pub(crate) stage: DepartureStage,
}

/// How far a departure has come.
#[derive(Debug)]
pub(crate) enum DepartureStage {
    /// The session is on its way.
    Sent,
    /// The new holder has it, and the other nodes know that.
    Confirmed,
}

/// The times that order the copies of a session, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// When the newest connection began. It is later than that of each copy that its node knew.
    pub(crate) connected_us: i64,
    /// When the client last asked for a new session. Earlier copies are of no use.
    pub(crate) clean_us: i64,
    /// When the session last continued without its newest copy. Two copies with different values have diverged, and may
    /// have different subscriptions and deliveries.
    pub(crate) gap_us: i64,
}

/// Orders the copies of a session. The one with the higher rank wins a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) connected_us: i64,
    pub(crate) is_connected: bool,
    pub(crate) is_original: bool,
}

/// A lost node that had a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FormerNode {
    pub(crate) node: NodeId,
    /// Whether the session has all messages that other nodes have kept for it.
    pub(crate) has_all: bool,
}

/// Where the connection of a session is.
#[derive(Debug)]
pub(crate) enum ConnectionPlace {
    /// There is none.
    Nowhere,
    /// The connection is on its way to its gateway, and the client has no CONNACK yet.
    Accepted,
    /// This gateway has it, under this key.
    Open(Arc<dyn Gateway>, usize),
}

/// The state of a session.
#[derive(Debug)]
pub(crate) struct SessionState {
    pub(crate) phase: Phase,
    /// The owner of the newest connection.
    pub(crate) credential: Credential,
    pub(crate) messages: Session,
    pub(crate) known: KnownIds,
    /// `None` while the client keeps up.
    pub(super) pacing: Option<Box<Pacing>>,
    pub(crate) subscriptions: Subscriptions,
    /// How the other nodes see this session in its shared subscriptions.
    pub(crate) group_role: GroupRole,
    /// Subscriptions whose retained messages must still be sent.
    pub(crate) replays: VecDeque<Replay>,
    /// The number of the newest connection.
    pub(crate) connection: u64,
    pub(crate) place: ConnectionPlace,
    /// Set while a connecting client collects the session's copies: when that began, in microseconds since the Unix
    /// epoch.
    pub(crate) opening_us: Option<i64>,
    pub(crate) lineage: Lineage,
    /// When the newest connection ended, in microseconds since the Unix epoch. 0 before that.
    pub(crate) disconnected_us: i64,
    /// The time of the last message that the client has retained at this node, in microseconds since the Unix epoch.
    pub(crate) retained_us: i64,
    /// How many seconds the session is kept without a connection.
    pub(crate) expiry: u32,
    /// When the session ends unless the client returns, in milliseconds.
    pub(crate) ends_at: u64,
    /// When the older known ids are forgotten, in milliseconds. 0 if there is nothing to forget.
    pub(crate) sweep_at: u64,
    /// The time of the session's only timer. 0 if it has none.
    pub(crate) timer_at: u64,
    /// The will of the newest connection, until it is published.
    pub(crate) will: Option<Box<LastWill>>,
    /// The lost nodes that had the session. Other nodes may have messages for it.
    pub(crate) former_nodes: Vec<FormerNode>,
    /// Tasks that wait for a change of the connection, the will or the phase.
    waiters: Vec<WaitGuard>,
    /// Whether the gateway will take messages soon.
    pub(crate) is_flush_due: bool,
    /// Whether the directory has the key of the session.
    pub(crate) is_announced: bool,
    /// Whether the will is on its way to its subscribers.
    pub(crate) is_publishing_will: bool,
    /// The session comes from the store, or has come back from a node that did not answer. A newer copy may exist.
    pub(crate) is_restored: bool,
    /// Other nodes may have copies of the session or messages for it, so messages may arrive twice.
    pub(crate) has_copies: bool,
    /// Whether the store may have the row of the session.
    pub(crate) is_stored: bool,
    /// Whether the store may have messages of the session.
    pub(crate) has_saved_messages: bool,
    /// The store may have another copy, which could not be read yet. Its row must not be replaced.
    pub(crate) is_unread: bool,
}

impl SessionState {
    fn new(credential: Credential) -> Self {
        Self {
            phase: Phase::Empty,
            credential,
            messages: Session::default(),
            known: KnownIds::default(),
            pacing: None,
            subscriptions: Subscriptions::default(),
            group_role: GroupRole::None,
            replays: VecDeque::new(),
            connection: 0,
            place: ConnectionPlace::Nowhere,
            opening_us: None,
            lineage: Lineage::default(),
            disconnected_us: 0,
            retained_us: 0,
            expiry: 0,
            ends_at: 0,
            sweep_at: 0,
            timer_at: 0,
            will: None,
            former_nodes: Vec::new(),
            waiters: Vec::new(),
            is_flush_due: false,
            is_announced: false,
            is_publishing_will: false,
            is_restored: false,
            has_copies: false,
            is_stored: false,
            has_saved_messages: false,
            is_unread: false,
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        matches!(self.phase, Phase::Held)
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    pub(crate) fn departure(&self) -> Option<&Departure> {
        if let Phase::Left(departure) = &self.phase { Some(departure) } else { None }
    }

    pub(crate) fn has_connection(&self) -> bool {
        !matches!(self.place, ConnectionPlace::Nowhere)
    }

    /// Whether the session belongs into the store.
    pub(crate) fn is_kept(&self) -> bool {
        self.is_held() && !self.is_unread && (self.expiry > 0 || self.will.is_some())
    }

    pub(crate) fn rank(&self) -> Rank {
        Rank {
            connected_us: self.lineage.connected_us,
            is_connected: self.has_connection(),
            is_original: !self.is_restored,
        }
    }

    /// Sends a signal to the connection, if its gateway has it.
    pub(crate) fn signal(&self, signal: Signal) {
        if let ConnectionPlace::Open(gateway, key) = &self.place {
            gateway.signal(Address { key: *key, number: self.connection }, signal);
        }
    }

    /// Has the gateway take the waiting messages.
    pub(crate) fn wake(&mut self) {
        if matches!(self.place, ConnectionPlace::Open(..)) && !std::mem::replace(&mut self.is_flush_due, true) {
            self.signal(Signal::Flush);
        }
    }

    /// Resolves at the next change of the connection, the will or the phase.
    pub(crate) fn next_change(&mut self) -> Released {
        let (guard, released) = oneshot::channel();
        self.waiters.push(guard);
        released
    }

    pub(crate) fn changed(&mut self) {
        self.waiters = Vec::new();
    }

    /// Returns the phase before.
    pub(crate) fn enter(&mut self, phase: Phase) -> Phase {
        self.changed();
        std::mem::replace(&mut self.phase, phase)
    }
}

/// The tree of subscribers, if it is locked.
pub(crate) type LockedTree<'a> = Option<RwLockWriteGuard<'a, FilterTree<Subscriber>>>;

impl Broker {
    /// The memory of a session without its subscriptions and messages.
    pub const SESSION_BYTES: usize = size_of::<ClientSession>();

    pub(crate) fn session(&self, id: &SessionId) -> Option<Arc<ClientSession>> {
        self.sessions.lock().get(id).cloned()
    }

    /// The sessions that `is_meant` selects, the oldest first.
    pub(crate) fn sessions_where(&self, is_meant: impl Fn(&ClientSession) -> bool) -> Vec<Arc<ClientSession>> {
        let mut sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
        sessions.retain(|session| is_meant(session));
        sessions.sort_unstable_by_key(|session| session.number);
        sessions
    }

    /// The session of a client. An empty one is created if there is none. `None` if there are too many. It may end
    /// before the caller has locked it.
    pub(crate) fn session_or_insert(
        &self,
        id: &SessionId,
        credential: impl FnOnce() -> Credential,
    ) -> Option<Arc<ClientSession>> {
        if let Some(known) = self.session(id) {
            return Some(known);
        }
        let session = Arc::new(ClientSession {
            id: id.clone(),
            number: self.next_number(),
            directory_key: self.cluster.as_ref().map(|_| DirectoryKey::session(id)),
            row_key: self.saver.as_ref().map(|_| Box::new(session_key(id))),
            state: Mutex::new(SessionState::new(credential())),
        });
        let mut sessions = self.sessions.lock();
        (sessions.len() < self.limits.sessions).then(|| Arc::clone(sessions.entry(id.clone()).or_insert(session)))
    }

    /// Locks a session, and first the tree if it has subscriptions. Most sessions have none when they begin or end, and
    /// so do not block the routing of messages.
    pub(crate) fn lock_with_tree<'a>(
        &'a self,
        session: &'a ClientSession,
    ) -> (LockedTree<'a>, MutexGuard<'a, SessionState>) {
        let state = session.state.lock();
        if state.subscriptions.is_empty() {
            return (None, state);
        }
        drop(state);
        let tree = self.subscribers.write();
        (Some(tree), session.state.lock())
    }

    /// Changes the messages or the known ids of a session, and updates the node's totals.
    pub(crate) fn counted<T>(&self, state: &mut SessionState, change: impl FnOnce(&mut SessionState) -> T) -> T {
        let sizes = |state: &SessionState| {
            [state.messages.waiting_messages(), state.messages.waiting_bytes(), state.known.bytes()]
        };
        let before = sizes(state);
        let changed = change(state);
        let sums = [&self.queued_messages, &self.queued_bytes, &self.known_bytes];
        for ((sum, before), after) in sums.into_iter().zip(before).zip(sizes(state)) {
            if after != before {
                sum.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            }
        }
        changed
    }
}

impl fmt::Debug for ClientSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSession").field("id", &self.id).finish_non_exhaustive()
    }
}
