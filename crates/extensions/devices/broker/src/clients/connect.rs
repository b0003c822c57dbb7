//! Gives a connecting client its session.
//!
//! The node first collects the session's copies from other nodes and from the store, closes the previous connection,
//! and publishes its will. Only then is the client accepted.

use std::sync::{Arc, atomic::Ordering};

use tickwire_faults::mutated;

use super::{ClientSession, Connection, LastWill, Phase, SessionId, SessionState, state::ConnectionPlace};
use crate::{
    Broker, BrokerMutation, Credential, Will,
    cluster::{Gathered, Settled},
    wait::{Pending, done},
};

/// A client that asks for its session.
#[derive(Debug)]
pub struct Connecting {
    /// The session.
    pub id: SessionId,
    /// The owner, with its present permissions.
    pub credential: Credential,
    /// Whether an earlier session must be forgotten.
    pub is_clean: bool,
    /// How many seconds the session should be kept without a connection.
    pub expiry: u32,
    /// The message that is published if the connection breaks. The gateway has checked the permission for it.
    pub will: Option<Will>,
    /// How many messages with QoS 1 and 2 the client accepts before it acknowledges one.
    pub window: u16,
}

/// Why a client gets no session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectRefusal {
    /// The node has as many sessions as it may.
    #[error("the node has too many sessions")]
    TooManySessions,
    /// The client should try again.
    #[error("the node stops, or another node does not give up the session")]
    Unavailable,
}

/// A lock on collecting the copies of a session, so that only one task of a node does it at a time.
#[derive(Debug)]
pub(crate) struct Opening {
    broker: Arc<Broker>,
    pub(crate) session: Arc<ClientSession>,
    /// When it began, in microseconds since the Unix epoch.
    pub(crate) since_us: i64,
}

impl Drop for Opening {
    fn drop(&mut self) {
        let mut state = self.session.state.lock();
        state.opening_us = None;
        state.changed();
        let needs_comparison = state.is_held() && self.broker.cluster.is_some();
        drop(state);
        self.broker.advance(&self.session);
        if needs_comparison {
            self.broker.settle_soon(&self.session);
        }
    }
}

impl Broker {
    /// Begins or continues the session of a client. An earlier connection of the same session is closed, on any node.
    /// Returns the connection, and whether the session existed before.
    ///
    /// # Errors
    /// If the client gets no session.
    pub async fn connect(self: &Arc<Self>, mut client: Connecting) -> Result<(Connection, bool), ConnectRefusal> {
        if let Some(cluster) = &self.cluster {
            cluster.joined().await;
        }
        let opening = self.open(&client.id, Arc::clone(&client.credential)).await?;
        let session = Arc::clone(&opening.session);
        let gathered = match &self.cluster {
            Some(_) => Box::pin(self.gather(&session, opening.since_us, client.is_clean)).await?,
            None => Gathered::default(),
        };
        // A stopping node would save an empty session, which would outrank the real one after its restart.
        if self.is_leaving.load(Ordering::Relaxed) && !mutated(BrokerMutation::StoppingNodeBeginsSession) {
            return Err(ConnectRefusal::Unavailable);
        }
        let is_lasting = client.expiry > 0 || client.will.is_some();
        let (number, is_present) = loop {
            match self.attach(&session, &mut client, gathered) {
                Some(attached) => break attached,
                None => Box::pin(self.silence(&session, client.is_clean)).await,
            }
        };
        let connection = Connection::new(Arc::clone(self), Arc::clone(&session), number, &client);
        drop(opening);
        // Once accepted, the client may reconnect to another node at once. That node must find the session, either in
        // the directory or through its former holder. This also finds a node to which the client is connecting right
        // now.
        let may_have_rivals = is_lasting && !gathered.has_forwarder && self.cluster.is_some();
        let has_rival = may_have_rivals && Box::pin(self.settle_connection(&session)).await != Settled::Alone;
        // A stopping node claims no sessions, so it cannot rule out that the client has another connection.
        if has_rival || self.is_leaving.load(Ordering::Relaxed) {
            connection.discard_will();
            return Err(ConnectRefusal::Unavailable);
        }
        Ok((connection, is_present))
    }

