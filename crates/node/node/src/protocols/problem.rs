//! Errors of the HTTP API, as problem JSON (RFC 9457).

use std::borrow::Cow;

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde_json::{Map, Value, json};
use tickwire_access::{
    admission::LimitExceeded, authorizer::GuardRefusal, event_source, event_source::RefusalCode, gate, gate::Denied,
};
use tickwire_auth::AuthError;
use tickwire_runtime::{telemetry, telemetry::truncated};

/// An error response with a status, a stable code of `docs/codes.md` and an explanation.
#[derive(Debug)]
pub struct HttpProblem(Box<Inner>);

#[derive(Debug)]
struct Inner {
    status: StatusCode,
    code: &'static str,
    title: &'static str,
    detail: Cow<'static, str>,
    headers: Vec<(HeaderName, HeaderValue)>,
    extra: Map<String, Value>,
    /// Whether an `EventSource` gets the response. Only limits set this, because they refuse requests that reach no
    /// route.
    for_event_source: bool,
}

impl HttpProblem {
    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        self.0.code
    }

    /// A problem whose `detail` says what was seen, what was expected and what to change.
    pub fn new(
        status: StatusCode,
        code: &'static str,
        title: &'static str,
        detail: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self(Box::new(Inner {
            status,
            code,
            title,
            detail: detail.into(),
            headers: Vec::new(),
            extra: Map::new(),
            for_event_source: false,
        }))
    }

    /// 400: the request is malformed.
    pub fn bad_request(code: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, "The request cannot be understood", detail)
    }

    /// 404.
    pub fn not_found(code: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::NOT_FOUND, code, "There is no such thing", detail)
    }

    /// 401.
    pub(crate) fn unauthenticated(code: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, code, "Credentials are missing or not valid", detail)
            .header(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"tickwire\""))
    }

    /// 403.
    pub fn forbidden(code: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::FORBIDDEN, code, "This is not allowed", detail)
    }

    /// 401 if the credentials are missing or invalid, 403 if they lack a permission, 503 if they cannot be checked at
    /// the moment.
    pub(crate) fn denied(cause: &Denied, detail: String) -> Self {
        gate::log_denied(cause);
        Self::of_denied(cause, detail)
    }

    /// The same for a cause that has been counted and logged.
    pub(crate) fn of_denied(cause: &Denied, detail: String) -> Self {
        match cause.status() {
            StatusCode::FORBIDDEN => Self::forbidden(cause.code(), detail),
            StatusCode::UNAUTHORIZED => Self::unauthenticated(cause.code(), detail),
            status => Self::new(status, cause.code(), "This cannot be decided at the moment", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1")),
        }
    }

    /// 413.
    pub(crate) fn body_too_large(limit: usize) -> Self {
        let detail = format!("The body has more than {limit} bytes; send it in parts, or raise limits.body_bytes.");
        telemetry::refused("body_too_large", "a request is refused", &detail);
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "The body is too large", detail)
    }

    /// 429: the client may try again after a second.
    pub fn busy(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "busy", "The node is at capacity", detail)
            .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
    }

    /// 500: a bug in the server.
    pub fn internal() -> Self {
        let detail = "Internal error; see the server log.";
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "Internal error", detail)
    }

    /// What was seen, what was expected and what to change.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// Adds a header to the response.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.0.headers.push((name, value));
        self
    }

    /// Adds a member to the JSON object.
    pub fn with(mut self, name: &str, value: Value) -> Self {
        self.0.extra.insert(name.to_owned(), value);
        self
    }
}

impl From<AuthError> for HttpProblem {
    fn from(error: AuthError) -> Self {
        Denied::from(error).into()
    }
}

impl From<GuardRefusal> for HttpProblem {
    fn from(refusal: GuardRefusal) -> Self {
        let detail = refusal.to_string();
        Self::of_denied(&refusal.into(), detail)
    }
}

impl From<Denied> for HttpProblem {
    fn from(error: Denied) -> Self {
        let detail = error.to_string();
        Self::denied(&error, detail)
    }
}

impl From<LimitExceeded> for HttpProblem {
    fn from(exceeded: LimitExceeded) -> Self {
        let mut problem = Self::new(exceeded.status(), exceeded.code(), exceeded.title(), exceeded.detail())
            .header(header::RETRY_AFTER, exceeded.retry_after());
        problem.0.for_event_source = exceeded.for_event_source;
        problem
    }
}

impl IntoResponse for HttpProblem {
    fn into_response(self) -> Response {
        let Inner { status, code, title, detail, headers, extra, for_event_source } = *self.0;
        let mut body = Map::new();
        body.insert("type".to_owned(), json!(format!("urn:tickwire:problem:{code}")));
        body.insert("title".to_owned(), json!(title));
        body.insert("status".to_owned(), json!(status.as_u16()));
        body.insert("code".to_owned(), json!(code));
        body.insert("detail".to_owned(), json!(detail));
        body.extend(extra);
        let mut response = Response::new(Body::from(Value::Object(body).to_string()));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response.headers_mut().extend(headers);
        response.extensions_mut().insert(RefusalCode(code));
        if !for_event_source {
            return response;
        }
        let mut response = event_source::soften(response);
        // Any page may read this response. The limits do not know which origins are allowed, and the code of a limit is
        // no secret.
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        response
    }
}

/// The response for a path without a route.
pub async fn not_found(uri: axum::http::Uri) -> HttpProblem {
    let detail = format!(
        "No route matches the path {:?}. The public port has the API below /v1 and sockets below their mounts, such as /socket/websocket; \
         the admin port lists its routes at /.",
        truncated(uri.path())
    );
    HttpProblem::not_found("no_such_path", detail)
}

/// The response for a route that does not have this method.
pub(crate) async fn wrong_method(method: axum::http::Method, uri: axum::http::Uri) -> HttpProblem {
    let detail = format!(
        "{:?} does not support the method {method}; the header Allow lists the supported methods.",
        truncated(uri.path())
    );
    HttpProblem::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", "The method is not allowed here", detail)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use tickwire_access::event_source::soften;

    use super::*;

    #[tokio::test]
    async fn problem_has_the_members_of_the_rfc_and_its_own() {
        let problem = HttpProblem::busy("Nothing was taken.").with("accepted", json!(0));
        let response = problem.into_response();
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()["retry-after"], "1");
        assert_eq!(response.headers()["content-type"], "application/problem+json");
        let body: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
        assert_eq!(
            body,
            json!({"type": "urn:tickwire:problem:busy", "title": "The node is at capacity", "status": 429, "code": "busy",
                "detail": "Nothing was taken.", "accepted": 0})
        );
    }

    #[tokio::test]
    async fn temporary_refusal_becomes_an_event_stream_with_its_code() {
        let softened = soften(HttpProblem::busy("Nothing was sent.").into_response());
        assert_eq!(
            (softened.status().as_u16(), &softened.headers()["x-tickwire-reason"]),
            (200, &"busy".parse().unwrap())
        );
        assert_eq!(softened.headers()["content-type"], "text/event-stream");
        let body = softened.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "retry: 1000\nevent: close\ndata: {\"reason\":\"busy\"}\n\n");
        assert_eq!(soften(HttpProblem::not_found("unmatched_topic", "").into_response()).status(), 404);
        assert_eq!(soften(HttpProblem::internal().into_response()).status(), 200);
    }
}
