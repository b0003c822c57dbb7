//! Access to channels from other tasks.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Instant,
};

use tickwire_pubsub::{Broadcast, Busy, OriginId, Payload, PubSub, Topic};
use tokio::sync::oneshot;

use crate::{
    channel::{Context, Flow, Renewal, Stop},
    message::Ref,
    serializer::Status,
    socket::SocketInfo,
    worker::{Command, Shared},
};

/// The maximum number of commands that may wait for one channel. Further commands fail with [`HandleError::Full`].
const QUEUED_COMMANDS_MAX: u32 = 4_096;

/// The maximum number of deferred replies of one channel that may run at the same time. A client can request this many in a fifth of a second at
/// the default message rate.
const DEFERRED_REPLIES_MAX: u32 = 1_024;

/// A handle to one channel, which may have ended. Cloning is cheap.
#[derive(Clone)]
pub struct ChannelHandle(Arc<Inner>);

struct Inner {
    worker: Arc<Shared>,
    address: ChannelAddress,
    topic: Topic,
    /// `None` unless the join has let the server [choose](crate::Redirect).
    source: Option<Topic>,
    queued: AtomicU32,
    deferred: AtomicU32,
    ended: AtomicBool,
    interrupted: AtomicBool,
    behind: AtomicBool,
}

/// The location of a channel in its worker. Socket and slot numbers are reused, identities are not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChannelAddress {
    pub(crate) socket: usize,
    pub(crate) slot: u32,
    pub(crate) id: OriginId,
}

/// Why a command does not reach its channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HandleError {
    /// Too many earlier commands still wait for the worker. This command was not queued.
    #[error("too many commands wait for the channel: the limit is {QUEUED_COMMANDS_MAX}")]
    Full,
    /// The channel has ended.
    #[error("the channel has ended")]
    Gone,
}

/// A command from another task to a channel.
pub(crate) enum ChannelCommand {
    Push(String, Payload),
    Reply(Option<Ref>, Status, Payload),
    Stop(Stop),
    Renew(Renewal),
    Interrupt,
    /// The sender is dropped when little data waits for the socket.
    Flush(oneshot::Sender<()>),
    /// The sender is dropped when the client has read all earlier messages.
    Ping(oneshot::Sender<()>),
    Resume(Box<Resumed>),
    /// A deferred reply panicked with this message.
    Crash(String),
}

/// The rest of the work on an event that was postponed.
pub(crate) struct Resumed {
    pub(crate) socket: Arc<SocketInfo>,
    pub(crate) msg_ref: Option<Ref>,
    pub(crate) handler: Box<dyn FnOnce(&mut Context<'_>) -> Flow + Send>,
}

impl ChannelHandle {
    pub(crate) fn new(worker: Arc<Shared>, address: ChannelAddress, topic: Topic, source: Option<Topic>) -> Self {
        Self(Arc::new(Inner {
            worker,
            address,
            topic,
            source,
            queued: AtomicU32::new(0),
            deferred: AtomicU32::new(0),
            ended: AtomicBool::new(false),
            interrupted: AtomicBool::new(false),
            behind: AtomicBool::new(false),
        }))
    }

    /// The channel's topic.
    #[must_use]
    pub fn topic(&self) -> &Topic {
        &self.0.topic
    }

    /// The topic whose messages the channel receives, if the server was allowed to choose it.
    #[must_use]
    pub fn chosen_source(&self) -> Option<&Topic> {
        self.0.source.as_ref()
    }

    /// The topic whose messages the channel receives.
    pub(crate) fn source(&self) -> &Topic {
        self.chosen_source().unwrap_or(&self.0.topic)
    }

    /// The channel's identity. It is never reused on this node.
    #[must_use]
    pub fn origin(&self) -> OriginId {
        self.0.address.id
    }

    /// Whether the channel has ended.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.0.ended.load(Ordering::Relaxed)
    }

