//! Custom channels: their interface, and how the socket workers call them.

use std::{fmt, sync::Arc, time::Instant};

use futures_util::FutureExt as _;
use tickwire_access::permissions::Gate;
use tickwire_channels as channels;
use tickwire_channels::{
    Context, Flow, JoinRequest, Joining, Kind, Refusal, ReservedReply, Status, Stop, channel::reason_payload,
};
use tickwire_rooms::{MaybeReady, RoomGuard};
use tickwire_runtime::telemetry;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

use super::{
    AsyncChannel, ChannelEntry, Client, CustomCode, CustomFuture, Error, Payload,
    async_channel::{ChannelTask, ClientEvent, NewTask},
    function::{Function, Running, WORKER_LIMIT},
};

/// One client on one topic. Its fields are the data of this client. It is dropped when the client leaves, for whatever
/// reason.
///
/// This is the cheapest kind of channel. One that waits, subscribes or filters broadcasts is an [`AsyncChannel`].
pub trait Channel: Send + 'static {
    /// Handles an event of the client. Events arrive in the order in which they were sent.
    ///
    /// It runs on a thread that serves many sockets, so it must not block. Slow work belongs in [`Reply::later`]. After
    /// a panic, only this channel ends, and its client joins again.
    ///
    /// # Errors
    /// An error becomes an error reply, and the channel continues.
    fn handle(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error>;
}

/// An accepted join.
pub struct Joined {
    channel: Handler<NewTask>,
    response: Option<Payload>,
}

/// Where the events of a client are handled: on the socket's worker, or in a task.
enum Handler<Task> {
    Worker(Box<dyn Channel>),
    Task(Task),
}

impl Joined {
    /// Accepts a join with the response `{}`. The client gets all broadcasts since it has asked to join.
    pub fn new(channel: impl Channel) -> Self {
        Self { channel: Handler::Worker(Box::new(channel)), response: None }
    }

    /// The same for a channel whose handlers can wait.
    pub fn new_async(channel: impl AsyncChannel) -> Self {
        Self { channel: Handler::Task(NewTask::new(channel)), response: None }
    }

    /// Sets the response.
    #[must_use]
    pub fn reply(self, response: impl Into<Payload>) -> Self {
        Self { response: Some(response.into()), ..self }
    }
}

/// The reply to an event.
#[must_use]
pub struct Reply(Timing);

enum Timing {
    Never,
    Now(Status, Payload),
    Later(CustomFuture<Reply>),
}

impl Reply {
    /// A reply with the status `ok`.
    pub fn ok(response: impl Into<Payload>) -> Self {
        Self(Timing::Now(Status::Ok, response.into()))
    }

    /// A reply with the status `error`. If a reason is enough, return [`Error::refused`].
    pub fn error(response: impl Into<Payload>) -> Self {
        Self(Timing::Now(Status::Error, response.into()))
    }

    /// No reply.
    pub fn none() -> Self {
        Self(Timing::Never)
    }

    /// Replies with the result of a future, which runs on the threads of custom code. The channel handles further
    /// events in the meantime, **so later events can overtake this one**. [`AsyncChannel::handle_in`] keeps their
    /// order. The future continues if the client leaves.
    ///
    /// If 1,024 replies of this channel or 65,536 futures of the node are pending, the future is dropped, and the
    /// client gets the reason `busy`.
    pub fn later(reply: impl Future<Output = Result<Self, Error>> + Send + 'static) -> Self {
        Self(Timing::Later(Box::pin(reply)))
    }
}

impl fmt::Debug for Joined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Joined").field("response", &self.response).finish_non_exhaustive()
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Timing::Never => f.write_str("None"),
            Timing::Now(status, response) => write!(f, "{status:?}({response:?})"),
            Timing::Later(_) => f.write_str("Later"),
        }
    }
}

/// Serves the topics of one custom channel.
pub(crate) struct CustomKind {
    code: Arc<CustomCode>,
    entry: ChannelEntry,
    function: Arc<Function>,
    gate: Gate,
}

impl CustomKind {
    /// The channel with this index in the program.
    pub(crate) fn new(code: &Arc<CustomCode>, index: usize, gate: Gate) -> Self {
        let entry = code.program.channels[index].clone();
        Self { code: Arc::clone(code), function: code.functions.get("channel", entry.pattern), entry, gate }
    }
}

impl Kind for CustomKind {
    fn join(&self, JoinRequest { topic, params, socket, handle }: JoinRequest) -> Joining {
        let client = Client::new(Arc::clone(&self.code), handle.clone(), &socket);
        // The client becomes a member before the join function reads any data for it. So if it misses a later
        // broadcast, it is told.
        let member = self.code.core.rooms.rules.join(0, &topic, Instant::now(), move || handle.interrupt(), |_| ());
        let (Ok(value), MaybeReady::Ready(((), member))) = (self.code.value(), member) else {
            return Refusal::reason("busy").into();
        };

        let join = Arc::clone(&self.entry.join);
        let joiner = client.clone();
        let mut decision = Box::pin(async move {
            joiner.code.leaving.wait_for(&joiner).await;
            join(value, joiner, Payload(params)).await
        });
        let joining =
            CustomChannel { channel: None, client, function: self.function.begin(), gate: self.gate, _member: member };
        // Most join functions never wait, so the first poll happens here. They are then not delayed by code that blocks
        // the `app` pool.
        let _runtime = self.code.threads.handle.enter();
        match self.function.call(WORKER_LIMIT, || decision.as_mut().now_or_never()) {
            Ok(Some(decision)) => joining.decide(decision).into(),
            Err(crashed) => joining.decide(Err(crashed)).into(),
            Ok(None) => {
                let Ok(permit) = self.code.job_permit() else { return Refusal::reason("busy").into() };
                let decided = AbortOnDropHandle::new(self.code.spawn(async move {
                    let _permit = permit;
                    let decision = joining.function.run(decision).await;
                    joining.decide(decision)
                }));
                Joining::later(async move { decided.await.unwrap_or_else(|_| Err(Refusal::reason("busy"))) })
            }
        }
    }
}

