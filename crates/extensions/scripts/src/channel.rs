//! Puts a guard in front of a room or a state, for Phoenix clients on WebSocket and long polling.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use serde_json::value::RawValue;
use tickwire_access::{
    authorizer::GuardRefusal,
    gate,
    permissions::Gate,
    settings::{ChannelSetting, RoomRule},
};
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Left, Refusal, SocketInfo, Status,
    channel::reason_payload,
};
use tickwire_logic::{Client, Hook};
use tickwire_pubsub::{Payload, json::append_members};
use tickwire_topics::presence::meta_in;
use tokio::sync::oneshot;

use super::runner::{Admission, Caller, GuardedMessage, Member, Runner, client_of, normalized};

/// Wraps another kind of channel, and asks a script before each join and event.
pub(crate) struct GuardedKind(Arc<Guarded>);

struct Guarded {
    kind: Arc<dyn Kind>,
    runner: Arc<Runner>,
    script: Arc<str>,
    gate: Gate,
    /// `None` for a state.
    room: Option<Arc<RoomRule>>,
    has_presence: bool,
}

impl GuardedKind {
    pub(crate) fn new(kind: Arc<dyn Kind>, runner: &Arc<Runner>, script: &Arc<str>, setting: &ChannelSetting) -> Self {
        Self(Arc::new(Guarded {
            kind,
            runner: Arc::clone(runner),
            script: Arc::clone(script),
            gate: setting.gate,
            room: setting.room.clone(),
            has_presence: setting.rule.presence,
        }))
    }
}

fn client(socket: &SocketInfo) -> Option<Client> {
    Some(client_of(&gate::owner(socket)?.principal(), Some(socket.peer.ip())))
}

impl Kind for GuardedKind {
    fn join(&self, mut request: JoinRequest) -> Joining {
        let Some(client) = client(&request.socket) else {
            return Refusal::reason("unauthorized").into();
        };

        let guarded = Arc::clone(&self.0);
        Joining::later(async move {
            let refused = |refusal: GuardRefusal| Refusal::reason(refusal.reason());
            let admitted = guarded.runner.join(&guarded.script, client.clone(), &request.topic, request.params.clone());
            let Admission { member, extra, release } = admitted.await.map_err(refused)?;
            let handle = request.handle.clone();
            member.on_expulsion(move || handle.interrupt());

            guarded.check_presence(client, &mut request).await.map_err(refused)?;
            let topic = request.topic.as_str().into();
            let joined = match guarded.kind.join(request) {
                Joining::Ready(decision) => decision?,
                Joining::Pending(decision) => decision.await?,
            };
            drop(release);

            let around =
                |channel| GuardedChannel { channel: Arc::new(Mutex::new(channel)), guarded, topic, _member: member };
            Ok(with_extra(joined, extra).around(around))
        })
    }
}

fn with_extra(joined: Joined, extra: Option<Payload>) -> Joined {
    let Some(Payload::Json(extra)) = extra.map(normalized) else { return joined };
    let mut reply = Vec::new();
    append_members(&mut reply, joined.response().bytes(), |out| out.extend(b"\"logic\":".iter().chain(&extra)));
    joined.reply(Payload::Json(reply.into()))
}

struct GuardedChannel {
    /// Events that wait for the guard share the channel, so that it outlives the client's last message. Only the
    /// socket's worker locks it.
    channel: Arc<Mutex<Box<dyn Channel>>>,
    guarded: Arc<Guarded>,
    topic: Arc<str>,
    _member: Member,
}

impl Guarded {
    /// Other clients see the join parameter `presence`, so the guard checks it like a `presence_update`.
    async fn check_presence(&self, client: Client, request: &mut JoinRequest) -> Result<(), GuardRefusal> {
        let is_shown = self.has_presence && self.gate.may_write(&request.socket, &request.topic);
        let Some(meta) = meta_in(&request.params).filter(|_| is_shown) else { return Ok(()) };
        let payload = Payload::Json(meta.get().to_owned().into());
        let topic = request.topic.as_str().into();
        let message = GuardedMessage { client, topic, event: "presence_update".into(), payload };

        let (sender, decision) = oneshot::channel();
        self.runner.message(&self.script, message, Caller::Anywhere, move |decision, _| drop(sender.send(decision)));
        let meta = decision.await.unwrap_or(Err(GuardRefusal::Unavailable))?;

        let mut params: BTreeMap<String, &RawValue> =
            serde_json::from_slice(request.params.bytes()).unwrap_or_default();
        params.insert("presence".to_owned(), serde_json::from_slice(meta.bytes()).map_err(|_| GuardRefusal::Failed)?);
        request.params = Payload::Json(serde_json::to_vec(&params).map_err(|_| GuardRefusal::Failed)?.into());
        Ok(())
    }

    /// The reason for which the wrapped channel would refuse an event regardless of its payload. Such events are
    /// refused here, so that the wrapped channel only gets events that the guard has checked.
    fn refusal(&self, event: &str, context: &Context<'_>) -> Option<&'static str> {
        let is_in = |events: &[String]| events.iter().any(|known| known == event);
        let needs_right = match &self.room {
            _ if self.has_presence && event == "presence_update" => true,
            Some(room) if is_in(&room.broadcast) => true,
            Some(room) if is_in(&room.echo) => false,
            None if event == "change" => true,
            _ => return Some("unhandled event"),
        };
        (needs_right && !self.gate.may_write(context.socket(), context.topic())).then_some("unauthorized")
    }

    /// Whether this client's version of the script is loaded, and has no hook `message`.
    fn ignores_messages(&self, client: &Client) -> bool {
        let version = self.runner.find(&self.script).and_then(|script| script.version_for(&client.subject()));
        version.is_some_and(|version| version.guards_topics() && !version.manifest().has(Hook::Message))
    }
}

impl Channel for GuardedChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        let guarded = &self.guarded;
        let Some(client) = client(context.socket()) else { return refuse(context, "unauthorized") };
        if Arc::strong_count(&self.channel) == 1 && guarded.ignores_messages(&client) {
            return self.channel.lock().handle(event, payload, context);
        }

        if let Some(reason) = guarded.refusal(event, context) {
            return refuse(context, reason);
        }
        let Some(postponed) = context.postpone() else {
            guarded.runner.report(&guarded.script, &client, &GuardRefusal::Busy);
            return refuse(context, "busy");
        };

        let event: Arc<str> = event.into();
        let message = GuardedMessage {
            client,
            topic: Arc::clone(&self.topic),
            event: Arc::clone(&event),
            payload: payload.clone(),
        };
        let channel = Arc::clone(&self.channel);
        guarded.runner.message(&guarded.script, message, Caller::Anywhere, move |decision, release| {
            postponed.resume(move |context| {
                let _release = release;
                match decision {
                    Ok(payload) => channel.lock().handle(&event, &payload, context),
                    Err(refusal) => refuse(context, refusal.reason()),
                }
            });
        });
        Flow::Continue
    }

    fn left(&mut self, reason: Left) {
        self.channel.lock().left(reason);
    }
}

fn refuse(context: &mut Context<'_>, reason: &str) -> Flow {
    context.reply(Status::Error, reason_payload(reason));
    Flow::Continue
}
