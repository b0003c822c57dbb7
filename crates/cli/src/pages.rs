//! Reads the pages of a long answer over one connection, and repeats a request while the cluster is busy or changes.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tickwire_quotes::Symbol;

use crate::{
    connection::Remote,
    failure::Failure,
    output,
    remote::{PAUSE_MAX, PAUSE_MIN, RETRY_TIME, http_client, is_temporary, refusal, request_error, retry_after},
};

/// The parameters of a request.
pub(crate) type Query = Vec<(&'static str, String)>;

/// The path of a route such as `/v1/bars/{symbol}`.
pub(crate) fn symbol_path(route: &str, symbol: &Symbol) -> String {
    format!("/v1/{route}/{}", symbol.as_str().replace('/', "%2F").replace('^', "%5E"))
}

/// Why a page could not be read.
pub(crate) struct PageError {
    pub(crate) failure: Failure,
    /// Whether the node has refused only this symbol, so that others may work.
    pub(crate) concerns_symbol: bool,
}

impl From<Failure> for PageError {
    fn from(failure: Failure) -> Self {
        Self { failure, concerns_symbol: false }
    }
}

impl From<PageError> for Failure {
    fn from(error: PageError) -> Self {
        error.failure
    }
}

pub(crate) struct PageReader {
    client: reqwest::Client,
    base: String,
    bearer: Option<String>,
    /// Until then, a failed connection suggests a wrong address, and is not tried again.
    has_answered: bool,
}

/// A failed request, and the pause after which it may succeed.
struct Attempt {
    error: PageError,
    pause: Option<Duration>,
}

impl PageReader {
    pub(crate) async fn new(node: &Remote) -> Result<Self, Failure> {
        let client = http_client(&node.url, &node.ca)?;
        Ok(Self { client, base: node.url.base(&node.ca).await?, bearer: node.bearer()?, has_answered: false })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&mut self, path: &str, query: &Query) -> Result<T, PageError> {
        let endpoint = format!("{}{path}", self.base);
        let mut first_failure = None;
        loop {
            match self.get_once(&endpoint, query).await {
                Ok(page) => return Ok(page),
                Err(Attempt { error, pause: Some(pause) })
                    if first_failure.is_none_or(|first: Instant| first.elapsed() < RETRY_TIME) =>
                {
                    if first_failure.is_none() {
                        let reason = error.failure.message().unwrap_or_default();
                        output::print_info(format_args!("{reason}\ntrying again for {} s", RETRY_TIME.as_secs()));
                        first_failure = Some(Instant::now());
                    }
                    tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
                }
                Err(attempt) => return Err(attempt.error),
            }
        }
    }

    async fn get_once<T: DeserializeOwned>(&mut self, endpoint: &str, query: &Query) -> Result<T, Attempt> {
        let is_worth_repeating = self.has_answered;
        let lost = |error: reqwest::Error| Attempt {
            error: request_error("GET", endpoint, &error).into(),
            pause: is_worth_repeating.then_some(PAUSE_MIN),
        };
        let last = |failure: Failure| Attempt { error: failure.into(), pause: None };

        let url = reqwest::Url::parse_with_params(endpoint, query).map_err(|error| last(Failure::usage(error)))?;
        let request = self.bearer.iter().fold(self.client.get(url), reqwest::RequestBuilder::bearer_auth);
        let response = request.send().await.map_err(lost)?;
        let status = response.status();
        if !status.is_success() {
            let pause = is_temporary(status).then(|| retry_after(response.headers()).unwrap_or_default());
            let failure = refusal(&Method::GET, endpoint, response, self.bearer.is_some()).await;
            let concerns_symbol = matches!(status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN);
            return Err(Attempt { error: PageError { failure, concerns_symbol }, pause });
        }

        let body = response.bytes().await.map_err(lost)?;
        self.has_answered = true;
        serde_json::from_slice(&body).map_err(|_| {
            last(Failure::failed(format!(
                "GET {endpoint}: the response is not from a node; expected the port of listen.http, by default 4000"
            )))
        })
    }
}

/// The message for an answer with the member `missing`.
pub(crate) fn incomplete(subject: &str, nodes: &BTreeSet<String>) -> String {
    let nodes = nodes.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    format!("{subject} may be incomplete, because the data of {nodes} is missing; see `tickwire cluster status`")
}
