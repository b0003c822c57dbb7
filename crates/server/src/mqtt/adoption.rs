//! Continues sessions from the store: after a restart its own, and after the loss of another node some of that node's.

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, join_all},
};
use hashbrown::HashMap;
use tickwire_pubsub::{MemberState, NodeId};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use super::{
    hub::Hub,
    rows::{self, MESSAGES, Now, RETAINED, SESSIONS, SavedClient},
    rows_wire,
    saver::{AllSaved, Content, RowKey},
    session::{SessionId, SessionKey},
    sessions::WILL_DELAY_S,
};
use crate::saved_rows::SavedRows;

/// How long after the loss of a node its sessions may only be in the store. The others need some seconds to notice that it is gone.
pub(super) const LOST_NODES_MS: u64 = 60_000;

/// If fewer sessions are read, their messages are read one by one, and otherwise all messages at once.
const FEW_SESSIONS: usize = 1_000;
/// How many of them are read at the same time.
const AT_ONCE: usize = 16;
const RETAINED_AT_ONCE: usize = 1_000;

/// The sessions and retained messages of MQTT clients, for the store. The hub saves them itself, because publishers wait for that.
#[derive(Debug)]
pub(crate) struct MqttRows(pub(crate) Arc<Hub>);

impl SavedRows for MqttRows {
    fn prefix(&self) -> &'static [u8] {
        rows::PREFIX
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        self.0.load(store).boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        let readable = |row: &&Entry| rows_wire::is_readable(row);
        saved.len() - saved.iter().filter(readable).count()
    }

    fn save_again(&self) {
        self.0.save_again();
    }

    fn take_unsaved(&self, _: bool) -> Vec<Change> {
        Vec::new()
    }
}

impl Hub {
    /// A node has left the cluster, or cannot be reached.
    pub(super) fn lost_node(&self) {
        self.lost_nodes_until.store(self.now() + LOST_NODES_MS, Ordering::Relaxed);
    }

    /// Whether sessions may only be in the store, because their node is lost.
    pub(super) fn misses_nodes(&self) -> bool {
        self.now() < self.lost_nodes_until.load(Ordering::Relaxed)
    }

    /// Reads the store when the node starts. Returns how many rows are unreadable.
    async fn load(self: &Arc<Self>, store: &Arc<dyn Store>) -> Result<usize, StoreError> {
        let Some(saver) = &self.saver else { return Ok(0) };
        let mut unreadable = 0;
        let mut pages = store.scan(RETAINED);
        while let Some(page) = pages.try_next().await? {
            let now = Now::of(self);
            for row in &page {
                match rows_wire::decode_retained(row, now) {
                    Some(Some(message)) => {
                        self.retained.write().set(Arc::new(message));
                    }
                    Some(None) => self.forget_expired(row),
                    None => unreadable += 1,
                }
            }
        }
        let (sessions, damaged) = read_sessions(&**store, |_| true).await?;
        let (own, others): (HashMap<_, _>, HashMap<_, _>) =
            sessions.into_iter().partition(|(_, saved)| self.is_own(&saved.node));
        // If their nodes are lost too, another node continues their sessions later, and then asks for these messages.
        let others: HashSet<_> = others.into_values().map(|saved| saved.node).collect();
        let linked = self.nodes();
        others.iter().filter(|node| !linked.contains(node)).for_each(|node| self.missed.left(node, self.now()));
        saver.open(store);
        let count = own.len();
        self.adopt(&**store, own).await?;
        if count > 0 {
            tracing::info!(sessions = count, "continued the sessions of MQTT clients");
        }
        Ok(unreadable + damaged)
    }

    /// Whether a session belongs to this node since its last run, or because no other node exists.
    fn is_own(&self, node: &NodeId) -> bool {
        let is_shared = self.saver.as_ref().is_some_and(|saver| saver.is_shared());
        !is_shared || self.directory.is_none() || node.name == self.parts.peers.local().name
    }

    /// Continues the sessions of lost nodes that fall to this node, and sessions that could not be read when their clients connected. Call it every few seconds. It
    /// reads the store only if a node has left or joined, or if a client needs it.
    pub(super) async fn adopt_lost_sessions(self: &Arc<Self>) {
        let Some(store) = self.saver.as_ref().filter(|saver| saver.is_shared()).and_then(|saver| saver.store()) else {
            return;
        };
        let Some(view) = self.view() else { return };
        let ready = view.members().iter().filter(|member| member.state == MemberState::Ready);
        let ready: Vec<_> = ready.map(|member| member.node.clone()).collect();
        let is_searched = *self.searched_with.lock() == ready;
        if !ready.contains(view.local()) || is_searched && self.unread.lock().is_empty() {
            return;
        }
        let unread = std::mem::take(&mut *self.unread.lock());
        let unread_keys: HashSet<_> = unread.iter().map(|session| session.id.key()).collect();
        let is_unread = |id: &SessionId| !unread_keys.is_empty() && unread_keys.contains(&id.key());
        let falls_here = |id: &SessionId| {
            let name = format!("{:032x}", u128::from_be_bytes(id.key()));
            view.preferred_owner(&name) == Some(view.local())
        };
        let is_meant = |saved: &SavedClient| {
            let id = &saved.kept.id;
            let is_linked = view.member(&saved.node).is_some_and(|member| member.linked);
            !view.is_alive(&saved.node) && falls_here(id) || !is_linked && is_unread(id)
        };
        let adopted = async {
            let (sessions, _) = read_sessions(&*store, is_meant).await?;
            let count = sessions.len();
            self.adopt(&*store, sessions).await?;
            Ok::<_, StoreError>(count)
        };
        match adopted.await {
            Ok(count) => {
                *self.searched_with.lock() = ready;
                for session in &unread {
                    session.state.lock().is_unread = false;
                    self.save_everything(session);
                }
                if count > 0 {
                    tracing::info!(sessions = count, "continued the sessions of MQTT clients from lost nodes");
                }
            }
            Err(error) => {
                self.unread.lock().extend(unread);
                tracing::warn!(%error, "the sessions of lost nodes cannot be read from the store");
            }
        }
    }

