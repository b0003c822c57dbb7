//! The routers of a program: which paths they may have, and which route a request belongs to.

use std::{fmt, sync::Arc};

use axum::{
    Extension, Router,
    body::Body,
    extract::{DefaultBodyLimit, MatchedPath, Request},
    middleware::{Next, from_fn},
};
use http::{HeaderValue, header, request::Parts};
use tickwire_access::mount::{Mount, segments};
use tickwire_shared::doc::is_document_path;
use tower::ServiceExt as _;

use crate::{AppValue, CustomCode};

/// The first segments of the node's routes, apart from its page. Later versions can add routes there without breaking a
/// program.
const RESERVED: [&str; 4] = ["v1", "udf", "demo", "mqtt"];

/// The kind of function for operators.
pub(super) const KIND: &str = "route";

/// The name of fallbacks and nested services, which have no path.
const UNNAMED: &str = "other";

/// The clients that may call a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// Callers with a token, an API key or a login.
    Credentials,
    /// Anyone.
    Open,
}

/// A router of the program.
pub struct RoutesEntry {
    paths: Arc<[&'static str]>,
    access: RouteAccess,
    with_value: Box<dyn Fn(AppValue) -> Router + Send + Sync>,
}

/// A request whose route is known. No code of the program has seen it yet.
#[derive(Clone)]
pub(crate) struct MatchedRoute {
    pub(crate) access: RouteAccess,
    pub(crate) head: Parts,
    /// The path as the program has written it, such as `/orders/{id}`.
    pub(crate) name: &'static str,
    /// The program's layers and handler.
    pub(super) handler: Next,
    /// The methods of the path, if the request has another one.
    pub(super) allow: Option<HeaderValue>,
}

impl RoutesEntry {
    /// A router whose state is derived from the application value by `state`.
    pub fn new<S: Clone + Send + Sync + 'static>(
        router: Router<S>,
        access: RouteAccess,
        state: fn(AppValue) -> S,
    ) -> Self {
        let paths = paths_of(&router);
        Self { paths, access, with_value: Box::new(move |value| router.clone().with_state(state(value))) }
    }

    /// An error message for each path that belongs to the node.
    pub(crate) fn clashes(&self, mounts: &[Arc<Mount>]) -> Vec<String> {
        let message = |path| {
            format!(
                "the program's route {path:?} clashes with the routes of Tickwire; \
                 choose a path outside of /{} and of the sockets, such as /api",
                RESERVED.join(", /")
            )
        };
        self.paths.iter().filter(|path| is_reserved(mounts, path)).map(message).collect()
    }

    /// The router, with a layer that returns the [`MatchedRoute`] instead of running it. So the node's threads can do
    /// the routing.
    fn matcher(&self, value: AppValue) -> Router {
        let paths = Arc::clone(&self.paths);
        let access = self.access;
        let intercept = move |request: Request, handler: Next| {
            let (head, _) = request.into_parts();
            let matched = head.extensions.get::<MatchedPath>().map(MatchedPath::as_str);
            let name = paths.iter().copied().find(|path| Some(*path) == matched).unwrap_or(UNNAMED);
            std::future::ready(Extension(MatchedRoute { access, head, name, handler, allow: None }))
        };
        // The node applies `limits.body_bytes` instead.
        (self.with_value)(value).layer(DefaultBodyLimit::disable()).layer(from_fn(intercept))
    }
}

/// axum lists the paths of a router only in its debug output. They are used for messages and labels, and never for
/// routing. Names of functions are static, and a program adds its routers once.
fn paths_of<S>(router: &Router<S>) -> Arc<[&'static str]> {
    let text = format!("{router:?}");
    let routes = text.split("fallback_router:").next().unwrap_or_default();
    let paths = routes.split('"').filter(|part| part.starts_with('/') && !part.contains("__private"));
    paths.map(|path| &*path.to_owned().leak()).collect()
}

fn is_reserved(mounts: &[Arc<Mount>], path: &str) -> bool {
    segments(path).next().is_some_and(|first| RESERVED.contains(&first))
        || Mount::find(mounts, path).is_some()
        || is_document_path(mounts, path)
}

impl fmt::Debug for RoutesEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}

impl CustomCode {
    /// Joins the routers of the program.
    ///
    /// # Panics
    /// If two of them have the same route, or both have a fallback. The message of axum names the route.
    pub(crate) fn start_routes(&self, value: &AppValue) {
        let entries = &self.program.routes;
        for path in entries.iter().flat_map(|entry| entry.paths.iter()) {
            self.functions.get(KIND, path);
        }
        let merged = entries.iter().map(|entry| entry.matcher(Arc::clone(value))).reduce(Router::merge);
        // The empty router replaces a default fallback with one that has no layer, and so matches nothing.
        let router = merged.map(|router| router.merge(Router::new()));
        *self.web.router.write() = router;
    }

    /// The custom route of a request. `None` if the node answers it.
    pub(crate) async fn find_route(&self, head: &Parts) -> Option<MatchedRoute> {
        let router = self.web.router.read().clone()?;
        let mut head = head.clone();
        // The extensions contain the path parameters of the node's own router.
        head.extensions.clear();
        let Ok(mut found) = router.oneshot(Request::from_parts(head, Body::empty())).await;
        let allow = found.headers_mut().remove(header::ALLOW);
        Some(MatchedRoute { allow, ..found.extensions_mut().remove::<MatchedRoute>()? })
    }

    /// Whether the program can have a route for this path.
    pub(crate) fn may_route(&self, path: &str) -> bool {
        !is_reserved(&self.core.settings.load().mounts, path)
    }
}
