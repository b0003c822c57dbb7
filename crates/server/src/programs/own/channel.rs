//! Own channels: their interface, and how the socket workers call them.

use std::{fmt, sync::Arc, time::Instant};

use futures_util::FutureExt as _;
use tickwire_broker::rooms::{MaybeReady, RoomGuard};
use tickwire_channels::{
    self as channels, Context, Flow, JoinRequest, Joining, Kind, Refusal, Status, Stop, channel::reason_payload,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    ChannelEntry, Client, Error, Own, OwnFuture, Payload,
    function::{Function, Running, WORKER_LIMIT},
};
use crate::{access::gate::Gate, runtime::telemetry};

/// One client on one topic. Its fields are the data of this client. It is dropped when the client leaves, for whatever reason.
pub trait Channel: Send + 'static {
    /// Handles an event of the client. Events arrive in the order in which they were sent.
    ///
    /// It runs on a thread that serves many sockets, so it must not block. Slow work belongs in [`Reply::later`]. After a panic, only this channel
    /// ends, and its client joins again.
    ///
    /// # Errors
    /// An error becomes an error reply, and the channel continues.
    fn handle(&mut self, event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error>;
}

/// An accepted join.
pub struct Joined {
    channel: Box<dyn Channel>,
    response: Option<Payload>,
}

impl Joined {
    /// Accepts a join with the response `{}`. The client gets all broadcasts since it has asked to join.
    pub fn new(channel: impl Channel) -> Self {
        Self { channel: Box::new(channel), response: None }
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
    Later(OwnFuture<Reply>),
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

    /// Replies with the result of a future, which runs on the threads of own code. The channel handles further events in the meantime. The future
    /// continues if the client leaves.
    ///
    /// If 1,024 replies of this channel or 65,536 futures of the node are pending, the future is dropped, and the client gets the reason `busy`.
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

/// Serves the topics of one own channel.
pub(crate) struct OwnKind {
    own: Arc<Own>,
    entry: ChannelEntry,
    function: Arc<Function>,
    gate: Gate,
}

impl OwnKind {
    /// The channel with this index in the program.
    pub(crate) fn new(own: &Arc<Own>, index: usize, gate: Gate) -> Self {
        let entry = own.program.channels[index].clone();
        Self { own: Arc::clone(own), function: own.functions.get("channel", entry.pattern), entry, gate }
    }
}

impl Kind for OwnKind {
    fn join(&self, JoinRequest { topic, params, socket, handle }: JoinRequest) -> Joining {
        let client = Client::new(Arc::clone(&self.own), handle.clone(), &socket);
        // The client is a member before the program reads any data for it, so it learns of each broadcast that it misses afterwards.
        let member = self.own.parts.rooms.rules.join(0, &topic, Instant::now(), move || handle.interrupt(), |_| ());
        let (Ok(value), MaybeReady::Ready(((), member))) = (self.own.value(), member) else {
            return Refusal::reason("busy").into();
        };
        let join = Arc::clone(&self.entry.join);
        let joiner = client.clone();
        let mut decision = Box::pin(async move { join(value, joiner, Payload(params)).await });
        let joining =
            OwnChannel { channel: None, client, function: self.function.begin(), gate: self.gate, _member: member };
        // Most joins wait for nothing. They need no other thread, so a blocked call does not delay them.
        let _runtime = self.own.threads.handle.enter();
        match self.function.call(WORKER_LIMIT, || decision.as_mut().now_or_never()) {
            Ok(Some(decision)) => joining.decide(decision).into(),
            Err(crashed) => joining.decide(Err(crashed)).into(),
            Ok(None) => {
                let Ok(permit) = self.own.job_permit() else { return Refusal::reason("busy").into() };
                let decided = AbortOnDropHandle::new(self.own.spawn(async move {
                    let _permit = permit;
                    let decision = joining.function.run(decision).await;
                    joining.decide(decision)
                }));
                Joining::later(async move { decided.await.unwrap_or_else(|_| Err(Refusal::reason("busy"))) })
            }
        }
    }
}

struct OwnChannel {
    /// `None` until the join is accepted.
    channel: Option<Box<dyn Channel>>,
    client: Client,
    function: Running,
    gate: Gate,
    _member: RoomGuard,
}

impl OwnChannel {
    fn decide(mut self, decision: Result<Joined, Error>) -> Result<channels::Joined, Refusal> {
        let Joined { channel, response } = decision.map_err(|error| {
            self.function.answered_with(&error);
            if error.is_panic { Refusal::reason("join crashed") } else { Refusal(error.to_reply().0) }
        })?;
        self.channel = Some(channel);
        Ok(channels::Joined::new(self).reply(response.map_or_else(channels::Payload::empty, |response| response.0)))
    }

    fn defer(&self, mut reply: OwnFuture<Reply>, context: &mut Context<'_>) {
        let Some(reserved) = context.reserve_reply() else {
            telemetry::refused("busy", "event refused", &"too many replies of an own channel are pending");
            return context.reply(Status::Error, reason_payload("busy"));
        };
        // The future continues after a leave, so the limit of the channel alone would not bound the memory.
        let permit = match self.client.own.job_permit() {
            Ok(permit) => permit,
            Err(busy) => return reserved.send(Status::Error, busy.to_reply().0),
        };
        let function = Arc::clone(&self.function);
        let handle = self.client.handle.clone();
        drop(self.client.own.spawn(async move {
            let _permit = permit;
            loop {
                match function.run(reply).await {
                    Err(error) if error.is_panic => return handle.interrupt(),
                    result => match timing(&function, result) {
                        Timing::Never => return,
                        Timing::Now(status, response) => return reserved.send(status, response.0),
                        Timing::Later(later) => reply = later,
                    },
                }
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

impl channels::Channel for OwnChannel {
    fn handle(&mut self, event: &str, payload: &channels::Payload, context: &mut Context<'_>) -> Flow {
        // Checked for each message, because a client can replace its token while it is connected.
        if !self.gate.may_write(context.socket(), context.topic()) {
            telemetry::refused("unauthorized", "event refused", &"the client may not send on an own channel");
            context.reply(Status::Error, reason_payload("unauthorized"));
            return Flow::Continue;
        }
        let Self { channel: Some(channel), client, function, .. } = self else { return Flow::Continue };
        let handled = {
            let _runtime = client.own.threads.handle.enter();
            function.call(WORKER_LIMIT, || channel.handle(event, &Payload(payload.clone()), client))
        };
        match handled.map(|result| timing(function, result)) {
            Ok(Timing::Never) => {}
            Ok(Timing::Now(status, response)) => context.reply(status, response.0),
            Ok(Timing::Later(reply)) => self.defer(reply, context),
            Err(crashed) => return Flow::Stop(Stop::Failed(crashed.to_string())),
        }
        Flow::Continue
    }
}

impl Drop for OwnChannel {
    fn drop(&mut self) {
        let Some(channel) = self.channel.take() else { return };
        let _runtime = self.client.own.threads.handle.enter();
        // A panic has been reported.
        let _ = self.function.call(WORKER_LIMIT, || drop(channel));
    }
}
