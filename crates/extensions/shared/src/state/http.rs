//! `GET` and `PATCH /v1/state/{name}`: servers read and change a state.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
    routing::get,
};
use serde_json::Value;
use tickwire_access::{
    permissions::{Action, Actor},
    settings::ActiveSettings,
};
use tickwire_channels::json::canonical;
use tickwire_node::{
    Node,
    protocols::{
        http::{
            Client, PathText, Writer, body,
            once::{Once, idempotency_key, once, replayed},
            quotes::json_response,
        },
        problem::HttpProblem,
    },
};
use tickwire_pubsub::{Stamp, Topic};
use tickwire_runtime::{
    idempotency::{Key, UNFINISHED_MAX, fingerprint},
    telemetry::truncated,
};
use tickwire_state::ChangeId;

use super::{ChangeProblem, StateGuard, StateSnapshot, States, change_id, position_of, read_change};
use crate::settings::StateConfig;

/// The beginning of the topics that the path names without it.
const PREFIX: &str = "state:";

/// How long a request waits until this node has the state.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn routes(states: Arc<States>) -> Router<Arc<Node>> {
    Router::new().route("/v1/state/{*name}", get(read).patch(change)).route_layer(Extension(states))
}

/// Returns all records, with the position for later changes.
async fn read(
    State(state): State<Arc<Node>>,
    Extension(states): Extension<Arc<States>>,
    client: Client,
    PathText(name): PathText,
) -> Result<Response, HttpProblem> {
    let settings = state.settings.load();
    let (topic, _) = topic_of(&settings, &name)?;
    settings.authorize(Actor::Client(&client.principal), Action::Read, &topic)?;
    settings.pass_guard(&client.principal, client.address, &topic).await?;
    let guard = open(&states, &topic).await?;
    Ok(json_response(StateSnapshot::read(&guard, None).reply))
}

/// Applies a change, once for each `Idempotency-Key`.
async fn change(
    State(state): State<Arc<Node>>,
    Extension(states): Extension<Arc<States>>,
    writer: Writer,
    PathText(name): PathText,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    tickwire_node::protocols::http::needs_core(&state, "change states")?;
    writer.principal.may_publish()?;
    let settings = state.settings.load();
    let (topic, rule) = topic_of(&settings, &name)?;
    settings.authorize(Actor::Client(&writer.principal), Action::Publish, &topic)?;
    let body = body::utf8(&body::read(&headers, body, settings.config.limits.body_bytes).await?);
    let json = canonical(&body).map_err(|error| HttpProblem::bad_request("invalid_json", format!("{error}.")))?;
    let fingerprint = fingerprint(&topic, &json);
    let guard = open(&states, &topic).await?;
    // If the leader does not answer in time, it may have applied the change. A retry has the same key and content.
    let repeated = idempotency_key(&headers, &writer.principal)?;
    let repeated = repeated.map(|Key { owner, key }| change_id(&format!("{owner}/{key}"), &json));
    let apply = async || {
        let (change, id) = read_change(&json, &rule, None).map_err(not_changed)?;
        let id = id.or(repeated);
        let applied = guard.topics().submit(guard.topic(), change, id).wait().await;
        applied.map_err(|error| not_changed(ChangeProblem::from(error)))
    };
    Ok(match once(&state, &headers, &writer.principal, fingerprint, UNFINISHED_MAX, apply).await? {
        Once::First(position) => json_response(position_of(position)),
        Once::Repeated => {
            let id = read_change(&json, &rule, None).ok().and_then(|(_, id)| id).or(repeated);
            replayed(json_response(position_of(first_position(&guard, id))))
        }
    })
}

/// The position of a change that was applied before, or the lowest one if it is forgotten. With a later position in
/// `if`, its sender would overwrite the changes in between.
fn first_position(guard: &StateGuard, id: Option<ChangeId>) -> Stamp {
    guard.read(|state| {
        let last = state.log.position();
        let seq = id.and_then(|id| state.log.position_of(id)).unwrap_or(last.seq.min(1));
        Stamp { seq, ..last }
    })
}

/// The topic of a name, with its settings. The name can also be a whole topic.
fn topic_of(settings: &ActiveSettings, name: &str) -> Result<(Topic, StateConfig), HttpProblem> {
    let (short, whole) = (format!("{PREFIX}{name}"), name.to_owned());
    let names = if name.starts_with(PREFIX) { [whole, short] } else { [short, whole] };
    let found = names.iter().find_map(|topic| Some((topic, StateConfig::of(settings, topic)?)));
    let (topic, rule) = found.ok_or_else(|| {
        let detail = format!("{:?} matches no [[channel]] of the kind \"state\".", truncated(&names[0]));
        HttpProblem::not_found("unmatched_topic", detail)
    })?;
    let topic = Topic::new(topic).map_err(|error| HttpProblem::bad_request("invalid_topic", format!("{error}.")))?;
    Ok((topic, rule.clone()))
}

/// Waits until this node has the state.
async fn open(states: &Arc<States>, topic: &Topic) -> Result<StateGuard, HttpProblem> {
    let guard = states.enter(topic).ok_or_else(|| HttpProblem::busy("The node has too many states."))?;
    let ready = guard.topics().ready(guard.topic()).wait();
    let unread = |_| HttpProblem::busy("The state cannot be read yet.");
    tokio::time::timeout(OPEN_TIMEOUT, ready).await.map_err(unread)?;
    Ok(guard)
}

fn not_changed(problem: ChangeProblem) -> HttpProblem {
    let ChangeProblem { code, message, current } = problem;
    let detail = format!("{message}.");
    let answer = match code {
        "busy" => HttpProblem::busy(detail),
        "home_timeout" => {
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, "Another node does not answer", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
        "conflict" => HttpProblem::new(StatusCode::CONFLICT, code, "A record has changed", detail),
        "outcome_unknown" => HttpProblem::new(StatusCode::CONFLICT, code, "The change may have been applied", detail),
        "invalid_change" => HttpProblem::bad_request(code, detail),
        _ => HttpProblem::new(StatusCode::UNPROCESSABLE_ENTITY, code, "The change is not possible", detail),
    };
    let members = match current {
        Some(Value::Object(members)) => members,
        _ => serde_json::Map::new(),
    };
    members.into_iter().fold(answer, |answer, (name, value)| answer.with(&name, value))
}