    /// Waits until no other task gathers the copies of a session.
    pub(crate) async fn open(
        self: &Arc<Self>,
        id: &SessionId,
        credential: Credential,
    ) -> Result<Opening, ConnectRefusal> {
        loop {
            if self.is_leaving.load(Ordering::Relaxed) {
                return Err(ConnectRefusal::Unavailable);
            }
            let session = self.session_or_insert(id, || Arc::clone(&credential));
            let session = session.ok_or(ConnectRefusal::TooManySessions)?;
            let change = {
                let mut state = session.state.lock();
                if state.has_ended() {
                    continue;
                }
                if state.opening_us.is_none() {
                    let since_us = self.host.unix_us();
                    state.opening_us = Some(since_us);
                    state.credential = credential;
                    return Ok(Opening { broker: Arc::clone(self), session: Arc::clone(&session), since_us });
                }
                state.next_change()
            };
            done(Some(change)).await;
        }
    }

    /// Gives a session its new connection. Returns the connection's number, and whether the session existed. `None` if
    /// the previous connection has not ended yet.
    fn attach(&self, session: &Arc<ClientSession>, client: &mut Connecting, gathered: Gathered) -> Option<(u64, bool)> {
        let (mut tree, mut state) = self.lock_with_tree(session);
        let state = &mut *state;
        if !self.is_ready(state, client.is_clean) {
            return None;
        }
        let is_present = state.is_held();
        self.begin_lineage(state, client.is_clean, gathered.ended_us);
        state.enter(Phase::Held);
        state.connection = self.next_number();
        state.place = ConnectionPlace::Accepted;
        state.disconnected_us = 0;
        state.expiry = client.expiry.min(self.limits.session_expiry_max);
        state.will = client.will.take().map(|will| Box::new(LastWill::new(will, state.lineage.connected_us)));
        state.messages.connected();
        if let Some(tree) = &mut tree {
            // The new credential may have other permissions.
            let subscriptions = state.subscriptions.to_subscribed();
            self.set_subscriptions(tree, session, state, subscriptions);
        }
        self.announce_session(session, state);
        if gathered.is_unread {
            self.read_later(session, state);
        }
        self.save_session(session, state, &mut Pending::default());
        Some((state.connection, is_present))
    }

    /// Whether a session can get a new connection, here or on another node. `is_clean` means that the session must have
    /// ended by then.
    pub(crate) fn is_ready(&self, state: &SessionState, is_clean: bool) -> bool {
        let awaits_will = state.is_publishing_will && !mutated(BrokerMutation::WillAfterAccept);
        !state.has_connection() && !awaits_will && !self.must_end(state, is_clean)
    }

    /// Whether a session without a connection must end before its client continues.
    pub(crate) fn must_end(&self, state: &SessionState, is_clean: bool) -> bool {
        state.is_held() && (is_clean || state.ends_at <= self.now() && !mutated(BrokerMutation::EndedSessionContinues))
    }

    /// Dates a new connection later than all known ones of its session, even if the clocks of the nodes differ.
    fn begin_lineage(&self, state: &mut SessionState, is_clean: bool, ended_us: i64) {
        let connected_us = self.host.unix_us().max(state.lineage.connected_us.max(ended_us) + 1);
        state.lineage.connected_us = connected_us;
        if is_clean {
            state.lineage.clean_us = connected_us;
        }
        if std::mem::take(&mut state.is_restored) || !state.is_held() {
            state.lineage.gap_us = connected_us;
            self.skip_packet_ids(state);
        }
    }

    /// Continues the packet identifiers at a random number. The client may be in the middle of deliveries that this
    /// copy of its session does not know, and would drop a new message with one of their identifiers as a duplicate.
    pub(crate) fn skip_packet_ids(&self, state: &mut SessionState) {
        if self.cluster.is_some() {
            let [high, low, ..] = self.host.random().to_be_bytes();
            state.messages.continue_after(u16::from_be_bytes([high, low]));
        }
    }
}
