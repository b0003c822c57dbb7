//! One shared topic on this node.

use std::{fmt, sync::Arc, time::Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_pubsub::{NodeId, Stamp, Topic};
use tickwire_state::{Answer, Fold, Log, Output, Request, Submission, Ticket};
use tokio::sync::{oneshot, watch};

use super::{Content, SharedTopics, SubmitError, UnsavedTopic};

/// A topic with its content on this node.
pub struct SharedTopic<C: Content> {
    pub name: Topic,
    pub(super) state: Mutex<TopicState<C>>,
}

/// The parts of a topic that change together.
pub struct TopicState<C: Content> {
    pub log: Log<C>,
    pub sent: C::Sent,
    pub(super) waiting: HashMap<Ticket, Waiting<C>>,
    /// The size of the changes that wait for a reply.
    pub(super) waiting_bytes: usize,
    /// The number of channels and streams of clients.
    pub(super) clients: usize,
    /// Whether any client has completed its join. Until then no messages are needed, because a join gets everything.
    pub(super) is_joined: bool,
    /// The position up to which the store has the content, or will have it after the next save.
    pub(super) saved_seq: u64,
    /// Changes for the store that wait until the backups have them.
    pub(super) unconfirmed: Option<UnsavedTopic<C>>,
    /// Whether the topic is in the list for the store.
    pub(super) is_unsaved: bool,
    /// Whether the compute threads have a job for this topic.
    pub(super) is_computing: bool,
    /// Whether nodes have left, so that the records and cursors of their clients may have to be removed.
    pub(super) has_lost_nodes: bool,
    /// The node's count of pauses when the topic was last used.
    pub(super) pauses: u64,
    /// When the clients get the next message, if a task waits for this time.
    pub(super) wakes_at: Option<Instant>,
    /// Whether the topic is in the list of topics whose changes leave together.
    pub(super) is_gathered: bool,
    /// Announces each new position to watchers, such as scripts and the links to edge nodes.
    pub(super) positions: Option<watch::Sender<Stamp>>,
}

/// The position of a change, or why it has none.
type SubmitResult<C> = Result<Stamp, SubmitError<<C as Fold>::Refusal>>;

/// A request that waits for a response of the log.
pub(super) enum Waiting<C: Content> {
    Node(oneshot::Sender<Answer<C>>),
    Client(WaitingChange<C>),
    Join(oneshot::Sender<()>),
}

/// The change of a client, until it has a result.
pub(super) struct WaitingChange<C: Content> {
    pub(super) sender: oneshot::Sender<SubmitResult<C>>,
    pub(super) submission: Submission<C>,
    pub(super) bytes: usize,
}

/// A request to another node.
pub(super) struct Ask<C: Content> {
    pub(super) node: NodeId,
    pub(super) number: u64,
    pub(super) request: Request<C>,
}

impl<C: Content> SharedTopic<C> {
    /// Reads the content.
    pub fn read<R>(&self, read: impl FnOnce(&mut TopicState<C>) -> R) -> R {
        read(&mut self.state.lock())
    }
}

impl<C: Content> TopicState<C> {
    /// Passes the log's results to those who wait for them. Returns the requests that must go to other nodes.
    pub(super) fn handle_outputs(&mut self, now_us: i64) -> Vec<Ask<C>> {
        let mut asks = Vec::new();
        for output in self.log.take_outputs() {
            match output {
                Output::Ask { node, number, request } => asks.push(Ask { node, number, request }),
                Output::Answer(ticket, answer) => {
                    if let Some(Waiting::Node(waiting)) = self.waiting.remove(&ticket) {
                        // The link to the other node may have ended.
                        let _ = waiting.send(answer);
                    }
                }
                Output::Reply(ticket, result) => {
                    if let Some(WaitingChange { sender, submission, .. }) = self.remove_client(ticket) {
                        let _ = sender.send(self.result(&submission, result, now_us));
                    }
                }
                Output::Ready(ticket) => {
                    if let Some(Waiting::Join(waiting)) = self.waiting.remove(&ticket) {
                        let _ = waiting.send(());
                        self.is_joined = self.clients > 0;
                    }
                }
            }
        }
        asks
    }

    fn result(&self, submission: &Submission<C>, result: Result<u64, C::Refusal>, now_us: i64) -> SubmitResult<C> {
        let position = self.log.position();
        match result {
            Ok(seq) => Ok(Stamp { seq, ..position }),
            Err(refusal) if self.log.is_outcome_unknown(submission, &refusal, now_us) => {
                Err(SubmitError::Unknown(refusal, position))
            }
            Err(refusal) => Err(SubmitError::Refused(refusal, position)),
        }
    }

    /// The client that waits for the result of a change.
    pub(super) fn remove_client(&mut self, ticket: Ticket) -> Option<WaitingChange<C>> {
        let Some(Waiting::Client(waiting)) = self.waiting.remove(&ticket) else { return None };
        self.waiting_bytes -= waiting.bytes;
        Some(waiting)
    }

    /// Forgets the joins that have timed out. They would pile up, because clients keep retrying while the leader or the
    /// store does not respond.
    pub(super) fn forget_cancelled_joins(&mut self) {
        let before = self.waiting.len();
        self.waiting.retain(|_, waiting| !matches!(waiting, Waiting::Join(sender) if sender.is_closed()));
        if self.waiting.len() < before {
            self.log.cancel_joins(|ticket| !self.waiting.contains_key(&ticket));
        }
    }
}

/// Keeps the content of a topic on this node and up to date, for a client that is on the topic.
pub struct TopicGuard<C: Content> {
    pub(super) topics: Arc<SharedTopics<C>>,
    pub(super) topic: Arc<SharedTopic<C>>,
}

impl<C: Content> TopicGuard<C> {
    /// The topic.
    pub fn topic(&self) -> &Arc<SharedTopic<C>> {
        &self.topic
    }

    /// Reports each later change of the content.
    pub fn positions(&self) -> watch::Receiver<Stamp> {
        self.read(|state| state.positions.get_or_insert_with(|| watch::Sender::new(state.log.position())).subscribe())
    }

    /// All topics of this kind.
    pub fn topics(&self) -> &Arc<SharedTopics<C>> {
        &self.topics
    }

    /// Reads the content.
    pub fn read<R>(&self, read: impl FnOnce(&mut TopicState<C>) -> R) -> R {
        self.topic.read(read)
    }
}

impl<C: Content> Drop for TopicGuard<C> {
    fn drop(&mut self) {
        self.topics.update(&self.topic, |state, clock| {
            state.clients -= 1;
            if state.clients == 0 {
                state.is_joined = false;
                state.log.set_clients(false, clock.now);
            }
        });
    }
}

impl<C: Content> fmt::Debug for SharedTopic<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedTopic").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<C: Content> fmt::Debug for TopicGuard<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicGuard").field("topic", &self.topic.name).finish_non_exhaustive()
    }
}