struct CustomChannel {
    /// `None` until the join is accepted.
    channel: Option<Handler<ChannelTask>>,
    client: Client,
    function: Running,
    gate: Gate,
    _member: RoomGuard,
}

impl CustomChannel {
    fn decide(mut self, decision: Result<Joined, Error>) -> Result<channels::Joined, Refusal> {
        let Joined { channel, response } = decision.map_err(|error| self.refusal(&error))?;
        let intercepts = matches!(&channel, Handler::Task(task) if task.intercepts);
        match channel {
            Handler::Task(task) => {
                self.channel = Some(Handler::Task(task.start(&self.client, Arc::clone(&self.function))));
            }
            Handler::Worker(channel) => {
                self.channel = Some(Handler::Worker(channel));
                self.client.mailbox.disable().map_err(|error| self.refusal(&error))?;
            }
        }

        let response = response.map_or_else(channels::Payload::empty, |response| response.0);
        let joined = channels::Joined::new(self).reply(response);
        Ok(if intercepts { joined.without_broadcasts() } else { joined })
    }

    fn refusal(&self, error: &Error) -> Refusal {
        self.function.answered_with(error);
        if error.is_panic { Refusal::reason("join crashed") } else { Refusal(error.to_reply().0) }
    }
}

/// The reply to an event that is answered on the threads of custom code.
pub(super) struct PendingReply {
    reserved: ReservedReply,
    /// The work continues after the client has left, so the channel's own limit would not bound the memory.
    _permit: OwnedSemaphorePermit,
}

impl PendingReply {
    /// `None` if the event has been refused with `busy`.
    fn reserve(code: &CustomCode, bytes: usize, context: &mut Context<'_>) -> Option<Self> {
        let reserved =
            context.reserve_reply().ok_or_else(|| Error::busy("too many replies of a custom channel are pending"));
        let pending = reserved.and_then(|reserved| Ok(Self { reserved, _permit: code.job_permit_for(bytes)? }));
        pending.inspect_err(|busy| context.reply(Status::Error, busy.to_reply().0)).ok()
    }

    pub(super) fn refuse(self, error: &Error) {
        self.reserved.send(Status::Error, error.to_reply().0);
    }

    pub(super) fn answer(self, result: Result<Reply, Error>, client: &Client, function: &Arc<Function>) {
        match timing(function, result) {
            Timing::Never => {}
            Timing::Now(status, response) => self.reserved.send(status, response.0),
            Timing::Later(reply) => self.defer(reply, client.clone(), Arc::clone(function)),
        }
    }

    fn defer(self, reply: CustomFuture<Reply>, client: Client, function: Arc<Function>) {
        drop(Arc::clone(&client.code).spawn(async move {
            match function.run(reply).await {
                Err(error) if error.is_panic => client.handle.interrupt(),
                result => self.answer(result, &client, &function),
            }
        }));
    }
}

fn timing(function: &Function, result: Result<Reply, Error>) -> Timing {
    result.map(|reply| reply.0).unwrap_or_else(|error| {
        function.answered_with(&error);
        Timing::Now(Status::Error, error.to_reply())
    })
}

impl channels::Channel for CustomChannel {
    fn handle(&mut self, event: &str, payload: &channels::Payload, context: &mut Context<'_>) -> Flow {
        // Checked for each message, because a client can replace its token while it is connected.
        if !self.gate.may_write(context.socket(), context.topic()) {
            telemetry::refused("unauthorized", "event refused", &"the client may not send on a custom channel");
            context.reply(Status::Error, reason_payload("unauthorized"));
            return Flow::Continue;
        }

        let Self { channel, client, function, .. } = self;
        let payload = Payload(payload.clone());
        let channel = match channel {
            Some(Handler::Worker(channel)) => channel,
            Some(Handler::Task(task)) => {
                if let Some(reply) = PendingReply::reserve(&client.code, payload.bytes().len(), context) {
                    task.send(client, ClientEvent { name: event.to_owned(), payload, reply });
                }
                return Flow::Continue;
            }
            None => return Flow::Continue,
        };

        let handled = {
            let _runtime = client.code.threads.handle.enter();
            function.call(WORKER_LIMIT, || channel.handle(event, &payload, client))
        };
        match handled.map(|result| timing(function, result)) {
            Ok(Timing::Never) => {}
            Ok(Timing::Now(status, response)) => context.reply(status, response.0),
            Ok(Timing::Later(reply)) => {
                if let Some(pending) = PendingReply::reserve(&client.code, 0, context) {
                    pending.defer(reply, client.clone(), Arc::clone(function));
                }
            }
            Err(crashed) => return Flow::Stop(Stop::Failed(crashed.to_string())),
        }
        Flow::Continue
    }
}

impl Drop for CustomChannel {
    fn drop(&mut self) {
        self.client.mailbox.leave();
        self.client.tracking.end();
        match self.channel.take() {
            Some(Handler::Worker(channel)) => {
                let _runtime = self.client.code.threads.handle.enter();
                // A panic has been reported.
                let _ = self.function.call(WORKER_LIMIT, || drop(channel));
            }
            Some(Handler::Task(task)) => task.finish(self.client.clone(), Arc::clone(&self.function)),
            None => {}
        }
    }
}
