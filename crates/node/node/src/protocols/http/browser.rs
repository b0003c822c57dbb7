//! What browsers need before web pages of other origins can read the API, and before an `EventSource` survives a
//! temporary refusal.
//!
//! The origins that may open a socket may also read everything below `/v1` and `/udf` (CORS, in the Fetch standard).
//! They may neither write nor use cookies and passwords that the browser has stored.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Response},
};
use tickwire_access::{
    event_source,
    mount::segments,
    settings::{ActiveSettings, SettingsHandle},
};
use tickwire_channels::handshake::Origins;
use tickwire_runtime::{telemetry, telemetry::truncated};

use super::host;
use crate::protocols::problem::HttpProblem;

/// The headers that a page of another origin can read, in addition to those that the standard allows.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "retry-after, www-authenticate, x-tickwire-reason, x-tickwire-next, x-tickwire-missing, x-tickwire-forgotten, \
     x-tickwire-delay",
);

/// For how many seconds a browser may repeat a request without asking again.
const MAX_AGE: HeaderValue = HeaderValue::from_static("3600");

/// A request that a web page may send: a read below `/v1` or `/udf`, or the browser's preflight request for one.
#[derive(Debug)]
pub(super) struct PageRead {
    /// The value of `Access-Control-Allow-Origin`.
    shared_with: Option<HeaderValue>,
    is_preflight: bool,
    for_event_source: bool,
}

impl PageRead {
    /// `None` if the response is the same for all clients.
    pub(super) fn of(settings: &SettingsHandle, request: &Request) -> Option<Self> {
        let (method, headers, uri) = (request.method(), request.headers(), request.uri());
        let is_read = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let is_shared = matches!(segments(uri.path()).next(), Some("v1" | "udf"));
        (is_read && is_shared).then(|| Self {
            shared_with: shared_with(&settings.load(), headers, uri),
            is_preflight: method == Method::OPTIONS
                && headers.contains_key(header::ORIGIN)
                && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD),
            for_event_source: method == Method::GET && event_source::is_client(headers),
        })
    }

    /// Answers a browser that asks whether a page may send a request. `None` for all other requests.
    pub(super) fn answer_preflight(&self, headers: &HeaderMap) -> Option<Response> {
        self.is_preflight.then(|| answer_preflight(headers, self.shared_with.is_some()))
    }

    /// Adds the headers of the Fetch standard, and turns a temporary refusal into a stream if the client needs that.
    pub(super) fn adapt(self, response: Response) -> Response {
        let mut response = if self.for_event_source { event_source::soften(response) } else { response };
        let fields = response.headers_mut();
        // Also on refusals and for clients without an origin. Otherwise a cache could give their response to a page.
        fields.append(header::VARY, HeaderValue::from_static("origin"));
        if let Some(origin) = self.shared_with {
            fields.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            fields.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
        }
        response
    }
}

/// The value of `Access-Control-Allow-Origin`. `None` if the request does not come from a web page, or no `[[socket]]`
/// accepts its origin.
fn shared_with(settings: &ActiveSettings, headers: &HeaderMap, uri: &Uri) -> Option<HeaderValue> {
    let mut origins = headers.get_all(header::ORIGIN).iter();
    let origin = origins.next().filter(|_| origins.next().is_none())?;
    let host = host(headers, uri);
    let mut rules = settings.mounts.iter().map(|mount| &mount.rules.origins);
    if rules.clone().any(|rule| *rule == Origins::Any) {
        return Some(HeaderValue::from_static("*"));
    }
    rules.any(|rule| rule.check(Some(origin.as_bytes()), host.as_deref()).is_ok()).then(|| origin.clone())
}

fn answer_preflight(headers: &HeaderMap, is_shared: bool) -> Response {
    let method = &headers[header::ACCESS_CONTROL_REQUEST_METHOD];
    if !is_shared || (method != "GET" && method != "HEAD") {
        let detail = format!(
            "A page of {:?} may not send {:?}: only GET is allowed, and only from the origins of a [[socket]].",
            truncated(&String::from_utf8_lossy(headers[header::ORIGIN].as_bytes())),
            truncated(&String::from_utf8_lossy(method.as_bytes())),
        );
        telemetry::refused("origin_not_allowed", "request refused", &detail);
        return HttpProblem::forbidden("origin_not_allowed", detail).into_response();
    }
    let mut response = StatusCode::NO_CONTENT.into_response();
    let fields = response.headers_mut();
    fields.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD"));
    fields.insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
    if let Some(requested) = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        fields.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
        // A browser that remembers this header would send a POST with JSON without asking.
        if String::from_utf8_lossy(requested.as_bytes()).to_ascii_lowercase().contains("content-type") {
            fields.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("0"));
        }
    }
    response
}
