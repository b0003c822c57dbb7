//! `POST /v1/quotes` on a connection that needs no HTTP server.

use std::{net::IpAddr, panic::AssertUnwindSafe, time::Instant};

use axum::{
    http::{HeaderMap, Method, StatusCode},
    response::IntoResponse as _,
};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tickwire_faults::{Unit, point};

use super::{body, count_response, quotes};
use crate::{
    Node,
    protocols::{
        listener::{DirectResponse, DirectRoute},
        problem::HttpProblem,
    },
};

impl DirectRoute for Node {
    fn path(&self) -> &'static str {
        "/v1/quotes"
    }

    fn body_bytes_max(&self) -> usize {
        self.settings.load().config.limits.body_bytes
    }

    /// Requests of web pages have an `Origin`, and do not come here.
    fn serve<'a>(&'a self, headers: &'a HeaderMap, client: IpAddr, body: Bytes) -> BoxFuture<'a, DirectResponse> {
        let began = Instant::now();
        let answer = AssertUnwindSafe(async move {
            point(Unit::Request, || self.path());
            let principal = self.settings.load().identify_request(headers, Some(client)).await?;
            let body = async { body::decompress(headers, body, self.body_bytes_max()) };
            quotes::ingest(self, &principal, headers, None, body).await
        });
        Box::pin(answer.catch_unwind().map(move |answer| {
            // The panic hook has logged the cause.
            let answer = answer.unwrap_or_else(|_| Err(HttpProblem::internal()));
            let answer = answer.map_err(|problem| Box::new(problem.into_response()));
            count_response(
                &Method::POST,
                answer.as_ref().map_or_else(|it| it.status(), |_| StatusCode::ACCEPTED),
                began,
            );
            answer
        }))
    }
}
