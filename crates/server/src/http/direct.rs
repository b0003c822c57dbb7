//! Serves `POST /v1/quotes` without the router, which costs more than a single quote.

use std::sync::Arc;

use axum::{
    extract::{FromRequestParts as _, Request, State},
    http::{Method, Version},
    response::{IntoResponse as _, Response},
};
use futures_util::future::BoxFuture;
use hyper::body::Incoming;

use super::{HttpState, Writer, observed, quotes};
use crate::listener::DirectRoute;

const PATH: &str = "/v1/quotes";

impl DirectRoute for HttpState {
    /// Whether the router would do nothing for a request but call the handler. With HTTP/2, it also discards unread bodies.
    fn accepts(&self, request: &Request<Incoming>) -> bool {
        request.method() == Method::POST && request.version() == Version::HTTP_11 && request.uri().path() == PATH
    }

    fn serve(self: Arc<Self>, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(serve(self, request))
    }
}

async fn serve(state: Arc<HttpState>, request: Request) -> Response {
    let answer = async {
        let (mut parts, body) = request.into_parts();
        match Writer::from_request_parts(&mut parts, &state).await {
            Ok(writer) => quotes::publish(State(state), writer, Request::from_parts(parts, body)).await.into_response(),
            Err(problem) => problem.into_response(),
        }
    };
    observed(&Method::POST, PATH, std::pin::pin!(answer)).await
}
