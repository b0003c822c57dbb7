//! Fetches snapshots of order books over HTTP, one at a time and within the venue's limits.

mod backlog;
mod sync;

use std::{
    collections::BTreeMap,
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use reqwest::StatusCode;
use tickwire_timing::{RateLimit, Throttle};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

pub(crate) use self::sync::DepthSync;
use crate::{
    connection::{LiveOptions, origin},
    credentials::SecretFiles,
    http::{FetchError, HttpClient, HttpRequest},
    metrics as names,
    supervisor::Reporter,
    venue_depth::Depth,
};

const MINUTE: Duration = Duration::from_secs(60);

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

/// A venue's API for snapshots.
pub(crate) trait SnapshotApi: Sync {
    /// The files whose latest secrets go into a request.
    fn secret_files(&self) -> Option<&SecretFiles> {
        None
    }

    fn request(&self, instrument: &str) -> HttpRequest;

    fn parse(&self, instrument: &str, body: &[u8]) -> Result<Depth, String>;
}

/// A request for a snapshot. An error in the answer has already been logged.
pub(crate) struct Request {
    instrument: String,
    /// Set when the request leaves the queue.
    has_begun: Arc<AtomicBool>,
    answer: oneshot::Sender<Result<Depth, String>>,
}

/// The client of one feed.
pub(crate) struct SnapshotClient<'a> {
    api: &'a dyn SnapshotApi,
    limit: RateLimit,
    reporter: &'a Reporter,
    client: HttpClient<'a>,
    /// When the venue last said that it does not know an instrument.
    unknown: BTreeMap<String, Instant>,
    log_limit: Throttle,
}

impl<'a> SnapshotClient<'a> {
    pub(crate) fn new(
        api: &'a dyn SnapshotApi,
        options: &'a LiveOptions,
        per_minute: NonZeroU32,
        reporter: &'a Reporter,
    ) -> Self {
        Self {
            api,
            limit: rate_limit(per_minute),
            reporter,
            client: HttpClient::new(options),
            unknown: BTreeMap::new(),
            log_limit: Throttle::lines_per(5, MINUTE),
        }
    }

    /// Answers the requests in order while the feed's `connections` run.
    pub(crate) async fn serve<T>(self, requests: mpsc::Receiver<Request>, connections: impl Future<Output = T>) -> T {
        let mut connections = Box::pin(connections);
        tokio::select! {
            result = &mut connections => result,
            () = Box::pin(self.run(requests)) => connections.await,
        }
    }

    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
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
            HOSTS.lock().entry(origin(&self.api.request("").url)).or_insert(Host { used_until: now, held_until: now }),
        )
    }

    async fn answer(&mut self, Request { instrument, has_begun, answer }: Request) {
        has_begun.store(true, Ordering::Relaxed);
        if let Some(files) = self.api.secret_files() {
            files.read_again().await;
        }

        let body = self.client.fetch(self.api.request(&instrument)).await;
        let snapshot = body.and_then(|body| self.api.parse(&instrument, &body).map_err(FetchError::Malformed));
        let snapshot = snapshot.inspect(|_| self.count("ok")).map_err(|error| self.note_failure(&instrument, &error));
        // The connection may have ended meanwhile.
        let _ = answer.send(snapshot);
    }

    fn count(&self, outcome: &'static str) {
        metrics::counter!(names::SNAPSHOTS, "feed" => self.reporter.name().to_string(), "outcome" => outcome)
            .increment(1);
    }

    fn note_failure(&mut self, instrument: &str, error: &FetchError) -> String {
        if let FetchError::Limited { pause, .. } = error {
            self.with_host(|host| host.held_until = host.held_until.max(Instant::now() + *pause));
            self.count("limited");
        } else {
            self.count("failed");
        }
        if matches!(error, FetchError::Status { status: StatusCode::BAD_REQUEST, .. }) {
            self.unknown.insert(instrument.to_owned(), Instant::now());
        }
        if let Some(suppressed) = self.log_limit.pass(Instant::now().into_std()) {
            tracing::warn!(feed = &*self.reporter.name(), instrument, %error, suppressed, "feed cannot fetch a snapshot");
        }
        let text = format!("no snapshot of {instrument}: {error}");
        self.reporter.set_error(Some(text.clone()));
        text
    }
}

/// A quarter of the requests may go at once, and the others are spread over the minute.
fn rate_limit(per_minute: NonZeroU32) -> RateLimit {
    let burst = per_minute.get() / 4;
    RateLimit::every(MINUTE / (per_minute.get() - burst), burst)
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
