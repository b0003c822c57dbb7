//! The requests between the brokers of two nodes, and who answers them.
//!
//! The messages in them have the time until their expiry, because each node has its own clock.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, ready};
use tickwire_pubsub::{NodeId, requests::Handlers};

use super::{DirectoryKey, missed::Kept};
use crate::{
    Broker, CommandOutcome, Message, Queued, Refusal, SessionId,
    clients::{Rank, SessionCopy},
    message::{arrived, leaving},
    routing::{Command, Routed, time_left},
    session::Receipt,
    wait::{Pending, Released, done},
};

/// How long a node may take to list its symbols.
const SYMBOLS_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to the broker of another node.
#[derive(Debug)]
pub(crate) enum Request {
    /// Give a message to the sessions of the node.
    Publish(WireMessage),
    /// Remember the directory keys of the asking node. `is_first` replaces all that was known.
    Announce { is_first: bool, added: Vec<DirectoryKey>, removed: Vec<DirectoryKey> },
    /// Give a session to the asking node.
    Claim(Claim),
    /// Continue a session.
    Give(Box<SessionCopy>),
    /// Take messages for a session that was given to the node.
    Forward(Box<Forward>),
    /// Answer when all messages that the node has sent so far have arrived. With `is_last`, the asking node stops and
    /// needs no more messages.
    Barrier { is_last: bool },
    /// Read the messages that a node has missed, after a position.
    Missed { node: NodeId, kept: Kept, after: u64 },
    /// Read the retained messages after a topic.
    Retained { after: String },
    /// Keep these retained messages, unless there are newer ones.
    Retain(Vec<Arc<Message>>),
    /// Send a command to a device of the node.
    Command(Command),
    /// Read when the newest connection of a device began.
    NewestConnection(String),
    /// Read the names of the connected devices.
    Devices,
    /// Read the symbols that the node owns, unless their fingerprint is known.
    Symbols { known: u64 },
    /// Keep a message for a user who is not connected, unless so many wait.
    KeepForUser { user: String, message: Arc<Message>, messages_max: usize },
}

/// The response to a [`Request`].
#[derive(Debug)]
pub(crate) enum Answer {
    Routed(Routed),
    Refused(Refusal),
    /// The node does not have the session.
    NoSession,
    /// The node has a better copy of the session.
    Newer,
    Confirmed,
    /// Ask again soon.
    Busy,
    /// When the client connected last. After a claim, its session has ended or left.
    ConnectedAt(i64),
    Retained(Vec<Arc<Message>>),
    Command(CommandOutcome),
    Devices(Vec<String>),
    /// The next messages that a node has missed, and the position of the last one.
    Missed {
        messages: Vec<WireMessage>,
        last: u64,
    },
    Symbols(Vec<String>),
}

/// A message between nodes. With QoS 0, it is sent without waiting for a response.
#[derive(Debug, Clone)]
pub(crate) struct WireMessage {
    pub(crate) message: Arc<Message>,
    /// It is only for one member of this shared subscription.
    pub(crate) only_group: Option<DirectoryKey>,
    /// Of a missed message: the shared subscriptions in which a member has it.
    pub(crate) served: Vec<DirectoryKey>,
}

/// A node wants the session of a client.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub(super) id: SessionId,
    /// Of the copy that the asking node has.
    pub(super) rank: Rank,
    /// The client connects now, so this is its newest connection whatever the clocks say.
    pub(super) is_connecting: bool,
    /// The client does not continue its session.
    pub(super) is_clean: bool,
}

/// Messages and receipts that reached a node after it had handed their session over.
#[derive(Debug, Clone)]
pub(crate) struct Forward {
    pub(super) id: SessionId,
    /// When the client connected last to that node.
    pub(super) connected_us: i64,
    /// One message, once for each subscription that needs its own packet.
    pub(super) messages: Vec<Queued>,
    pub(super) receipts: Vec<(u16, Receipt)>,
    /// How often it was forwarded before.
    pub(super) hops: u32,
}

impl WireMessage {
    pub(crate) fn new(message: &Arc<Message>) -> Self {
        Self { message: Arc::clone(message), only_group: None, served: Vec::new() }
    }

    pub(crate) fn leaving(self, now: u64) -> Self {
        Self { message: leaving(self.message, now), ..self }
    }

    pub(crate) fn arrived(self, now: u64) -> Self {
        Self { message: arrived(self.message, now), ..self }
    }
}