    /// Pushes an event to the channel's client.
    ///
    /// # Errors
    /// If too many commands wait, or the channel has ended.
    pub fn push(&self, event: &str, payload: Payload) -> Result<(), HandleError> {
        self.send(ChannelCommand::Push(event.to_owned(), payload))
    }

    /// Ends the channel.
    ///
    /// # Errors
    /// If too many commands wait, or the channel has ended.
    pub fn stop(&self, stop: Stop) -> Result<(), HandleError> {
        self.send(ChannelCommand::Stop(stop))
    }

    /// Ends the channel with `phx_error`, so that its client joins again. Unlike [`Stop::Failed`], this does not count as a crash, and it also works
    /// when too many commands wait.
    pub fn interrupt(&self) {
        if !self.is_gone() && !self.0.interrupted.swap(true, Ordering::Relaxed) {
            self.send_unlimited(ChannelCommand::Interrupt);
        }
    }

    /// Continues the whole socket with another credential.
    ///
    /// # Errors
    /// If too many commands wait, or the channel has ended.
    pub fn renew(&self, renewal: Renewal) -> Result<(), HandleError> {
        self.send(ChannelCommand::Renew(renewal))
    }

    /// Sends an event to all subscribers of the topic in the whole cluster. The channel's own client receives it before anything that the same
    /// task pushes or replies afterwards.
    ///
    /// # Errors
    /// If the node is at capacity. Then nothing is sent.
    pub fn broadcast(&self, event: &str, payload: Payload) -> Result<(), Busy> {
        let message = self.message(event, payload)?;
        self.pubsub().broadcast(&[Arc::new(message)]);
        Ok(())
    }

    /// Sends an event to all subscribers of the topic except this channel.
    ///
    /// # Errors
    /// If the node is at capacity. Then nothing is sent.
    pub fn broadcast_from(&self, event: &str, payload: Payload) -> Result<(), Busy> {
        let message = self.message(event, payload)?.except(self.origin());
        self.pubsub().broadcast(&[Arc::new(message)]);
        Ok(())
    }

    pub(crate) fn message(&self, event: &str, payload: Payload) -> Result<Broadcast, Busy> {
        self.pubsub().admit()?;
        Ok(Broadcast::lossless(self.0.topic.clone(), event.into(), payload, Instant::now()))
    }

    pub(crate) fn pubsub(&self) -> &PubSub {
        self.0.worker.pubsub()
    }

    pub(crate) fn address(&self) -> ChannelAddress {
        self.0.address
    }

    /// Set if a push since the last flush has found much data in the outbox.
    pub(crate) fn behind(&self) -> &AtomicBool {
        &self.0.behind
    }

    /// Marks the channel as ended.
    pub(crate) fn mark_ended(&self) {
        self.0.ended.store(true, Ordering::Relaxed);
    }

    /// Releases the queue place of a command that the worker has taken.
    pub(crate) fn command_taken(&self) {
        self.0.queued.fetch_sub(1, Ordering::Relaxed);
    }

    /// Counts one more deferred reply. `false`: too many are running. Otherwise [`finish_deferred`](Self::finish_deferred) must follow.
    pub(crate) fn begin_deferred(&self) -> bool {
        let increment = |running| (running < DEFERRED_REPLIES_MAX).then_some(running + 1);
        self.0.deferred.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).is_ok()
    }

    /// Delivers the result of a deferred reply. The result is always queued; the number of deferred replies limits how many there can be.
    pub(crate) fn finish_deferred(&self, command: ChannelCommand) {
        self.0.deferred.fetch_sub(1, Ordering::Relaxed);
        self.send_unlimited(command);
    }

    /// Queues a command even if too many wait. The caller limits their number.
    pub(crate) fn send_unlimited(&self, command: ChannelCommand) {
        self.0.queued.fetch_add(1, Ordering::Relaxed);
        self.0.worker.send_command(Command::Channel(self.clone(), command));
    }

    pub(crate) fn send(&self, command: ChannelCommand) -> Result<(), HandleError> {
        if self.is_gone() {
            return Err(HandleError::Gone);
        }
        let increment = |queued| (queued < QUEUED_COMMANDS_MAX).then_some(queued + 1);
        self.0.queued.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).map_err(|_| HandleError::Full)?;
        self.0.worker.send_command(Command::Channel(self.clone(), command));
        Ok(())
    }

    /// Whether the channel should [`ChannelHandle::flush`] before it pushes more. The other channels of its socket can
    /// be the cause.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.behind().load(Ordering::Relaxed)
    }

    /// Completes when the socket has taken most of the earlier pushes, or the channel has ended. A channel must wait
    /// for one flush at a time.
    #[must_use]
    pub fn flush(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        self.behind().store(false, Ordering::Relaxed);
        self.send_unlimited(ChannelCommand::Flush(sender));
        flushed
    }
}

