//! `GET /v1/presence/{topic}`: the users on a topic in the whole cluster.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use serde::Deserialize;
use serde_json::json;
use tickwire_access::{
    permissions::{Action, Actor},
    settings::ActiveSettings,
};
use tickwire_auth::Principal;
use tickwire_presence::{Count, Roster};
use tickwire_pubsub::Topic;

use super::{Client, PathText, limit, quotes::json_response};
use crate::{
    Node,
    protocols::{phoenix::demo, problem::HttpProblem},
};

/// The default and the maximum number of keys of a response.
const LIMIT: usize = 1_000;
const LIMIT_MAX: usize = 10_000;

#[derive(Debug, Deserialize)]
pub(super) struct PresenceParams {
    /// Returns only the numbers.
    count: Option<String>,
    /// The last key of the previous page.
    after: Option<String>,
    limit: Option<usize>,
}

/// Returns the keys of a topic in order, in the format of `presence_state`.
pub(super) async fn read(
    State(state): State<Arc<Node>>,
    client: Client,
    PathText(text): PathText,
    params: Result<Query<PresenceParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "list the users on a topic")?;
    let invalid = |error| HttpProblem::bad_request("invalid_topic", format!("{error}."));
    let (mut text, mut topic) = (text.as_str(), Topic::new(&text).map_err(invalid)?);
    // If nobody is on a topic such as `room:a/`, the slash probably comes from a program that ends all paths with one.
    if text.ends_with('/') && state.presence.count(&topic) == Count::default() {
        text = text.trim_end_matches('/');
        topic = Topic::new(text).map_err(invalid)?;
    }
    let settings = state.settings.load();
    may_see(&settings, &client.principal, &topic)?;
    settings.pass_guard(&client.principal, client.address, &topic).await?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let limit = limit(params.limit, LIMIT, LIMIT_MAX)?;
    if params.count.is_some() {
        let Count { keys, entries } = state.presence.count(&topic);
        return Ok(json_response(json!({"topic": text, "count": keys, "connections": entries}).to_string()));
    }
    Ok(json_response(page(&state.presence.roster(&topic), text, params.after.as_deref(), limit)))
}

/// Checks that a client may see the users on a topic. The rule is the same as for joining the topic.
fn may_see(settings: &ActiveSettings, principal: &Principal, topic: &Topic) -> Result<(), HttpProblem> {
    if settings.config.demo.enabled && demo::has(topic) {
        return Ok(());
    }
    if !settings.channel_of(topic).is_some_and(|setting| setting.rule.presence) {
        let detail = "This topic has no presence; set presence = true in its [[channel]].";
        return Err(HttpProblem::not_found("no_presence", detail));
    }
    Ok(settings.authorize(Actor::Client(principal), Action::Read, topic)?)
}

fn page(roster: &Roster, topic: &str, after: Option<&str>, limit: usize) -> String {
    let Count { keys, entries } = roster.count();
    let (presences, last) = roster.page(after, limit);
    let next = last.map_or(String::new(), |last| format!(",\"next\":{}", json!(last)));
    let topic = json!(topic);
    format!("{{\"topic\":{topic},\"count\":{keys},\"connections\":{entries},\"presences\":{presences}{next}}}")
}
