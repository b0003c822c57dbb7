//! The web pages, embedded in the binary: the one with the prices, and the one of the admin port.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use rust_embed::{EmbeddedFile, RustEmbed};

use super::PathText;
use crate::protocols::problem::HttpProblem;

/// The files of `page/dist`. Empty if the page was not built.
#[derive(RustEmbed)]
#[folder = "page/dist"]
#[allow_missing = true]
struct Assets;

/// The page may only load from and connect to its own host, and no other page may embed it. `connect-src 'self'`
/// includes WebSockets.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; \
     connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// `GET /`.
pub(crate) async fn index(headers: HeaderMap) -> Response {
    page("index.html", &headers)
}

/// `GET /` of the admin port.
pub(crate) async fn admin_index(headers: HeaderMap) -> Response {
    page("admin/admin.html", &headers)
}

/// `GET /assets/{name}`.
pub(crate) async fn asset(PathText(name): PathText, headers: HeaderMap) -> Response {
    asset_response(Assets::get(&format!("assets/{name}")), &name, &headers)
}

/// `GET /assets/{name}` of the admin port.
pub(crate) async fn admin_asset(PathText(name): PathText, headers: HeaderMap) -> Response {
    asset_response(Assets::get(&format!("admin/assets/{name}")), &name, &headers)
}

fn page(path: &str, headers: &HeaderMap) -> Response {
    Assets::get(path).map_or_else(not_built, |file| page_response(file, headers))
}

/// The response with an HTML page.
pub fn page_response(file: EmbeddedFile, headers: &HeaderMap) -> Response {
    answer(headers, file, "text/html; charset=utf-8", "no-cache")
}

/// The response with a file that a page needs. Its name contains a hash of the content, so browsers may cache it for
/// ever.
pub fn asset_response(file: Option<EmbeddedFile>, name: &str, headers: &HeaderMap) -> Response {
    match file {
        Some(file) => answer(headers, file, content_type(name), "public, max-age=31536000, immutable"),
        None => HttpProblem::not_found("no_such_path", "The web page has no such file; reload it.").into_response(),
    }
}

fn answer(headers: &HeaderMap, file: EmbeddedFile, content_type: &'static str, cache: &'static str) -> Response {
    let etag = etag(&file);
    let mut response = if is_cached(headers, &etag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        let body = match file.data {
            std::borrow::Cow::Borrowed(bytes) => Bytes::from_static(bytes),
            std::borrow::Cow::Owned(bytes) => Bytes::from(bytes),
        };
        Response::new(Body::from(body))
    };
    let fields = response.headers_mut();
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    fields.insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
    fields.insert(header::ETAG, etag);
    fields.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    fields.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

/// Whether `If-None-Match` lists this tag. The comparison is weak (RFC 9110, 13.1.2), because proxies that compress a
/// file put `W/` before its tag.
fn is_cached(headers: &HeaderMap, etag: &HeaderValue) -> bool {
    let lists = headers.get_all(header::IF_NONE_MATCH).into_iter();
    let mut tags = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    tags.any(|tag| tag == b"*" || tag.strip_prefix(b"W/").unwrap_or(tag) == etag.as_bytes())
}

fn etag(file: &EmbeddedFile) -> HeaderValue {
    let hash = file.metadata.sha256_hash();
    let hex: String = hash[..12].iter().map(|byte| format!("{byte:02x}")).collect();
    HeaderValue::try_from(format!("\"{hex}\"")).expect("hexadecimal digits are valid in a header")
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("ico") => "image/x-icon",
        Some("json" | "map") => "application/json",
        Some("webmanifest") => "application/manifest+json",
        Some("woff2") => "font/woff2",
        Some("html") => "text/html; charset=utf-8",
        _ => "application/octet-stream",
    }
}

fn not_built() -> Response {
    const TEXT: &str = "Tickwire is running, but this build has no web page. Run `make page` and build the server again.\n\
        The API works without it: try GET /v1/quotes.\n";
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::CACHE_CONTROL, "no-store")], TEXT).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_tags_are_compared_weakly_and_can_be_lists() {
        let is_listed = |lines: &[&'static str]| {
            let headers = lines.iter().map(|line| (header::IF_NONE_MATCH, HeaderValue::from_static(line))).collect();
            is_cached(&headers, &HeaderValue::from_static(r#""ab""#))
        };
        for line in [r#""ab""#, r#"W/"ab""#, r#""x", W/"ab""#, r#""ab","x""#, "*"] {
            assert!(is_listed(&[line]) && is_listed(&[r#""y""#, line]), "{line}");
        }
        for line in ["", "ab", r#""abc""#, r#"W/"x", "a""#, r#""*""#] {
            assert!(!is_listed(&[line]), "{line}");
        }
    }

    #[tokio::test]
    async fn files_outside_the_page_are_not_served() {
        for name in ["../Cargo.toml", "..", "a/../../x", "", "a//b", ".hidden", "..\\x"] {
            assert_eq!(asset(PathText(name.to_owned()), HeaderMap::new()).await.status(), 404, "{name}");
        }
    }
}
