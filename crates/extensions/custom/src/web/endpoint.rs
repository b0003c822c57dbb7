//! Checks the origin, the credentials and the body of a request to a custom route, before the program sees it.

use std::{
    future::{pending, poll_fn},
    net::SocketAddr,
    ops::ControlFlow,
    sync::Arc,
    time::Instant,
};

use axum::{
    body::Body,
    extract::{ConnectInfo, FromRequestParts, OptionalFromRequestParts, Request},
    http::{StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use futures_util::future::{BoxFuture, OptionFuture};
use tickwire_access::{admission::Connection, gate, gate::Denied, identity::Unidentified};
use tickwire_auth::{AuthError, Identity};
use tickwire_node::{
    Node,
    protocols::{
        http::{Endpoint, body, method_label},
        problem::HttpProblem,
    },
};
use tickwire_runtime::telemetry;
use tokio::sync::OnceCell;

use super::{Caller, MatchedRoute, RouteAccess, credentials::check_trusted_page};
use crate::{CustomCode, Error};

/// Identifies the caller when it is first needed, so that an open route costs no run of the connect hook.
struct LazyCaller {
    code: Arc<CustomCode>,
    /// The head of the request, as the client sent it.
    head: Parts,
    peer: SocketAddr,
    identified: OnceCell<Result<Caller, Denied>>,
}

impl Endpoint for CustomCode {
    fn serve(self: Arc<Self>, _: &Arc<Node>, request: Request) -> BoxFuture<'_, ControlFlow<Response, Request>> {
        Box::pin(async move {
            if !self.may_route(request.uri().path()) {
                return ControlFlow::Continue(request);
            }

            let began = Instant::now();
            let (mut head, body) = request.into_parts();
            let peer = head.extensions.get::<Connection>().map(|connection| connection.peer);
            let Some((route, peer)) = self.find_route(&head).await.zip(peer) else {
                return ControlFlow::Continue(Request::from_parts(head, body));
            };

            let name = route.name;
            let method = method_label(&head.method);
            // The connection would count for the limits as long as the program keeps the request.
            head.extensions.clear();
            let caller = LazyCaller { code: Arc::clone(&self), head, peer, identified: OnceCell::new() };
            let response = admit_and_answer(Arc::new(caller), route, body).await.into_response();
            self.count_request(name, method, response.status(), began);
            ControlFlow::Break(response)
        })
    }
}

async fn admit_and_answer(
    caller: Arc<LazyCaller>,
    mut route: MatchedRoute,
    body: Body,
) -> Result<Response, HttpProblem> {
    let settings = caller.code.core.settings.load();
    let head = &mut route.head;
    if !head.method.is_safe() {
        check_trusted_page(&settings, head).map_err(|mismatch| {
            let detail = format!("This page may not change anything: {mismatch}, or one that a [[socket]] lists.");
            telemetry::refused("origin_not_allowed", "request refused", &detail);
            HttpProblem::forbidden("origin_not_allowed", detail)
        })?;
    }

    if route.access == RouteAccess::Credentials {
        caller.get().await?;
    }

    let body = body::read(&head.headers, body, settings.config.limits.body_bytes).await?;
    if head.headers.remove(header::CONTENT_ENCODING).is_some() {
        head.headers.insert(header::CONTENT_LENGTH, body.len().into());
    }
    head.extensions.insert(ConnectInfo(caller.peer));
    head.extensions.insert(Arc::clone(&caller));

    let answered = caller.code.answer(route, body, Arc::clone(&caller).access_ended()).await;
    let mut response = answered.map_err(|error| problem_of(&error))?;
    if caller.identified.initialized() {
        // A shared cache must not give the response to other users.
        response.headers_mut().entry(header::CACHE_CONTROL).or_insert(header::HeaderValue::from_static("no-store"));
    }
    Ok(response)
}

impl LazyCaller {
    async fn of(parts: &Parts) -> Result<Caller, Denied> {
        parts.extensions.get::<Arc<Self>>().ok_or_else(unauthorized)?.get().await
    }

    async fn get(&self) -> Result<Caller, Denied> {
        self.identified.get_or_init(|| Box::pin(self.identify())).await.clone()
    }

    async fn identify(&self) -> Result<Caller, Denied> {
        let settings = self.code.core.settings.load();
        let principal = Unidentified::request(&self.head, self.peer)
            .identify(&settings, self.code.connect_hook().as_deref())
            .await?;
        match principal.identity() {
            Identity::Anonymous => Err(unauthorized()),
            // The key of an edge location may only read its topics.
            Identity::ApiKey(name) if settings.config.edge_keys.contains_key(&**name) => Err(unauthorized()),
            _ => Ok(Caller(Arc::new(principal))),
        }
    }

    /// Resolves when the credential expires or is revoked, or its user is disconnected.
    async fn access_ended(self: Arc<Self>) {
        let Some(Ok(Caller(principal))) = self.identified.get() else { return pending().await };
        let expired = gate::expiry(principal).map(|end| tokio::time::sleep_until(end.into()));
        let withdrawn = self
            .code
            .core
            .settings
            .watch_revocation(principal)
            .map(|watch| poll_fn(move |context| watch.poll_end(context)));
        tokio::select! {
            Some(()) = OptionFuture::from(expired) => {}
            Some(_) = OptionFuture::from(withdrawn) => {}
            else => pending::<()>().await,
        }
    }
}

fn unauthorized() -> Denied {
    AuthError::Unauthorized { needed: "a login, a client token or an API key" }.into()
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        LazyCaller::of(parts).await.map_err(|denied| HttpProblem::from(denied).into_response())
    }
}

impl<S: Send + Sync> OptionalFromRequestParts<S> for Caller {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Response> {
        match LazyCaller::of(parts).await {
            Err(denied) if denied.is_temporary() => Err(HttpProblem::from(denied).into_response()),
            identified => Ok(identified.ok()),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = problem_of(&self).into_response();
        if response.status().is_server_error() {
            // The node reports it as a failure of the route.
            response.extensions_mut().insert(self);
        }
        response
    }
}

/// As in channels, a client reads the message of an error only if it is meant for clients.
fn problem_of(error: &Error) -> HttpProblem {
    let failure = |status, code| HttpProblem::new(status, code, "The request has failed", "See the server log.");
    match error.code() {
        "refused" => HttpProblem::forbidden("refused", error.to_string()),
        "invalid_payload" => HttpProblem::bad_request("invalid_payload", error.to_string()),
        "busy" => HttpProblem::busy("Try again in a moment."),
        "timeout" => failure(StatusCode::GATEWAY_TIMEOUT, "timeout"),
        "crashed" => failure(StatusCode::INTERNAL_SERVER_ERROR, "crashed"),
        _ => failure(StatusCode::INTERNAL_SERVER_ERROR, "failed"),
    }
}
