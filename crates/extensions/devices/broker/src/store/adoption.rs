//! Restores sessions from the store: the node's own after a restart, its part of a lost node's, and those of clients
//! that reconnect.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_channel::oneshot;
use futures_util::{TryStreamExt as _, future::join_all};
use parking_lot::Mutex;
use tickwire_pubsub::{MemberState, NodeId};

use super::{
    Row, Saver, SessionKey, Storage, StorageError,
    rows::{MESSAGES, RETAINED, RowKey, SESSIONS},
    wire::{self, Now, SavedClient, SavedMessage},
};
use crate::{
    Broker,
    clients::{ClientSession, FormerNode, SessionState},
    wait::Pending,
};

/// For fewer sessions, the messages of each are read separately. For more, one scan of all messages is cheaper.
const FEW_SESSIONS: usize = 1_000;
/// How many of them are read at the same time.
const AT_ONCE: usize = 16;

/// How many sessions of connecting clients are read at the same time.
const READERS_MAX: usize = 64;
/// How long a client waits for the store. Then it gets its session later.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

type SavedClients = BTreeMap<SessionKey, SavedClient>;

/// The searches for sessions in a shared store.
#[derive(Debug, Default)]
pub(super) struct Searches {
    /// Sessions whose rows could not be read in time.
    unread: Mutex<Vec<Arc<ClientSession>>>,
    /// The ready nodes and the number of losses when the sessions of lost nodes were last looked for.
    searched_with: Mutex<(Vec<NodeId>, u64)>,
    reads: Mutex<Reads>,
}

/// The sessions that connecting clients wait for.
#[derive(Debug, Default)]
struct Reads {
    waiting: VecDeque<(SessionKey, ReadAnswer)>,
    readers: usize,
}

type ReadAnswer = oneshot::Sender<Result<Option<SavedClient>, StorageError>>;

impl Broker {
    /// Reads the store when the node starts, and saves in it from then on. Returns how many rows are unreadable.
    ///
    /// # Errors
    /// If the store does not work.
    pub async fn load(self: &Arc<Self>, store: Arc<dyn Storage>) -> Result<usize, StorageError> {
        let Some(saver) = &self.saver else { return Ok(0) };
        let mut unreadable = 0;
        let mut pages = store.scan(RETAINED);
        while let Some(page) = pages.try_next().await? {
            let now = Now::of(&*self.host);
            for row in &page {
                match wire::decode_retained(&row.value, now) {
                    Some(SavedMessage::Valid(message)) => drop(self.retained.write().merge(message)),
                    Some(SavedMessage::Expired) => forget_expired(saver, row),
                    None => unreadable += 1,
                }
            }
        }
        let (sessions, damaged) = self.read_sessions(&*store, |_, _| true).await?;
        let (own, others): (SavedClients, SavedClients) =
            sessions.into_iter().partition(|(_, saved)| self.is_own(&saved.node));
        if let Some(cluster) = &self.cluster {
            // Keep messages for the nodes of these sessions. If those are lost too, whoever takes the sessions over
            // will ask.
            let others: BTreeSet<_> = others.into_values().map(|saved| saved.node).collect();
            let linked = cluster.directory.nodes();
            others.iter().filter(|node| !linked.contains(node)).for_each(|node| cluster.missed.left(node, self.now()));
        }
        saver.open(&store);
        let count = own.len();
        self.adopt(saver, &*store, own).await?;
        if count > 0 {
            tracing::info!(sessions = count, "continued the sessions of MQTT clients");
        }
        Ok(unreadable + damaged)
    }

    /// Whether a session belongs to this node since its last run, or because no other node exists.
    fn is_own(&self, node: &NodeId) -> bool {
        !self.has_shared_store() || self.cluster.is_none() || node.name == self.peers.local().name
    }

