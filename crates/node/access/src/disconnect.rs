//! Closes the connections that an operator selects, on any node, and the connections whose API key was revoked.

mod catch_up;
pub mod wire;

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::ready;
use hashbrown::HashSet;
use parking_lot::Mutex;
use tickwire_auth::Principal;
use tickwire_channels::{CloseReason, SocketInfo, Workers, survey::SocketNumber};
use tickwire_market::Moment;
use tickwire_pubsub::{
    DisconnectLog,
    requests::{CallError, Handlers, NodeAnswer, PeerClient},
};
use tickwire_runtime::cluster::find_node;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use self::catch_up::NewPeers;
pub use self::catch_up::OVERLAP;
use super::gate;
use crate::settings::SettingsHandle;

/// The disconnects that wait for the link to an edge node. A link that is further behind reads the log.
pub const WAITING_MAX: usize = 256;

/// The disconnects in the log. Each takes about 200 bytes.
const REMEMBERED_MAX: usize = 100_000;

/// The sockets of a user have this id, followed by the user.
pub const USER_ID_PREFIX: &str = "users_socket:";

/// Selects the connections to close.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Clients {
    /// By the `sub` of their tokens, or the name of their key or certificate.
    User(Arc<str>),
    /// By the id of a socket, or the client identifier of a device.
    Id(Arc<str>),
}

/// A request to another node or to an edge node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disconnect {
    /// With the version for the [log](DisconnectLog).
    Clients(Clients, i64),
    /// One socket of the node that gets the request.
    Socket(SocketNumber),
}

/// The clients of several disconnects, which one pass over all connections closes.
#[derive(Debug, Default)]
pub struct Selection {
    pub users: HashSet<Arc<str>>,
    pub ids: HashSet<Arc<str>>,
}

/// Connections that an extension holds outside of the socket workers, such as those of devices.
pub trait Sessions: Send + Sync {
    /// The number of sessions that this node holds.
    fn count(&self) -> usize;

    /// Closes connections, and ends their logins.
    fn disconnect(&self, selection: &Selection);

    fn close_where(&self, has_ended: &dyn Fn(&Principal) -> bool);
}

/// Closes the connections of this node, and asks other nodes to close theirs.
pub struct Disconnects {
    peers: PeerClient,
    workers: Workers,
    settings: SettingsHandle,
    pub sessions: Arc<dyn Sessions>,
    log: Mutex<DisconnectLog<Clients>>,
    started_at: Instant,
    new_peers: NewPeers,
    /// Each new disconnect, for the links to edge nodes. It is written while the log is locked, so that both agree.
    pub news: broadcast::Sender<Disconnect>,
}

impl Disconnects {
    pub fn new(peers: PeerClient, workers: Workers, settings: SettingsHandle, sessions: Arc<dyn Sessions>) -> Self {
        Self {
            peers,
            workers,
            settings,
            sessions,
            log: Mutex::new(DisconnectLog::new(REMEMBERED_MAX)),
            started_at: Instant::now(),
            new_peers: NewPeers::default(),
            news: broadcast::Sender::new(WAITING_MAX),
        }
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let disconnects = Arc::clone(self);
        handlers.serve(move |_, request: Disconnect| {
            disconnects.apply(request);
            ready(())
        });
        self.serve_log(handlers);
        let disconnects = Arc::clone(self);
        handlers.on_linked(move |peer| disconnects.new_peers.add(peer));
    }

    /// Catches up with new peers, and closes the sockets that were still logging in when their user was disconnected.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let revocations = Arc::clone(&self.settings.load().fixed.revocations);
        let close_late_sockets = async {
            loop {
                revocations.has_late_socket.notified().await;
                self.close_ended();
            }
        };
        cancel.run_until_cancelled(async { tokio::join!(self.catch_up_with_peers(), close_late_sockets) }).await;
    }

    /// Closes connections on all nodes. The deadline applies to each node.
    pub async fn close_everywhere(&self, clients: Clients, deadline: Duration) -> Vec<NodeAnswer<()>> {
        let version = self.log.lock().next_version(Moment::now().unix_us);
        let request = Disconnect::Clients(clients, version);
        self.apply(request.clone());
        self.peers.ask_all(&request, Box::pin(ready(())), deadline).await
    }

    /// Closes a socket of the node with this name. `None` if there is no such node.
    pub async fn close_on(
        &self,
        name: &str,
        socket: SocketNumber,
        deadline: Duration,
    ) -> Option<Result<(), CallError>> {
        let node = find_node(&self.peers, name)?;
        if node != *self.peers.local() {
            return Some(self.peers.ask(&node, &Disconnect::Socket(socket), deadline).await);
        }
        self.apply(Disconnect::Socket(socket));
        Some(Ok(()))
    }

    /// Closes all connections of this node whose permissions have been revoked.
    pub fn close_ended(&self) {
        let settings = self.settings.load();
        settings.fixed.revocations.check_all(|principal| settings.end_of(principal));
        let has_ended =
            move |principal: &Principal| settings.end_of(principal).inspect(|end| end.report(principal)).is_some();
        self.sessions.close_where(&has_ended);
        let selects = move |socket: &SocketInfo| gate::owner(socket).is_some_and(|owner| has_ended(&owner.principal()));
        self.workers.close_where(selects, CloseReason::Disconnected);
    }

    /// Closes connections of this node.
    pub fn close_here(&self, clients: &[Clients]) {
        if clients.is_empty() {
            return;
        }
        let selection = Selection::of(clients);
        let settings = self.settings.load();
        selection.users.iter().for_each(|user| settings.fixed.revocations.disconnect(user));
        self.sessions.disconnect(&selection);
        self.workers.close_where(move |socket| selection.has_socket(socket), CloseReason::Disconnected);
    }

    pub fn apply(&self, request: Disconnect) {
        match &request {
            Disconnect::Socket(socket) => _ = self.workers.disconnect(*socket),
            Disconnect::Clients(clients, version) => {
                let mut log = self.log.lock();
                if log.add(clients.clone(), *version, self.uptime()) {
                    // The node may have no links to edge nodes.
                    let _ = self.news.send(request.clone());
                    drop(log);
                    self.close_here(std::slice::from_ref(clients));
                }
            }
        }
    }
}

impl Selection {
    fn of(clients: &[Clients]) -> Self {
        let mut selection = Self::default();
        for clients in clients {
            match clients {
                Clients::User(user) => _ = selection.users.insert(Arc::clone(user)),
                Clients::Id(id) => {
                    selection.ids.insert(Arc::clone(id));
                    selection.users.extend(id.strip_prefix(USER_ID_PREFIX).map(Arc::from));
                }
            }
        }
        selection
    }

    fn has_socket(&self, socket: &SocketInfo) -> bool {
        let has_user = match socket.user.as_deref() {
            Some(user) => self.users.contains(user),
            None => gate::owner(socket).map(|owner| owner.principal()).is_some_and(|client| {
                !client.is_server() && client.name().is_some_and(|name| self.users.contains(name))
            }),
        };
        has_user || socket.id.as_deref().is_some_and(|id| self.ids.contains(id))
    }
}

impl fmt::Debug for Disconnects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disconnects").finish_non_exhaustive()
    }
}
