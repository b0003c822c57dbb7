//! Sends one table to `POST /v1/bars/SYMBOL`. A repeated request changes nothing, so it is repeated while the cluster is busy or changes.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use reqwest::{RequestBuilder, header};
use serde::{Deserialize, Serialize};
use tickwire_quotes::{Interval, Symbol, TableBar};

use super::series::{Limits, Price, Target};
use crate::{
    connection::Remote,
    failure::Failure,
    pages::symbol_path,
    remote::{
        NEEDS_TLS, PAUSE_MAX, PAUSE_MIN, RETRY_TIME, get_patiently, http_client, is_temporary, needs_tls,
        refused_request, request_error, retry_after,
    },
};

/// The node answers after its store has saved the bars.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Check,
    Apply,
}

/// One request.
pub(super) struct Part<'a> {
    pub(super) target: &'a Target,
    /// The node may know the series better.
    pub(super) is_price_guessed: bool,
    pub(super) mode: Mode,
    /// The range whose bars are replaced.
    pub(super) replaces: Option<Limits>,
    /// The times within it whose bars stay.
    pub(super) kept: Vec<Range<i64>>,
    pub(super) body: Bytes,
}

/// The numbers of bars in the node's answer.
#[derive(Debug, Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct Changes {
    pub(super) added: u64,
    pub(super) replaced: u64,
    pub(super) removed: u64,
    pub(super) skipped: u64,
    #[serde(default)]
    pub(super) outside_sessions: u64,
    /// The other series, if only that one has live bars.
    #[serde(skip_serializing)]
    pub(super) live_price: Option<Price>,
}

impl std::ops::AddAssign for Changes {
    fn add_assign(&mut self, other: Self) {
        self.added += other.added;
        self.replaced += other.replaced;
        self.removed += other.removed;
        self.skipped += other.skipped;
        self.outside_sessions += other.outside_sessions;
        self.live_price = other.live_price;
    }
}

#[derive(Deserialize)]
pub(super) struct Answer {
    pub(super) price: Option<Price>,
    #[serde(flatten)]
    pub(super) changes: Changes,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
}

/// The reason why a part was not accepted.
pub(super) struct Refusal {
    pub(super) failure: Failure,
    pub(super) kind: RefusalKind,
}

pub(super) enum RefusalKind {
    /// A line of the body is invalid.
    Row {
        line: usize,
        reason: String,
    },
    TooLarge,
    /// The part may be accepted after this pause.
    Temporary(Duration),
    Final,
}

#[derive(Default, Deserialize)]
struct ProblemBody {
    detail: Option<String>,
    line: Option<usize>,
}

/// The response of `GET /v1/calendar/SYMBOL`.
#[derive(Deserialize)]
pub(super) struct CalendarPage {
    pub(super) listed: bool,
    pub(super) sessions: Option<Vec<[i64; 3]>>,
}

#[derive(Clone)]
pub(super) struct Node {
    client: reqwest::Client,
    base: String,
    key: Option<String>,
}

impl Node {
    pub(super) async fn new(node: &Remote) -> Result<Self, Failure> {
        let base = node.url.base(&node.ca).await?;
        Ok(Self { client: http_client(&node.url, &node.ca)?, base, key: node.bearer()? })
    }

    fn endpoint(&self, route: &str, symbol: &Symbol) -> String {
        format!("{}{}", self.base, symbol_path(route, symbol))
    }

    fn with_key(&self, request: RequestBuilder) -> RequestBuilder {
        self.key.iter().fold(request, RequestBuilder::bearer_auth)
    }

    pub(super) async fn calendar(&self, symbol: &Symbol, from: i64) -> Result<CalendarPage, Failure> {
        let endpoint = self.endpoint("calendar", symbol);
        let lost = |error: reqwest::Error| request_error("GET", &endpoint, &error);
        let url = format!("{endpoint}?from={from}");
        let response = get_patiently(&self.client, &url, self.key.as_deref()).await.map_err(lost)?;
        let status = response.status();
        let text = response.text().await.map_err(lost)?;
        serde_json::from_str(&text).map_err(|_| {
            let problem: ProblemBody = serde_json::from_str(&text).unwrap_or_default();
            let detail = problem.detail.unwrap_or_else(|| "the response is not from a node".to_owned());
            refused_request(&format!("GET {endpoint}"), status, &detail, self.key.is_some())
        })
    }

