//! `GET /v1/openapi.json`: the OpenAPI description of the HTTP API.

use axum::{
    http::header,
    response::{IntoResponse as _, Response},
};

/// Written by hand. A test compares it with the routes.
const DOCUMENT: &str = include_str!("openapi.json");

/// Returns the document with the version of this build.
pub(super) async fn document() -> Response {
    let text = DOCUMENT.replacen("VERSION", env!("CARGO_PKG_VERSION"), 1);
    ([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-cache")], text).into_response()
}
