//! `POST /rewind`: moves a feed or a sink on all nodes, for `tickwire rewind`.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{Extension, Json, Router, body::Body, extract::State, http::HeaderMap, routing::post};
use serde::Deserialize;
use serde_json::{Value, json};
use tickwire_market::parse_ts;
use tickwire_node::{
    operate::observe::AdminState,
    protocols::{http::body, problem::HttpProblem},
};
use tickwire_pubsub::requests::NodeAnswer;
use tickwire_runtime::telemetry;

use super::{
    extension::Pipelines,
    rewind::{Rewind, StreamKind},
};

/// Longer than a feed waits for its readers.
const DEADLINE: Duration = Duration::from_secs(20);

const BODY_BYTES_MAX: usize = 4 << 10;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Order {
    kind: StreamKind,
    name: String,
    to: String,
}

pub(super) fn routes(pipelines: Arc<Pipelines>) -> Router<Arc<AdminState>> {
    Router::new().route("/rewind", post(run)).route_layer(Extension(pipelines))
}

async fn run(
    State(state): State<Arc<AdminState>>,
    Extension(pipelines): Extension<Arc<Pipelines>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, HttpProblem> {
    let order = serde_json::from_slice(&body::read(&headers, body, BODY_BYTES_MAX).await?);
    let Order { kind, name, to } =
        order.map_err(|error| HttpProblem::bad_request("invalid_params", error.to_string()))?;
    let expected = "`to` is not oldest, newest, or a time with a time zone such as 2027-01-01T00:00:00Z.";
    let time_us = parse_time(&to).ok_or_else(|| HttpProblem::bad_request("invalid_params", expected))?;
    let rewind = Rewind { kind, name, time_us };
    let own = rewind.clone().run(Arc::clone(&pipelines.sources), Arc::clone(&pipelines.sinks));
    let answers = state.peers.ask_all(&rewind, own, DEADLINE).await;
    let mut nodes: Vec<_> = answers.into_iter().map(node_result).collect();
    // Other nodes take over the partitions of a lost node, but not its tick log, so its sinks cannot be rewound.
    let lost = state
        .departures
        .rows(Instant::now())
        .into_iter()
        .filter(|row| kind == StreamKind::Sink && row["state"] == "lost");
    nodes.extend(lost.map(|row| json!({"node": row["node"], "result": "not_rewound", "message": "the node is lost"})));
    Ok(Json(json!({"nodes": nodes})))
}

fn parse_time(text: &str) -> Option<i64> {
    match text {
        "oldest" => Some(i64::MIN),
        "newest" => Some(i64::MAX),
        // A number could be meant as an offset.
        _ => parse_ts(text.as_bytes()).ok().filter(|_| text.contains(':')),
    }
}

fn node_result(NodeAnswer { node, answer, .. }: NodeAnswer<Result<String, String>>) -> Value {
    let (result, message) = match answer.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(message) => ("ok", message),
        Err(message) => {
            telemetry::refused("not_rewound", "a node has not moved a feed or a sink", &message);
            ("not_rewound", message)
        }
    };
    json!({"node": &*node.name, "result": result, "message": message})
}