    /// Deletes a message that has expired while nobody had it.
    fn forget_expired(&self, row: &Entry) {
        if let (Some(saver), Some(key)) = (&self.saver, rows::row_key(&row.key)) {
            saver.delete_until(key, row.stamp);
        }
    }

    /// Continues these sessions with their messages.
    async fn adopt(
        self: &Arc<Self>,
        store: &dyn Store,
        mut sessions: HashMap<SessionKey, SavedClient>,
    ) -> Result<(), StoreError> {
        let now = Now::of(self);
        let add = |sessions: &mut HashMap<SessionKey, SavedClient>, row: &Entry| {
            let Some(saved) = rows::session_key(row, MESSAGES).and_then(|key| sessions.get_mut(&key)) else { return };
            match rows_wire::decode_message(row, now) {
                Some(Some(message)) => saved.add(message),
                Some(None) => self.forget_expired(row),
                None => {}
            }
        };
        if sessions.len() < FEW_SESSIONS {
            let keys: Vec<_> = sessions.keys().map(|key| [MESSAGES, key].concat()).collect();
            for keys in keys.chunks(AT_ONCE) {
                for rows in join_all(keys.iter().map(|prefix| store.scan(prefix).try_concat())).await {
                    rows?.iter().for_each(|row| add(&mut sessions, row));
                }
            }
        } else {
            let mut pages = store.scan(MESSAGES);
            while let Some(page) = pages.try_next().await? {
                page.iter().for_each(|row| add(&mut sessions, row));
            }
        }
        sessions.into_values().for_each(|saved| self.adopt_one(saved, now));
        Ok(())
    }

    fn adopt_one(self: &Arc<Self>, saved: SavedClient, now: Now) {
        let has_expired = saved.has_expired(now);
        let SavedClient { kept, disconnected_us, node, will } = saved;
        let expiry_ms = kept.expires_in_ms;
        let offline_ms = if disconnected_us > 0 { now.ms_since(disconnected_us) } else { 0 };
        let Some((session, is_new)) = self.restore_session(kept, &node) else { return };
        session.state.lock().is_stored = true;
        session.has_saved_messages.store(true, Ordering::Relaxed);
        if !is_new {
            return;
        }
        if has_expired {
            // The end of a session ends the delay of its will.
            will.iter().for_each(|will| self.publish_will(will));
            return self.end_session(&session);
        }
        let mut left_ms = expiry_ms.saturating_sub(offline_ms);
        let mut state = session.state.lock();
        state.disconnected_us = if disconnected_us > 0 { disconnected_us } else { now.unix_us };
        if let Some(will) = will {
            left_ms = left_ms.max(1_000 * (u64::from(will.delay.max(WILL_DELAY_S)) + 1));
            self.publish_later(&session, &mut state, Arc::new(will));
        }
        // The store has its messages.
        self.save_session(&session, &mut state, &mut AllSaved::default());
        drop(state);
        self.end_after(&session, left_ms);
        self.announce_session(&session, 0, Vec::new());
    }

    /// Saves everything once more, because the store may have lost it.
    fn save_again(self: &Arc<Self>) {
        self.all_sessions().iter().for_each(|session| self.save_everything(session));
        let Some(saver) = &self.saver else { return };
        let mut after = String::new();
        loop {
            let page = self.retained.read().page(&after, RETAINED_AT_ONCE);
            let Some(last) = page.last() else { return };
            after = last.topic.to_string();
            for message in page {
                let row = RowKey::retained(&message.topic);
                saver.put(row, Content::Retained(message), true, &mut AllSaved::default());
            }
        }
    }

    /// Forgets messages that have expired, and which retained messages were removed long ago.
    pub(super) fn tidy_retained(&self, now: u64, removed_before_us: i64) {
        let mut retained = self.retained.write();
        let mut forgotten = retained.remove_expired(now);
        forgotten.extend(retained.forget_removed(removed_before_us));
        drop(retained);
        self.forget_retained(forgotten);
    }

    /// Deletes retained messages from the store, by their topics and times.
    pub(super) fn forget_retained(&self, forgotten: Vec<(Arc<str>, i64)>) {
        if let Some(saver) = &self.saver {
            for (topic, changed_us) in forgotten {
                let stamp = StoreStamp { clock: changed_us.unsigned_abs(), ..StoreStamp::MAX };
                saver.delete_until(RowKey::retained(&topic), stamp);
            }
        }
    }
}

/// Reads all sessions without their messages. Returns how many rows are unreadable, too.
async fn read_sessions(
    store: &dyn Store,
    is_meant: impl Fn(&SavedClient) -> bool,
) -> Result<(HashMap<SessionKey, SavedClient>, usize), StoreError> {
    let (mut sessions, mut unreadable) = (HashMap::new(), 0);
    let mut pages = store.scan(SESSIONS);
    while let Some(page) = pages.try_next().await? {
        for row in &page {
            match (rows::session_key(row, SESSIONS), rows_wire::decode_session(row)) {
                (Some(key), Some(saved)) if is_meant(&saved) => drop(sessions.insert(key, saved)),
                (Some(_), Some(_)) => {}
                _ => unreadable += 1,
            }
        }
    }
    Ok((sessions, unreadable))
}
