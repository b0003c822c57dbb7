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
use tickwire_logic::{FILE_BYTES_MAX, Percentage, VersionId, is_name};
use tickwire_node::{
    operate::{admin::no_store, observe::AdminState},
    protocols::{http::body, problem::HttpProblem},
};
use tickwire_runtime::{telemetry, telemetry::truncated};

use super::{Changed, ScriptError, Scripts};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Params {
    #[serde(rename = "share")]
    percentage: Option<String>,
    version: Option<String>,
    /// The name of the uploaded file, which error messages show before the line number.
    file: Option<String>,
}

/// A request to change a script. Scripts decide on the permissions of clients, so this needs an API key even on
/// loopback.
struct ChangeRequest {
    name: String,
    key: Arc<str>,
    percentage: Percentage,
    params: Params,
}

impl FromRequestParts<Arc<AdminState>> for ChangeRequest {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<AdminState>) -> Result<Self, HttpProblem> {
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
        let percentage = params.percentage.as_deref().map_or(Ok(Percentage::ALL), |text| truncated(text).parse());
        let percentage = percentage.map_err(invalid)?;
        Ok(Self { name, key: operator.name().cloned().unwrap_or_default(), percentage, params })
    }
}

pub(super) fn routes(scripts: Arc<Scripts>) -> Router<Arc<AdminState>> {
    Router::new()
        .route("/logic", get(list))
        .route("/logic/{name}", post(push).delete(remove))
        .route("/logic/{name}/use", post(use_version))
        .route("/logic/{name}/back", post(back))
        .route_layer(Extension(scripts))
}

async fn list(Extension(scripts): Extension<Arc<Scripts>>) -> Result<Response, HttpProblem> {
    Ok(no_store(json!({"versions": scripts.list().await.map_err(problem)?})))
}

async fn push(
    Extension(scripts): Extension<Arc<Scripts>>,
    request: ChangeRequest,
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

    let label = format!("{}@{}", request.name, VersionId::of(&file));
    let pushed = scripts.push(&request.name, file, request.percentage, &request.key).await;
    // The operator does not know the id of a refused version, so the error names the file instead.
    let name = request.params.file.as_deref().unwrap_or(&request.name);
    response(
        &request,
        pushed.map_err(|error| ScriptError { message: error.message.replacen(&label, name, 1), ..error }),
    )
}

async fn use_version(
    Extension(scripts): Extension<Arc<Scripts>>,
    request: ChangeRequest,
) -> Result<Response, HttpProblem> {
    let missing = || HttpProblem::bad_request("invalid_params", "The parameter version is missing.");
    let id = VersionId::typed(request.params.version.as_deref().ok_or_else(missing)?);
    response(&request, scripts.use_version(&request.name, id, request.percentage, &request.key).await)
}

async fn back(Extension(scripts): Extension<Arc<Scripts>>, request: ChangeRequest) -> Result<Response, HttpProblem> {
    response(&request, scripts.back(&request.name, &request.key).await)
}

async fn remove(Extension(scripts): Extension<Arc<Scripts>>, request: ChangeRequest) -> Result<Response, HttpProblem> {
    response(&request, scripts.remove(&request.name, &request.key).await)
}

fn response(request: &ChangeRequest, changed: Result<Changed, ScriptError>) -> Result<Response, HttpProblem> {
    let Changed { versions, nodes, warnings } = changed.map_err(problem)?;
    let running: Vec<_> = versions
        .running()
        .map(|(id, percentage)| json!({"version": id, "share_percent": percentage.percent()}))
        .collect();
    Ok(no_store(json!({"script": request.name, "running": running, "nodes": nodes, "warnings": warnings})))
}

fn problem(ScriptError { code, message }: ScriptError) -> HttpProblem {
    telemetry::refused(code, "a request about scripts is refused", &message);
    let status = match code {
        "no_such_script" | "no_such_version" => StatusCode::NOT_FOUND,
        "logic_unavailable" => StatusCode::SERVICE_UNAVAILABLE,
        "invalid_script" => StatusCode::UNPROCESSABLE_ENTITY,
        _ => StatusCode::CONFLICT,
    };
    HttpProblem::new(status, code, "The scripts were not changed", message)
}
