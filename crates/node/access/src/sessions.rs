//! Limits and records the sessions of users, over all streaming protocols and in the whole cluster.
//!
//! A protocol holds a [`UserSession`] for each connection. [`SessionLimit`] groups them and decides which end, and this
//! module sends its requests.

mod sockets;
pub mod wire;

use std::{
    collections::BTreeSet,
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use ::metrics::gauge;
use futures_util::future::{join, join_all, ready};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_auth::{Principal, short_digest};
use tickwire_market::Moment;
use tickwire_presence::{Allowance, ConnectionId, Excess, Precedence, SessionLimit, UserConnection};
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, PeerClient},
};
use tickwire_runtime::{metrics, metrics::Counted, telemetry};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub use self::sockets::CLIENT_PARAM;
use self::{sockets::LimitedPolls, wire::ListSessions};
use crate::settings::SettingsHandle;

/// The stable code of `docs/codes.md`.
pub const SESSION_LIMIT: &str = "session_limit";

/// The same as the close code of a WebSocket.
pub const SESSION_LIMIT_CLOSE: u16 = 4409;

/// The reason in the record of a connection whose client has reconnected.
const REPLACED: &str = "replaced";

/// The pause between two checks, in which new sessions are collected.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// After a reload, this many records are compared between two pauses. All at once could overflow the queue of the log.
const RECORDS_AT_ONCE: usize = 5_000;

/// How long a peer may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// How a user has connected.
#[derive(Debug, Clone, Copy)]
pub struct SessionOrigin {
    pub protocol: &'static str,
    pub address: Option<IpAddr>,
    /// Whether clients of the protocol leave without closing anything.
    pub can_be_abandoned: bool,
}

impl SessionOrigin {
    pub fn connection(protocol: &'static str, address: Option<IpAddr>) -> Self {
        Self { protocol, address, can_be_abandoned: false }
    }
}

/// Writes the records of sessions. The crate that owns the log implements it. Its methods do not block.
pub trait SessionRecorder: Send + Sync {
    /// Returns the id of the record, if there is room for one.
    fn start(&self, principal: &Principal, entitlements: &[Box<str>], origin: SessionOrigin) -> Option<u64>;

    fn end(&self, id: u64, reason: &str);

    /// Notes a single request for prices.
    fn request(&self, principal: &Principal, entitlements: &[Box<str>], origin: SessionOrigin);
}

/// The sessions of this node that are limited or recorded.
pub struct UserSessions {
    peers: PeerClient,
    settings: SettingsHandle,
    pub recorder: OnceLock<Box<dyn SessionRecorder>>,
    state: Mutex<State>,
    limited_polls: Mutex<LimitedPolls>,
    has_work: Notify,
    started_at: Instant,
}

#[derive(Default)]
struct State {
    open: HashMap<ConnectionId, OpenSession>,
    limit: SessionLimit,
    /// The peers to ask. A new link starts a check, which must include that peer although the view of the cluster may
    /// not have it yet.
    linked: BTreeSet<NodeId>,
}

struct OpenSession {
    user: Arc<str>,
    origin: SessionOrigin,
    /// The state of the connection when it opened.
    connection: UserConnection,
    record: Option<Box<OpenRecord>>,
    limited: CancellationToken,
    close: Box<dyn FnOnce(Excess) + Send>,
    _counted: Counted,
}

/// The record of a connection that has a start, but no end yet.
struct OpenRecord {
    /// `None` if the log had no room for it.
    id: Option<u64>,
    entitlements: Vec<Box<str>>,
    /// With the connection's newest token.
    principal: Principal,
}

/// One connection's part of a session. Dropping it ends that part with the reason `connection_lost`, unless it has
/// ended before.
#[derive(Debug)]
pub struct UserSession {
    sessions: Arc<UserSessions>,
    id: ConnectionId,
    /// Cancelled when the limit has ended the session.
    pub limited: CancellationToken,
}

