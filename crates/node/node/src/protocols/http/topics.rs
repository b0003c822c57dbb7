//! `GET /v1/topics/{topic}`: the join reply of any topic.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    http::{HeaderValue, Method, StatusCode, Uri, header},
    response::Response,
};
use bytes::Bytes;
use serde::Deserialize;
use tickwire_topics::reading::{Form, ReadError};

use super::{Client, PathText, quotes::json_response, versions};
use crate::{
    Node,
    protocols::{problem, problem::HttpProblem},
};

/// The highest `limit`. It is the same for all topics, so that the OpenAPI document can state it.
const LIMIT_MAX: usize = 1_000;

#[derive(Debug, Deserialize)]
pub(super) struct TopicParams {
    limit: Option<usize>,
}

pub(super) async fn read(
    State(state): State<Arc<Node>>,
    method: Method,
    uri: Uri,
    client: Result<Client, HttpProblem>,
    version: Result<versions::AcceptedVersion, HttpProblem>,
    PathText(name): PathText,
    params: Result<Query<TopicParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    if is_broadcast(&uri) {
        return Err(wrong_method(method, uri).await);
    }
    let Client { principal, address } = client?;
    let invalid = |message: String| HttpProblem::bad_request("invalid_params", message);
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let limit = params.limit.map(|asked| super::limit(Some(asked), asked, LIMIT_MAX)).transpose()?;
    // Some programs end all paths with a slash. A topic that ends with one has it as `%2F`.
    let name = if uri.path().ends_with('/') { name.trim_end_matches('/') } else { &name };
    let settings = state.settings.load();
    let permit = state.streams.catalog.permit_version(&settings, &principal, name, version?.0).map_err(refusal)?;
    let params = permit.params_with(limit.map(|limit| limit as u64)).map_err(invalid)?;
    settings.pass_guard(&principal, address, name).await?;
    let reply = permit.read(&settings, Form::Reply, params).await.map_err(refusal)?.first;
    Ok(json_response(reply.unwrap_or(Bytes::from_static(b"{}"))))
}

/// Reads and broadcasts share one route, because a topic can contain slashes.
pub(super) async fn wrong_method(method: Method, uri: Uri) -> HttpProblem {
    let allowed = if is_broadcast(&uri) { "POST" } else { "GET,HEAD" };
    problem::wrong_method(method, uri).await.header(header::ALLOW, HeaderValue::from_static(allowed))
}

fn is_broadcast(uri: &Uri) -> bool {
    uri.path().trim_end_matches('/').ends_with("/broadcast")
}

pub(super) fn refusal(error: ReadError) -> HttpProblem {
    let (code, detail) = (error.code(), error.to_string());
    match error {
        ReadError::Denied { cause, copy, .. } => versions::denied(cause, detail, copy.as_deref()),
        ReadError::Guard { cause, .. } => HttpProblem::of_denied(&cause.into(), detail),
        ReadError::SymbolNotAccepted { .. }
        | ReadError::Unmatched { .. }
        | ReadError::Document { .. }
        | ReadError::WrongName { .. } => HttpProblem::not_found(code, detail),
        ReadError::NotAtEdge { .. } => super::not_at_edge(detail),
        ReadError::Unavailable { .. } => {
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, "A topic cannot be read at the moment", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
        ReadError::TooManyStreams | ReadError::TooManyStates => {
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, "Too many streams", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
        ReadError::NoTopic | ReadError::TooMany { .. } => HttpProblem::bad_request(code, detail),
    }
}
