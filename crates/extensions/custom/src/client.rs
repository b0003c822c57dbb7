//! The handle through which custom code reaches the client of a channel.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Arc, OnceLock, Weak},
};

use serde_json::Value;
use tickwire_access::gate;
use tickwire_auth::Principal;
use tickwire_channels::{ChannelHandle, HandleError, SocketInfo, Stop};
use tickwire_devices::effects::check_event;

use super::{
    Caller, CustomCode, Error, Payload, async_channel::Mailbox, presence::Tracking, subscriptions::EventQueue,
};

type Sender = (Arc<Principal>, SocketAddr);

/// A client on one topic. Cloning is cheap, so a task can keep it and push events later.
#[derive(Clone)]
pub struct Client {
    pub(super) code: Arc<CustomCode>,
    pub(super) handle: ChannelHandle,
    /// Weak, because a socket counts towards the connection limits for as long as this data exists.
    pub(super) socket: Weak<SocketInfo>,
    user: Option<Arc<str>>,
    /// The credentials and the address at the time when the client left an `AsyncChannel`, for the events that are
    /// still queued.
    last_sender: Arc<OnceLock<Option<Sender>>>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) tracking: Arc<Tracking>,
}

impl Client {
    pub(super) fn new(code: Arc<CustomCode>, handle: ChannelHandle, socket: &Arc<SocketInfo>) -> Self {
        let user = gate::owner(socket).and_then(|owner| owner.principal().user().cloned());
        let mailbox = Arc::new(Mailbox::new(EventQueue::of_channel(&code, handle.topic(), handle.origin())));
        Self {
            code,
            handle,
            socket: Arc::downgrade(socket),
            user,
            last_sender: Arc::default(),
            mailbox,
            tracking: Arc::default(),
        }
    }

    /// The topic, such as `orders:fx`.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.handle.topic()
    }

    /// The user: the claim `sub` of the client's token, or the user of its [`Login`](super::Login).
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// All claims of the client's newest verified token, or of its [`Login`](super::Login). `null` without either.
    ///
    /// An `AsyncChannel` keeps them after the socket has closed, and a plain `Channel` does not.
    #[must_use]
    pub fn claims(&self) -> Value {
        self.sender().map(|(principal, _)| Caller(principal).claims()).unwrap_or_default()
    }

    /// The client's address. For a plain `Channel`, it is `None` after the socket has closed.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.sender().map(|(_, address)| address)
    }

    pub(super) fn remember_sender(&self) {
        let sender = self.sender();
        self.last_sender.get_or_init(|| sender);
    }

    fn sender(&self) -> Option<Sender> {
        match self.socket.upgrade() {
            Some(socket) => Some((gate::owner(&socket)?.principal(), socket.peer)),
            None => self.last_sender.get()?.clone(),
        }
    }

    /// Sends an event to this client. Pushes keep their order, and follow the reply to the join.
    ///
    /// The pushes of `handle_in` come before its reply, as in Phoenix. In [`Channel::handle`](super::Channel::handle),
    /// the reply comes first.
    ///
    /// # Errors
    /// `gone` if the channel has ended; `busy` if 4,096 pushes are waiting; `invalid_event` if the event begins with
    /// `phx_`.
    pub fn push(&self, event: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        check_event(event).map_err(Error::of_effect)?;
        let payload = payload.into().0;
        self.mailbox.pushed(payload.bytes().len());
        self.handle.push(event, payload).map_err(not_sent)
    }

    /// Sends an event to all clients on the topic, on all nodes.
    ///
    /// # Errors
    /// Those of [`Node::broadcast`](super::Node::broadcast).
    pub fn broadcast(&self, event: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        self.code.broadcast(self.handle.topic(), event, payload.into(), None)
    }

    /// The same without this client.
    ///
    /// # Errors
    /// Those of [`Node::broadcast`](super::Node::broadcast).
    pub fn broadcast_from(&self, event: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        self.code.broadcast(self.handle.topic(), event, payload.into(), Some(self.handle.origin()))
    }

    /// Ends the channel after the running handler and the pushes so far. The client gets `phx_close`, and keeps its
    /// socket.
    pub fn close(&self) {
        if !self.mailbox.close() {
            self.stop();
        }
    }

    pub(super) fn stop(&self) {
        if self.handle.stop(Stop::Normal) == Err(HandleError::Full) {
            self.handle.interrupt();
        }
    }
}

fn not_sent(error: HandleError) -> Error {
    match error {
        HandleError::Full => Error::busy(error.to_string()),
        HandleError::Gone => Error::gone(),
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("topic", &self.topic()).field("user", &self.user).finish_non_exhaustive()
    }
}
