//! `GET /v1/openapi.json`: the OpenAPI description of the HTTP API.

use std::sync::OnceLock;

use axum::{
    http::header,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use serde_json::Value;

/// Written by hand, like the parts of the extensions. A test compares them with the routes.
const DOCUMENT: &str = include_str!("openapi.json");

/// The document of a node, which is put together at the first request.
pub(super) struct OpenApi {
    additions: Vec<&'static str>,
    text: OnceLock<Bytes>,
}

impl OpenApi {
    pub(super) fn new(additions: Vec<&'static str>) -> Self {
        Self { additions, text: OnceLock::new() }
    }

    pub(super) fn response(&self) -> Response {
        let text = self.text.get_or_init(|| openapi_document(self.additions.iter().copied()).to_string().into());
        let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-cache")];
        (headers, text.clone()).into_response()
    }
}

/// The document of the core, with the version of this build and the parts of the extensions.
pub fn openapi_document<'a>(additions: impl IntoIterator<Item = &'a str>) -> Value {
    let parse = |text| serde_json::from_str::<Value>(text).expect("the documents are valid JSON; a test checks that");
    let mut document = parse(DOCUMENT);
    document["info"]["version"] = env!("CARGO_PKG_VERSION").into();

    for addition in additions {
        merge(&mut document, parse(addition));
    }
    document
}

/// Joins objects by their keys, and appends lists.
fn merge(whole: &mut Value, part: Value) {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            for (key, value) in part {
                merge(whole.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(whole), Value::Array(part)) => whole.extend(part),
        (whole, part) => *whole = part,
    }
}
