//! The demo channel. Each event produces one behaviour of the protocol.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tickwire_channels::{Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Payload, Refusal, Status, Stop};
use tickwire_presence::{Presence, PresenceGuard};

use super::{TokenOf, json, parse, refuse};

/// Largest number of messages that one event can request. No test needs more, and a worker can send them without delaying other sockets.
const MESSAGES_MAX: u64 = 100_000;
/// Largest number of bytes that one event can request.
const BYTES_MAX: u64 = 16 << 20;
/// The delay of a late reply.
const LATE: Duration = Duration::from_millis(100);

/// The topics `room:*` and `lobby`.
pub(super) struct Playground {
    pub(super) presence: Presence,
    pub(super) token_of: TokenOf,
}

/// The parameters of a join. Values of another type are ignored.
#[derive(Deserialize, Default)]
#[serde(default)]
struct JoinParams {
    echo_params: Value,
    push_on_join: Value,
    /// The user to track in presence.
    user_id: Value,
    /// The presence metadata of the user.
    meta: Map<String, Value>,
}

impl Kind for Playground {
    fn join(&self, request: JoinRequest) -> Joining {
        match request.topic.as_str() {
            "room:forbidden" => return Refusal::reason("unauthorized").into(),
            "room:crash_join" => crash("joins of this topic always crash"),
            _ => {}
        }
        let params: JoinParams = parse(&request.params).unwrap_or_default();
        let track = |key: String| self.presence.track(&request.topic, &key, &params.meta);
        let tracked = match presence_key(&params.user_id).map(track).transpose() {
            Ok(tracked) => tracked,
            Err(error) => return Refusal::reason(&error.to_string()).into(),
        };
        let is_tracked = tracked.is_some();
        let mut joined = Joined::new(Room { token_of: self.token_of, presence: self.presence.clone(), tracked });
        if is_tracked {
            joined = joined.push("presence_state", self.presence.roster(&request.topic).to_state());
        }
        if params.echo_params == json!(true) {
            // Copy the bytes. Parsing the numbers would lose digits.
            let reply = [b"{\"params\":", request.params.bytes().as_ref(), b"}"].concat();
            joined = joined.reply(Payload::Json(reply.into()));
        }
        if params.push_on_join == json!(true) {
            joined = joined.push("hello", Payload::empty());
        }
        joined.into()
    }
}

/// One joined topic.
struct Room {
    token_of: TokenOf,
    presence: Presence,
    /// The presence entry of the client, if its join had a `user_id`.
    tracked: Option<PresenceGuard>,
}

impl Channel for Room {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        match event {
            "echo" | "binary_echo" => context.reply(Status::Ok, payload.clone()),
            "echo_error" | "binary_error" => context.reply(Status::Error, payload.clone()),
            "reply_status_only" => context.reply(Status::Ok, Payload::empty()),
            "noreply" => {}
            "late_reply" => late_reply(payload.clone(), context),
            "push_me" => context.push("pushed", payload.clone()),
            "binary_push" => context.push("binary_pushed", payload.clone()),
            "binary_out" => binary_out(payload, context),
            "shout" | "binary_shout" => shout(event, payload, context),
            "shout_from" => shout_from(event, payload, context),
            "shout_reply" => {
                shout("shout", payload, context);
                context.reply(Status::Ok, Payload::empty());
            }
            "push_n" => sequence(payload, context, |context, payload| context.push("seq", payload)),
            "shout_n" => sequence(payload, context, |context, payload| shout("seq", &payload, context)),
            "connect_info" => self.connect_info(context),
            "presence_list" => context.reply(Status::Ok, self.presence.roster(context.topic()).to_state()),
            "update_meta" => self.update_meta(payload, context),
            "untrack" => {
                self.tracked = None;
                context.reply(Status::Ok, Payload::empty());
            }
            "crash" => crash("the client requested a crash"),
            "stop" | "stop_noreply" | "stop_shutdown" | "stop_reason" => return stop(event, payload, context),
            _ => refuse(context, "unknown event"),
        }
        Flow::Continue
    }
}