    /// Continues the sessions of lost nodes that fall to this node, and sessions that could not be read when their
    /// clients connected. It reads the store only if a node has left or joined, or if a client needs it.
    pub(crate) async fn adopt_lost_sessions(self: &Arc<Self>) {
        let (Some(saver), Some(cluster)) = (&self.saver, &self.cluster) else { return };
        let Some(store) = saver.store().filter(|_| self.has_shared_store()) else { return };
        let view = self.peers.view();
        let ready = view.members().iter().filter(|member| member.state == MemberState::Ready);
        let search = (ready.map(|member| member.node.clone()).collect::<Vec<_>>(), cluster.losses());
        let is_searched = *saver.searches.searched_with.lock() == search;
        if !search.0.contains(view.local()) || is_searched && saver.searches.unread.lock().is_empty() {
            return;
        }
        let unread = std::mem::take(&mut *saver.searches.unread.lock());
        let unread_keys: BTreeSet<_> =
            unread.iter().filter_map(|session| session.row_key.as_deref().copied()).collect();
        let is_meant = |key: &SessionKey, saved: &SavedClient| {
            let falls_here =
                || view.preferred_owner(&format!("{:032x}", u128::from_be_bytes(*key))) == Some(view.local());
            let is_linked = view.member(&saved.node).is_some_and(|member| member.linked);
            !view.is_alive(&saved.node) && falls_here() || !is_linked && unread_keys.contains(key)
        };
        let adopted = async {
            let (sessions, _) = self.read_sessions(&*store, is_meant).await?;
            let count = sessions.len();
            self.adopt(saver, &*store, sessions).await?;
            Ok::<_, StorageError>(count)
        };
        match adopted.await {
            Ok(count) => {
                *saver.searches.searched_with.lock() = search;
                unread.iter().for_each(|session| self.note_read(session));
                if count > 0 {
                    tracing::info!(sessions = count, "continued the sessions of MQTT clients from lost nodes");
                }
            }
            Err(error) => {
                saver.searches.unread.lock().extend(unread);
                tracing::warn!(%error, "the sessions of lost nodes cannot be read from the store");
            }
        }
    }

    /// The store may have another copy of a session. Its row is kept until it was read.
    pub(crate) fn read_later(&self, session: &Arc<ClientSession>, state: &mut SessionState) {
        if let Some(saver) = self.saver.as_ref().filter(|_| self.has_shared_store())
            && !std::mem::replace(&mut state.is_unread, true)
        {
            state.is_stored = true;
            saver.searches.unread.lock().push(Arc::clone(session));
            self.upkeep.wake();
        }
    }

    fn note_read(&self, session: &Arc<ClientSession>) {
        let mut state = session.state.lock();
        state.is_unread = false;
        self.save_session(session, &mut state, &mut Pending::default());
    }

    /// Adds the copy in the store to the session of a client that connects, if its node is lost. `silent` are the nodes
    /// that have not answered. Returns `false` if the store has not answered.
    pub(crate) async fn find_in_store(self: &Arc<Self>, session: &Arc<ClientSession>, silent: &[NodeId]) -> bool {
        let (Some(cluster), Some(key)) = (&self.cluster, session.row_key.as_deref()) else { return true };
        let is_needed = {
            let state = session.state.lock();
            state.is_unread || !state.is_held() && (cluster.misses_nodes(self.now()) || !silent.is_empty())
        };
        if !is_needed || !self.has_shared_store() {
            return true;
        }
        let saved = match self.within(READ_TIMEOUT, self.read_in_turn(*key)).await {
            Some(Ok(Ok(saved))) => saved,
            Some(Ok(Err(error))) => {
                tracing::warn!(%error, "the session of an MQTT client cannot be read from the store yet");
                return false;
            }
            Some(Err(_)) | None => {
                tracing::warn!("the store does not answer in time: an MQTT client gets its session later");
                return false;
            }
        };
        // The row is outdated if all nodes have responded and the node that wrote it is reachable.
        if let Some(saved) = saved.filter(|saved| !silent.is_empty() || !self.peers.reaches(&saved.node)) {
            self.adopt_one(saved);
        }
        self.note_read(session);
        true
    }

    /// Queues the read of one session. A slow read is not cancelled, because some databases then close the connection.
    fn read_in_turn(self: &Arc<Self>, key: SessionKey) -> oneshot::Receiver<Result<Option<SavedClient>, StorageError>> {
        let (answer, read) = oneshot::channel();
        let Some((saver, store)) = self.saver.as_ref().and_then(|saver| Some((saver, saver.store()?))) else {
            return read;
        };
        let mut reads = saver.searches.reads.lock();
        while reads.waiting.pop_front_if(|(_, answer)| answer.is_canceled()).is_some() {}
        reads.waiting.push_back((key, answer));
        if reads.readers < READERS_MAX {
            reads.readers += 1;
            let broker = Arc::clone(self);
            self.spawn("mqtt session", async move {
                let Some(saver) = &broker.saver else { return };
                while let Some((key, answer)) = saver.searches.next_read() {
                    // The client may have given up.
                    let _ = answer.send(broker.read_session(saver, &*store, key).await);
                }
            });
        }
        read
    }

