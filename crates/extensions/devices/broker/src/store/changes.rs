//! Which rows change when a session does. The session must be locked, so that a row is not deleted before it is saved.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashSet;

use super::{StoreKind, rows::RowKey, saver::Content, wire};
use crate::{
    Broker, Message, MessageId, Qos, Queued,
    clients::{ClientSession, SessionCopy, SessionState},
    wait::{Pending, WaitGuard},
};

/// How many retained messages are saved again while others wait.
const RETAINED_AT_ONCE: usize = 1_000;

impl Broker {
    pub(crate) fn has_shared_store(&self) -> bool {
        self.saver.as_ref().is_some_and(|saver| saver.kind == StoreKind::Shared)
    }

    /// The row of a session, with the clock that orders its versions. The newest connection of a client wins.
    pub(super) fn session_row(&self, session: &ClientSession, state: &SessionState) -> Option<(u64, Bytes)> {
        let copy = state.is_kept().then(|| self.copy_of(session, state))?;
        let clock = state.lineage.connected_us.unsigned_abs();
        Some((clock, wire::encode_session(copy, state.disconnected_us, self.peers.local())))
    }

    /// Saves a session without its messages.
    pub(crate) fn save_session(&self, session: &Arc<ClientSession>, state: &mut SessionState, pending: &mut Pending) {
        if let (Some(saver), Some(key)) = (&self.saver, &session.row_key)
            && state.is_kept()
        {
            let may_exist = std::mem::replace(&mut state.is_stored, true);
            saver.put(RowKey::Session(**key), Content::Session(Arc::clone(session)), may_exist, pending);
        }
    }

    /// Saves a message that has just arrived in a session.
    pub(crate) fn save_message(
        &self,
        session: &ClientSession,
        state: &mut SessionState,
        queued: &Queued,
        pending: &mut Pending,
    ) {
        // Another copy of the session may have saved it.
        let may_exist = state.has_copies;
        self.put_message(session, state, Content::Message(queued.clone(), None), may_exist, pending);
    }

    /// Saves the packet identifier with which a message was sent.
    pub(crate) fn save_delivery(
        &self,
        session: &ClientSession,
        state: &mut SessionState,
        queued: &Queued,
        packet_id: Option<u16>,
    ) {
        self.put_message(session, state, Content::Message(queued.clone(), packet_id), true, &mut Pending::default());
    }

    /// Saves all messages of a session.
    pub(crate) fn save_messages(&self, session: &ClientSession, state: &mut SessionState, pending: &mut Pending) {
        if self.saver.is_some() {
            let each =
                state.messages.undelivered().map(|(queued, packet_id)| Content::Message(queued.clone(), packet_id));
            for content in each.collect::<Vec<_>>() {
                self.put_message(session, state, content, true, pending);
            }
        }
    }

    fn put_message(
        &self,
        session: &ClientSession,
        state: &mut SessionState,
        content: Content,
        may_exist: bool,
        pending: &mut Pending,
    ) {
        if let (Some(saver), Some(key), Content::Message(queued, _)) = (&self.saver, &session.row_key, &content)
            && state.expiry > 0
            && state.is_held()
            && queued.qos > Qos::AtMostOnce
        {
            state.has_saved_messages = true;
            saver.put(RowKey::Message(**key, queued.message.id()), content, may_exist, pending);
        }
    }

    /// A client has a message, or does not get it any more.
    pub(crate) fn forget_message(&self, session: &ClientSession, state: &SessionState, queued: &Queued) {
        if let (Some(saver), Some(key)) = (&self.saver, &session.row_key)
            && queued.qos > Qos::AtMostOnce
            && state.has_saved_messages
        {
            saver.delete(RowKey::Message(**key, queued.message.id()), u64::MAX);
        }
    }

    /// Deletes those of some messages that a session does not hold.
    pub(crate) fn forget_unheld_messages(&self, session: &ClientSession, state: &SessionState, ids: Vec<MessageId>) {
        let (Some(saver), Some(key)) = (&self.saver, &session.row_key) else { return };
        let held: HashSet<_> = state.messages.undelivered().map(|(queued, _)| queued.message.id()).collect();
        for id in ids.into_iter().filter(|id| !held.contains(id)) {
            saver.delete(RowKey::Message(**key, id), u64::MAX);
        }
    }

    /// Deletes a session that has ended with these messages, unless another node has saved a newer one.
    pub(crate) fn forget_rows(&self, session: &ClientSession, state: &mut SessionState, ended: &SessionCopy) {
        let (Some(saver), Some(key)) = (&self.saver, &session.row_key) else { return };
        if state.has_saved_messages {
            self.forget_unheld_messages(session, state, ended.undelivered_ids().collect());
        }
        if state.is_stored && !state.is_held() {
            saver.delete(RowKey::Session(**key), state.lineage.connected_us.unsigned_abs());
        }
    }

    /// Another node has a session now. In a shared store, the rows belong to that node.
    pub(crate) fn forget_given_rows(&self, session: &ClientSession, state: &mut SessionState, given: &SessionCopy) {
        if !self.has_shared_store() {
            self.forget_rows(session, state, given);
        }
    }

    /// A session is about to leave. Returns the acknowledgements that wait for rows which only its next holder will
    /// save.
    pub(crate) fn leave_rows(&self, session: &ClientSession, state: &SessionState) -> Vec<Arc<WaitGuard>> {
        let (Some(saver), Some(key)) = (&self.saver, &session.row_key) else { return Vec::new() };
        let row = RowKey::Session(**key);
        if saver.kind == StoreKind::Own {
            // The rows must stay until the next holder has confirmed. Encode the session now, because it will be empty
            // by the time that the row is saved.
            if let Some((clock, value)) = self.session_row(session, state) {
                saver.put(row, Content::LeavingSession(clock, value), true, &mut Pending::default());
            }
            return Vec::new();
        }
        let messages = state.messages.undelivered().map(|(queued, _)| RowKey::Message(**key, queued.message.id()));
        messages.chain([row]).flat_map(|row| saver.leave(row)).collect()
    }

    pub(crate) fn save_retained(&self, message: &Arc<Message>, pending: &mut Pending) {
        if let Some(saver) = &self.saver {
            saver.put(RowKey::retained(&message.topic), Content::Retained(Arc::clone(message)), true, pending);
        }
    }

    /// Deletes retained messages, by their topics and times.
    pub(crate) fn forget_retained(&self, forgotten: Vec<(Arc<str>, i64)>) {
        if let Some(saver) = &self.saver {
            for (topic, changed_us) in forgotten {
                saver.delete(RowKey::retained(&topic), changed_us.unsigned_abs());
            }
        }
    }

    /// Saves everything once more, because the store may have lost it.
    pub fn save_again(&self) {
        if self.saver.is_none() {
            return;
        }
        for session in self.sessions_where(|_| true) {
            let mut state = session.state.lock();
            self.save_session(&session, &mut state, &mut Pending::default());
            self.save_messages(&session, &mut state, &mut Pending::default());
        }
        let mut after = String::new();
        loop {
            let retained = self.retained.read();
            let page = retained.page(&after, RETAINED_AT_ONCE);
            let Some(last) = page.last() else { return };
            after = last.topic.to_string();
            page.iter().for_each(|message| self.save_retained(message, &mut Pending::default()));
        }
    }
}
