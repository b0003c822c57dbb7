//! Compresses responses with gzip.
//!
//! A body is compressed in independent slices, as the client reads it. So a slow client holds no compressor, which
//! takes a third of a megabyte, and no data waits for the next part of a stream.

use std::{cell::RefCell, io};

use axum::{
    BoxError,
    body::{Body, Bytes, HttpBody as _},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::Response,
};
use flate2::{Compress, Compression, Crc, FlushCompress};
use futures_util::stream;
use http_body_util::BodyExt as _;

/// A smaller body fits in one packet anyway.
const BODY_BYTES_MIN: u64 = 1_024;

/// How much is compressed before other tasks get their turn. This takes about a millisecond at most.
const SLICE_BYTES: usize = 64 * 1_024;

/// Higher levels take much longer, and save little more.
const LEVEL: Compression = Compression::new(3);

/// Deflate, without a file name, a time or an operating system (RFC 1952, 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// An empty block that ends the deflate stream (RFC 1951, 3.2.3).
const FINAL_BLOCK: [u8; 2] = [3, 0];

thread_local! {
    /// Clearing the memory of a new one takes nearly as long as compressing a small chart.
    static COMPRESSOR: RefCell<Compress> = RefCell::new(Compress::new(LEVEL, false));
}

/// The content coding that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContentCoding {
    Identity,
    Gzip,
}

/// Marks a response that is never compressed.
#[derive(Debug, Clone, Copy)]
struct Exempt;

impl ContentCoding {
    /// `None` unless the request is a read. Writes have short responses, and publishers must not pay for the
    /// negotiation.
    #[inline]
    pub(crate) fn negotiate(request: &Request) -> Option<Self> {
        let headers = request.headers();
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        is_read.then(|| if prefers_gzip(headers) && !may_be_forged(headers) { Self::Gzip } else { Self::Identity })
    }

    /// Encodes a response if that is useful. The router drops the body for `HEAD` before any of it is compressed.
    pub(crate) fn apply(self, mut response: Response) -> Response {
        if !is_compressible(&response) {
            return response;
        }
        let has_content = response.status() == StatusCode::OK;
        let headers = response.headers_mut();
        headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
        if self == Self::Identity {
            return response;
        }
        weaken_etag(headers);
        if !has_content || is_small(&response) {
            return response;
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        headers.remove(header::CONTENT_LENGTH);
        response.map(gzip)
    }
}

/// Keeps a response uncompressed. If it holds a secret beside text that an attacker chooses, its compressed size would
/// reveal the secret (BREACH).
pub(crate) fn exempt(mut response: Response) -> Response {
    if is_compressible(&response) {
        response.extensions_mut().insert(Exempt);
    }
    response
}

/// Whether `Accept-Encoding` allows gzip, and does not rank `identity` higher (RFC 9110, 12.5.3).
fn prefers_gzip(headers: &HeaderMap) -> bool {
    let weight_of = |coding: &str| {
        let lists = headers.get_all(header::ACCEPT_ENCODING).into_iter().filter_map(|list| list.to_str().ok());
        lists.flat_map(|list| list.split(',')).find_map(|entry| {
            let (name, parameter) = entry.split_once(';').unwrap_or((entry, "q=1"));
            name.trim().eq_ignore_ascii_case(coding).then(|| weight(parameter).unwrap_or(0.0))
        })
    };
    let weight_or_wildcard = |coding: &str| weight_of(coding).or_else(|| weight_of("*")).unwrap_or(0.0);
    let gzip = weight_or_wildcard("gzip");
    gzip > 0.0 && gzip >= weight_or_wildcard("identity")
}

/// The number in `q=0.5`.
fn weight(parameter: &str) -> Option<f32> {
    parameter.trim().strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok()
}

/// Whether a page of another site has sent the request with credentials that the browser adds by itself. Such a page
/// cannot read the response, but could guess private messages from its compressed size.
fn may_be_forged(headers: &HeaderMap) -> bool {
    let has_password = headers.get(header::AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"Basic "));
    (has_password || headers.contains_key(header::COOKIE))
        && headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site")
}

/// Whether the response depends on `Accept-Encoding`. With an ETag, its size does not matter, because a 304 must have
/// the same headers.
fn is_compressible(response: &Response) -> bool {
    let headers = response.headers();
    matches!(response.status(), StatusCode::OK | StatusCode::NOT_MODIFIED)
        && (!is_small(response) || headers.contains_key(header::ETAG))
        && headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).is_some_and(is_text_document)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && response.extensions().get::<Exempt>().is_none()
}

