//! Requests of operators on the public port: disconnecting a user, and refreshing a symbol on all nodes.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::json;
use tickwire_access::disconnect::Clients;
use tickwire_market::LatestError;
use tickwire_pubsub::requests::NodeAnswer;
use tickwire_topics::quotes::Refreshed;

use super::{
    PathText, Writer, body,
    quotes::{json_response, unknown_symbol},
    symbol,
};
use crate::{Node, protocols::problem::HttpProblem};

/// How long each node may take to answer.
const DEADLINE: Duration = Duration::from_secs(5);

/// Selects the sockets to close.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with user or id")]
struct DisconnectParams {
    /// All sockets of a user, by the `sub` of their tokens.
    user: Option<String>,
    /// All sockets with an id such as `users_socket:ann`.
    id: Option<String>,
}

/// `POST /v1/disconnect`: closes all connections of a user, or the sockets with an id. The user's token stays valid, so
/// the user can connect again until the token expires or the secret changes.
pub(super) async fn disconnect(
    State(state): State<Arc<Node>>,
    writer: Writer,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    writer.principal.may_administer()?;
    let DisconnectParams { user, id } =
        body::read_json(&headers, body, state.settings.load().config.limits.body_bytes).await?;
    let clients = match (user, id) {
        (Some(user), None) if !user.is_empty() => Clients::User(user.into()),
        (None, Some(id)) if !id.is_empty() => Clients::Id(id.into()),
        _ => {
            let detail = "Expected either user, the `sub` of a token, or id, a socket id such as \"users_socket:ann\", and a value that is not empty.";
            return Err(HttpProblem::bad_request("invalid_user", detail));
        }
    };
    tracing::info!(by = ?writer.principal.identity(), "disconnecting sockets");
    let answers = state.disconnects.close_everywhere(clients, DEADLINE).await;
    let nodes: Vec<_> =
        answers.iter().map(|answer| json!({"node": answer.node.name, "result": result(answer)})).collect();
    Ok((StatusCode::ACCEPTED, json_response(json!({"nodes": nodes}).to_string())).into_response())
}

/// The result of a request on one node, as a stable code.
fn result<A>(answer: &NodeAnswer<A>) -> &'static str {
    answer.answer.as_ref().map_or_else(|error| error.code(), |_| "ok")
}

/// `POST /v1/cache/{symbol}/refresh`: has each node read a symbol again from its owner. Returns the position of each
/// node before and after.
pub(super) async fn refresh(
    State(state): State<Arc<Node>>,
    writer: Writer,
    PathText(rest): PathText,
) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "refresh symbols")?;
    writer.principal.may_administer()?;
    let text = rest.trim_end_matches('/').strip_suffix("/refresh").ok_or_else(|| {
        HttpProblem::not_found("no_such_path", "The path for refreshing a symbol is /v1/cache/SYMBOL/refresh.")
    })?;
    let symbol = symbol(text)?;
    let answers = state.quotes.refresh_everywhere(&symbol, DEADLINE).await;
    let nodes: Vec<_> = answers.iter().map(refreshed).collect();
    Ok(json_response(json!({"symbol": symbol.as_str(), "nodes": nodes}).to_string()))
}

/// `DELETE /v1/quotes/{symbol}`: removes a symbol from all nodes and their stores. Its next quote brings it back.
pub(super) async fn remove(
    State(state): State<Arc<Node>>,
    writer: Writer,
    PathText(text): PathText,
) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "remove symbols")?;
    writer.principal.may_administer()?;
    let symbol = symbol(text.trim_end_matches('/'))?;
    let latest = state.market.latest(&symbol).wait().await;
    let is_unknown = latest == Err(LatestError::UnknownSymbol)
        && !state.quotes.charts.imported.has(&symbol)
        && !state.bars.has_saved_bars(&symbol).await;
    tracing::info!(%symbol, by = ?writer.principal.identity(), "removing a symbol");
    // A store can have the symbol although no node shows it.
    let copy = state.settings.load().delays.copy_of(symbol.as_str());
    state.market.forget([symbol.clone()].into_iter().chain(copy).collect());
    let answers = state.persistence.saved_everywhere(DEADLINE).await;
    if is_unknown && answers.iter().all(|answer| answer.answer.is_ok()) {
        return Err(unknown_symbol(&symbol));
    }
    let nodes: Vec<_> =
        answers.iter().map(|answer| json!({"node": answer.node.name, "result": result(answer)})).collect();
    Ok(json_response(json!({"symbol": symbol.as_str(), "nodes": nodes}).to_string()))
}

fn refreshed(answer: &NodeAnswer<Refreshed>) -> serde_json::Value {
    let Refreshed { before, after, error } = answer.answer.clone().unwrap_or_default();
    let result = error.as_deref().unwrap_or_else(|| result(answer));
    let took_us = u64::try_from(answer.took.as_micros()).unwrap_or(u64::MAX);
    json!({"node": answer.node.name, "result": result, "took_us": took_us, "before": before, "after": after})
}
