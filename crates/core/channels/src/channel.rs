//! The traits that an application implements: kinds of channels, and the channels that they create.
//!
//! A [`Kind`] decides whether a client may join a topic. An accepted join carries a [`Channel`], which then receives the client's events. Both
//! run on a worker thread that serves thousands of other sockets, so they must not block. Slow work belongs in a future: the decision on a join
//! ([`Joining::later`]), a deferred reply ([`Context::defer`]), or a task of the application that holds the channel's [`ChannelHandle`].
//!
//! A panic in a channel, a join or a deferred reply ends only this channel. A panic in a task of the application ends only that task.

use std::{
    fmt,
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, Busy, Payload, PubSub, Stamp, Topic};

pub use crate::handle::{ChannelHandle, HandleError, PostponedEvent, ReplyHandle, ReservedReply};
use crate::{close::CloseReason, json, message::Ref, panics::CatchPanic, serializer::Status, socket::SocketInfo};

/// A kind of channel. One kind serves all topics of a route.
pub trait Kind: Send + Sync + 'static {
    /// Accepts or refuses a join, now or later. The socket is subscribed to the topic before this call, so a snapshot that is taken here misses
    /// no message: messages that are published in the meantime follow the reply. See [`Joined::floor`].
    fn join(&self, request: JoinRequest) -> Joining;
}

impl<F> Kind for F
where
    F: Fn(JoinRequest) -> Joining + Send + Sync + 'static,
{
    fn join(&self, request: JoinRequest) -> Joining {
        self(request)
    }
}

/// A client asks to join a topic.
#[derive(Debug)]
pub struct JoinRequest {
    /// The topic to join.
    pub topic: Topic,
    /// The payload of the join message.
    pub params: Payload,
    /// The client's connection.
    pub socket: Arc<SocketInfo>,
    /// A handle to the future channel, for tasks that push events to it. Events that are pushed before the join's reply are sent after it.
    pub handle: ChannelHandle,
}

impl JoinRequest {
    /// Deserializes the parameters.
    ///
    /// # Errors
    /// If the parameters do not have the form of a `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(self.params.bytes())
    }
}

/// The decision on a join.
pub enum Joining {
    /// The join is decided.
    Ready(Result<Joined, Refusal>),
    /// A future decides. It is dropped when the join's deadline passes. Only this topic of the socket waits for it.
    Pending(BoxFuture<'static, Result<Joined, Refusal>>),
}

impl Joining {
    /// Lets a future decide.
    #[must_use]
    pub fn later(decision: impl Future<Output = Result<Joined, Refusal>> + Send + 'static) -> Self {
        Self::Pending(Box::pin(decision))
    }
}

impl From<Joined> for Joining {
    fn from(joined: Joined) -> Self {
        Self::Ready(Ok(joined))
    }
}

impl From<Refusal> for Joining {
    fn from(refusal: Refusal) -> Self {
        Self::Ready(Err(refusal))
    }
}

impl From<Result<Joined, Refusal>> for Joining {
    fn from(decision: Result<Joined, Refusal>) -> Self {
        Self::Ready(decision)
    }
}

impl fmt::Debug for Joining {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready(decision) => f.debug_tuple("Ready").field(decision).finish(),
            Self::Pending(_) => f.write_str("Pending"),
        }
    }
}

/// Refuses a join. The payload is the response of the error reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal(pub Payload);

impl Refusal {
    /// Refuses with the response `{"reason": reason}`, which Phoenix clients expect.
    #[must_use]
    pub fn reason(reason: &str) -> Self {
        Self(reason_payload(reason))
    }
}

/// The payload `{"reason": reason}`.
#[must_use]
pub fn reason_payload(reason: &str) -> Payload {
    let mut json = br#"{"reason":"#.to_vec();
    json::write_string(&mut json, reason);
    json.push(b'}');
    Payload::Json(json.into())
}

/// An accepted join.
pub struct Joined {
    pub(crate) channel: Box<dyn Channel>,
    pub(crate) reply: Payload,
    pub(crate) floor: Option<Stamp>,
    pub(crate) min_interval: Option<Duration>,
    pub(crate) pushes: Vec<(String, Payload)>,
    pub(crate) gets_broadcasts: bool,
}

