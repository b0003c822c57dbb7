//! The `state` kind: records by key that clients and servers change. Clients get the whole state when they join, and
//! then each change.

mod change;
mod content;
mod ending;
pub(crate) mod grpc;
pub(crate) mod http;
mod protobuf;
mod sent;
mod stale;
mod topic_type;
mod wire;

use std::sync::Arc;

use tickwire_access::{permissions::Gate, settings::SettingsHandle};
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, ReservedReply, Status, channel::reason_payload,
};
use tickwire_market::Answer;
use tickwire_pubsub::{Payload, Stamp};
use tickwire_runtime::telemetry;
use tickwire_state::{Action, Change, Fold as _, KeyRule, Operation, Records, Writer};
use tickwire_topics::reading::{ReadParams, refuse};

pub(crate) use self::{
    change::change_id,
    sent::position_json as position_of,
    wire::{writer_from_wire, writer_to_wire},
};
pub use self::{
    change::{ChangeProblem, read_change},
    sent::StateSnapshot,
    topic_type::StateTopicType,
};
use self::{ending::EndingRecords, sent::Reply};
use super::replication::{SharedTopic, SharedTopics, SubmitError, TopicGuard};
use crate::settings::StateConfig;

/// The event of changes, in both directions.
const CHANGE: &str = "change";

/// All states of this node.
pub type States = SharedTopics<Records>;

/// Keeps a state on this node for a client.
pub type StateGuard = TopicGuard<Records>;

/// A channel of the kind `state`.
#[derive(Debug)]
pub(crate) struct StateKind {
    pub(crate) states: Arc<States>,
    pub(crate) rule: Arc<StateConfig>,
    /// The permissions of clients.
    pub(crate) gate: Gate,
    pub(crate) settings: SettingsHandle,
}

impl Kind for StateKind {
    fn join(&self, request: JoinRequest) -> Joining {
        let ReadParams { since, min_interval, .. } = match ReadParams::read(request.params.bytes()) {
            Ok(params) => params,
            Err(message) => return refuse("invalid_params", &message).into(),
        };
        let writer = self.states.writer(request.handle.origin().0, request.socket.user.as_deref());
        let rule = Arc::clone(&self.rule);
        let settings = self.settings.clone();
        let gate = self.gate;
        let joined = move |guard, StateSnapshot { reply, position, .. }| {
            let channel = StateChannel { guard, rule, gate, settings, writer, ending: EndingRecords::default() };
            let joined = Joined::new(channel).reply(Payload::Json(reply)).floor(position);
            Ok(match min_interval {
                Some(interval) => joined.min_interval(interval),
                None => joined,
            })
        };
        match self.states.open(&request.topic, self.rule.tick, since, joined) {
            Some(Answer::Ready(joined)) => Joining::Ready(joined),
            Some(Answer::Waiting(joined)) => Joining::Pending(joined),
            None => {
                telemetry::refused("too_many_states", "join refused", &"the node has too many states");
                Refusal::reason("too_many_states").into()
            }
        }
    }
}

/// A client on a state.
struct StateChannel {
    guard: StateGuard,
    /// The rule at the time of the join.
    rule: Arc<StateConfig>,
    gate: Gate,
    settings: SettingsHandle,
    writer: Arc<Writer>,
    /// The records that end with this channel.
    ending: EndingRecords,
}

impl Channel for StateChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        if event != CHANGE {
            context.reply(Status::Error, reason_payload("unhandled event"));
            return Flow::Continue;
        }
        if self.guard.topics().is_mirror() {
            context.reply(Status::Error, ChangeProblem::not_at_edge().to_payload());
            return Flow::Continue;
        }
        // Checked for each change, because a client can replace its token while it is connected.
        if !self.gate.may_write(context.socket(), context.topic()) {
            context.reply(Status::Error, refuse("unauthorized", "changes need a token that covers the topic").0);
            return Flow::Continue;
        }
        let settings = self.settings.load();
        if settings.fixed.authorizer.trusts(context.topic()) {
            context.reply(Status::Error, refuse("unauthorized", "clients cannot change a state that a script uses").0);
            return Flow::Continue;
        }

        // The rules for keys are permissions, which a reload must be able to revoke.
        let rule = StateConfig::of(&settings, context.topic()).unwrap_or(&self.rule);
        let (change, id) = match read_change(payload.bytes(), rule, Some(&self.writer)) {
            Ok(change) => change,
            Err(problem) => {
                context.reply(Status::Error, problem.to_payload());
                return Flow::Continue;
            }
        };
        let Some(reserved) = context.reserve_reply() else {
            context.reply(Status::Error, ChangeProblem::from(SubmitError::Busy).to_payload());
            return Flow::Continue;
        };
        let answered = self.ending.add(&change, &self.guard);
        let states = self.guard.topics();
        let topic = self.guard.topic();
        match states.submit(topic, change, id) {
            Answer::Ready(result) => reply(states, topic, reserved, result),
            Answer::Waiting(result) => {
                let owned_states = Arc::clone(states);
                let topic = Arc::clone(topic);
                states.spawn(async move {
                    let result = result.await;
                    drop(answered);
                    reply(&owned_states, &topic, reserved, result);
                });
            }
        }
        Flow::Continue
    }
}

impl Drop for StateChannel {
    /// Ends the records of this channel, however it ends.
    fn drop(&mut self) {
        let ending = self.ending.take();
        if ending.is_empty() {
            return;
        }
        let operation = |key| Operation { key, action: Action::End, rule: KeyRule::default() };
        let change = Change {
            operations: ending.into_iter().map(operation).collect(),
            conditions: Vec::new(),
            epoch: None,
            writer: Some(Arc::clone(&self.writer)),
            limits: change::limits(&self.rule),
        };
        // Nobody waits for the result.
        drop(self.guard.topics().submit(self.guard.topic(), change, None));
    }
}

/// Replies to a change after the client has got the events up to the position in the reply.
fn reply(
    states: &Arc<States>,
    topic: &Arc<SharedTopic<Records>>,
    reserved: ReservedReply,
    result: Result<Stamp, SubmitError<tickwire_state::Refusal>>,
) {
    let seq = match &result {
        Ok(position) => Some(position.seq),
        Err(SubmitError::Refused(refusal, _) | SubmitError::Unknown(refusal, _)) => Records::conflict_position(refusal),
        Err(SubmitError::Busy | SubmitError::Timeout | SubmitError::NotAtEdge) => None,
    };
    let (status, response) = match result.map_err(ChangeProblem::from) {
        Ok(position) => (Status::Ok, Payload::Json(sent::position_json(position).into())),
        Err(problem) => (Status::Error, problem.to_payload()),
    };
    let reply = Reply { reserved, status, response };
    states.update(topic, |state, _| state.sent.add_reply(reply, seq.unwrap_or_default()));
}
