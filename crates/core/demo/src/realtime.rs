//! The topics `realtime:*`, for the broadcasts and the presence of Supabase's client `realtime-js`.
//!
//! The client uses Phoenix Channels with two events: `broadcast` for all messages of the application, and `presence` for tracking. The join
//! configures whether the sender receives its own messages (`self`), whether each message gets a reply (`ack`), and the presence key
//! (`key`).

use serde::Deserialize;
use serde_json::{Map, Value, json};
use tickwire_channels::{Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Payload, Refusal, Status};
use tickwire_presence::{Presence, PresenceGuard};

use super::{json, parse, refuse};

/// The topics `realtime:*`.
pub(super) struct Realtime {
    pub(super) presence: Presence,
}

/// The parameters of a join. Missing values and values of another type have defaults.
#[derive(Deserialize, Default)]
#[serde(default)]
struct JoinParams {
    config: Config,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Config {
    broadcast: BroadcastParams,
    presence: PresenceParams,
    postgres_changes: Vec<Value>,
}

#[derive(Deserialize, Default, Clone, Copy)]
#[serde(default)]
struct BroadcastParams {
    ack: bool,
    #[serde(rename = "self")]
    own: bool,
}

/// The presence configuration of a join.
#[derive(Deserialize)]
#[serde(default)]
struct PresenceParams {
    /// Older clients do not send this field and always use presence.
    enabled: bool,
    key: String,
}

impl Default for PresenceParams {
    fn default() -> Self {
        Self { enabled: true, key: String::new() }
    }
}

/// A presence event of a client.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum PresenceEvent {
    Track {
        #[serde(default)]
        payload: Map<String, Value>,
    },
    Untrack,
}

impl Kind for Realtime {
    fn join(&self, request: JoinRequest) -> Joining {
        let JoinParams { config } = parse(&request.params).unwrap_or_default();
        if !config.postgres_changes.is_empty() {
            // The client compares its request with the reply. If the reply did not contain the requested changes, the client would fail
            // without a reason.
            return Refusal::reason("postgres_changes is not available: there is no database behind this server")
                .into();
        }
        let Config { broadcast, presence: PresenceParams { enabled, key }, .. } = config;
        // A client without a key gets a random one.
        let key = if key.is_empty() { format!("{:016x}", fastrand::u64(..)) } else { key };
        let room = Room { broadcast, key, presence: self.presence.clone(), tracked: None };
        let joined = Joined::new(room).reply(json(&json!({"postgres_changes": []})));
        match enabled {
            true => joined.push("presence_state", self.presence.roster(&request.topic).to_state()).into(),
            false => joined.into(),
        }
    }
}

/// One joined topic.
struct Room {
    broadcast: BroadcastParams,
    key: String,
    presence: Presence,
    tracked: Option<PresenceGuard>,
}

impl Channel for Room {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        match event {
            "broadcast" => self.broadcast(payload, context),
            // A new token of the client. The demo does not use tokens, and the client expects no reply.
            "access_token" => {}
            "presence" => self.handle_presence(payload, context),
            _ => refuse(context, "unknown event"),
        }
        Flow::Continue
    }
}

impl Room {
    fn handle_presence(&mut self, payload: &Payload, context: &mut Context<'_>) {
        let done = match (parse(payload), &mut self.tracked) {
            (Some(PresenceEvent::Track { payload }), Some(tracked)) => tracked.update(&payload),
            (Some(PresenceEvent::Track { payload }), tracked) => {
                self.presence.track(context.topic(), &self.key, &payload).map(|guard| *tracked = Some(guard))
            }
            (Some(PresenceEvent::Untrack), tracked) => {
                *tracked = None;
                Ok(())
            }
            (None, _) => return refuse(context, "expected {\"event\": \"track\", \"payload\": {…}} or untrack"),
        };
        match done {
            Ok(()) => context.reply(Status::Ok, Payload::empty()),
            Err(error) => refuse(context, &error.to_string()),
        }
    }

    fn broadcast(&self, payload: &Payload, context: &mut Context<'_>) {
        let sent = match self.broadcast.own {
            true => context.broadcast("broadcast", payload.clone()),
            false => context.broadcast_from("broadcast", payload.clone()),
        };
        match sent {
            Ok(()) if self.broadcast.ack => context.reply(Status::Ok, Payload::empty()),
            Ok(()) => {}
            Err(busy) => refuse(context, &busy.to_string()),
        }
    }
}