    async fn read_session(
        &self,
        saver: &Saver,
        store: &dyn Storage,
        key: SessionKey,
    ) -> Result<Option<SavedClient>, StorageError> {
        let rows = store.scan(&RowKey::Session(key).to_bytes()).try_concat().await?;
        let now = Now::of(&*self.host);
        let Some(saved) = rows.first().and_then(|row| wire::decode_session(&row.value, now)) else { return Ok(None) };
        let mut sessions = BTreeMap::from([(key, saved)]);
        self.read_messages(saver, store, &mut sessions).await?;
        Ok(sessions.remove(&key))
    }

    /// Reads the sessions that this node may hold, without their messages. Returns how many rows are unreadable, too.
    async fn read_sessions(
        &self,
        store: &dyn Storage,
        is_meant: impl Fn(&SessionKey, &SavedClient) -> bool,
    ) -> Result<(SavedClients, usize), StorageError> {
        let mut sessions = BTreeMap::new();
        let mut unreadable = 0;
        let mut pages = store.scan(SESSIONS);
        while let Some(page) = pages.try_next().await? {
            let now = Now::of(&*self.host);
            for row in &page {
                match (RowKey::from_bytes(&row.key), wire::decode_session(&row.value, now)) {
                    (Some(RowKey::Session(key)), Some(saved))
                        if self.may_hold(&saved.copy.id) && is_meant(&key, &saved) =>
                    {
                        drop(sessions.insert(key, saved))
                    }
                    (Some(_), Some(_)) => {}
                    _ => unreadable += 1,
                }
            }
        }
        Ok((sessions, unreadable))
    }

    /// Adds their messages to some sessions.
    async fn read_messages(
        &self,
        saver: &Saver,
        store: &dyn Storage,
        sessions: &mut SavedClients,
    ) -> Result<(), StorageError> {
        let now = Now::of(&*self.host);
        if sessions.len() < FEW_SESSIONS {
            let prefixes: Vec<_> = sessions.keys().map(|key| [MESSAGES, key].concat()).collect();
            for prefixes in prefixes.chunks(AT_ONCE) {
                for rows in join_all(prefixes.iter().map(|prefix| store.scan(prefix).try_concat())).await {
                    rows?.iter().for_each(|row| add_message(saver, sessions, row, now));
                }
            }
        } else {
            let mut pages = store.scan(MESSAGES);
            while let Some(page) = pages.try_next().await? {
                page.iter().for_each(|row| add_message(saver, sessions, row, now));
            }
        }
        Ok(())
    }

    /// Continues these sessions with their messages.
    async fn adopt(
        self: &Arc<Self>,
        saver: &Saver,
        store: &dyn Storage,
        mut sessions: SavedClients,
    ) -> Result<(), StorageError> {
        self.read_messages(saver, store, &mut sessions).await?;
        sessions.into_values().for_each(|saved| self.adopt_one(saved));
        Ok(())
    }

    /// A session that has expired ends at once, after its will.
    fn adopt_one(self: &Arc<Self>, SavedClient { mut copy, node }: SavedClient) {
        copy.former_nodes.push(FormerNode { node, has_all: false });
        self.merge_or_drop(copy, &mut Pending::default());
    }
}

impl Searches {
    /// The next session that a client waits for. The reader ends if there is none.
    fn next_read(&self) -> Option<(SessionKey, ReadAnswer)> {
        let mut reads = self.reads.lock();
        let next = std::iter::from_fn(|| reads.waiting.pop_front()).find(|(_, answer)| !answer.is_canceled());
        reads.readers -= usize::from(next.is_none());
        next
    }
}

fn add_message(saver: &Saver, sessions: &mut SavedClients, row: &Row, now: Now) {
    let Some(RowKey::Message(key, _)) = RowKey::from_bytes(&row.key) else { return };
    let Some(saved) = sessions.get_mut(&key) else { return };
    let messages = &mut saved.copy.messages;
    match wire::decode_message(&row.value, now) {
        Some(SavedMessage::Valid((0, queued))) => messages.waiting.push(queued),
        Some(SavedMessage::Valid((packet_id, queued))) => messages.sent.push((packet_id, Some(queued))),
        Some(SavedMessage::Expired) => forget_expired(saver, row),
        None => {}
    }
}

/// Deletes a message that has expired while nobody had it.
fn forget_expired(saver: &Saver, row: &Row) {
    if let Some(key) = RowKey::from_bytes(&row.key) {
        saver.delete(key, row.clock);
    }
}
