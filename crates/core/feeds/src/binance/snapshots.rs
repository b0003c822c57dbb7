//! Fetches snapshots of order books from the REST API, one at a time and within the venue's limits.

use std::collections::BTreeMap;
use std::error::Error;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, Response, StatusCode, Url, header::RETRY_AFTER};
use tickwire_quotes::internal::excerpt;
use tickwire_timing::{RateLimit, unstable::Throttle};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::book_ticker::MessageError;
use crate::metrics as names;
use crate::supervisor::Reporter;
use crate::venue_depth::{Depth, parse_snapshot};

/// The levels on a side of a snapshot. Futures allow no more, and a deeper one of the spot market counts five times.
pub(super) const LEVELS: usize = 1_000;
/// A snapshot has about 64 KiB.
const BODY_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);
/// The longest ban of the venue.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3 * 24 * 3_600);

/// The venue counts by IP address. So all feeds of the process share the limits of a host, also across reloads.
static HOSTS: Mutex<BTreeMap<String, Host>> = Mutex::new(BTreeMap::new());

struct Host {
    used_until: Instant,
    /// The end of the pause that the host has demanded.
    held_until: Instant,
}

impl Host {
    /// The error says how long to wait.
    fn take_turn(&mut self, limit: RateLimit) -> Result<(), Duration> {
        let now = Instant::now();
        if now < self.held_until {
            return Err(self.held_until - now);
        }
        self.used_until = limit.take(self.used_until, now, 1)?;
        Ok(())
    }
}

/// A request for a snapshot. If it fails, `answer` is dropped.
pub(super) struct Request {
    pub(super) instrument: String,
    /// Set when the request leaves the queue.
    pub(super) has_begun: Arc<AtomicBool>,
    pub(super) answer: oneshot::Sender<Depth>,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{0}")]
    Transport(String),
    #[error("the venue answers {status}; no request follows for {pause:?}")]
    Limited { status: StatusCode, pause: Duration },
    #[error("the venue answers {status}: {text}")]
    Status { status: StatusCode, text: String },
    #[error("the answer has more than {BODY_MAX} bytes")]
    TooLarge,
    #[error(transparent)]
    Malformed(#[from] MessageError),
}

impl From<reqwest::Error> for FetchError {
    /// Keeps only the root cause. The address can contain the key of a relay.
    fn from(error: reqwest::Error) -> Self {
        let mut cause: &dyn Error = &error.without_url();
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Transport(cause.to_string())
    }
}

/// The client of one feed.
pub(super) struct SnapshotClient<'a> {
    url: Url,
    limit: RateLimit,
    reporter: &'a Reporter,
    /// Built at the first request, so that missing certificate authorities do not stop the quotes.
    client: Option<Client>,
    /// When the venue last said that it does not know an instrument.
    unknown: BTreeMap<String, Instant>,
    log_limit: Throttle,
}

impl<'a> SnapshotClient<'a> {
    pub(super) fn new(url: Url, per_minute: NonZeroU32, reporter: &'a Reporter) -> Self {
        Self {
            url,
            limit: rate_limit(per_minute),
            reporter,
            client: None,
            unknown: BTreeMap::new(),
            log_limit: Throttle::lines_per(5, MINUTE),
        }
    }

