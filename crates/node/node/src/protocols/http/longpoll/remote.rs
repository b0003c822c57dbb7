//! Long-polling sessions of other nodes. The requests of a client may reach any node.

use std::{sync::Arc, time::Duration};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_channels::{PollAnswer, PollId, PollMessage, PublishAnswer, Workers};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, Handlers, PeerClient},
};
use tokio_util::sync::CancellationToken;

use super::wire::{Poll, PollLeft, PollPublish};

/// Longer than the poll window of any mount. Longer windows in requests are cut to this.
const POLL_WINDOW_MAX: Duration = Duration::from_secs(3600);

/// How much longer than the poll window an answer may take.
const GRACE: Duration = Duration::from_secs(5);

/// How long a session may take to handle messages of its client.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(15);

/// The node of the session is alive but does not answer. The client retries later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node of the long-polling session does not answer: {0}")]
pub(super) struct SessionUnreachable(CallError);

impl SessionUnreachable {
    /// The stable code of `docs/codes.md`.
    pub(super) fn code(self) -> &'static str {
        "session_unreachable"
    }
}

/// Waits for the messages of a session. If this is dropped, the messages stay for the next poll.
pub(super) async fn poll(
    peers: &PeerClient,
    node: &NodeId,
    session: PollId,
    window: Duration,
) -> Result<PollAnswer, SessionUnreachable> {
    let number = fastrand::u64(..);
    let mut guard = PollGuard { peers, node, number, is_waiting: true };
    let answer = peers.ask(node, &Poll { session, number, window }, window + GRACE).await;
    guard.is_waiting = answer == Err(CallError::Request(RequestError::Timeout));
    answer.or_else(|error| gone_or_unreachable(error).map(|()| PollAnswer::Gone))
}

/// Passes messages of a client to its session.
pub(super) async fn publish(
    peers: &PeerClient,
    node: &NodeId,
    session: PollId,
    messages: Vec<PollMessage>,
) -> Result<PublishAnswer, SessionUnreachable> {
    let answer = peers.ask(node, &PollPublish { session, messages }, PUBLISH_TIMEOUT).await;
    answer.or_else(|error| gone_or_unreachable(error).map(|()| PublishAnswer::Gone))
}

/// Decides whether the client should retry. If the link is broken, it may stay broken, so the client gets a new
/// session.
fn gone_or_unreachable(error: CallError) -> Result<(), SessionUnreachable> {
    match error {
        CallError::Request(RequestError::Full | RequestError::Timeout) => Err(SessionUnreachable(error)),
        _ => Ok(()),
    }
}

/// Tells the node of the session when the client no longer waits for the answer.
struct PollGuard<'a> {
    peers: &'a PeerClient,
    node: &'a NodeId,
    number: u64,
    is_waiting: bool,
}

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        if self.is_waiting
            && let Err(error) = self.peers.notify(self.node, &PollLeft { number: self.number })
        {
            tracing::debug!(node = %self.node, %error, "a poll on another node cannot be cancelled; it ends with its window");
        }
    }
}

/// The polls of clients that are connected to other nodes. A poll is cancelled when its client disconnects.
#[derive(Debug, Default)]
pub struct RemotePolls(Mutex<HashMap<RemotePollId, CancellationToken>>);

/// The node that the client is connected to, and the number that it gave the poll.
type RemotePollId = (NodeId, u64);

impl RemotePolls {
    /// Serves the sessions of these workers to the clients of other nodes.
    pub fn register(self: &Arc<Self>, workers: &Workers, handlers: &mut Handlers) {
        let polls = Arc::clone(self);
        let sessions = workers.clone();
        handlers.serve(move |from, Poll { session, number, window }| {
            let id = (from.clone(), number);
            let cancelled = polls.add(id.clone());
            let poll = RemotePoll { polls: Arc::clone(&polls), id };
            let sessions = sessions.clone();
            async move {
                let _poll = poll;
                // A cancelled poll leaves the messages to the next one.
                let polled = cancelled.run_until_cancelled(sessions.poll(session, window.min(POLL_WINDOW_MAX))).await;
                polled.unwrap_or(PollAnswer::Nothing)
            }
        });
        let sessions = workers.clone();
        handlers.serve(move |_, PollPublish { session, messages }| {
            let sessions = sessions.clone();
            async move { sessions.publish(session, messages).await }
        });
        let polls = Arc::clone(self);
        handlers.receive(move |from, PollLeft { number }| polls.cancel(&(from.clone(), number)));
        let polls = Arc::clone(self);
        handlers.on_unlinked(move |node| polls.remove_node(node));
    }

    fn add(&self, id: RemotePollId) -> CancellationToken {
        let cancelled = CancellationToken::new();
        self.0.lock().insert(id, cancelled.clone());
        cancelled
    }

    fn cancel(&self, id: &RemotePollId) {
        if let Some(token) = self.0.lock().remove(id) {
            token.cancel();
        }
    }

    /// Cancels all polls of a node that is gone.
    fn remove_node(&self, gone: &NodeId) {
        for (_, token) in self.0.lock().extract_if(|(node, _), _| node == gone) {
            token.cancel();
        }
    }

    /// Whether no poll is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Removes a remote poll when its answer is sent or dropped.
struct RemotePoll {
    polls: Arc<RemotePolls>,
    id: RemotePollId,
}

impl Drop for RemotePoll {
    fn drop(&mut self) {
        self.polls.cancel(&self.id);
    }
}