impl UserSessions {
    pub fn new(peers: PeerClient, settings: SettingsHandle) -> Self {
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

    /// Starts a session whose connection watches [`UserSession::limited`]. `None` if the client has no user, or is
    /// neither limited nor recorded.
    pub fn start(self: &Arc<Self>, principal: &Principal, origin: SessionOrigin) -> Option<UserSession> {
        self.start_with(principal, origin, || {})
    }

    /// Like [`start`](Self::start), and calls `close` if the limit ends the session.
    pub fn start_with(
        self: &Arc<Self>,
        principal: &Principal,
        origin: SessionOrigin,
        close: impl FnOnce() + Send + 'static,
    ) -> Option<UserSession> {
        self.start_for_client(principal, origin, None, |_| close())
    }

    /// A later connection of the same `client` replaces this one. That calls `close`, but does not cancel
    /// [`UserSession::limited`].
    fn start_for_client(
        self: &Arc<Self>,
        principal: &Principal,
        origin: SessionOrigin,
        client: Option<&str>,
        close: impl FnOnce(Excess) + Send + 'static,
    ) -> Option<UserSession> {
        let user = principal.user()?;
        if self.allowance_of(principal).is_none() && self.recorder.get().is_none() {
            return None;
        }

        let id = ConnectionId { started_us: Moment::now().unix_us, random: fastrand::u64(..) };
        let precedence = Precedence::new(self.settings.load().config.sessions.on_limit, origin.can_be_abandoned);
        let connection = UserConnection {
            logins: principal.login().into_iter().collect(),
            client: client.map(|name| short_digest(name.as_bytes())),
            ..UserConnection::new(id, precedence)
        };
        let limited = CancellationToken::new();
        let mut session = OpenSession {
            user: Arc::clone(user),
            origin,
            connection,
            record: None,
            limited: limited.clone(),
            close: Box::new(close),
            _counted: Counted::new(metrics::USER_SESSIONS, "protocol", origin.protocol),
        };

        let mut state = self.state.lock();
        self.update_record(&mut session, principal.clone());
        state.open.insert(id, session);
        self.apply_token(&mut state, id, principal);
        Some(UserSession { sessions: Arc::clone(self), id, limited })
    }

    /// Whether [`record_request`](Self::record_request) does anything for this client.
    pub fn records_requests_of(&self, principal: &Principal) -> bool {
        principal.user().is_some()
            && self.recorder.get().is_some()
            && self.settings.load().config.sessions.record_requests
    }

    /// Records that a single request has read prices. It does not count towards the limit.
    pub fn record_request(&self, principal: &Principal, origin: SessionOrigin) {
        if self.records_requests_of(principal)
            && let Some(recorder) = self.recorder.get()
        {
            recorder.request(principal, &self.settings.load().auth.entitlements_of(principal), origin);
        }
    }

    /// Begins a record, unless the session has one with the entitlements that are now in force. Call it with the state
    /// locked, so that a reload cannot pass unnoticed.
    fn update_record(&self, session: &mut OpenSession, principal: Principal) {
        let Some(recorder) = self.recorder.get() else { return };
        let entitlements = self.settings.load().auth.entitlements_of(&principal);
        if let Some(record) = session.record.as_mut().filter(|record| record.entitlements == entitlements) {
            record.principal = principal;
            return;
        }

        if let Some(id) = session.record_id() {
            recorder.end(id, "entitlements_changed");
        }
        let id = recorder.start(&principal, &entitlements, session.origin);
        session.record = Some(Box::new(OpenRecord { id, entitlements, principal }));
    }

    /// A reload can change the entitlements of a role, and with them those of open connections.
    async fn follow_reloads(&self) {
        let mut reloads = self.settings.reloads();
        while reloads.changed().await.is_ok() {
            let ids: Vec<_> = self.state.lock().open.keys().copied().collect();
            for ids in ids.chunks(RECORDS_AT_ONCE) {
                self.update_records(ids);
                tokio::time::sleep(CHECK_PAUSE).await;
            }
        }
    }

    fn update_records(&self, ids: &[ConnectionId]) {
        let mut state = self.state.lock();
        for id in ids {
            if let Some(session) = state.open.get_mut(id)
                && let Some(principal) = session.record.as_ref().map(|record| record.principal.clone())
            {
                self.update_record(session, principal);
            }
        }
    }

    fn allowance_of(&self, principal: &Principal) -> Option<Allowance> {
        let settings = self.settings.load();
        let sessions = principal.session_limit().or(settings.config.sessions.limit)?;
        Some(Allowance { sessions, connections: settings.config.sessions.connections_per_login })
    }

    fn apply_token(&self, state: &mut State, id: ConnectionId, principal: &Principal) {
        let Some(OpenSession { user, connection, .. }) = state.open.get(&id) else { return };
        let Some(allowance) = self.allowance_of(principal) else { return state.limit.remove(user, id) };

        // Without `login_claim`, each token counts as a login. Another browser tab of this session can connect with its
        // first token or with its newest one, so both are remembered.
        let mut connection = connection.clone();
        connection.logins.extend(principal.login());
        connection.logins.dedup();

        state.limit.insert(user, connection, allowance, self.started_at.elapsed());
        self.has_work.notify_one();
    }

    fn end(&self, id: ConnectionId, reason: &str) -> Option<OpenSession> {
        let mut state = self.state.lock();
        let session = state.open.remove(&id)?;
        state.limit.remove(&session.user, id);
        drop(state);
        if let Some((recorder, id)) = self.recorder.get().zip(session.record_id()) {
            recorder.end(id, reason);
        }
        Some(session)
    }

    /// Call it before the node closes its connections.
    pub fn drain(&self) {
        self.state.lock().limit.drain();
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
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

    /// Enforces the limit and keeps the records up to date, until cancelled.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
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
        cancel.run_until_cancelled(join(enforce, self.follow_reloads())).await;
    }

    async fn check(&self) {
        let Some(check) = self.state.lock().limit.begin_check(self.started_at.elapsed()) else { return };
        let peers = self.state.lock().linked.clone();
        let request = ListSessions(check.queries.clone());
        let answers = join_all(peers.iter().map(|peer| self.peers.ask(peer, &request, DEADLINE))).await;
        let answers: Vec<_> = answers.into_iter().map(Result::ok).collect();
        let excess = self.state.lock().limit.end_check(&check, &answers, self.started_at.elapsed());
        excess.into_iter().for_each(|(id, cause)| self.close(id, cause));
    }

    fn close(&self, id: ConnectionId, cause: Excess) {
        let problem = match cause {
            Excess::Sessions => Some("too many simultaneous sessions"),
            Excess::Connections => Some("more connections in one login than sessions.connections_per_login"),
            Excess::Replaced => None,
        };
        let Some(session) = self.end(id, problem.map_or(REPLACED, |_| SESSION_LIMIT)) else { return };

        if let Some(problem) = problem {
            let detail = format_args!("the user {:?} has {problem}", session.user);
            telemetry::refused(SESSION_LIMIT, "a session is closed", &detail);
            session.limited.cancel();
        }
        (session.close)(cause);
    }
}

impl OpenSession {
    fn record_id(&self) -> Option<u64> {
        self.record.as_ref()?.id
    }
}

impl UserSession {
    /// Ends the session. The first reason is recorded.
    pub fn end(&self, reason: &str) {
        self.sessions.end(self.id, reason);
    }

    /// Applies a newer token of the same user. Different entitlements begin a new record.
    pub fn renew(&self, principal: &Principal) {
        let mut state = self.sessions.state.lock();
        self.sessions.apply_token(&mut state, self.id, principal);
        if let Some(session) = state.open.get_mut(&self.id) {
            self.sessions.update_record(session, principal.clone());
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