fn is_small(response: &Response) -> bool {
    let announced = response.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    announced.or_else(|| response.body().size_hint().upper()).is_some_and(|bytes| bytes < BODY_BYTES_MIN)
}

/// Other images and fonts are compressed already, and clients choose binary bars for their speed.
fn is_text_document(content_type: &str) -> bool {
    match content_type.split(';').next().unwrap_or_default() {
        "text/event-stream" => false,
        "application/json" | "application/x-ndjson" | "image/svg+xml" => true,
        other => other.starts_with("text/"),
    }
}

/// A strong tag would promise the same bytes as in the uncompressed response.
fn weaken_etag(headers: &mut HeaderMap) {
    if let Some(tag) = headers.get_mut(header::ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/".as_slice(), tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

fn gzip(source: Body) -> Body {
    let encoder = GzipEncoder { source, unread: Bytes::new(), checksum: Crc::new(), stage: Stage::Header };
    Body::from_stream(stream::try_unfold(encoder, GzipEncoder::next_chunk))
}

struct GzipEncoder {
    source: Body,
    /// The rest of the last frame of the source.
    unread: Bytes,
    checksum: Crc,
    stage: Stage,
}

enum Stage {
    Header,
    Data,
    Ended,
}

impl GzipEncoder {
    /// An error of the source ends the body without its trailer, so that nobody takes it for complete.
    async fn next_chunk(mut self) -> Result<Option<(Vec<u8>, Self)>, BoxError> {
        let mut chunk = Vec::new();
        match std::mem::replace(&mut self.stage, Stage::Data) {
            Stage::Header => chunk.extend(GZIP_HEADER),
            Stage::Data => tokio::task::yield_now().await,
            Stage::Ended => return Ok(None),
        }
        let slice = self.next_slice().await?;
        if let Some(slice) = &slice {
            self.checksum.update(slice);
            deflate(slice, &mut chunk)?;
        }
        if slice.is_none() || (self.unread.is_empty() && self.source.is_end_stream()) {
            chunk.extend(FINAL_BLOCK);
            chunk.extend(self.checksum.sum().to_le_bytes());
            chunk.extend(self.checksum.amount().to_le_bytes());
            self.stage = Stage::Ended;
        }
        // The chunk may wait for a slow client.
        chunk.shrink_to_fit();
        Ok(Some((chunk, self)))
    }

    async fn next_slice(&mut self) -> Result<Option<Bytes>, axum::Error> {
        while self.unread.is_empty() {
            let Some(frame) = self.source.frame().await else { return Ok(None) };
            self.unread = frame?.into_data().unwrap_or_default();
        }
        Ok(Some(self.unread.split_to(self.unread.len().min(SLICE_BYTES))))
    }
}

/// Appends deflate blocks that refer to no earlier data and end at a byte boundary, so that more blocks can follow.
fn deflate(slice: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    // At worst, a byte takes nine bits.
    out.reserve(slice.len() + slice.len() / 8 + 128);
    COMPRESSOR.with_borrow_mut(|compressor| {
        compressor.reset();
        compressor.compress_vec(slice, out, FlushCompress::Sync)
    })?;
    if out.len() == out.capacity() {
        return Err(io::Error::other("the compressed data exceeds its buffer"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use futures_util::{FutureExt as _, StreamExt as _};

    use super::*;

    #[tokio::test]
    async fn random_bytes_of_any_length_are_restored() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in [0, 1, SLICE_BYTES, 3 * SLICE_BYTES + 1] {
            let plain: Vec<u8> = (0..length).map(|_| random.u8(..)).collect();
            let compressed = gzip(Body::from(plain.clone())).collect().await.unwrap().to_bytes();
            let mut restored = Vec::new();
            flate2::read::GzDecoder::new(&*compressed).read_to_end(&mut restored).unwrap();
            assert_eq!(restored, plain);
        }
    }

    #[tokio::test]
    async fn part_of_a_stream_is_readable_at_once_and_an_error_is_passed_on() {
        let parts = stream::iter([Ok("first"), Err(io::Error::other("broken"))]);
        let mut chunks = gzip(Body::from_stream(parts)).into_data_stream();
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        decoder.write_all(&chunks.next().await.unwrap().unwrap()).unwrap();
        decoder.flush().unwrap();
        assert_eq!(decoder.get_ref().as_slice(), b"first");
        assert!(chunks.next().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn other_tasks_run_between_the_slices_of_a_large_body() {
        let mut chunks = gzip(Body::from(vec![0_u8; 2 * SLICE_BYTES])).into_data_stream();
        assert!(chunks.next().now_or_never().is_some());
        assert!(chunks.next().now_or_never().is_none());
    }
}
