//! `/observe`: lists of the whole cluster, for `tickwire observe` and scripts.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Path, Query, State, rejection::QueryRejection},
    http::StatusCode,
    response::Response,
};
use serde::Deserialize;
use serde_json::json;
use tickwire_channels::survey::SocketNumber;
use tickwire_runtime::telemetry::truncated;

use super::no_store;
use crate::{
    operate::observe::{AdminState, Observed, ViewQuery},
    protocols::{http::limit, problem::HttpProblem},
};

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1_000;

/// How long another node may take to close a socket.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(1_400);

#[derive(Debug, Deserialize)]
pub(super) struct ViewParams {
    sort: Option<String>,
    #[serde(default)]
    reverse: bool,
    #[serde(default)]
    filter: String,
    limit: Option<usize>,
    /// The name of the only node to ask.
    node: Option<String>,
}

pub(super) async fn show(
    State(state): State<Arc<AdminState>>,
    Path(view): Path<String>,
    params: Result<Query<ViewParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let view = state.views().find(|known| known.name == view).ok_or_else(|| {
        let names = state.views().map(|known| known.name).collect::<Vec<_>>().join(", ");
        HttpProblem::not_found("no_such_path", format!("There is no view {:?}, only {names}.", truncated(&view)))
    })?;
    let limit = limit(params.limit, LIMIT, LIMIT_MAX)?;
    let query = ViewQuery::new(view, params.sort.as_deref(), limit).map_err(|error| invalid(format!("{error}.")))?;
    let query = ViewQuery { reverse: params.reverse, filter: params.filter, ..query };
    let Observed { rows, missing } = state.observe(&query, params.node.as_deref()).await;
    let missing: Vec<_> = missing.iter().map(|(node, reason)| json!({"node": node, "reason": reason})).collect();
    Ok(no_store(json!({
        "view": view.name,
        "sort": query.sort,
        "columns": view.columns,
        "sort_columns": view.sort_columns,
        "rows": rows,
        "missing": missing,
    })))
}

/// Closes a socket, which the client may open again.
pub(super) async fn disconnect(
    State(state): State<Arc<AdminState>>,
    Path((node, socket)): Path<(String, String)>,
) -> Result<Response, HttpProblem> {
    let unknown = || HttpProblem::not_found("no_such_socket", format!("There is no socket {:?}.", truncated(&socket)));
    let (worker, number) = socket.split_once('-').ok_or_else(unknown)?;
    let (worker, number) = (worker.parse().map_err(|_| unknown())?, number.parse().map_err(|_| unknown())?);
    let answer = state.disconnects.close_on(&node, SocketNumber { worker, number }, DISCONNECT_TIMEOUT).await;
    let Some(answer) = answer else {
        return Err(HttpProblem::not_found("no_such_socket", format!("There is no node {:?}.", truncated(&node))));
    };
    match answer {
        Ok(()) => {
            tracing::info!(node, socket, "disconnected a socket over the admin port");
            Ok(no_store(json!({"node": node, "disconnected": socket})))
        }
        Err(error) => {
            let title = "The node does not answer";
            let detail = format!("{node} did not disconnect the socket: {error}.");
            Err(HttpProblem::new(StatusCode::BAD_GATEWAY, "node_unreachable", title, detail))
        }
    }
}
