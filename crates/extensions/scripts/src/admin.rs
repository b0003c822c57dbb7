//! `/logic`: operators list and change the versions of scripts, for `tickwire logic`.

use std::sync::Arc;

use axum::{
    Extension, Router,
    body::Body,
    extract::{FromRequestParts, Path, Query},
    http::{HeaderMap, StatusCode, request::Parts},
    response::Response,
    routing::{get, post},
};
use serde::Deserialize;
use serde_json::json;
use tickwire_logic::{FILE_BYTES_MAX, Share, VersionId, is_name};
use tickwire_node::{
    operate::{admin::no_store, observe::Observer},
    protocols::{http::body, problem::HttpProblem},
};
use tickwire_runtime::{telemetry, telemetry::truncated};

use super::{Changed, Logic, LogicError};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    share: Option<String>,
    version: Option<String>,
    /// The name of the file, for the places in errors.
    file: Option<String>,
}

/// A request to change a script. A script decides on the rights of clients, so this needs a key on loopback too.
struct Order {
    name: String,
    key: Arc<str>,
    share: Share,
    params: Params,
}

impl FromRequestParts<Arc<Observer>> for Order {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Observer>) -> Result<Self, HttpProblem> {
        let operator = state.settings.load().auth.identify_request(&parts.headers).await?;
        operator.may_administer()?;
        let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
        let Path::<String>(name) =
            Path::from_request_parts(parts, state).await.map_err(|error| invalid(error.body_text()))?;
        if !is_name(&name) {
            let expected = "1 to 64 letters, digits, -, _ and points, beginning with a letter or digit";
            return Err(invalid(format!("{:?} is not the name of a script; expected {expected}.", truncated(&name))));
        }
        let Query::<Params>(params) = Query::try_from_uri(&parts.uri).map_err(|error| invalid(error.body_text()))?;
        let share =
            params.share.as_deref().map_or(Ok(Share::ALL), |share| truncated(share).parse()).map_err(invalid)?;
        Ok(Self { name, key: operator.name().cloned().unwrap_or_default(), share, params })
    }
}

pub(super) fn routes(logic: Arc<Logic>) -> Router<Arc<Observer>> {
    Router::new()
        .route("/logic", get(list))
        .route("/logic/{name}", post(push).delete(remove))
        .route("/logic/{name}/use", post(use_version))
        .route("/logic/{name}/back", post(back))
        .route_layer(Extension(logic))
}

async fn list(Extension(logic): Extension<Arc<Logic>>) -> Result<Response, HttpProblem> {
    Ok(no_store(json!({"versions": logic.list().await.map_err(problem)?})))
}

async fn push(
    Extension(logic): Extension<Arc<Logic>>,
    order: Order,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let file = body::read(&headers, body, FILE_BYTES_MAX).await.map_err(|problem| match problem.code() {
        "body_too_large" => {
            let detail = format!("A script may have {} MiB.", FILE_BYTES_MAX >> 20);
            HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "The script is too large", detail)
        }
        _ => problem,
    })?;
    let label = format!("{}@{}", order.name, VersionId::of(&file));
    let pushed = logic.push(&order.name, file, order.share, &order.key).await;
    // A version that is refused has no name that the operator knows.
    let name = order.params.file.as_deref().unwrap_or(&order.name);
    answer(&order, pushed.map_err(|error| LogicError { message: error.message.replacen(&label, name, 1), ..error }))
}

async fn use_version(Extension(logic): Extension<Arc<Logic>>, order: Order) -> Result<Response, HttpProblem> {
    let missing = || HttpProblem::bad_request("invalid_params", "The parameter version is missing.");
    let id = VersionId::typed(order.params.version.as_deref().ok_or_else(missing)?);
    answer(&order, logic.use_version(&order.name, id, order.share, &order.key).await)
}

async fn back(Extension(logic): Extension<Arc<Logic>>, order: Order) -> Result<Response, HttpProblem> {
    answer(&order, logic.back(&order.name, &order.key).await)
}

async fn remove(Extension(logic): Extension<Arc<Logic>>, order: Order) -> Result<Response, HttpProblem> {
    answer(&order, logic.remove(&order.name, &order.key).await)
}

fn answer(order: &Order, changed: Result<Changed, LogicError>) -> Result<Response, HttpProblem> {
    let Changed { versions, nodes, warnings } = changed.map_err(problem)?;
    let running: Vec<_> =
        versions.running().map(|(id, share)| json!({"version": id, "share_percent": share.percent()})).collect();
    Ok(no_store(json!({"script": order.name, "running": running, "nodes": nodes, "warnings": warnings})))
}

fn problem(LogicError { code, message }: LogicError) -> HttpProblem {
    telemetry::refused(code, "a request about scripts is refused", &message);
    let status = match code {
        "no_such_script" | "no_such_version" => StatusCode::NOT_FOUND,
        "logic_unavailable" => StatusCode::SERVICE_UNAVAILABLE,
        "invalid_script" => StatusCode::UNPROCESSABLE_ENTITY,
        _ => StatusCode::CONFLICT,
    };
    HttpProblem::new(status, code, "The scripts were not changed", message)
}
