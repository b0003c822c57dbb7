//! `POST /v1/topics/{topic}/broadcast`: sends an event to all clients on a topic.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{json, value::RawValue};
use tickwire_access::{
    permissions::{Action, Actor},
    settings::{ActiveSettings, RoomRule},
};
use tickwire_channels::json::canonical;
use tickwire_config::ChannelKind;
use tickwire_market::Moment;
use tickwire_pubsub::{Payload, Topic};
use tickwire_runtime::{
    idempotency::{UNFINISHED_MAX, fingerprint},
    telemetry::truncated,
};
use tickwire_topics::room::{PublishError, RoomMessage};

use super::{
    PathText, Writer, body,
    once::{Once, once, replayed},
};
use crate::{Node, protocols::problem::HttpProblem};

/// The maximum length of an event name. All clients on the topic have to read it.
const EVENT_CHARS_MAX: usize = 255;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with event and payload")]
struct BroadcastParams {
    event: String,
    payload: Option<Box<RawValue>>,
}

/// Sends the event, once for each `Idempotency-Key`.
pub(super) async fn publish(
    State(state): State<Arc<Node>>,
    writer: Writer,
    PathText(rest): PathText,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "broadcast in rooms")?;
    writer.principal.may_publish()?;
    let topic = rest.trim_end_matches('/').strip_suffix("/broadcast").ok_or_else(|| {
        HttpProblem::not_found("no_such_path", "The path for broadcasts is /v1/topics/TOPIC/broadcast.")
    })?;
    let settings = state.settings.load();
    // If no channel rule matches the topic as it is, a leading slash comes from an empty segment of the path.
    let topic = if settings.channel_of(topic).is_none() { topic.trim_start_matches('/') } else { topic };
    let room = room_of(&settings, topic)?;
    settings.authorize(Actor::Client(&writer.principal), Action::Publish, topic)?;
    let params: BroadcastParams = body::read_json(&headers, body, settings.config.limits.body_bytes).await?;
    check_event(&params.event)?;
    let topic = Topic::new(topic).map_err(|error| HttpProblem::bad_request("invalid_topic", format!("{error}.")))?;
    let payload = params.payload.as_ref().map_or("{}", |payload| payload.get());
    let payload = canonical(&Bytes::copy_from_slice(payload.as_bytes()))
        .map_err(|error| HttpProblem::bad_request("invalid_json", format!("payload: {error}.")))?;
    let head = format!("{}:{}:{topic}{}", topic.len(), params.event.len(), params.event);
    let fingerprint = fingerprint(&head, &payload);
    let message = RoomMessage { event: params.event.into(), payload: Payload::Json(payload) };
    let send = async || {
        let sent = state.rooms.publish(room.history, &topic, message, None, Moment::now()).wait().await;
        sent.map_err(not_sent)
    };
    Ok(match once(&state, &headers, &writer.principal, fingerprint, UNFINISHED_MAX, send).await? {
        Once::First(()) => accepted(),
        Once::Repeated => replayed(accepted()),
    })
}

/// The room settings of a topic.
fn room_of<'a>(settings: &'a ActiveSettings, topic: &str) -> Result<&'a RoomRule, HttpProblem> {
    let setting = settings.channel_of(topic).ok_or_else(|| {
        let detail = format!("{:?} matches no [[channel]] of this server.", truncated(topic));
        HttpProblem::not_found("unmatched_topic", detail)
    })?;
    setting.room.as_deref().ok_or_else(|| {
        HttpProblem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "not_a_room",
            "The topic is not a room",
            match setting.rule.kind {
                ChannelKind::Occupancy => format!(
                    "{:?} accepts no broadcasts: the server sends its events when the first client joins a topic and when the last one leaves.",
                    truncated(topic)
                ),
                ChannelKind::Topic => {
                    format!("{:?} accepts no broadcasts; send the message with MQTT, or from a Phoenix client.", truncated(topic))
                }
                _ => format!("{:?} does not accept broadcasts; publish quotes at /v1/quotes.", truncated(topic)),
            },
        )
    })
}

fn not_sent(cause: PublishError) -> HttpProblem {
    let detail = "The node that owns this room did not answer in time; the message may have been sent.";
    match cause {
        PublishError::Busy => {
            HttpProblem::busy("The node is overloaded, or cannot reach the node that owns this room; nothing was sent.")
        }
        PublishError::Timeout => {
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, cause.code(), "Another node does not answer", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
    }
}

fn check_event(event: &str) -> Result<(), HttpProblem> {
    let length = event.chars().count();
    if !(1..=EVENT_CHARS_MAX).contains(&length) {
        let detail = format!("event has {length} characters, expected 1 to {EVENT_CHARS_MAX}.");
        return Err(HttpProblem::bad_request("invalid_event", detail));
    }
    // Clients would take such an event for a protocol message and close their channel.
    if event.starts_with("phx_") {
        return Err(HttpProblem::bad_request(
            "invalid_event",
            "event begins with phx_, which is reserved for the protocol; choose another name.",
        ));
    }
    Ok(())
}

fn accepted() -> Response {
    (StatusCode::ACCEPTED, [(header::CACHE_CONTROL, "no-store")], axum::Json(json!({"accepted": true}))).into_response()
}
