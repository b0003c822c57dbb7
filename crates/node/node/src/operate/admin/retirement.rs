//! Routes for nodes that leave for good: `tickwire cluster retire` and `forget`.

use std::sync::Arc;

use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::Response,
};
use serde_json::json;
use tickwire_runtime::{telemetry, telemetry::truncated};

use super::{no_store, store_problem};
use crate::{operate::observe::AdminState, protocols::problem::HttpProblem};

/// Begins the retirement, unless it has begun, and says how far it has come.
pub(super) async fn retire(State(state): State<Arc<AdminState>>) -> Result<Response, HttpProblem> {
    let departure = &state.lifecycle.departure;
    if !departure.is_retirement() {
        if let Some(reason) = obstacle(&state) {
            telemetry::refused("cannot_retire", "a request to retire is refused", &reason);
            return Err(HttpProblem::new(StatusCode::CONFLICT, "cannot_retire", "The node cannot retire", reason));
        }
        tracing::info!("retirement requested over the admin port");
        departure.request_retirement();
    }
    Ok(show_progress(&state))
}

pub(super) async fn progress(State(state): State<Arc<AdminState>>) -> Response {
    show_progress(&state)
}

fn show_progress(state: &AdminState) -> Response {
    let departure = &state.lifecycle.departure;
    let (progress, problem) = match departure.retirement() {
        Some(Ok(())) => ("retired", None),
        Some(Err(problem)) => ("failed", Some(problem)),
        None if departure.is_retirement() => ("retiring", None),
        None => ("none", None),
    };
    let node = &*state.peers.local().name;
    no_store(json!({"node": node, "state": progress, "waiting_for": departure.unfinished(), "problem": problem}))
}

fn obstacle(state: &AdminState) -> Option<&'static str> {
    if state.settings.load().is_edge() {
        Some("An edge node has nothing to hand over; stop it when tickwire_edge_queue_messages is 0.")
    } else if !state.lifecycle.health.is_started() || state.lifecycle.health.is_draining() {
        Some("The node starts or drains; try again when it is ready.")
    } else if state.persistence.has_data_directory() && state.persistence.peers_with_directories().is_empty() {
        Some("No other ready node has an embedded store; start one first.")
    } else {
        None
    }
}

pub(super) async fn forget(
    State(state): State<Arc<AdminState>>,
    Path(node): Path<String>,
) -> Result<Response, HttpProblem> {
    if state.persistence.forget_node(&node).await.map_err(|error| store_problem(&error))? {
        return Ok(no_store(json!({"node": node, "forgotten": true})));
    }
    let detail = format!("No history of {} is missing; `tickwire store status` lists such nodes.", truncated(&node));
    telemetry::refused("node_not_missing", "a request to forget a node is refused", &detail);
    Err(HttpProblem::not_found("node_not_missing", detail))
}