    /// Answers the requests in order, until all senders are gone.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        while let Some(request) = requests.recv().await {
            if self.unknown.get(&request.instrument).is_some_and(|since| since.elapsed() < MINUTE) {
                continue;
            }
            while !request.answer.is_closed() {
                match self.with_host(|host| host.take_turn(self.limit)) {
                    Ok(()) => {
                        self.answer(request).await;
                        break;
                    }
                    Err(wait) => tokio::time::sleep(wait).await,
                }
            }
        }
    }

    fn with_host<T>(&self, change: impl FnOnce(&mut Host) -> T) -> T {
        let now = Instant::now();
        change(
            HOSTS
                .lock()
                .entry(self.url.origin().ascii_serialization())
                .or_insert(Host { used_until: now, held_until: now }),
        )
    }

    async fn answer(&mut self, Request { instrument, has_begun, answer }: Request) {
        has_begun.store(true, Ordering::Relaxed);
        match self.fetch(&instrument).await {
            Ok(snapshot) => {
                self.count("ok");
                // The connection may have ended meanwhile.
                let _ = answer.send(snapshot);
            }
            Err(error @ FetchError::Limited { pause, .. }) => {
                self.with_host(|host| host.held_until = host.held_until.max(Instant::now() + pause));
                self.report("limited", &instrument, &error);
            }
            Err(error) => self.report("failed", &instrument, &error),
        }
    }

    async fn fetch(&mut self, instrument: &str) -> Result<Depth, FetchError> {
        let mut url = self.url.clone();
        url.query_pairs_mut().append_pair("symbol", instrument).append_pair("limit", &LEVELS.to_string());
        let client = self.client.take().map_or_else(|| build_client(&url), Ok)?;
        let mut response = self.client.insert(client).get(url).send().await?;
        let status = response.status();
        if let Some(pause) = demanded_pause(&response) {
            return Err(FetchError::Limited { status, pause });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if body.len() + chunk.len() > BODY_MAX {
                return Err(FetchError::TooLarge);
            }
            body.extend_from_slice(&chunk);
        }
        if status == StatusCode::BAD_REQUEST {
            self.unknown.insert(instrument.to_owned(), Instant::now());
        }
        if !status.is_success() {
            return Err(FetchError::Status { status, text: excerpt(&body) });
        }
        Ok(parse_snapshot(&body)?)
    }

    fn count(&self, outcome: &'static str) {
        metrics::counter!(names::SNAPSHOTS, "feed" => self.reporter.name().to_string(), "outcome" => outcome)
            .increment(1);
    }

    fn report(&self, outcome: &'static str, instrument: &str, error: &FetchError) {
        self.count(outcome);
        self.reporter.set_error(Some(format!("no snapshot of {instrument}: {error}")));
        if let Some(suppressed) = self.log_limit.pass(Instant::now().into_std()) {
            tracing::warn!(feed = &*self.reporter.name(), instrument, %error, suppressed, "feed cannot fetch a snapshot");
        }
    }
}

/// A quarter of the requests may go at once, and the others are spread over the minute.
fn rate_limit(per_minute: NonZeroU32) -> RateLimit {
    let burst = per_minute.get() / 4;
    RateLimit::every(MINUTE / (per_minute.get() - burst), burst)
}

/// The venue warns with 429 and bans with 418. Its firewall answers 403.
fn demanded_pause(response: &Response) -> Option<Duration> {
    let status = response.status();
    let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let is_limit = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::IM_A_TEAPOT | StatusCode::FORBIDDEN);
    let pause = seconds.map(Duration::from_secs).or(is_limit.then_some(MINUTE))?;
    (!status.is_success()).then_some(pause.min(RETRY_AFTER_MAX))
}

/// Like the stream, it uses no proxy and follows no redirect.
fn build_client(url: &Url) -> Result<Client, reqwest::Error> {
    // If the process has installed a provider before, that one stays.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).timeout(TIMEOUT);
    let client = if url.scheme() == "https" { client } else { client.tls_certs_only([]) };
    client.user_agent(concat!("tickwire/", env!("CARGO_PKG_VERSION"))).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_minute_has_no_more_requests_than_configured() {
        for per_minute in [1, 3, 40, 120] {
            let limit = rate_limit(NonZeroU32::new(per_minute).unwrap());
            let mut used_until = Duration::ZERO;
            let times = (0..60_000).map(Duration::from_millis);
            let count =
                times.filter(|now| limit.take(used_until, *now, 1).map(|next| used_until = next).is_ok()).count();
            assert!((count..=count + 1).contains(&(per_minute as usize)), "{count} of {per_minute}");
        }
    }
}
