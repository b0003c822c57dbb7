//! The sessions of users: their streaming connections over all protocols, which are limited in the whole cluster and recorded.
//!
//! A protocol holds a [`UserSession`] for each connection. [`SessionLimit`] decides which of them end, and this module sends its requests.

mod sockets;
pub(crate) mod wire;

use std::{
    collections::BTreeSet,
    fmt,
    net::IpAddr,
    num::NonZeroU32,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use ::metrics::gauge;
use futures_util::future::{join_all, ready};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_presence::unstable::{SessionLimit, SessionRank};
use tickwire_pubsub::{
    NodeId,
    requests::{CallError, Handlers, PeerClient},
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::{sockets::LimitedPolls, wire::ListSessions};
use crate::{
    access::settings::SettingsHandle,
    auth::Principal,
    runtime::{metrics, metrics::Counted, telemetry},
};

/// The stable code of `docs/codes.md`.
pub(crate) const SESSION_LIMIT: &str = "session_limit";

/// The same as the close code of a WebSocket.
pub(crate) const SESSION_LIMIT_CLOSE: u16 = 4409;

/// The pause between two checks, in which new sessions are collected.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// How long a peer may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// How a user has connected.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionOrigin {
    pub(crate) protocol: &'static str,
    pub(crate) address: Option<IpAddr>,
    /// Whether clients of the protocol leave without closing anything.
    pub(crate) can_be_abandoned: bool,
}

impl SessionOrigin {
    pub(crate) fn connection(protocol: &'static str, address: Option<IpAddr>) -> Self {
        Self { protocol, address, can_be_abandoned: false }
    }
}

/// Keeps the records, in a higher layer. Its methods do not block.
pub(crate) trait SessionRecorder: Send + Sync {
    /// Returns the id of the record, if there is room for one.
    fn start(&self, principal: &Principal, origin: SessionOrigin) -> Option<u64>;

    fn end(&self, id: u64, reason: &str);
}

/// The sessions of this node that are limited or recorded.
pub(crate) struct UserSessions {
    peers: PeerClient,
    settings: SettingsHandle,
    pub(crate) recorder: OnceLock<Box<dyn SessionRecorder>>,
    state: Mutex<State>,
    limited_polls: Mutex<LimitedPolls>,
    has_work: Notify,
    started_at: Instant,
}

#[derive(Default)]
struct State {
    open: HashMap<SessionRank, OpenSession>,
    limit: SessionLimit,
    /// The view of the cluster can lag behind the links, and a check must reach the peer whose link has caused it.
    linked: BTreeSet<NodeId>,
}

struct OpenSession {
    user: Arc<str>,
    origin: SessionOrigin,
    record: Option<u64>,
    limited: CancellationToken,
    close: Box<dyn FnOnce() + Send>,
    _counted: Counted,
}

/// One session. Dropping it ends the session with the reason `connection_lost`, unless it has ended before.
#[derive(Debug)]
pub(crate) struct UserSession {
    sessions: Arc<UserSessions>,
    rank: SessionRank,
    /// Cancelled when the limit has ended the session.
    pub(crate) limited: CancellationToken,
}

impl UserSessions {
    pub(crate) fn new(peers: PeerClient, settings: SettingsHandle) -> Self {
        Self {
            peers,
            settings,
            recorder: OnceLock::new(),
            state: Mutex::default(),
            limited_polls: Mutex::default(),
            has_work: Notify::new(),
            started_at: Instant::now(),
        }
    }

    /// Starts a session whose connection watches [`UserSession::limited`]. `None` if the client has no user, or is neither limited nor recorded.
    pub(crate) fn start(self: &Arc<Self>, principal: &Principal, origin: SessionOrigin) -> Option<UserSession> {
        self.start_with(principal, origin, || {})
    }

    /// Like [`start`](Self::start), and calls `close` if the limit ends the session.
    pub(crate) fn start_with(
        self: &Arc<Self>,
        principal: &Principal,
        origin: SessionOrigin,
        close: impl FnOnce() + Send + 'static,
    ) -> Option<UserSession> {
        let user = principal.user()?;
        let limit = self.limit_of(principal);
        let recorder = self.recorder.get();
        if limit.is_none() && recorder.is_none() {
            return None;
        }
        let policy = self.settings.load().extra.sessions.on_limit;
        let rank = SessionRank::new(policy, Moment::now().unix_us, origin.can_be_abandoned, fastrand::u64(..));
        let limited = CancellationToken::new();
        let session = OpenSession {
            user: Arc::clone(user),
            origin,
            record: recorder.and_then(|recorder| recorder.start(principal, origin)),
            limited: limited.clone(),
            close: Box::new(close),
            _counted: Counted::new(metrics::USER_SESSIONS, "protocol", origin.protocol),
        };
        let mut state = self.state.lock();
        state.open.insert(rank, session);
        self.set_limit(&mut state, rank, limit);
        Some(UserSession { sessions: Arc::clone(self), rank, limited })
    }

    fn limit_of(&self, principal: &Principal) -> Option<NonZeroU32> {
        principal.session_limit().or_else(|| self.settings.load().extra.sessions.limit)
    }

    fn set_limit(&self, state: &mut State, rank: SessionRank, limit: Option<NonZeroU32>) {
        let Some(OpenSession { user, .. }) = state.open.get(&rank) else { return };
        let Some(limit) = limit else { return state.limit.remove(user, rank) };
        state.limit.insert(user, rank, limit, self.started_at.elapsed());
        self.has_work.notify_one();
    }

    fn end(&self, rank: SessionRank, reason: &str) -> Option<OpenSession> {
        let mut state = self.state.lock();
        let session = state.open.remove(&rank)?;
        state.limit.remove(&session.user, rank);
        drop(state);
        if let Some((recorder, id)) = self.recorder.get().zip(session.record) {
            recorder.end(id, reason);
        }
        Some(session)
    }

    /// Call it before the node closes its connections.
    pub(crate) fn drain(&self) {
        self.state.lock().limit.drain();
    }

    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let sessions = Arc::clone(self);
        handlers.serve(move |_, ListSessions(queries)| {
            let answer = sessions.state.lock().limit.answer(&queries, sessions.started_at.elapsed());
            sessions.has_work.notify_one();
            ready(answer)
        });
        let sessions = Arc::clone(self);
        handlers.on_linked(move |peer| {
            let mut state = sessions.state.lock();
            state.linked.insert(peer.clone());
            state.limit.linked(sessions.started_at.elapsed());
            sessions.has_work.notify_one();
        });
        let sessions = Arc::clone(self);
        handlers.on_unlinked(move |peer| _ = sessions.state.lock().linked.remove(peer));
        self.serve_limited_polls(handlers);
    }

    /// Enforces the limit until cancelled.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let enforce = async {
            loop {
                self.check().await;
                let waiting = self.state.lock().limit.waiting();
                gauge!(metrics::SESSION_CHECKS).set(waiting as f64);
                if waiting == 0 {
                    self.has_work.notified().await;
                }
                tokio::time::sleep(CHECK_PAUSE).await;
            }
        };
        cancel.run_until_cancelled(enforce).await;
    }

    async fn check(&self) {
        let Some(check) = self.state.lock().limit.begin_check(self.started_at.elapsed()) else { return };
        let peers = self.state.lock().linked.clone();
        let request = ListSessions(check.queries.clone());
        let answers = join_all(peers.iter().map(|peer| self.peers.ask(peer, &request, DEADLINE))).await;
        // Older nodes have no sessions, so there is no point in asking them again.
        let answers = answers.into_iter().filter(|answer| *answer != Err(CallError::NotUnderstood));
        let answers: Vec<_> = answers.map(Result::ok).collect();
        let excess = self.state.lock().limit.end_check(&check, &answers, self.started_at.elapsed());
        for session in excess.into_iter().filter_map(|rank| self.end(rank, SESSION_LIMIT)) {
            let cause = format_args!("the user {:?} has too many simultaneous connections", session.user);
            telemetry::refused(SESSION_LIMIT, "a session is closed", &cause);
            session.limited.cancel();
            (session.close)();
        }
    }
}

impl UserSession {
    /// Ends the session. The first reason is recorded.
    pub(crate) fn end(&self, reason: &str) {
        self.sessions.end(self.rank, reason);
    }

    /// Applies a newer token of the same user. Different entitlements begin a new record.
    pub(crate) fn renew(&self, before: &Principal, principal: &Principal) {
        let mut state = self.sessions.state.lock();
        self.sessions.set_limit(&mut state, self.rank, self.sessions.limit_of(principal));
        if before.entitlements() != principal.entitlements()
            && let Some((recorder, session)) = self.sessions.recorder.get().zip(state.open.get_mut(&self.rank))
        {
            if let Some(id) = session.record {
                recorder.end(id, "entitlements_changed");
            }
            session.record = recorder.start(principal, session.origin);
        }
    }
}

impl Drop for UserSession {
    fn drop(&mut self) {
        self.end("connection_lost");
    }
}

impl fmt::Debug for UserSessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserSessions").finish_non_exhaustive()
    }
}