    /// Sends a part. `waiting` gets the reason of each pause.
    pub(super) async fn send(&self, part: &Part<'_>, waiting: impl Fn(&Failure)) -> Result<Answer, Refusal> {
        let mut first_refusal = None;
        loop {
            match self.send_once(part).await {
                Err(Refusal { failure, kind: RefusalKind::Temporary(pause) })
                    if first_refusal.get_or_insert_with(Instant::now).elapsed() < RETRY_TIME =>
                {
                    waiting(&failure);
                    tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
                }
                result => return result,
            }
        }
    }

    async fn send_once(&self, part: &Part<'_>) -> Result<Answer, Refusal> {
        let endpoint = self.endpoint("bars", &part.target.symbol);
        let request = self.with_key(self.client.post(format!("{endpoint}?{}", part.query())).timeout(ANSWER_TIMEOUT));
        let lost = |error: reqwest::Error| {
            let kind = match part.mode {
                Mode::Apply => RefusalKind::Temporary(PAUSE_MIN),
                Mode::Check if error.is_connect() || error.is_timeout() => RefusalKind::Final,
                // A server that refuses a large body can close the connection before its answer is read.
                Mode::Check => RefusalKind::TooLarge,
            };
            Refusal { failure: request_error("POST", &endpoint, &error), kind }
        };
        let response =
            request.header(header::CONTENT_TYPE, "text/csv").body(part.body.clone()).send().await.map_err(lost)?;
        let status = response.status();
        let pause = retry_after(response.headers()).unwrap_or_default();
        let needs_tls = needs_tls(response.headers());
        let text = response.text().await.map_err(lost)?;
        if let Some(answer) = serde_json::from_str(&text).ok().filter(|_| status.is_success()) {
            return Ok(answer);
        }
        let problem: ProblemBody = serde_json::from_str(&text).unwrap_or_default();
        let detail = match problem.detail {
            Some(detail) => detail,
            None if needs_tls => NEEDS_TLS.to_owned(),
            None => "the response is not from a node; expected the port of listen.http, by default 4000".to_owned(),
        };
        let kind = match (status.as_u16(), problem.line) {
            (413 | 414, _) => RefusalKind::TooLarge,
            _ if is_temporary(status) => RefusalKind::Temporary(pause),
            (_, Some(line)) => {
                RefusalKind::Row { line, reason: detail.trim_start_matches(&format!("Line {line}: ")).to_owned() }
            }
            _ => RefusalKind::Final,
        };
        Err(Refusal {
            failure: refused_request(&format!("POST {endpoint}"), status, &detail, self.key.is_some()),
            kind,
        })
    }
}

impl Part<'_> {
    fn query(&self) -> String {
        let mut pairs = vec![format!("interval={}", self.target.interval)];
        pairs.extend((!self.is_price_guessed).then(|| format!("price={}", self.target.price.name())));
        pairs.extend((self.mode == Mode::Check).then(|| "check=true".to_owned()));
        if let Some(Limits { from, to }) = self.replaces {
            // Days also get a time, because a date in `to` would include that day.
            let time = |limit| TableBar::show_time(limit, Interval::Second);
            pairs.push("replace=true".to_owned());
            pairs.extend(from.map(|from| format!("from={}", time(from))));
            pairs.extend(to.map(|to| format!("to={}", time(to))));
        }
        let seconds = |time: i64| time.div_euclid(Interval::Second.micros());
        let kept: Vec<_> = self.kept.iter().map(|it| format!("{}..{}", seconds(it.start), seconds(it.end))).collect();
        pairs.extend((!kept.is_empty()).then(|| format!("keep={}", kept.join(","))));
        pairs.join("&")
    }
}
