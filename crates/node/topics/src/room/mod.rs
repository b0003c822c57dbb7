//! The `room` kind: a plain channel of a Phoenix application. For each client event, the configuration says whether it
//! is sent to everyone else, returned to the client, or both. Clients that join get the recent messages.
//! [`tickwire_rooms`] orders and replicates them.

mod host;
mod rooms;
mod topic_type;

use std::{sync::Arc, time::Instant};

use tickwire_access::{permissions::Gate, settings::RoomRule};
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Status, channel::reason_payload, json,
};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{Payload, Stamp};
use tickwire_rooms::{JoinedHistory, MaybeReady, RoomGuard};
pub use tickwire_rooms::{PublishError, RoomMessage};

pub use self::{
    host::{ReadSaved, to_now},
    rooms::Rooms,
    topic_type::RoomTopicType,
};

/// A channel of the kind `room`.
#[derive(Debug)]
pub struct RoomKind {
    /// All rooms of this node.
    pub rooms: Arc<Rooms>,
    /// The settings of the channel rule.
    pub rule: Arc<RoomRule>,
    /// Who may send.
    pub gate: Gate,
}

impl Kind for RoomKind {
    fn join(&self, request: JoinRequest) -> Joining {
        let rooms = Arc::clone(&self.rooms);
        let rule = Arc::clone(&self.rule);
        let gate = self.gate;
        let joined = move |((reply, position), guard)| {
            let joined = Joined::new(RoomChannel { rooms, rule, gate, _guard: guard }).reply(reply);
            match position {
                Some(position) => joined.floor(position),
                None => joined,
            }
        };
        let JoinRequest { topic, handle, .. } = request;
        let history = self.rule.history;
        let interrupt = move || handle.interrupt();
        if !self.rooms.knows(history, &topic) {
            let rooms = Arc::clone(&self.rooms);
            return Joining::later(async move {
                rooms.known(history, &topic).await;
                Ok(joined(rooms.rules.join(history, &topic, Instant::now(), interrupt, join_reply).wait().await))
            });
        }
        match self.rooms.rules.join(history, &topic, Instant::now(), interrupt, join_reply) {
            MaybeReady::Ready(room) => joined(room).into(),
            MaybeReady::Waiting(room) => Joining::later(async move { Ok(joined(room.await)) }),
        }
    }
}

/// The reply to a join, and the position up to which it has the messages.
fn join_reply(history: Option<JoinedHistory<'_>>) -> (Payload, Option<Stamp>) {
    let Some(history) = history else { return (Payload::empty(), None) };
    let mut out = b"{\"history\":[".to_vec();
    for (index, entry) in history.entries().enumerate() {
        out.extend_from_slice(if index == 0 { b"{\"event\":" } else { b",{\"event\":" });
        json::write_string(&mut out, &entry.event);
        out.extend_from_slice(b",\"payload\":");
        out.extend_from_slice(&entry.payload);
        out.extend_from_slice(b",\"ts\":");
        out.extend_from_slice(entry.ts.to_string().as_bytes());
        out.push(b'}');
    }
    out.push(b']');
    if let Some(limit) = history.limit {
        out.extend_from_slice(b",\"limited_by\":");
        json::write_string(&mut out, host::setting_of(limit));
    }
    out.push(b'}');
    (Payload::Json(out.into()), history.floor())
}

struct RoomChannel {
    rooms: Arc<Rooms>,
    rule: Arc<RoomRule>,
    gate: Gate,
    _guard: RoomGuard,
}

impl RoomChannel {
    /// Handles an event of a client. The answer is ready at once, unless another node must get the message first.
    fn answer(&self, event: &str, payload: &Payload, context: &Context<'_>) -> Answer<Result<Payload, &'static str>> {
        let contains_event = |events: &[String]| events.iter().any(|known| known == event);
        let broadcasts = contains_event(&self.rule.broadcast);
        let echoes = contains_event(&self.rule.echo);
        let response = if echoes { payload.clone() } else { Payload::empty() };
        if !broadcasts {
            return Answer::Ready(if echoes { Ok(response) } else { Err("unhandled event") });
        }
        // Checked for each message, because a client can replace its token while it is connected.
        if !self.gate.may_write(context.socket(), context.topic()) {
            return Answer::Ready(Err("unauthorized"));
        }
        // `busy` must mean that nothing was sent.
        if context.reserve_reply().is_none() {
            return Answer::Ready(Err("busy"));
        }
        let message = RoomMessage { event: event.into(), payload: payload.clone() };
        let from = Some(context.handle().origin());
        let to_reply = move |sent: Result<(), PublishError>| sent.map(|()| response).map_err(PublishError::code);
        match self.rooms.publish(self.rule.history, context.topic(), message, from, Moment::now()) {
            Answer::Ready(sent) => Answer::Ready(to_reply(sent)),
            Answer::Waiting(sent) => Answer::Waiting(Box::pin(async move { to_reply(sent.await) })),
        }
    }
}

impl Channel for RoomChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        let reply = |answer: Result<Payload, &str>| match answer {
            Ok(response) => (Status::Ok, response),
            Err(reason) => (Status::Error, reason_payload(reason)),
        };
        match self.answer(event, payload, context) {
            Answer::Ready(answer) => {
                let (status, response) = reply(answer);
                context.reply(status, response);
            }
            Answer::Waiting(answer) => context.defer(async move { reply(answer.await) }),
        }
        Flow::Continue
    }
}
