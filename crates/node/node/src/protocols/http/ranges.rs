//! Formats and pages of the responses for ranges of bars and of trades.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;

/// This header has the value of `before` for the next page, in every format.
pub(super) const NEXT: &str = "x-tickwire-next";

/// The parameter `format`, for links and spreadsheets, which cannot send `Accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TextFormat {
    #[serde(alias = "JSON")]
    Json,
    #[serde(alias = "CSV")]
    Csv,
}

pub(super) fn wants_csv(format: Option<TextFormat>, headers: &HeaderMap) -> bool {
    format.map_or_else(|| prefers(headers, "text/csv"), |format| format == TextFormat::Csv)
}

/// Whether `Accept` begins with a media type.
pub(super) fn prefers(headers: &HeaderMap, media_type: &str) -> bool {
    let mut starts =
        headers.get_all(header::ACCEPT).iter().filter_map(|accept| accept.as_bytes().get(..media_type.len()));
    starts.any(|start| start.eq_ignore_ascii_case(media_type.as_bytes()))
}

/// A table that browsers save under this name.
pub(super) fn csv_response(name: &str, body: impl Into<Body>) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/csv; charset=utf-8"), (header::CACHE_CONTROL, "no-store")];
    let mut response = (headers, body.into()).into_response();
    let disposition = format!("attachment; filename=\"{}.csv\"", name.replace(['/', ':'], "_"));
    set_header(&mut response, "content-disposition", Some(&disposition));
    response
}

/// Sets a header, unless its value is absent or empty.
pub(super) fn set_header(response: &mut Response, name: &'static str, value: Option<&str>) {
    if let Some(value) = value.filter(|value| !value.is_empty()).and_then(|value| HeaderValue::try_from(value).ok()) {
        response.headers_mut().insert(name, value);
    }
}

/// The members `more` and `next` of a response in JSON.
pub(super) fn page_members(next: Option<&str>) -> String {
    next.map_or_else(|| r#""more":false"#.to_owned(), |next| format!(r#""more":true,"next":"{next}""#))
}
