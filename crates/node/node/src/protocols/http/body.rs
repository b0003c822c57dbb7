//! Reads request bodies with limits of size and time.

use std::{borrow::Cow, io::Read as _, time::Duration};

use axum::{
    body::{Body, HttpBody as _},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
};
use bytes::{Buf as _, Bytes};
use flate2::bufread::MultiGzDecoder;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tickwire_market::text::{to_utf8, without_padding};
use tickwire_runtime::{telemetry, telemetry::truncated};

use crate::protocols::problem::HttpProblem;

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum length of a parser error in a response, because the error repeats a part of the body.
const ERROR_CHARS_MAX: usize = 200;

/// Reads a whole body and decompresses it. The limit applies before and after decompression. If the announced length
/// exceeds it, the body is refused before it is sent.
pub async fn read(headers: &HeaderMap, body: Body, limit: usize) -> Result<Bytes, HttpProblem> {
    Encoding::of(headers).map_err(|seen| unsupported_encoding(&seen))?;
    if body.size_hint().lower() > limit as u64 {
        return Err(HttpProblem::body_too_large(limit));
    }
    let body = match tokio::time::timeout(BODY_TIMEOUT, collect(Limited::new(body, limit))).await {
        Ok(Ok(body)) => body,
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(HttpProblem::body_too_large(limit)),
        Ok(Err(error)) => {
            return Err(HttpProblem::bad_request("body_incomplete", format!("The body ended too early: {error}.")));
        }
        Err(_) => {
            let detail = format!("The body was not complete after {} seconds.", BODY_TIMEOUT.as_secs());
            telemetry::refused("body_timeout", "request refused", &detail);
            return Err(HttpProblem::new(
                StatusCode::REQUEST_TIMEOUT,
                "body_timeout",
                "The body took too long",
                detail,
            ));
        }
    };
    decompress(headers, body, limit)
}

pub(super) fn decompress(headers: &HeaderMap, body: Bytes, limit: usize) -> Result<Bytes, HttpProblem> {
    let encoding = Encoding::of(headers).map_err(|seen| unsupported_encoding(&seen))?;
    encoding.decompress(body, limit).map_err(|error| match error {
        DecompressError::TooLarge => HttpProblem::body_too_large(limit),
        DecompressError::Malformed(_) => {
            telemetry::refused("invalid_gzip", "request refused", &error);
            HttpProblem::bad_request("invalid_gzip", format!("Content-Encoding is gzip, but {error}."))
        }
    })
}

/// Most bodies arrive in one part. Waiting for their end would take another turn of the connection, and a timer.
async fn collect(mut body: Limited<Body>) -> Result<Bytes, axum::BoxError> {
    let first = body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok()).unwrap_or_default();
    if body.is_end_stream() {
        return Ok(first);
    }
    let mut whole = first.chain(body.collect().await?.aggregate());
    Ok(whole.copy_to_bytes(whole.remaining()))
}

/// How a body is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Plain,
    Gzip,
}

/// A body cannot be decompressed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecompressError {
    #[error("the decompressed body is larger than the limit")]
    TooLarge,
    #[error("the body cannot be decompressed: {0}")]
    Malformed(std::io::Error),
}

impl Encoding {
    /// Reads `Content-Encoding`. The error is the value if it is not supported.
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, String> {
        if !headers.contains_key(header::CONTENT_ENCODING) {
            return Ok(Self::Plain);
        }
        let values =
            headers.get_all(header::CONTENT_ENCODING).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let seen = values.collect::<Vec<_>>().join(",");
        let names = seen.split(',').map(|name| name.trim().to_ascii_lowercase());
        let names: Vec<_> = names.filter(|name| !matches!(name.as_str(), "" | "identity")).collect();
        match names.as_slice() {
            [] => Ok(Self::Plain),
            [one] if one == "gzip" || one == "x-gzip" => Ok(Self::Gzip),
            _ => Err(seen),
        }
    }

    /// Decompresses a body to at most `limit` bytes. A compressed body can be a thousand times smaller than its
    /// content.
    pub(super) fn decompress(self, body: Bytes, limit: usize) -> Result<Bytes, DecompressError> {
        if self == Self::Plain {
            return Ok(body);
        }
        let mut decompressed = Vec::new();
        let mut content = MultiGzDecoder::new(&body[..]).take(limit as u64 + 1);
        content.read_to_end(&mut decompressed).map_err(DecompressError::Malformed)?;
        if decompressed.len() > limit { Err(DecompressError::TooLarge) } else { Ok(decompressed.into()) }
    }
}

