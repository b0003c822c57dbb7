//! The `doc` kind: documents of Yjs, for `y-phoenix-channel`. The messages of `y-protocols` travel as binary payloads.

mod closing;
mod content;
mod library;
mod sent;
mod session;
mod socket;
pub(crate) mod upgrade;
mod wire;

use std::sync::Arc;

use tickwire_access::{gate, permissions::Gate};
use tickwire_channels::{
    Channel, ChannelHandle, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
};
use tickwire_market::Answer;
use tickwire_pubsub::Payload;
use tickwire_runtime::telemetry;
use tickwire_state::SharedDocument;
use tickwire_topics::reading::refuse;
use tickwire_yjs::Message;

pub use self::library::is_document_path;
pub(crate) use self::{
    closing::{ReturningClient, SocketEnd},
    session::{DocProblem, DocSession, Reaction},
    socket::DocSockets,
};
use super::replication::{SharedTopics, TopicGuard};
use crate::settings::DocConfig;

/// The event of messages in both directions.
const EVENT: &str = "yjs";

/// The event with which clients begin.
const SYNC: &str = "yjs_sync";

/// All documents of this node.
pub type Documents = SharedTopics<SharedDocument>;

/// Keeps a document on this node for a client.
pub(crate) type DocGuard = TopicGuard<SharedDocument>;

/// A channel of the kind `doc`.
#[derive(Debug)]
pub(crate) struct DocKind {
    pub(crate) documents: Arc<Documents>,
    pub(crate) rule: Arc<DocConfig>,
    /// The permissions of clients.
    pub(crate) gate: Gate,
}

impl Kind for DocKind {
    fn join(&self, request: JoinRequest) -> Joining {
        if gate::owner(&request.socket).is_none_or(gate::SocketOwner::is_polling) {
            let message = "documents need binary messages; connect with a WebSocket and vsn=2.0.0";
            telemetry::refused("binary_needed", "join refused", &message);
            return refuse("binary_needed", message).into();
        }
        let Some(guard) = self.documents.enter(&request.topic) else {
            telemetry::refused("too_many_documents", "join refused", &"the node has too many documents");
            return Refusal::reason("too_many_documents").into();
        };
        let writer = self.documents.writer(request.handle.origin().0, request.socket.user.as_deref());
        let topic = Arc::clone(guard.topic());
        let rule = Arc::clone(&self.rule);
        let session = DocSession { guard, rule, writer, has_cursors: false, lacks_edits: Arc::default() };
        let channel = DocChannel { session, gate: self.gate };
        self.documents.join(&topic, move || Joined::new(channel))
    }
}

struct DocChannel {
    session: DocSession,
    gate: Gate,
}

impl Channel for DocChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        let Payload::Binary(bytes) = payload else {
            context.reply(Status::Error, reason_payload("binary_needed"));
            return Flow::Continue;
        };
        if ![EVENT, SYNC].contains(&event) {
            context.reply(Status::Error, reason_payload("unhandled event"));
            return Flow::Continue;
        }
        let may_write = self.gate.may_write(context.socket(), context.topic());
        let message = Message::decode(bytes).map_err(DocProblem::from);
        match message.and_then(|message| self.session.handle(message, may_write)) {
            Ok(Reaction::Send(messages)) => {
                for message in messages {
                    context.push(EVENT, Payload::Binary(message.into()));
                }
                context.reply(Status::Ok, Payload::empty());
            }
            Ok(Reaction::SendLater(messages)) => {
                let handle = context.handle().clone();
                context.defer(async move { send(&handle, messages.await) });
            }
            Ok(Reaction::Ignored) => context.reply(Status::Ok, Payload::empty()),
            Ok(Reaction::Changed(Answer::Ready(result))) => {
                let (status, response) = to_reply(result);
                context.reply(status, response);
            }
            Ok(Reaction::Changed(Answer::Waiting(result))) => context.defer(async move { to_reply(result.await) }),
            Err(problem) => {
                let (status, response) = to_reply(Err(problem));
                context.reply(status, response);
            }
        }
        Flow::Continue
    }
}

fn send(handle: &ChannelHandle, messages: Vec<Vec<u8>>) -> (Status, Payload) {
    for message in messages {
        if handle.push(EVENT, Payload::Binary(message.into())).is_err() {
            return (Status::Error, reason_payload("busy"));
        }
    }
    (Status::Ok, Payload::empty())
}

fn to_reply(result: Result<(), DocProblem>) -> (Status, Payload) {
    match result {
        Ok(()) => (Status::Ok, Payload::empty()),
        Err(DocProblem { code, message }) => (Status::Error, refuse(&code, &message).0),
    }
}