impl Claim {
    pub(super) fn of_connecting(id: SessionId, since_us: i64, is_clean: bool) -> Self {
        let rank = Rank { connected_us: since_us, is_connected: true, is_original: true };
        Self { id, rank, is_connecting: true, is_clean }
    }

    pub(super) fn of_holder(id: SessionId, rank: Rank) -> Self {
        Self { id, rank, is_connecting: false, is_clean: false }
    }
}

impl Forward {
    pub(super) fn leaving(mut self, now: u64) -> Self {
        self.messages.iter_mut().for_each(|queued| queued.message = leaving(Arc::clone(&queued.message), now));
        self
    }

    pub(super) fn arrived(mut self, now: u64) -> Self {
        self.messages.iter_mut().for_each(|queued| queued.message = arrived(Arc::clone(&queued.message), now));
        self
    }
}

impl Broker {
    /// Receives the requests of other nodes, and the news about links.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let broker = Arc::clone(self);
        handlers.serve(move |from, request: Request| broker.answer(from, request));
        let broker = Arc::clone(self);
        // Nobody waits for the result of a message with QoS 0.
        handlers.receive(move |from, message: WireMessage| drop(broker.receive(from, message, Pending::default())));
        let broker = Arc::clone(self);
        handlers.on_linked(move |node| broker.linked(node));
        let broker = Arc::clone(self);
        handlers.on_unlinked(move |node| broker.unlinked(node));
    }

    /// The symbols that another node owns. Empty if `known` is the fingerprint of their list, or if the node does not
    /// answer.
    pub async fn symbols_of(&self, node: &NodeId, known: u64) -> Vec<String> {
        match self.peers.ask(node, &Request::Symbols { known }, SYMBOLS_TIMEOUT).await {
            Ok(Answer::Symbols(symbols)) => symbols,
            _ => Vec::new(),
        }
    }

    /// Answers a request. Changes that depend on the order of requests are made before this returns.
    fn answer(self: &Arc<Self>, from: &NodeId, request: Request) -> BoxFuture<'static, Answer> {
        let broker = Arc::clone(self);
        let answer = match request {
            Request::Publish(message) => return Box::pin(when_done(self.receive(from, message, Pending::new(true)))),
            Request::Claim(claim) => return Box::pin(broker.answer_claim(from.clone(), claim)),
            Request::Give(copy) => return Box::pin(self.accept_given(*copy)),
            Request::Forward(forward) => return self.accept_forwarded(*forward),
            Request::Barrier { is_last } => return Box::pin(self.answer_barrier(from, is_last)),
            Request::Command(mut command) => {
                command.deadline = time_left(command.deadline, command.awaited_until_us, self.host.unix_us());
                return Box::pin(async move { Answer::Command(broker.command_here(command).await) });
            }
            Request::KeepForUser { user, message, messages_max } => {
                match self.keep_here(&user, arrived(message, self.now()), messages_max) {
                    Ok(saved) => return Box::pin(when_done((Answer::Routed(Routed::to(1)), saved))),
                    Err(refusal) => Answer::Refused(refusal),
                }
            }
            Request::Announce { is_first, added, removed } => {
                if let Some(cluster) = &self.cluster {
                    cluster.directory.learn(from, is_first, added, &removed);
                }
                Answer::Confirmed
            }
            Request::Missed { node, kept, after } => self.missed_page(&node, kept, after, node == *from),
            Request::Retained { after } => Answer::Retained(self.retained_page(&after)),
            Request::Retain(messages) => {
                self.add_retained(messages);
                Answer::Confirmed
            }
            Request::NewestConnection(device) => Answer::ConnectedAt(self.newest_connection(&device).unwrap_or(0)),
            Request::Devices => Answer::Devices(self.own_devices()),
            Request::Symbols { known } => Answer::Symbols(self.host.symbols(known)),
        };
        Box::pin(ready(answer))
    }

    fn missed_page(&self, node: &NodeId, kept: Kept, after: u64, is_itself: bool) -> Answer {
        let page = self.cluster.as_ref().map(|cluster| cluster.missed.page(node, kept, after, is_itself));
        let (messages, last) = page.unwrap_or((Vec::new(), after));
        let now = self.now();
        Answer::Missed { messages: messages.into_iter().map(|message| message.leaving(now)).collect(), last }
    }
}

async fn when_done((answer, work): (Answer, Option<Released>)) -> Answer {
    done(work).await;
    answer
}
