//! Finds the base URL of a node's routes. The path of an address can be that of a proxy, of a socket, or both.

use std::time::{Duration, Instant};

use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::{
    ANSWER_TIMEOUT, CaArg, RETRY_AFTER_DEFAULT, RETRY_AFTER_MAX, Url, http_client, is_temporary, needs_tls, refusal,
    request_error, retry_after,
};
use crate::{connection::Port, failure::Failure};

/// The path of a node's socket, unless its configuration has another.
pub(crate) const USUAL_SOCKET: &str = "/socket";

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

impl Url {
    /// The URL below which the node has its routes, without a final slash.
    pub async fn base(&self, ca: &CaArg) -> Result<String, Failure> {
        if ["", USUAL_SOCKET].contains(&self.path()) {
            return Ok(self.origin());
        }
        if let Some(base) = self.base.get() {
            return Ok(base.clone());
        }

        let base = Box::pin(self.find_base(ca)).await?;
        Ok(self.base.get_or_init(|| base).clone())
    }

    /// The URL of the socket: the usual one if the whole path leads to a node, and otherwise this address.
    pub async fn socket(&self, ca: &CaArg) -> String {
        let path = self.path();
        if path.is_empty() || path.ends_with(USUAL_SOCKET) {
            return self.as_str().to_owned();
        }

        // A proxy may pass on nothing but sockets, so a failed probe is no error.
        match Box::pin(self.has_node_at(path, ca)).await {
            Ok(true) => format!("{self}{USUAL_SOCKET}"),
            Ok(false) | Err(_) => self.as_str().to_owned(),
        }
    }

    fn path(&self) -> &str {
        let path = self.parsed.path().trim_end_matches('/');
        path.strip_suffix("/websocket").unwrap_or(path)
    }

    /// Tries the longest part of the path first, because another node can be at the root of the host.
    async fn find_base(&self, ca: &CaArg) -> Result<String, Failure> {
        let mut path = self.path();
        while !self.has_node_at(path, ca).await? {
            let Some((parent, _)) = path.rsplit_once('/') else {
                return Err(Failure::failed(format!(
                    "no Tickwire node answers at {self} or above it; correct the path, or leave it out. \
                     A proxy must pass on GET {} without credentials",
                    self.probe()
                )));
            };
            path = parent;
        }
        Ok(format!("{}{path}", self.origin()))
    }

    /// An invalid request to a route of this port. Nodes refuse it with a problem type that no other application has.
    fn probe(&self) -> &'static str {
        match self.port {
            Port::Admin => "/store/nodes/-",
            Port::Public | Port::Grpc => "/v1/quotes?limit=probe",
        }
    }

    /// Asks without credentials. Fails if the answer leaves it open.
    async fn has_node_at(&self, path: &str, ca: &CaArg) -> Result<bool, Failure> {
        let client = http_client(self, ca)?;
        let endpoint = format!("{}{path}{}", self.origin(), self.probe());
        let lost = |error: reqwest::Error| request_error("GET", &self.to_string(), &error);

        let began = Instant::now();
        let response = loop {
            let response = client.get(&endpoint).timeout(PROBE_TIMEOUT).send().await.map_err(lost)?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS || began.elapsed() >= ANSWER_TIMEOUT {
                break response;
            }
            let pause = retry_after(response.headers()).unwrap_or_default();
            tokio::time::sleep(pause.clamp(RETRY_AFTER_DEFAULT, RETRY_AFTER_MAX)).await;
        };

        let status = response.status();
        if needs_tls(response.headers()) {
            return Err(refusal(&Method::GET, &self.to_string(), response, false).await);
        }
        if is_temporary(status) {
            return Err(Failure::Unreachable(format!("cannot connect to {self}: {status}; is the server running?")));
        }
        if !status.is_client_error() || status == StatusCode::NOT_FOUND {
            return Ok(false);
        }

        let problem: Value = serde_json::from_slice(&response.bytes().await.map_err(lost)?).unwrap_or_default();
        Ok(problem["type"].as_str().is_some_and(|kind| kind.starts_with("urn:tickwire:problem:")))
    }
}