impl Room {
    fn connect_info(&self, context: &mut Context<'_>) {
        let socket = context.socket();
        // Nested parameters have two names: `user[id]` as in the query, and the map `user` as in Phoenix.
        let mut params: Map<_, _> = socket.params.iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
        params.extend(socket.params.to_map().into_iter().map(|(name, value)| (name, json!(value))));
        let info = json!({"auth_token": (self.token_of)(socket), "params": params});
        context.reply(Status::Ok, json(&info));
    }

    /// Merges the payload into the presence metadata of the client.
    fn update_meta(&mut self, payload: &Payload, context: &mut Context<'_>) {
        let Some(tracked) = &mut self.tracked else { return refuse(context, "not tracked: the join had no user_id") };
        let Some(changes) = parse::<Map<String, Value>>(payload) else { return refuse(context, "expected an object") };
        let mut meta: Map<String, Value> = serde_json::from_str(&tracked.entry().meta).unwrap_or_default();
        meta.extend(changes);
        match tracked.update(&meta) {
            Ok(()) => context.reply(Status::Ok, Payload::empty()),
            Err(error) => refuse(context, &error.to_string()),
        }
    }
}

/// The presence key of a user, which can be a string or a number.
fn presence_key(user: &Value) -> Option<String> {
    match user {
        Value::String(name) => Some(name.clone()),
        Value::Number(id) => Some(id.to_string()),
        _ => None,
    }
}

/// Replies after a delay. Other events are handled in the meantime.
fn late_reply(payload: Payload, context: &mut Context<'_>) {
    context.defer(async move {
        tokio::time::sleep(LATE).await;
        (Status::Ok, payload)
    });
}

fn shout(event: &str, payload: &Payload, context: &mut Context<'_>) {
    if let Err(busy) = context.broadcast(event, payload.clone()) {
        refuse(context, &busy.to_string());
    }
}

fn shout_from(event: &str, payload: &Payload, context: &mut Context<'_>) {
    if let Err(busy) = context.broadcast_from(event, payload.clone()) {
        refuse(context, &busy.to_string());
    }
}

/// Sends `n` messages, `{"i": 0}` first, and then replies.
fn sequence(payload: &Payload, context: &mut Context<'_>, mut send: impl FnMut(&mut Context<'_>, Payload)) {
    #[derive(Deserialize)]
    struct SequenceParams {
        n: u64,
    }
    match parse(payload) {
        Some(SequenceParams { n }) if n <= MESSAGES_MAX => {
            for i in 0..n {
                send(context, Payload::Json(Bytes::from(format!("{{\"i\":{i}}}"))));
            }
            context.reply(Status::Ok, Payload::empty());
        }
        _ => refuse(context, &format!("expected {{\"n\": NUMBER}}, at most {MESSAGES_MAX}")),
    }
}

/// Sends `n` bytes.
fn binary_out(payload: &Payload, context: &mut Context<'_>) {
    #[derive(Deserialize)]
    struct BinaryParams {
        n: u64,
        #[serde(default)]
        b: u8,
        #[serde(default)]
        event: Option<String>,
    }
    let params: Option<BinaryParams> = parse(payload).filter(|params: &BinaryParams| params.n <= BYTES_MAX);
    let Some((params, len)) = params.and_then(|params| usize::try_from(params.n).ok().map(|len| (params, len))) else {
        return refuse(
            context,
            &format!("expected {{\"n\": NUMBER, \"b\": BYTE, \"event\": NAME}}, at most {BYTES_MAX} bytes"),
        );
    };
    context.push(params.event.as_deref().unwrap_or("binary_pushed"), Payload::Binary(vec![params.b; len].into()));
    context.reply(Status::Ok, Payload::empty());
}

/// Stops the channel. The event selects how.
fn stop(event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
    Flow::Stop(match event {
        "stop" => {
            context.reply(Status::Ok, payload.clone());
            Stop::Normal
        }
        "stop_noreply" => Stop::Normal,
        "stop_shutdown" => Stop::Shutdown,
        _ => Stop::Failed("the client requested a failure".to_owned()),
    })
}

#[expect(clippy::panic, reason = "clients request it to test that other channels are not affected")]
fn crash(why: &str) -> ! {
    panic!("{why}")
}
