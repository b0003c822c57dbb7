//! Lists the clients on a topic. `presence = true` adds this to a channel of any kind.
//!
//! A client is listed under the name of its user for as long as its channel exists. After the reply to its join, it
//! gets `presence_state`.

use std::{future::ready, sync::Arc};

use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_access::permissions::Gate;
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Left, Payload, Refusal, SocketInfo, Status,
    channel::reason_payload,
};
use tickwire_presence::{Presence, PresenceGuard};
use tickwire_pubsub::Topic;
use tokio::sync::Semaphore;

/// With more entries than this, writing the list takes longer than a worker has for one join.
pub const LONG_LIST: usize = 1_000;

/// Adds presence to the topics of another kind.
pub struct TrackedKind {
    kind: Arc<dyn Kind>,
    presence: Presence,
    gate: Gate,
    /// Long lists are written one after the other. Otherwise many joins at once would occupy the threads that also
    /// receive messages from other nodes.
    list_permit: Arc<Semaphore>,
}

impl TrackedKind {
    /// Adds presence to `kind`. Only clients that may write according to `gate` can publish metadata about themselves.
    pub fn new(kind: Arc<dyn Kind>, presence: Presence, gate: Gate) -> Self {
        Self { kind, presence, gate, list_permit: Arc::new(Semaphore::new(1)) }
    }
}

/// The join parameters. Everyone on the topic can read `presence`.
#[derive(Deserialize)]
struct Params<'a> {
    #[serde(borrow)]
    presence: Option<&'a RawValue>,
}

/// The metadata in the parameters of a join.
pub fn meta_in(params: &Payload) -> Option<&RawValue> {
    serde_json::from_slice::<Params<'_>>(params.bytes()).ok()?.presence
}

impl Kind for TrackedKind {
    fn join(&self, request: JoinRequest) -> Joining {
        let pending = PendingJoin {
            presence: self.presence.clone(),
            gate: self.gate,
            topic: request.topic.clone(),
            socket: Arc::clone(&request.socket),
            params: request.params.clone(),
        };
        let is_long = || self.presence.count(&pending.topic).entries > LONG_LIST;
        let decision = match self.kind.join(request) {
            Joining::Ready(Ok(joined)) if is_long() => Box::pin(ready(Ok(joined))),
            Joining::Ready(decision) => return decision.and_then(|joined| pending.track(joined)).into(),
            Joining::Pending(decision) => decision,
        };
        let list_permit = Arc::clone(&self.list_permit);
        Joining::later(async move {
            let joined = decision.await?;
            let _permit = list_permit.acquire().await;
            pending.track(joined)
        })
    }
}

/// A client whose join is in progress.
struct PendingJoin {
    presence: Presence,
    gate: Gate,
    topic: Topic,
    socket: Arc<SocketInfo>,
    params: Payload,
}

impl PendingJoin {
    fn track(self, joined: Joined) -> Result<Joined, Refusal> {
        // A client that may only read cannot send anything to the others, not even metadata about itself.
        let meta = meta_in(&self.params).filter(|_| self.gate.may_write(&self.socket, &self.topic));
        // Each anonymous client gets its own key, so that it counts as one person.
        let key = self.socket.user.clone().unwrap_or_else(|| format!("guest:{:012x}", fastrand::u64(..1 << 48)));
        let tracked = match meta {
            Some(meta) => self.presence.track(&self.topic, &key, meta),
            None => self.presence.track(&self.topic, &key, &serde_json::Map::new()),
        };
        let guard = tracked.map_err(|error| Refusal::reason(&error.to_string()))?;
        let state = self.presence.roster(&self.topic).to_state();
        let gate = self.gate;
        Ok(joined.push("presence_state", state).around(|channel| TrackedChannel { channel, guard, gate }))
    }
}

struct TrackedChannel {
    channel: Box<dyn Channel>,
    guard: PresenceGuard,
    gate: Gate,
}

impl Channel for TrackedChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        if event != "presence_update" {
            return self.channel.handle(event, payload, context);
        }
        let updated = match payload {
            _ if !self.gate.may_write(context.socket(), context.topic()) => Err("unauthorized".to_owned()),
            Payload::Json(text) => update(&mut self.guard, text),
            Payload::Binary(_) => Err("expected a JSON object".to_owned()),
        };
        match updated {
            Ok(()) => context.reply(Status::Ok, Payload::empty()),
            Err(reason) => context.reply(Status::Error, reason_payload(&reason)),
        }
        Flow::Continue
    }

    fn left(&mut self, reason: Left) {
        self.channel.left(reason);
    }
}

fn update(guard: &mut PresenceGuard, meta: &[u8]) -> Result<(), String> {
    let meta: &RawValue = serde_json::from_slice(meta).map_err(|error| error.to_string())?;
    guard.update(meta).map_err(|error| error.to_string())
}
