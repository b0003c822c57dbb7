//! Lets Phoenix clients join topics: checks their permissions, and serves the topic types that clients only read.

use std::{sync::Arc, time::Duration};

use serde_json::json;
use tickwire_access::{
    gate,
    permissions::Actor,
    settings::{ActiveSettings, Route},
};
use tickwire_auth::Principal;
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::Payload;
use tickwire_runtime::telemetry;
use tickwire_topics::reading::{Catalog, Form, Opened, ReadError, TopicLease, Updates, refuse};

pub(super) const UNHANDLED: &str = "unhandled event";

/// Serves the topics of one route through their topic type.
#[derive(Debug, Clone)]
pub struct TopicTypeKind {
    pub catalog: Arc<Catalog>,
    pub settings: Arc<ActiveSettings>,
    pub route: Route,
}

/// Checks the permission for a topic, and passes the join to a kind in which clients can write.
struct CheckedKind {
    topics: TopicTypeKind,
    kind: Arc<dyn Kind>,
}

/// How a channel answers the events of its client.
#[derive(Clone, Copy)]
enum Events {
    Ping,
    /// With this reason.
    Refused(&'static str),
}

impl TopicTypeKind {
    /// Has another kind serve the clients that may read these topics.
    pub fn check_for(self, kind: Arc<dyn Kind>) -> Arc<dyn Kind> {
        Arc::new(CheckedKind { topics: self, kind })
    }

    fn client_of(&self, request: &JoinRequest) -> Result<Arc<Principal>, Refusal> {
        let client = gate::owner(&request.socket).ok_or_else(|| Refusal::reason("unauthorized"))?.principal();
        // The permissions can have been revoked before the socket reached its worker.
        if self.settings.end_of(&client).is_some() {
            self.settings.fixed.revocations.has_late_socket.notify_one();
            return Err(Refusal::reason("unauthorized"));
        }
        Ok(client)
    }

    fn check(&self, request: &JoinRequest) -> Result<(), Refusal> {
        let client = self.client_of(request)?;
        self.catalog
            .check_permission(&self.settings, self.route, Actor::Client(&client), &request.topic)
            .map_err(refusal)
    }

    fn open(&self, request: &JoinRequest) -> Result<Joining, Refusal> {
        let client = self.client_of(request)?;
        let mut permit =
            match self.catalog.permit_on(&self.settings, self.route, Actor::Client(&client), &request.topic) {
                Ok(permit) => permit,
                Err(error) => {
                    let copy = self.catalog.permit_copy(&self.settings, &client, &request.topic);
                    return Err(refusal(error.naming(copy.as_ref())));
                }
            };
        if request.handle.chosen_source().is_some_and(|source| source != request.handle.topic()) {
            permit = permit.in_place_of(request.handle.topic());
        }

        let params = permit.topic_type().read_params(request.params.bytes());
        let params = params.map_err(|message| refuse("invalid_params", &message))?;
        let min_interval = params.min_interval;
        let events = match self.route {
            Route::CoreRoom(_) => Events::Refused("not_at_edge"),
            _ if permit.topic_type().updates() == Updates::Quotes => Events::Ping,
            _ => Events::Refused(UNHANDLED),
        };
        let opening = permit.open(&self.settings, Form::Reply, params, &|| {
            let handle = request.handle.clone();
            Box::new(move || handle.interrupt())
        });
        Ok(match opening {
            Answer::Ready(opened) => joined(opened, events, min_interval).into(),
            Answer::Waiting(opened) => Joining::later(async move { joined(opened.await, events, min_interval) }),
        })
    }
}

impl Kind for TopicTypeKind {
    fn join(&self, request: JoinRequest) -> Joining {
        self.open(&request).unwrap_or_else(Into::into)
    }
}

impl Kind for CheckedKind {
    fn join(&self, request: JoinRequest) -> Joining {
        match self.topics.check(&request) {
            Ok(()) => self.kind.join(request),
            Err(refusal) => refusal.into(),
        }
    }
}

fn joined(
    opened: Result<Opened, ReadError>,
    events: Events,
    min_interval: Option<Duration>,
) -> Result<Joined, Refusal> {
    let Opened { first, position, lease, .. } = opened.map_err(refusal)?;
    let mut joined = match events {
        Events::Ping if lease.is_none() => Joined::new(QuotesChannel),
        Events::Ping => Joined::new(ReadChannel { reason: UNHANDLED, _lease: lease }),
        Events::Refused(reason) => Joined::new(ReadChannel { reason, _lease: lease }),
    };
    if let Some(reply) = first {
        joined = joined.reply(Payload::Json(reply));
    }
    if let Some(position) = position {
        joined = joined.floor(position);
    }
    if let Some(interval) = min_interval {
        joined = joined.min_interval(interval);
    }
    Ok(joined)
}

/// Some reasons contain spaces, like those of Phoenix.
fn refusal(error: ReadError) -> Refusal {
    match error {
        ReadError::Denied { copy: Some(ref copy), .. } => {
            let response = json!({"reason": "unauthorized", "copy": **copy, "message": error.to_string()});
            Refusal(Payload::Json(response.to_string().into()))
        }
        ReadError::Denied { .. } => Refusal::reason("unauthorized"),
        ReadError::Unmatched { .. } => Refusal::reason("unmatched topic"),
        ReadError::SymbolNotAccepted { .. } => Refusal::reason("unknown symbol"),
        ReadError::WrongName { code: ReadError::UNKNOWN_SYMBOL, cause, .. } => refuse("unknown symbol", &cause),
        ReadError::WrongName { code, cause, .. } | ReadError::Unavailable { code, cause, .. } => refuse(code, &cause),
        ReadError::NotAtEdge { .. } => {
            let message = "an edge node has no rooms, documents or presence; connect to the core cluster";
            telemetry::refused("not_at_edge", "join refused", &message);
            refuse("not_at_edge", message)
        }
        other => Refusal::reason(other.code()),
    }
}

/// Keeps the messages coming until the client leaves.
struct ReadChannel {
    reason: &'static str,
    _lease: Option<TopicLease>,
}

impl Channel for ReadChannel {
    fn handle(&mut self, _event: &str, _payload: &Payload, context: &mut Context<'_>) -> Flow {
        context.reply(Status::Error, reason_payload(self.reason));
        Flow::Continue
    }
}

/// Answers `ping`. It has no size, so a join does not allocate it.
struct QuotesChannel;

impl Channel for QuotesChannel {
    fn handle(&mut self, event: &str, _payload: &Payload, context: &mut Context<'_>) -> Flow {
        if event == "ping" {
            let timestamp = Moment::now().unix_us / 1000;
            context.push("pong", Payload::Json(format!("{{\"timestamp\":{timestamp}}}").into()));
        } else {
            context.reply(Status::Error, reason_payload(UNHANDLED));
        }
        Flow::Continue
    }
}