fn unsupported_encoding(seen: &str) -> HttpProblem {
    let detail = format!(
        "Content-Encoding is {:?}, expected gzip or identity; send the body uncompressed, without this header.",
        truncated(seen)
    );
    telemetry::refused("unsupported_encoding", "request refused", &detail);
    HttpProblem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_encoding",
        "The encoding of the body is not supported",
        detail,
    )
    .header(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip, identity"))
}

/// A text in UTF-8 without a byte order mark. Editors write such a mark, and PowerShell writes UTF-16. Programs in C
/// often send the zero byte after a string.
pub fn utf8(body: &Bytes) -> Bytes {
    match to_utf8(body) {
        Cow::Borrowed(text) => body.slice_ref(without_padding(text)),
        Cow::Owned(text) => Bytes::copy_from_slice(without_padding(&text)),
    }
}

/// The media type of a body in lower case, without parameters. Empty if the header is missing.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// The response to a body of an unsupported media type.
pub(super) fn unsupported(seen: &str, accepted: &'static str) -> HttpProblem {
    let seen = if seen.is_empty() { "none".to_owned() } else { format!("{:?}", truncated(seen)) };
    HttpProblem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_media_type",
        "The media type is not supported",
        format!("Content-Type is {seen}, expected {accepted}."),
    )
    .header(HeaderName::from_static("accept-post"), HeaderValue::from_static(accepted))
}

/// Reads and parses a JSON body.
pub(super) async fn read_json<T: serde::de::DeserializeOwned>(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<T, HttpProblem> {
    let seen = media_type(headers);
    if seen != "application/json" {
        return Err(unsupported(&seen, "application/json"));
    }
    let body = utf8(&read(headers, body, limit).await?);
    serde_json::from_slice(&body).map_err(|error| {
        let position = format!("line {} column {}", error.line(), error.column());
        let error = error.to_string();
        let error = error.strip_suffix(&format!(" at {position}")).unwrap_or(&error);
        let error: String = error.chars().take(ERROR_CHARS_MAX).collect();
        HttpProblem::bad_request("invalid_json", format!("Invalid JSON in the body at {position}: {error}."))
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn headers(values: &[&'static str]) -> HeaderMap {
        values.iter().map(|value| (header::CONTENT_ENCODING, HeaderValue::from_static(value))).collect()
    }

    fn gzipped(content: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn encoding_is_read_in_any_case() {
        for (values, expected) in [
            (&[][..], Ok(Encoding::Plain)),
            (&[""], Ok(Encoding::Plain)),
            (&["Identity"], Ok(Encoding::Plain)),
            (&["GZIP"], Ok(Encoding::Gzip)),
            (&["x-gzip"], Ok(Encoding::Gzip)),
            (&["identity, gzip"], Ok(Encoding::Gzip)),
            (&["identity", "gzip"], Ok(Encoding::Gzip)),
            (&["br"], Err("br".to_owned())),
            (&["gzip, gzip"], Err("gzip, gzip".to_owned())),
        ] {
            assert_eq!(Encoding::of(&headers(values)), expected, "{values:?}");
        }
    }

    #[test]
    fn decompressed_size_is_limited() {
        let decompress = |body: Vec<u8>, limit| Encoding::Gzip.decompress(body.into(), limit);
        assert_eq!(decompress(gzipped(b"abc"), 3).unwrap(), "abc");
        assert_eq!(decompress([gzipped(b"ab"), gzipped(b"c")].concat(), 3).unwrap(), "abc");
        assert!(matches!(decompress(gzipped(b"abcd"), 3), Err(DecompressError::TooLarge)));
        assert!(matches!(decompress(gzipped(&vec![0; 1_000_000]), 1_000), Err(DecompressError::TooLarge)));
        for broken in [b"abc".to_vec(), gzipped(b"abc")[..12].to_vec(), Vec::new()] {
            assert!(matches!(decompress(broken, 3), Err(DecompressError::Malformed(_))));
        }
    }

    #[test]
    fn text_is_converted_to_plain_utf8() {
        for (body, expected) in [
            (&b"\xef\xbb\xbf{}"[..], "{}"),
            (b"{}", "{}"),
            (b"", ""),
            (b"{}\0", "{}"),
            (b"{}\0\r\n\0\0", "{}"),
            (b"\xff\xfe{\0}\0", "{}"),
            (b"\xfe\xff\0{\0}", "{}"),
        ] {
            assert_eq!(utf8(&Bytes::from_static(body)), expected);
        }
    }
}
