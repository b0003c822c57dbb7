//! The `occupancy` kind: reports whether anyone is on other topics, in the whole cluster.
//!
//! The topic `occupancy:room:42` reports on one topic, `occupancy:room:*` on all topics that begin with `room:`. `tickwire_presence` sends the
//! events.

use serde_json::json;
use tickwire_channels::{
    Context, Flow, JoinRequest, Joined, Joining, Kind, Payload, Refusal, Status, channel::reason_payload,
};
use tickwire_presence::{OCCUPANCY_PREFIX, Presence};
use tickwire_pubsub::Topic;

use crate::access::gate::Gate;

/// A channel of the kind `occupancy`.
#[derive(Debug)]
pub(crate) struct OccupancyKind {
    /// The source of the occupancy.
    pub(crate) presence: Presence,
    /// Who may join.
    pub(crate) gate: Gate,
}

impl Kind for OccupancyKind {
    fn join(&self, request: JoinRequest) -> Joining {
        if !self.gate.may_join(&request.socket, &request.topic) {
            return Refusal::reason("unauthorized").into();
        }
        let Some(subject) = request.topic.strip_prefix(OCCUPANCY_PREFIX) else {
            return Refusal::reason("unmatched topic").into();
        };
        let reply = match Topic::new(subject) {
            Ok(topic) if !subject.ends_with('*') => json!({"occupied": self.presence.is_occupied(&topic)}),
            _ => json!({}),
        };
        let reject_events = |_: &str, _: &Payload, context: &mut Context<'_>| {
            context.reply(Status::Error, reason_payload("unhandled event"));
            Flow::Continue
        };
        Joined::new(reject_events).reply(Payload::Json(reply.to_string().into())).into()
    }
}
