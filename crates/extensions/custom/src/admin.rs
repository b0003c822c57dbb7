//! `POST /calls/{name}`: operators run a call of the program, for `tickwire call`.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    body::Body,
    extract::{Path, Query, State, rejection::QueryRejection},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
    routing::post,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tickwire_node::{
    operate::observe::AdminState,
    protocols::{http::body, problem::HttpProblem},
};
use tickwire_runtime::telemetry::truncated;

use super::{
    Answer, CustomCode,
    calls::{BYTES_MAX, CallRequest, ask_nodes, node_names},
};

const DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
struct CallParams {
    /// The name of the only node to ask.
    node: Option<String>,
    deadline_ms: Option<u64>,
}

#[derive(Serialize)]
struct Results {
    nodes: Vec<NodeResult>,
}

#[derive(Serialize)]
struct NodeResult {
    node: String,
    /// `ok`, or the code of the error.
    result: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

pub(super) fn routes(code: Option<Arc<CustomCode>>) -> Router<Arc<AdminState>> {
    Router::new().route("/calls/{name}", post(run)).route_layer(Extension(code))
}

/// A call can do anything that the program can, so it needs an API key even on loopback.
async fn run(
    State(state): State<Arc<AdminState>>,
    Extension(code): Extension<Option<Arc<CustomCode>>>,
    Path(name): Path<String>,
    params: Result<Query<CallParams>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let operator = state.settings.load().auth.identify_request(&headers).await?;
    operator.may_administer()?;

    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let arguments = body::read(&headers, body, BYTES_MAX).await?;
    let arguments = if arguments.is_empty() { Bytes::from_static(b"null") } else { arguments };

    // The arguments can be secret.
    tracing::info!(call = truncated(&name), key = operator.name().map(|name| &**name), "an operator runs a call");
    let deadline = params.deadline_ms.map_or(DEADLINE, Duration::from_millis);
    let request = CallRequest { name, arguments, deadline, by_operator: true, trace: None };

    let peers = &state.peers;
    let nodes = params.node.map_or_else(|| node_names(peers), |node| vec![node]);
    let answers = ask_nodes(peers, code.as_ref(), nodes, Ok(request)).await;
    let results = Results { nodes: answers.into_iter().map(node_result).collect() };
    Ok(([(header::CACHE_CONTROL, "no-store")], axum::Json(results)).into_response())
}

fn node_result(Answer { node, result }: Answer<Bytes>) -> NodeResult {
    match result {
        Ok(json) => {
            NodeResult { node, result: "ok".to_owned(), answer: serde_json::from_slice(&json).ok(), message: None }
        }
        Err(error) => {
            NodeResult { node, result: error.code().to_owned(), answer: None, message: Some(error.to_string()) }
        }
    }
}
