//! Merges the copies of a session.
//!
//! The copy with the newest connection wins, with its subscriptions and its receipts for QoS 2. It takes over the
//! undelivered messages of the other copy, except those that it has already had.

use std::sync::Arc;

use hashbrown::HashSet;
use tickwire_faults::mutated;

use super::{
    ClientSession, CloseCause, FormerNode, LastWill, Lineage, Phase, Rank, SessionId, SessionState, Signal, Subscribed,
    Subscriber,
};
use crate::{
    Broker, BrokerMutation, DropReason, FilterTree, Message, MessageId, SavedPermissions, SavedSession, Session,
    message,
    session::{Receipt, ReceiptStage},
    wait::Pending,
};

/// A session in the form in which it travels to another node or to the store.
#[derive(Debug, Clone)]
pub(crate) struct SessionCopy {
    pub(crate) id: SessionId,
    pub(crate) lineage: Lineage,
    pub(crate) permissions: SavedPermissions,
    pub(crate) subscriptions: Vec<Subscribed>,
    pub(crate) messages: SavedSession,
    pub(crate) receipts: Vec<(u16, Receipt)>,
    pub(crate) known: Vec<MessageId>,
    pub(crate) former_nodes: Vec<FormerNode>,
    /// How many seconds the session is kept without a connection.
    pub(crate) expiry: u32,
    /// How much of this time is left.
    pub(crate) expires_in_ms: u64,
    pub(crate) offline_ms: u64,
    /// Its `due_at` is the time that is left, because each node has its own clock.
    pub(crate) will: Option<Box<LastWill>>,
    pub(crate) is_restored: bool,
    pub(crate) is_unread: bool,
    /// Whether the store has its messages.
    pub(crate) is_saved: bool,
}

impl SessionCopy {
    fn rank(&self) -> Rank {
        Rank { connected_us: self.lineage.connected_us, is_connected: false, is_original: !self.is_restored }
    }

    /// Converts the expiry times for another node, to the time that is left.
    pub(crate) fn leaving(self, now: u64) -> Self {
        self.with_messages(|message| message::leaving(message, now))
    }

    /// Converts the expiry times from another node, to this node's clock.
    pub(crate) fn arrived(self, now: u64) -> Self {
        self.with_messages(|message| message::arrived(message, now))
    }

    fn with_messages(mut self, change: impl Fn(Arc<Message>) -> Arc<Message>) -> Self {
        let SavedSession { sent, waiting, .. } = &mut self.messages;
        for queued in sent.iter_mut().filter_map(|(_, queued)| queued.as_mut()).chain(waiting) {
            queued.message = change(Arc::clone(&queued.message));
        }
        self
    }

    pub(crate) fn undelivered_ids(&self) -> impl Iterator<Item = MessageId> {
        self.messages.undelivered().map(|queued| queued.message.id())
    }
}

impl Broker {
    /// A copy of a session, without its known ids.
    pub(crate) fn copy_of(&self, session: &ClientSession, state: &SessionState) -> SessionCopy {
        let now = self.now();
        let receipts = state.messages.received.iter().map(|(packet_id, receipt)| match receipt.stage {
            ReceiptStage::UnderWay => (*packet_id, Receipt { stage: ReceiptStage::Unconfirmed, ..*receipt }),
            ReceiptStage::Unconfirmed | ReceiptStage::Published => (*packet_id, *receipt),
        });
        let mut will = state.will.clone();
        if let Some(will) = &mut will {
            // `u64::MAX` marks a will for which the other nodes are being asked whether its client has returned.
            will.due_at = if will.due_at == u64::MAX { 0 } else { will.due_at.saturating_sub(now) };
        }
        let offline_us = if state.has_connection() { 0 } else { self.host.unix_us() - state.disconnected_us };
        SessionCopy {
            id: session.id.clone(),
            lineage: state.lineage,
            permissions: self.host.save_permissions(&state.credential),
            subscriptions: state.subscriptions.to_subscribed(),
            messages: state.messages.save(),
            receipts: receipts.collect(),
            known: Vec::new(),
            former_nodes: state.former_nodes.iter().filter(|former| !former.has_all).cloned().collect(),
            expiry: state.expiry,
            expires_in_ms: state.ends_at.saturating_sub(now),
            offline_ms: u64::try_from(offline_us / 1_000).unwrap_or(0),
            will,
            is_restored: state.is_restored,
            is_unread: state.is_unread,
            is_saved: false,
        }
    }

