//! Temporary refusals for the `EventSource` of browsers.
//!
//! After any response other than 200 with the type `text/event-stream`, a browser gives up for good (HTML standard,
//! section 9.2.3). So a temporary refusal becomes a stream that says when to come back, gives the reason in the event
//! `close`, and ends. The browser then connects again.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};

/// The code of a refusal, as an extension of its response.
#[derive(Debug, Clone, Copy)]
pub struct RefusalCode(pub &'static str);

/// After how many seconds a browser comes back if the refusal does not say it.
const RETRY_AFTER: u64 = 5;

/// Whether a request comes from an `EventSource`, or from a library that behaves like one. They send no body.
pub fn is_client(headers: &HeaderMap) -> bool {
    let has_body = [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::TRANSFER_ENCODING]
        .iter()
        .any(|name| headers.contains_key(name));
    !has_body && headers.get_all(header::ACCEPT).iter().any(|accept| names_event_stream(accept.as_bytes()))
}

fn names_event_stream(accept: &[u8]) -> bool {
    let mut types = accept.split(|byte| *byte == b',').map(|one| one.split(|byte| *byte == b';').next());
    types.any(|name| name.is_some_and(|name| name.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")))
}

/// Turns a temporary refusal into a stream. Other responses stay as they are.
pub fn soften(response: Response) -> Response {
    let is_temporary = matches!(
        response.status(),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::INTERNAL_SERVER_ERROR
    );
    let code = response.extensions().get::<RefusalCode>().filter(|_| is_temporary);
    let Some(RefusalCode(code)) = code else { return response };
    let seconds = response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    refusal(code, seconds.unwrap_or(RETRY_AFTER))
}

/// A stream that ends after the event `close`.
pub(crate) fn refusal(code: &'static str, retry_seconds: u64) -> Response {
    let mut response = stream(format!("retry: {}\n{}", retry_seconds * 1_000, close_event(code)).into());
    response.headers_mut().insert("x-tickwire-reason", HeaderValue::from_static(code));
    response
}

/// The last event of a stream.
pub fn close_event(reason: &str) -> String {
    format!("event: close\ndata: {{\"reason\":\"{reason}\"}}\n\n")
}

/// A response with server-sent events.
pub fn stream(events: Body) -> Response {
    let mut response = Response::new(events);
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    // A proxy that compresses the stream would hold events back.
    fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    // Without this header nginx buffers the response.
    fields.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        fields.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn event_source_is_recognised_by_its_accept_header() {
        for (accept, expected) in [
            ("text/event-stream", true),
            ("application/json, Text/Event-Stream;q=0.5", true),
            ("*/*", false),
            ("text/*", false),
            ("text/event-stream2", false),
        ] {
            assert_eq!(is_client(&headers(&[("accept", accept)])), expected, "{accept}");
        }
        assert!(!is_client(&HeaderMap::new()));
        assert!(!is_client(&headers(&[("accept", "text/event-stream"), ("content-type", "application/json")])));
    }
}
