//! The environment variables with which OpenTelemetry configures every exporter.

use std::time::Duration;

use opentelemetry_otlp::{
    OTEL_EXPORTER_OTLP_HEADERS, OTEL_EXPORTER_OTLP_TIMEOUT, OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT,
    OTEL_EXPORTER_OTLP_TRACES_HEADERS, OTEL_EXPORTER_OTLP_TRACES_TIMEOUT,
};
use percent_encoding::percent_decode_str;

/// How spans are sent to the collector. It has no debug output, because the headers can contain a key.
pub struct OtlpVariables {
    /// The names and values of headers for each request.
    pub headers: Vec<(String, String)>,
    /// How long the collector may take for a batch of spans.
    pub timeout: Duration,
}

impl OtlpVariables {
    /// Reads the variables of this process. A variable for traces overrides the general one.
    pub fn from_environment() -> Self {
        let first_of = |names: [&str; 2]| {
            names.into_iter().filter_map(|name| std::env::var(name).ok()).find(|value| !value.is_empty())
        };
        let headers = first_of([OTEL_EXPORTER_OTLP_TRACES_HEADERS, OTEL_EXPORTER_OTLP_HEADERS]);
        let timeout = first_of([OTEL_EXPORTER_OTLP_TRACES_TIMEOUT, OTEL_EXPORTER_OTLP_TIMEOUT]);
        let timeout = timeout.and_then(|millis| millis.trim().parse().ok()).map(Duration::from_millis);
        Self {
            headers: parse_headers(&headers.unwrap_or_default()),
            timeout: timeout.unwrap_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT),
        }
    }
}

/// Parses `name=value,name=value`. The values are percent-encoded.
fn parse_headers(text: &str) -> Vec<(String, String)> {
    let decode = |(name, value): (&str, &str)| {
        (name.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8_lossy().into_owned())
    };
    text.split(',').filter_map(|pair| pair.split_once('=')).map(decode).collect()
}