    /// Moves the messages, the known ids and the will of a session into a copy. The subscriptions stay too.
    pub(crate) fn take_copy(&self, session: &ClientSession, state: &mut SessionState) -> SessionCopy {
        let copy = SessionCopy { known: state.known.to_vec(), ..self.copy_of(session, state) };
        self.counted(state, |state| {
            state.messages = Session::default();
            state.known = Default::default();
        });
        state.will = None;
        state.is_unread = false;
        copy
    }

    /// Adds a copy to the session of its client, which is created if there is none. The error returns the copy: there
    /// are too many sessions.
    pub(crate) fn merge(
        self: &Arc<Self>,
        copy: Box<SessionCopy>,
        pending: &mut Pending,
    ) -> Result<Arc<ClientSession>, Box<SessionCopy>> {
        loop {
            let credential = || self.host.restore_permissions(&copy.id.owner, copy.permissions.clone());
            let Some(session) = self.session_or_insert(&copy.id, credential) else { return Err(copy) };
            let mut tree = self.subscribers.write();
            let mut state = session.state.lock();
            if !state.has_ended() {
                self.merge_locked(&mut tree, &session, &mut state, *copy, pending);
                drop(state);
                return Ok(session);
            }
        }
    }

    /// Like [`merge`](Self::merge), for a copy that no other node can take. It is counted if it is lost.
    pub(crate) fn merge_or_drop(self: &Arc<Self>, copy: SessionCopy, pending: &mut Pending) {
        match self.merge(Box::new(copy), pending) {
            Ok(session) => self.settle_soon(&session),
            Err(copy) => {
                self.dropped(DropReason::TooManySessions, copy.messages.undelivered().count(), &copy.id.client_id);
            }
        }
    }

    fn merge_locked(
        self: &Arc<Self>,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        copy: SessionCopy,
        pending: &mut Pending,
    ) {
        if state.departure().is_some() && copy.lineage.connected_us < state.lineage.connected_us {
            // The session had left, but the subscriptions that it left behind are newer than this copy.
            self.hold_again(session, state);
        }
        let is_saved = copy.is_saved;
        let arriving: Vec<_> = copy.undelivered_ids().collect();
        state.is_stored = true;
        state.has_saved_messages = true;
        state.has_copies = self.cluster.is_some();
        if state.is_held() && state.rank() > copy.rank() {
            self.absorb(tree, session, state, copy);
        } else {
            self.replace(tree, session, state, copy);
        }
        self.shed(session, state);
        self.forget_unheld_messages(session, state, arriving);
        self.announce_session(session, state);
        self.save_session(session, state, pending);
        if !is_saved {
            self.save_messages(session, state, pending);
        }
        self.schedule(session, state);
        state.wake();
    }

    /// Continues with a copy that is newer than the session of this node.
    fn replace(
        self: &Arc<Self>,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        copy: SessionCopy,
    ) {
        if state.has_connection() {
            state.signal(Signal::Close(CloseCause::TakenOver));
            self.detach(session, state);
        }
        let mut own = self.take_copy(session, state);
        let replaced: Vec<_> = own.undelivered_ids().collect();
        match state.enter(Phase::Held) {
            Phase::Held => {}
            Phase::Left(_) => {
                // Keep the subscriptions if the copy has diverged from this session. It may never have had them, and
                // missed messages for them may still arrive here.
                if copy.lineage.gap_us == own.lineage.gap_us || mutated(BrokerMutation::BranchEndsSubscriptions) {
                    own.subscriptions.clear();
                }
            }
            Phase::Empty | Phase::Ended => own.subscriptions.clear(),
        }
        self.install(tree, session, state, copy);
        self.absorb(tree, session, state, own);
        self.forget_unheld_messages(session, state, replaced);
    }

