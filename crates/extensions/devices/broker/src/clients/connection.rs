//! The connection of a client, as a gateway uses it.

use std::{fmt, sync::Arc};

use super::{ClientSession, SessionId, SessionState, connect::Connecting, state::ConnectionPlace};
use crate::{Broker, Credential, Refusal};

/// Serves the connections of one protocol.
pub trait Gateway: Send + Sync + fmt::Debug {
    /// Passes a signal to a connection later, if it still exists. The caller holds locks, so this must not call the
    /// broker.
    fn signal(&self, address: Address, signal: Signal);
}

/// Names a connection at its gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    /// The gateway has chosen it, and may reuse it.
    pub key: usize,
    /// The [number](Connection::number) of the connection.
    pub number: u64,
}

/// A request of the broker to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Messages wait. Call [`Connection::flush`].
    Flush,
    /// Close the connection, and call [`Connection::close`].
    Close(CloseCause),
    /// A message of the client was published, or refused.
    Published {
        /// Its packet identifier.
        packet_id: u16,
        /// The number of receivers.
        result: Result<usize, Refusal>,
    },
    /// The session has got subscriptions from another node. The gateway may have to deliver some of them.
    Subscribed,
}

/// Why the broker closes a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseCause {
    /// The session has a newer connection.
    TakenOver,
    /// An operator wants it.
    Operator,
}

/// One connection of a client to its session. It ends when it is closed or dropped. After that, and after a newer
/// connection has replaced it, its calls have no effect.
#[derive(Debug)]
pub struct Connection {
    pub(super) broker: Arc<Broker>,
    pub(super) session: Arc<ClientSession>,
    number: u64,
    /// How many messages with QoS 1 and 2 the client accepts before it acknowledges one.
    pub(super) window: u16,
    /// Whether the session may hold messages that were queued under wider permissions, which must be checked again.
    pub(super) is_resumed: bool,
}

impl Connection {
    pub(super) fn new(broker: Arc<Broker>, session: Arc<ClientSession>, number: u64, client: &Connecting) -> Self {
        Self { broker, session, number, window: client.window, is_resumed: !client.is_clean }
    }

    /// No other connection of this node has this number.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The session.
    #[must_use]
    pub fn id(&self) -> &SessionId {
        &self.session.id
    }

    /// The state of the session, unless the connection has ended.
    pub(super) fn state(&self) -> Option<parking_lot::MutexGuard<'_, SessionState>> {
        Some(self.session.state.lock()).filter(|state| self.is_current(state))
    }

    pub(super) fn is_current(&self, state: &SessionState) -> bool {
        state.connection == self.number && state.has_connection()
    }

    /// The gateway serves the connection from now on, and gets its signals. `false` if a newer connection has replaced
    /// it already.
    #[must_use]
    pub fn open(&self, gateway: Arc<dyn Gateway>, key: usize) -> bool {
        let Some(mut state) = self.state() else { return false };
        state.place = ConnectionPlace::Open(gateway, key);
        state.is_flush_due = false;
        self.broker.device_connected(&self.session, &state);
        true
    }

    /// How many seconds the session is kept without a connection. It may be less than the client has asked for.
    #[must_use]
    pub fn expiry(&self) -> u32 {
        self.session.state.lock().expiry
    }

    /// Changes how long the session is kept. Returns `false` if it was to end with its connection, because MQTT forbids
    /// extending it then.
    #[must_use]
    pub fn set_expiry(&self, seconds: u32) -> bool {
        let Some(mut state) = self.state() else { return true };
        let is_allowed = state.expiry > 0 || seconds == 0;
        if is_allowed {
            state.expiry = seconds.min(self.broker.limits.session_expiry_max);
        }
        is_allowed
    }

    /// The client says goodbye, so its will is not published.
    pub fn discard_will(&self) {
        if let Some(mut state) = self.state() {
            state.will = None;
        }
    }

    /// The connection has ended. Its will is published, and its session ends, when their times have come.
    pub fn close(&self) {
        self.broker.disconnect(&self.session, self.number);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

impl Broker {
    /// Closes the connections that an operator has selected.
    pub fn close_connections(&self, is_selected: impl Fn(&SessionId, &Credential) -> bool) {
        for session in self.sessions_where(|_| true) {
            let state = session.state.lock();
            if state.has_connection() && is_selected(&session.id, &state.credential) {
                state.signal(Signal::Close(CloseCause::Operator));
            }
        }
    }
}
