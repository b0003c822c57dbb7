//! Requests that a port serves without its router.

use std::{fmt::Debug, sync::Arc};

use axum::{extract::Request, response::Response};
use futures_util::future::BoxFuture;
use hyper::body::Incoming;

/// A route that is so frequent that the cost of the router matters.
pub(crate) trait DirectRoute: Send + Sync + Debug {
    fn accepts(&self, request: &Request<Incoming>) -> bool;

    fn serve(self: Arc<Self>, request: Request) -> BoxFuture<'static, Response>;
}