impl Joined {
    /// Accepts a join with the response `{}`. The client receives all messages that were published on the topic since its request.
    #[must_use]
    pub fn new(channel: impl Channel) -> Self {
        Self {
            channel: Box::new(channel),
            reply: Payload::empty(),
            floor: None,
            min_interval: None,
            pushes: Vec::new(),
            gets_broadcasts: true,
        }
    }

    /// Wraps the channel in another one, for behaviour that several kinds share.
    #[must_use]
    pub fn around<C: Channel>(mut self, wrap: impl FnOnce(Box<dyn Channel>) -> C) -> Self {
        self.channel = Box::new(wrap(self.channel));
        self
    }

    /// Sets the response of the join's reply.
    #[must_use]
    pub fn reply(mut self, response: Payload) -> Self {
        self.reply = response;
        self
    }

    /// The response of the join's reply.
    #[must_use]
    pub fn response(&self) -> &Payload {
        &self.reply
    }

    /// Sets the stamp of the last update that the reply contains. The client receives every later update, and none twice.
    #[must_use]
    pub fn floor(mut self, stamp: Stamp) -> Self {
        self.floor = Some(stamp);
        self
    }

    /// Sends the client at most one update per interval. The last update of a series is always sent.
    #[must_use]
    pub fn min_interval(mut self, interval: Duration) -> Self {
        self.min_interval = Some(interval);
        self
    }

    /// Pushes an event directly after the reply.
    #[must_use]
    pub fn push(mut self, event: &str, payload: Payload) -> Self {
        self.pushes.push((event.to_owned(), payload));
        self
    }

    /// Keeps the broadcasts of a topic from the client, because its channel reads and pushes them itself.
    #[must_use]
    pub fn without_broadcasts(self) -> Self {
        Self { gets_broadcasts: false, ..self }
    }
}

impl fmt::Debug for Joined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Joined")
            .field("reply", &self.reply)
            .field("floor", &self.floor)
            .field("min_interval", &self.min_interval)
            .finish_non_exhaustive()
    }
}

/// A joined topic of one socket. The channel is dropped when it ends for any reason, so its fields can hold guards that live as long as the
/// client stays on the topic.
pub trait Channel: Send + 'static {
    /// Handles an event from the client. Events arrive in the order in which the client sent them.
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow;

    /// Called when the channel has ended without a panic, directly before it is dropped. Messages to the client have no effect any more.
    fn left(&mut self, reason: Left) {
        let _ = reason;
    }
}

impl<F> Channel for F
where
    F: FnMut(&str, &Payload, &mut Context<'_>) -> Flow + Send + 'static,
{
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        self(event, payload, context)
    }
}

/// Whether a channel continues after an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Flow {
    /// The channel continues.
    Continue,
    /// The channel ends.
    Stop(Stop),
}

/// How a channel ends itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The channel ends normally. The client receives the reply, if there is one, and then `phx_close`.
    Normal,
    /// Like [`Normal`](Self::Normal), because a part of the server shuts down.
    Shutdown,
    /// The channel fails. The reason is logged. The client receives `phx_error` and no reply, and may join again.
    Failed(String),
}

/// Why a channel has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Left {
    /// The client left the topic.
    Leave,
    /// The client joined the topic again.
    Rejoin,
    /// The channel stopped itself.
    Stopped,
    /// The socket was closed.
    Socket(CloseReason),
}

/// Handles events that all channels of a router have in common. It is called before the channel, on the same thread, and must not block.
pub trait Common: Send + Sync + 'static {
    /// Handles an event from a client. `None` passes the event on to the channel.
    fn handle(&self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Option<Flow>;
}

/// A client has presented a new credential. This changes its socket and all its channels.
pub struct Renewal {
    /// The new time at which the socket is closed with 1001 `token_expired`.
    pub expires_at: Option<Instant>,
    /// Decides for each topic whether the client may stay on it. Topics with a pending join are included. Channels that may not stay are stopped
    /// with `phx_close`. Called on the worker thread.
    pub keeps: Box<dyn Fn(&Topic) -> bool + Send>,
}

