//! Runs the handler of a custom route on the threads of custom code.

use std::{sync::Arc, time::Instant};

use axum::{
    Extension,
    body::Body,
    extract::{FromRequestParts, Request, rejection::ExtensionRejection},
    response::Response,
};
use bytes::Bytes;
use http::{StatusCode, header, request::Parts};
use tokio_util::task::AbortOnDropHandle;

use super::{MatchedRoute, RUNNING_MAX, routes::KIND};
use crate::{CustomCode, Error, Node, metrics, settings::CustomSettings};

impl CustomCode {
    /// Runs the handler for a request that has passed the checks. A streamed response is cut off when `access_ended`
    /// resolves.
    ///
    /// # Errors
    /// `busy`, `timeout` or `crashed`. They have been reported.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        route: MatchedRoute,
        body: Bytes,
        access_ended: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response, Error> {
        let MatchedRoute { mut head, name, handler, allow, .. } = route;
        let permit = Arc::clone(&self.web.handler_permits).try_acquire_owned();
        let permit = permit.map_err(|_| Error::busy(format!("{RUNNING_MAX} handlers of custom routes are running")))?;

        head.extensions.insert(Node(Arc::clone(self)));
        let running = self.functions.get(KIND, name).begin();
        let code = Arc::clone(self);
        let answered = AbortOnDropHandle::new(self.spawn(async move {
            let _permit = permit;
            let answer = async {
                let mut response = handler.run(Request::from_parts(head, Body::from(body))).await;
                if let Some(error) = std::mem::take(response.extensions_mut()).get::<Error>() {
                    running.failed(error);
                }
                if let Some(allow) = allow {
                    response.headers_mut().entry(header::ALLOW).or_insert(allow);
                }
                Ok(code.detach_body(response, running.begin(), access_ended))
            };
            running.run(answer).await
        }));

        let timeout = self.core.settings.load().config.extension::<CustomSettings>().request_timeout;
        let Ok(answered) = tokio::time::timeout(timeout, answered).await else {
            let error =
                Error::new("timeout", format!("no response within {timeout:?}; see runtime.app_request_timeout"));
            self.functions.get(KIND, name).failed(&error);
            return Err(error);
        };
        answered.map_err(|_| Error::busy("the node stops"))?
    }

    /// Counts and times a response, including a refusal before the handler.
    pub(crate) fn count_request(&self, route: &str, method: &str, status: StatusCode, began: Instant) {
        let labels = [("route", route), ("method", method), ("status", status.as_str())];
        self.metrics.record(metrics::REQUEST_DURATION, &labels, began.elapsed().as_secs_f64());
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Node {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ExtensionRejection> {
        Ok(Extension::<Self>::from_request_parts(parts, state).await?.0)
    }
}