    fn install(
        &self,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        copy: SessionCopy,
    ) {
        let now = self.now();
        let undelivered: Vec<_> = copy.undelivered_ids().collect();
        self.counted(state, |state| {
            state.messages = Session::restore(copy.messages);
            state.messages.received.extend(copy.receipts);
            if self.cluster.is_some() {
                state.known.extend(copy.known.into_iter().chain(undelivered));
            }
        });
        self.skip_packet_ids(state);
        state.lineage = copy.lineage;
        state.expiry = copy.expiry.min(self.limits.session_expiry_max);
        state.ends_at = now.saturating_add(copy.expires_in_ms);
        let offline_us = i64::try_from(copy.offline_ms).unwrap_or(i64::MAX).saturating_mul(1_000);
        state.disconnected_us = self.host.unix_us().saturating_sub(offline_us).max(1);
        state.will = copy.will;
        state.will.iter_mut().for_each(|will| will.due_at = now.saturating_add(will.due_at));
        state.is_restored = copy.is_restored;
        if state.opening_us.is_none() {
            state.credential = self.host.restore_permissions(&session.id.owner, copy.permissions);
        }
        self.set_subscriptions(tree, session, state, copy.subscriptions);
        self.inherit(session, state, &copy.former_nodes, copy.is_unread);
    }

    /// Adds what an older copy has and the session lacks.
    fn absorb(
        self: &Arc<Self>,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        mut older: SessionCopy,
    ) {
        let connected_us = older.lineage.connected_us;
        if connected_us < state.lineage.clean_us || older.expiry == 0 && connected_us < state.lineage.connected_us {
            // The older copy belongs to a session that has since ended.
            return self.pass_to_other_members(&older);
        }
        // If the copies have diverged, both may have had connections since, so the older one may have newer
        // subscriptions.
        let is_other_branch = state.is_restored || older.lineage.gap_us != state.lineage.gap_us;
        if is_other_branch && self.add_missing_subscriptions(tree, session, state, &older.subscriptions) {
            // A third copy may lack these subscriptions without the client having ended them, so mark this one as
            // diverged too.
            state.lineage.gap_us = state.lineage.gap_us.max(older.lineage.gap_us).saturating_add(1);
            state.signal(Signal::Subscribed);
        }
        let undelivered: HashSet<_> = older.undelivered_ids().collect();
        let finished: HashSet<_> = older.known.iter().filter(|id| !undelivered.contains(*id)).copied().collect();
        let own: HashSet<_> = state.messages.undelivered().map(|(queued, _)| queued.message.id()).collect();
        let is_new = |message: &Message| {
            let id = message.id();
            !state.known.contains(&id) && !own.contains(&id)
        };
        older.messages.sent.retain(|(_, queued)| queued.as_ref().is_none_or(|queued| is_new(&queued.message)));
        older.messages.waiting.retain(|queued| is_new(&queued.message));
        let delivered = self.counted(state, |state| {
            if is_other_branch {
                state.messages.continue_deliveries(&mut older.messages);
            }
            state.messages.merge(older.messages);
            if self.cluster.is_some() {
                state.known.extend(older.known.into_iter().chain(undelivered));
            }
            // Retained messages are exempt, because each new subscription gets them again.
            state.messages.remove_waiting(|queued, _| !queued.retain && finished.contains(&queued.message.id()))
        });
        delivered.iter().for_each(|queued| self.forget_message(session, state, queued));
        self.inherit(session, state, &older.former_nodes, older.is_unread);
    }

    /// Takes over a copy's unfinished searches for messages, at other nodes and in the store.
    fn inherit(&self, session: &Arc<ClientSession>, state: &mut SessionState, nodes: &[FormerNode], is_unread: bool) {
        for former in nodes.iter().filter(|former| !former.has_all) {
            self.follow_former_node(session, state, &former.node);
        }
        if is_unread {
            self.read_later(session, state);
        }
    }

    /// Drops the oldest messages if a merge has left the session with more than twice its limit.
    fn shed(&self, session: &ClientSession, state: &mut SessionState) {
        let max = self.limits.session_bytes.saturating_mul(2);
        if state.messages.waiting_bytes() > max {
            let is_too_much = |queued: &crate::Queued, bytes| bytes > max.max(queued.message.len());
            let lost = self.counted(state, |state| state.messages.remove_waiting(is_too_much));
            lost.iter().for_each(|queued| self.forget_message(session, state, queued));
            self.dropped(DropReason::QueueFull, lost.len(), &session.id.client_id);
        }
    }
}
