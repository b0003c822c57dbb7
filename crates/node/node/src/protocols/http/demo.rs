//! `/demo/…`: controls of the demo endpoint for conformance suites. They need no key. Without `demo.enabled` they
//! answer 404.

use std::{sync::Arc, time::Instant};

use axum::{
    extract::{FromRequestParts as _, Request, State},
    http::{HeaderValue, Method, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use tickwire_channels::{handshake::Params, json::canonical};
use tickwire_pubsub::{Broadcast, Payload, Topic};

use super::{Writer, body, quotes::json_response};
use crate::{
    Node,
    protocols::{phoenix::demo, problem, problem::HttpProblem},
};

/// Binary messages have one byte for the length of a name.
const NAME_BYTES_MAX: usize = 255;

/// `POST /demo/publish?topic=T&event=E`: sends the JSON object in the body to all clients on the topic.
pub(super) async fn publish(State(state): State<Arc<Node>>, request: Request) -> Result<Response, HttpProblem> {
    let Control { params, body } = control(&state, request).await?;
    let payload = canonical(&body::utf8(&body)).map_err(|error| {
        HttpProblem::bad_request("invalid_json", format!("The body: {error}; expected a JSON object."))
    })?;
    if payload.first() != Some(&b'{') {
        return Err(HttpProblem::bad_request(
            "invalid_json",
            "The body is JSON but not an object; wrap the value in one.",
        ));
    }
    broadcast(&state, &params, Payload::Json(payload))
}

/// `POST /demo/publish_binary?topic=T&event=E`: sends the bytes of the body to all clients on the topic whose wire
/// format supports binary messages.
pub(super) async fn publish_binary(State(state): State<Arc<Node>>, request: Request) -> Result<Response, HttpProblem> {
    let Control { params, body } = control(&state, request).await?;
    for name in ["topic", "event"] {
        let len = required(&params, name)?.len();
        if len > NAME_BYTES_MAX {
            let detail = format!("{name} has {len} bytes, expected at most {NAME_BYTES_MAX} in a binary message.");
            return Err(HttpProblem::bad_request("invalid_parameter", detail));
        }
    }
    broadcast(&state, &params, Payload::Binary(body))
}

/// `POST /demo/disconnect?id=ID`: closes the sockets with this id with 1001, on all nodes that run the demo endpoint.
pub(super) async fn disconnect(State(state): State<Arc<Node>>, request: Request) -> Result<Response, HttpProblem> {
    let Control { params, .. } = control(&state, request).await?;
    let id = required(&params, "id")?.to_owned();
    demo::disconnect(&state.workers, &state.pubsub, state.peers.local(), id);
    Ok(done())
}

/// A checked request to one of the controls.
struct Control {
    params: Params,
    body: Bytes,
}

async fn control(state: &Arc<Node>, request: Request) -> Result<Control, HttpProblem> {
    let settings = state.settings.load();
    let (mut parts, body) = request.into_parts();
    if !settings.config.demo.enabled {
        return Err(problem::not_found(parts.uri).await);
    }
    if parts.method != Method::POST {
        return Err(problem::wrong_method(parts.method, parts.uri)
            .await
            .header(header::ALLOW, HeaderValue::from_static("POST")));
    }
    // Refuses requests from web pages of other hosts.
    Writer::from_request_parts(&mut parts, state).await?;
    let Parts { uri, headers, .. } = parts;
    let params = Params::parse(uri.query().unwrap_or_default())
        .map_err(|error| HttpProblem::bad_request("bad_query", format!("{error}.")))?;
    let body = body::read(&headers, body, settings.config.limits.body_bytes).await?;
    Ok(Control { params, body })
}

fn required<'a>(params: &'a Params, name: &'static str) -> Result<&'a str, HttpProblem> {
    params.get(name).filter(|value| !value.is_empty()).ok_or_else(|| {
        let detail = format!("The parameter {name} is missing, for example /demo/publish?topic=room:a&event=news.");
        HttpProblem::bad_request("invalid_parameter", detail)
    })
}

fn broadcast(state: &Node, params: &Params, payload: Payload) -> Result<Response, HttpProblem> {
    let topic = Topic::new(required(params, "topic")?)
        .map_err(|error| HttpProblem::bad_request("invalid_topic", format!("{error}.")))?;
    let event = required(params, "event")?;
    let busy = |_| HttpProblem::busy("The node is overloaded; nothing was sent.");
    state.pubsub.admit().map_err(busy)?;
    state.pubsub.broadcast(&[Arc::new(Broadcast::lossless(topic, event.into(), payload, Instant::now()))]);
    Ok(done())
}

fn done() -> Response {
    json_response(Bytes::from_static(br#"{"status":"ok"}"#))
}