impl fmt::Debug for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewal").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// Lets a channel act while it handles an event. The actions take effect in the order of the calls, after the handler has returned.
pub struct Context<'a> {
    pub(crate) handle: &'a ChannelHandle,
    pub(crate) socket: &'a Arc<SocketInfo>,
    pub(crate) msg_ref: Option<Ref>,
    pub(crate) effects: SmallVec<Effect, 2>,
}

/// An action that a channel has requested.
pub(crate) enum Effect {
    Reply(Status, Payload),
    Push(String, Payload),
    Broadcast(Arc<Broadcast>),
    Defer(CatchPanic<(Status, Payload)>),
    Renew(Renewal),
}

impl<'a> Context<'a> {
    pub(crate) fn new(handle: &'a ChannelHandle, socket: &'a Arc<SocketInfo>, msg_ref: Option<Ref>) -> Self {
        Self { handle, socket, msg_ref, effects: SmallVec::new() }
    }

    /// The channel's topic.
    #[must_use]
    pub fn topic(&self) -> &Topic {
        self.handle.topic()
    }

    /// The client's connection.
    #[must_use]
    pub fn socket(&self) -> &Arc<SocketInfo> {
        self.socket
    }

    /// A handle to the channel, for other tasks.
    #[must_use]
    pub fn handle(&self) -> &ChannelHandle {
        self.handle
    }

    /// Replies to the current event. Clients expect at most one reply.
    pub fn reply(&mut self, status: Status, response: Payload) {
        self.effects.push(Effect::Reply(status, response));
    }

    /// Returns a handle to reply to the current event later, from any task.
    #[must_use]
    pub fn reply_later(&self) -> ReplyHandle {
        ReplyHandle::new(self.handle.clone(), self.msg_ref.clone())
    }

    /// Reserves the reply to the current event, so that any task can send it later without a failure. It counts as a [deferred](Self::defer) reply.
    /// `None` if the channel has too many: refuse the event then, before it has any effect.
    #[must_use]
    pub fn reserve_reply(&self) -> Option<ReservedReply> {
        ReservedReply::new(self.handle, self.msg_ref.clone())
    }

    /// Leaves the current event for later. It counts as a [deferred](Self::defer) reply. `None` if the channel has too many.
    #[must_use]
    pub fn postpone(&self) -> Option<PostponedEvent> {
        Some(PostponedEvent { reply: self.reserve_reply()?, socket: Arc::clone(self.socket) })
    }

    /// Replies to the current event with the result of a future. Other events are handled in the meantime. The future continues after the
    /// channel has ended, and is dropped when the server stops. If it panics, the channel ends as if it had panicked itself. If the channel has
    /// too many running futures, this one is not started, and the reply is an error with the reason `busy`.
    pub fn defer(&mut self, answer: impl Future<Output = (Status, Payload)> + Send + 'static) {
        self.effects.push(Effect::Defer(CatchPanic::new(Box::pin(answer))));
    }

    /// Continues the whole socket with another credential.
    pub fn renew(&mut self, renewal: Renewal) {
        self.effects.push(Effect::Renew(renewal));
    }

    /// Pushes an event to this client.
    pub fn push(&mut self, event: &str, payload: Payload) {
        self.effects.push(Effect::Push(event.to_owned(), payload));
    }

    /// Sends an event to all subscribers of the topic in the whole cluster, including this client.
    ///
    /// # Errors
    /// If the node is at capacity. Then nothing is sent.
    pub fn broadcast(&mut self, event: &str, payload: Payload) -> Result<(), Busy> {
        let message = self.handle.message(event, payload)?;
        self.effects.push(Effect::Broadcast(Arc::new(message)));
        Ok(())
    }

    /// Sends an event to all subscribers of the topic except this channel.
    ///
    /// # Errors
    /// If the node is at capacity. Then nothing is sent.
    pub fn broadcast_from(&mut self, event: &str, payload: Payload) -> Result<(), Busy> {
        let message = self.handle.message(event, payload)?.except(self.handle.origin());
        self.effects.push(Effect::Broadcast(Arc::new(message)));
        Ok(())
    }

    /// The node's publish/subscribe system.
    #[must_use]
    pub fn pubsub(&self) -> &PubSub {
        self.handle.pubsub()
    }
}

impl fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("topic", self.topic()).field("msg_ref", &self.msg_ref).finish_non_exhaustive()
    }
}
