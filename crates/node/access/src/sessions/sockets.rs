//! The sessions of WebSockets and of long polling.

use std::sync::Arc;

use futures_util::future::ready;
use hashbrown::HashSet;
use tickwire_auth::Principal;
use tickwire_channels::{CloseReason, PollId, SocketCloser, SocketInfo, SocketWatcher, Workers};
use tickwire_presence::Excess;
use tickwire_pubsub::{NodeId, requests::Handlers};

use super::{
    DEADLINE, SESSION_LIMIT, SESSION_LIMIT_CLOSE, SessionOrigin, UserSession, UserSessions, wire::IsPollLimited,
};
use crate::gate;

/// The query parameter in which a client names itself. It keeps this name when it reconnects.
pub const CLIENT_PARAM: &str = "tickwire_client";

/// At least this many ended sessions are remembered. A client needs its entry only until its next poll.
const LIMITED_POLLS_MIN: usize = 50_000;

/// The long-polling sessions that the limit has ended. Without them, the next poll would open a new session and
/// displace another one. When the first set is full, it replaces the second one.
pub(super) type LimitedPolls = [HashSet<PollId>; 2];

struct Watcher(Arc<UserSessions>);

impl SocketWatcher for Watcher {
    fn opened(&self, socket: &SocketInfo, closer: SocketCloser) {
        let Some(owner) = gate::owner(socket) else { return };
        let origin = SessionOrigin {
            protocol: if owner.is_polling() { "longpoll" } else { "websocket" },
            address: Some(socket.peer.ip()),
            can_be_abandoned: owner.is_polling(),
        };
        let sessions = Arc::clone(&self.0);
        let close = move |cause| {
            if cause != Excess::Replaced
                && let Some(id) = closer.poll
            {
                sessions.remember_poll(id);
            }
            closer.close();
        };

        let client = socket.params.get(CLIENT_PARAM).filter(|name| !name.is_empty());
        if let Some(session) = self.0.start_for_client(&owner.principal(), origin, client, close) {
            owner.session.get_or_init(|| Box::new(session));
        }
    }

    fn closing(&self, socket: &SocketInfo, reason: CloseReason) -> Option<(u16, &'static str)> {
        let session = gate::owner(socket)?.session.get()?;
        session.closed(reason).then_some((SESSION_LIMIT_CLOSE, SESSION_LIMIT))
    }
}

impl gate::SocketSession for UserSession {
    fn renewed(&self, principal: &Principal) {
        self.renew(principal);
    }

    fn closed(&self, reason: CloseReason) -> bool {
        self.end(reason.as_str());
        reason == CloseReason::Disconnected && self.limited.is_cancelled()
    }
}

impl UserSessions {
    /// Gives each later socket of these workers a session.
    pub fn watch(self: &Arc<Self>, workers: &Workers) {
        workers.watch_sockets(Box::new(Watcher(Arc::clone(self))));
    }

    /// Whether the limit has ended a long-polling session of this node or of `remote_node`. A node that does not answer
    /// counts as no.
    pub async fn is_poll_limited(&self, id: PollId, remote_node: Option<&NodeId>) -> bool {
        match remote_node {
            Some(node) => self.peers.ask(node, &IsPollLimited(id), DEADLINE).await == Ok(true),
            None => self.remembers_poll(id),
        }
    }

    pub(super) fn serve_limited_polls(self: &Arc<Self>, handlers: &mut Handlers) {
        let sessions = Arc::clone(self);
        handlers.serve(move |_, IsPollLimited(id)| ready(sessions.remembers_poll(id)));
    }

    fn remember_poll(&self, id: PollId) {
        let [newer, older] = &mut *self.limited_polls.lock();
        if newer.len() >= LIMITED_POLLS_MIN {
            *older = std::mem::take(newer);
        }
        newer.insert(id);
    }

    fn remembers_poll(&self, id: PollId) -> bool {
        self.limited_polls.lock().iter().any(|polls| polls.contains(&id))
    }
}
