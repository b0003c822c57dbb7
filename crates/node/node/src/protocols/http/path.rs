//! Paths with empty segments, such as `/v1/quotes/` and `//v1/stream`. Programs send them when they join an address
//! that ends in a slash with a path.
//!
//! The slashes of a symbol or topic belong to its name: `/ES` and `ES` are different symbols. So the name is used as it
//! is first. Only if it does not exist, the slashes around it are ignored.

use std::collections::BTreeSet;

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{Method, StatusCode, Uri, uri::PathAndQuery},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use tickwire_access::admission::Connection;
use tower::ServiceExt as _;

use crate::{Node, protocols::problem};

/// Answers a request whose path has no route. `tidied` has the same routes, and gets the request if its path has empty
/// segments.
pub(crate) async fn serve_unrouted(tidied: Router, mut request: Request) -> Response {
    let Some(uri) = without_empty_segments(request.uri()) else {
        return problem::not_found(request.uri().clone()).await.into_response();
    };
    *request.uri_mut() = uri;
    dispatch(tidied, request).await
}

/// The same address without empty segments before and after the name of its route. `None` if it has none.
fn without_empty_segments(uri: &Uri) -> Option<Uri> {
    with_path(uri, tidied_path(uri.path())?)
}

fn with_path(uri: &Uri, path: String) -> Option<Uri> {
    let path = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(path).ok()?);
    Uri::from_parts(parts).ok()
}

/// All routes have a fixed name of up to two segments. The rest of the path can be a symbol or a topic.
fn tidied_path(path: &str) -> Option<String> {
    let (first, rest) = next_segment(path);
    let (second, rest) = next_segment(rest);
    let name = [first, second].into_iter().filter(|segment| !segment.is_empty());
    let mut tidied = name.fold(String::new(), |path, segment| path + "/" + segment);
    tidied.push_str(if rest.bytes().all(|byte| byte == b'/') { "" } else { rest });
    if tidied.is_empty() {
        tidied.push('/');
    }
    (tidied != path).then_some(tidied)
}

/// The first segment that is not empty, and the path after it.
fn next_segment(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.split_at(path.find('/').unwrap_or(path.len()))
}

/// Passes a request to its route. If a read finds nothing, it is repeated without the slashes around the name at the
/// end of its path.
pub(super) async fn serve(state: &Node, tidied: Router, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_read || !(path.ends_with('/') || path.contains("//")) {
        return next.run(request).await;
    }
    Box::pin(serve_named(state, tidied, request, next)).await
}

async fn serve_named(state: &Node, tidied: Router, request: Request, next: Next) -> Response {
    // The request's other extensions are left out, because they include the parameters that the router took from the
    // first path.
    let mut again = Request::new(Body::empty());
    *again.method_mut() = request.method().clone();
    *again.version_mut() = request.version();
    *again.headers_mut() = request.headers().clone();
    if let Some(connection) = request.extensions().get::<Connection>() {
        again.extensions_mut().insert(connection.clone());
    }
    let uri = request.uri().clone();
    let response = next.run(request).await;
    if response.status() != StatusCode::NOT_FOUND {
        return response;
    }
    match named(state, &uri).await {
        Some(uri) => {
            *again.uri_mut() = uri;
            dispatch(tidied, again).await
        }
        None => response,
    }
}

/// Passes a request to the route of its new path.
async fn dispatch(router: Router, request: Request) -> Response {
    router.oneshot(request).await.unwrap_or_else(|never| match never {})
}

/// The address without the slashes around the name at its end. `None` if there is nothing to remove.
async fn named(state: &Node, uri: &Uri) -> Option<Uri> {
    let (first, rest) = next_segment(uri.path());
    let (second, rest) = next_segment(rest);
    let name = rest.strip_prefix('/')?;
    let shorter = name.trim_end_matches('/');
    let is_symbol = matches!(second, "quotes" | "bars");
    let may_begin_late = shorter.starts_with('/') && !(is_symbol && symbols_begin_with_slash(state).await);
    let shorter = if may_begin_late { shorter.trim_start_matches('/') } else { shorter };
    if shorter == name { None } else { with_path(uri, format!("/{first}/{second}/{shorter}")) }
}

/// Whether the market has symbols such as `/ES`. Then `//ES` means this symbol even before its first quote, and not
/// `ES`.
async fn symbols_begin_with_slash(state: &Node) -> bool {
    let mut missing = BTreeSet::new();
    let next = Box::pin(state.quotes.list(Some("/".to_owned()), 1, &mut missing)).await;
    !missing.is_empty() || next.quotes.first().is_some_and(|quote| quote.latest.symbol.as_str().starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_segments_around_the_name_of_a_route_are_removed() {
        for (path, expected) in [
            ("/v1/quotes/", Some("/v1/quotes")),
            ("//v1///quotes//?limit=1", Some("/v1/quotes?limit=1")),
            ("/v1//quotes/A/B", Some("/v1/quotes/A/B")),
            ("//", Some("/")),
            ("/demo//publish/", Some("/demo/publish")),
            // The rest may be a name.
            ("/v1//topics/room:http://a/broadcast/", Some("/v1/topics/room:http://a/broadcast/")),
            ("/v1//quotes//ES", Some("/v1/quotes//ES")),
            ("/v1/quotes/A//B/", None),
            ("/v1/quotes", None),
            ("/", None),
        ] {
            let seen = without_empty_segments(&path.parse().unwrap()).map(|uri| uri.to_string());
            assert_eq!(seen.as_deref(), expected, "{path}");
        }
    }
}
