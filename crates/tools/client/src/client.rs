//! The types that applications use: [`Client`] and [`Channel`].

mod driver;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::Stream;
use serde_json::Value;
use tickwire_channels::message::Payload;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{ConnectError, Disconnect, Event, Options, Params, transport};
use driver::{Command, Driver};

/// Largest number of commands that wait for the connection. Then senders wait.
const COMMANDS_MAX: usize = 256;

/// Why a join or a push failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The channel refused it.
    #[error("refused: {}", text(.0))]
    Refused(Payload),
    /// No reply arrived in time.
    #[error("no reply in time")]
    TimedOut,
    /// The topic is not joined at the moment.
    #[error("the topic is not joined at the moment")]
    NotJoined,
    /// This client has already joined the topic.
    #[error("this client has joined the topic already")]
    AlreadyJoined,
    /// The channel crashed before it replied.
    #[error("the channel crashed on the server")]
    Crashed,
    /// The connection ended before the reply.
    #[error("{0}")]
    Disconnected(Disconnect),
}

/// A topic could not be joined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot join {topic:?}: {cause}")]
pub struct JoinError {
    /// The topic.
    pub topic: String,
    /// The reason.
    pub cause: CallError,
}

/// The `reason` and `message` of a refusal. If it has neither, the whole payload.
fn text(payload: &Payload) -> String {
    let refusal = serde_json::from_slice::<Value>(payload.bytes()).unwrap_or_default();
    match (refusal["reason"].as_str(), refusal["message"].as_str()) {
        (Some(reason), Some(message)) => format!("{reason}: {message}"),
        (Some(reason), None) => reason.to_owned(),
        _ => String::from_utf8_lossy(payload.bytes()).into_owned(),
    }
}

/// The state of the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Link {
    /// The connection is open.
    Up,
    /// The connection is lost and will be opened again.
    Down {
        /// Why the connection is not open.
        why: Disconnect,
        /// The number of failed attempts since the connection was lost.
        attempt: u32,
        /// The time until the next attempt.
        retry_in: Duration,
    },
    /// The connection is closed for good.
    Closed(Disconnect),
}

/// A connection to a socket. It reconnects after it was lost. Clones share the connection, which is closed when the last clone and the last
/// [`Channel`] are dropped.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    commands: mpsc::Sender<Command>,
    link: watch::Receiver<Link>,
    tracker: TaskTracker,
    cancel: CancellationToken,
    queue: usize,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

impl Client {
    /// Opens the connection. A failure of this first attempt is returned. Only later failures lead to new attempts.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the connection.
    pub async fn connect(options: Options) -> Result<Self, ConnectError> {
        let socket = transport::open(&options).await?;
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        let (link_tx, link) = watch::channel(Link::Up);
        let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
        let queue = options.queue.max(1);
        let driver = Driver::new(options, inbox, link_tx, cancel.clone());
        tracker.spawn(driver.run(socket));
        tracker.close();
        Ok(Self { shared: Arc::new(Shared { commands, link, tracker, cancel, queue }) })
    }

    /// Joins a topic, and joins it again after every interruption. Returns the reply to the first join.
    ///
    /// # Errors
    /// If the channel refuses the join or does not reply in time. The topic is then not joined.
    pub async fn join(&self, topic: &str, params: impl Into<Params>) -> Result<(Payload, Channel), JoinError> {
        let (events_tx, events) = mpsc::channel(self.shared.queue);
        let (answer, answered) = oneshot::channel();
        let command = Command::Join { topic: topic.to_owned(), params: params.into(), events: events_tx, answer };
        match self.call(command, answered).await {
            Ok(reply) => Ok((reply, Channel { topic: topic.to_owned(), client: self.clone(), events })),
            Err(cause) => Err(JoinError { topic: topic.to_owned(), cause }),
        }
    }

    /// The state of the connection and its changes.
    #[must_use]
    pub fn link(&self) -> watch::Receiver<Link> {
        self.shared.link.clone()
    }

    /// Closes the connection with code 1000 and waits until it is closed.
    pub async fn close(self) {
        self.shared.cancel.cancel();
        self.shared.tracker.wait().await;
    }

    async fn call(&self, command: Command, answered: oneshot::Receiver<Answer>) -> Answer {
        self.command(command).await?;
        answered.await.unwrap_or(Err(CallError::Disconnected(Disconnect::Local)))
    }

    async fn command(&self, command: Command) -> Result<(), CallError> {
        self.shared.commands.send(command).await.map_err(|_| CallError::Disconnected(Disconnect::Local))
    }
}

type Answer = Result<Payload, CallError>;

/// A joined topic, as a stream of events. Dropping it leaves the topic.
///
/// Its queue is bounded. While it is full, nothing is read from the connection, so also no reply to a push. Read the events while you wait
/// for a reply.
#[derive(Debug)]
pub struct Channel {
    topic: String,
    client: Client,
    events: mpsc::Receiver<Event>,
}

impl Channel {
    /// The topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The next event, or `None` when the channel has ended. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// Sends an event and waits for its reply.
    ///
    /// # Errors
    /// If the channel refuses the event or does not reply in time.
    pub async fn push(&self, event: &str, payload: Value) -> Result<Payload, CallError> {
        let (answer, answered) = oneshot::channel();
        let command = Command::Push { topic: self.topic.clone(), event: event.to_owned(), payload, answer };
        self.client.call(command, answered).await
    }

    /// Sends an event, and ignores its reply. It keeps its order with other events of the channel.
    ///
    /// # Errors
    /// If the connection is closed for good.
    pub async fn send(&self, event: &str, payload: Value) -> Result<(), CallError> {
        let (answer, _ignored) = oneshot::channel();
        self.client.command(Command::Push { topic: self.topic.clone(), event: event.to_owned(), payload, answer }).await
    }

    /// Leaves the topic.
    pub fn leave(self) {}
}

impl Drop for Channel {
    fn drop(&mut self) {
        // The command may be dropped if the queue is full. The driver then leaves when it finds that the events have no receiver.
        let _ = self.client.shared.commands.try_send(Command::Leave { topic: std::mem::take(&mut self.topic) });
    }
}

impl Stream for Channel {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }
}