impl fmt::Debug for ChannelHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelHandle")
            .field("topic", &self.0.topic)
            .field("address", &self.0.address)
            .finish_non_exhaustive()
    }
}

/// A reply to one event that is sent later.
#[derive(Debug)]
pub struct ReplyHandle {
    channel: ChannelHandle,
    msg_ref: Option<Ref>,
}

impl ReplyHandle {
    pub(crate) fn new(channel: ChannelHandle, msg_ref: Option<Ref>) -> Self {
        Self { channel, msg_ref }
    }

    /// Sends the reply.
    ///
    /// # Errors
    /// If too many commands wait, or the channel has ended.
    pub fn send(self, status: Status, response: Payload) -> Result<(), HandleError> {
        self.channel.send(ChannelCommand::Reply(self.msg_ref, status, response))
    }
}

/// A reply to one event that is sent later, and that always has room. The client receives it after all messages that were published before.
#[derive(Debug)]
pub struct ReservedReply {
    /// `None` after the reply was sent.
    channel: Option<ChannelHandle>,
    msg_ref: Option<Ref>,
}

impl ReservedReply {
    pub(crate) fn new(channel: &ChannelHandle, msg_ref: Option<Ref>) -> Option<Self> {
        channel.begin_deferred().then(|| Self { channel: Some(channel.clone()), msg_ref })
    }

    /// Whether the channel has used up a quarter of its reserved and deferred replies.
    #[must_use]
    pub fn is_one_of_many(&self) -> bool {
        self.channel.as_ref().is_some_and(|it| it.0.deferred.load(Ordering::Relaxed) >= DEFERRED_REPLIES_MAX / 4)
    }

    /// Sends the reply. It is dropped if the channel has ended.
    pub fn send(mut self, status: Status, response: Payload) {
        if let Some(channel) = self.channel.take() {
            channel.finish_deferred(ChannelCommand::Reply(self.msg_ref.take(), status, response));
        }
    }
}

impl Drop for ReservedReply {
    fn drop(&mut self) {
        if let Some(channel) = &self.channel {
            channel.0.deferred.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// An event that waits for a decision from another thread.
#[derive(Debug)]
pub struct PostponedEvent {
    pub(crate) reply: ReservedReply,
    pub(crate) socket: Arc<SocketInfo>,
}

impl PostponedEvent {
    /// Handles the event on the worker thread, as if it had just arrived. The events of one thread keep their order.
    ///
    /// The handler also runs if the channel has ended in the meantime, because a client may leave directly after its last message. Then it can
    /// still broadcast and defer, but the client gets nothing.
    pub fn resume(mut self, handler: impl FnOnce(&mut Context<'_>) -> Flow + Send + 'static) {
        if let Some(channel) = self.reply.channel.take() {
            let resumed =
                Resumed { socket: self.socket, msg_ref: self.reply.msg_ref.take(), handler: Box::new(handler) };
            channel.finish_deferred(ChannelCommand::Resume(Box::new(resumed)));
        }
    }
}
