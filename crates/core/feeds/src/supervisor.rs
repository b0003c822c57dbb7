//! Supervises feeds: starts them, restarts them after failures, and stops restarting when this does not help.

use std::{convert::Infallible, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tickwire_faults::panic_message;
use tickwire_timing::Backoff;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    QuoteSink, SinkError,
    binance::{self, BinanceConfig, BinanceError},
    health::FeedHealth,
    metrics as names,
    replay::{Observer, Problem, Progress, Replay, ReplayConfig, ReplayError},
    simulated::{self, SimulatedConfig},
    unix_us,
};

/// The configuration of a feed.
#[derive(Debug, Clone, PartialEq)]
pub struct FeedConfig {
    /// Its name in logs, metrics and status.
    pub name: String,
    /// The kind of feed with its settings.
    pub kind: FeedKind,
    /// When the feed is restarted.
    pub restart: RestartPolicy,
}

/// The kinds of feeds.
#[derive(Debug, Clone, PartialEq)]
pub enum FeedKind {
    /// Plays recorded files.
    Replay(ReplayConfig),
    /// Reads a live Binance stream.
    Binance(BinanceConfig),
    /// Generates quotes.
    Simulated(SimulatedConfig),
}

impl FeedKind {
    /// Its name in the configuration.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Replay(_) => "replay",
            Self::Binance(_) => "binance",
            Self::Simulated(_) => "simulated",
        }
    }
}

/// When a feed is restarted after a panic or an error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RestartPolicy {
    /// The pauses before restarts.
    pub back_off: Backoff,
    /// The most restarts in a row. After these the feed has failed for good. A run of at least [`healthy_after`](Self::healthy_after)
    /// resets the count.
    pub budget: u32,
    /// A feed that ran for this long is healthy, and its next failure counts as the first.
    pub healthy_after: Duration,
}

/// The pauses of feeds: between 125 and 250 ms at first, and at most 30 s later.
pub(super) const FEED_BACK_OFF: Backoff = Backoff { first: Duration::from_millis(125), cap: Duration::from_secs(30) };

impl Default for RestartPolicy {
    fn default() -> Self {
        Self { back_off: FEED_BACK_OFF, budget: 10, healthy_after: Duration::from_secs(60) }
    }
}

/// The state of a feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedState {
    /// It opens its files or connects.
    Starting,
    /// It delivers quotes.
    Up,
    /// Its connection ended, and it reconnects after a pause.
    Reconnecting,
    /// It panicked or failed, and restarts after a pause.
    Restarting,
    /// It has played everything or was stopped.
    Ended,
    /// It will not be restarted. The configuration or the code must change.
    Failed,
}

impl FeedState {
    /// Its name in status pages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Up => "up",
            Self::Reconnecting => "reconnecting",
            Self::Restarting => "restarting",
            Self::Ended => "ended",
            Self::Failed => "failed",
        }
    }
}

/// The status of a feed for status pages and readiness.
#[derive(Debug, Clone)]
pub struct FeedStatus {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// The kind in the configuration.
    pub kind: &'static str,
    /// The current state.
    pub state: FeedState,
    /// The number of restarts since the server started.
    pub restarts: u64,
    /// The number of reconnects since the server started.
    pub reconnects: u64,
    /// The last error.
    pub last_error: Option<String>,
}

/// The reason why a run of a feed failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RunError {
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error(transparent)]
    Binance(#[from] BinanceError),
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error("panicked: {0}")]
    Panicked(String),
}

impl RunError {
    /// Whether a restart cannot help. A wrong path or URL stays wrong until the configuration changes.
    fn is_permanent(&self) -> bool {
        match self {
            Self::Replay(error) => !matches!(error, ReplayError::Sink(_)),
            Self::Binance(_) => true,
            Self::Sink(_) | Self::Panicked(_) => false,
        }
    }
}

/// How often the age gauge of a live feed is updated.
const AGE_EVERY: Duration = Duration::from_secs(1);

/// Reports the state of a running feed.
#[derive(Debug)]
pub(super) struct Reporter {
    status: Mutex<FeedStatus>,
    /// When the last valid quote arrived. It is kept across connections and restarts.
    last_quote: Mutex<Instant>,
    pub(super) health: Mutex<FeedHealth>,
}

impl Reporter {
    pub(super) fn new(name: &str, kind: &'static str) -> Self {
        let status = FeedStatus {
            name: name.into(),
            kind,
            state: FeedState::Starting,
            restarts: 0,
            reconnects: 0,
            last_error: None,
        };
        let health = Mutex::new(FeedHealth::new(Arc::clone(&status.name)));
        Self { status: Mutex::new(status), last_quote: Mutex::new(Instant::now()), health }
    }

    /// Records a valid quote of a live feed.
    pub(super) fn note_quote(&self, at: Instant) {
        *self.last_quote.lock() = at;
    }

    /// Updates the gauge with the age of the last valid quote, even while the feed is not running.
    async fn publish_age(&self, age: &::metrics::Gauge) -> Infallible {
        let mut ticks = tokio::time::interval(AGE_EVERY);
        loop {
            ticks.tick().await;
            let last_quote = *self.last_quote.lock();
            age.set(last_quote.elapsed().as_secs_f64());
        }
    }

    /// Sets the state. `error` is the reason for a bad state.
    pub(super) fn set_state(&self, state: FeedState, error: Option<String>) {
        let mut status = self.status.lock();
        status.state = state;
        match state {
            FeedState::Reconnecting => status.reconnects += 1,
            FeedState::Restarting => status.restarts += 1,
            _ => {}
        }
        status.last_error = error.or(status.last_error.take());
        let name = &status.name;
        ::metrics::gauge!(names::UP, "feed" => name.to_string()).set(if state == FeedState::Up { 1.0 } else { 0.0 });
    }

    /// Replaces the last error, and keeps the state.
    pub(super) fn set_error(&self, error: Option<String>) {
        self.status.lock().last_error = error;
    }

    pub(super) fn status(&self) -> FeedStatus {
        self.status.lock().clone()
    }

    /// The name of the feed.
    pub(super) fn name(&self) -> Arc<str> {
        self.status.lock().name.clone()
    }
}

/// The feeds of a server.
#[derive(Debug, Clone)]
pub struct Feeds {
    reporters: Arc<[Arc<Reporter>]>,
}

impl Feeds {
    /// Starts every feed as a task of `tracker`. `cancel` stops all of them.
    pub fn start<S: QuoteSink>(
        configs: Vec<FeedConfig>,
        sink: &Arc<S>,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let start = |config: FeedConfig| {
            let reporter = Arc::new(Reporter::new(&config.name, config.kind.name()));
            let feed = SupervisedFeed {
                config,
                sink: sink.clone(),
                reporter: Arc::clone(&reporter),
                tracker: tracker.clone(),
                cancel: cancel.clone(),
            };
            tracker.spawn(feed.run());
            reporter
        };
        Self { reporters: configs.into_iter().map(start).collect() }
    }

    /// The status of every feed in the order of the configuration.
    #[must_use]
    pub fn status(&self) -> Vec<FeedStatus> {
        self.reporters.iter().map(|reporter| reporter.status()).collect()
    }

    /// The health of each feed, in the order of [`Feeds::status`].
    #[must_use]
    pub fn health(&self) -> Vec<FeedHealth> {
        self.reporters.iter().map(|reporter| reporter.health.lock().clone()).collect()
    }
}

/// One feed with its supervisor.
struct SupervisedFeed<S> {
    config: FeedConfig,
    sink: Arc<S>,
    reporter: Arc<Reporter>,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl<S: QuoteSink> SupervisedFeed<S> {
    async fn run(self) {
        let Self { config, reporter, cancel, .. } = &self;
        let supervised = supervise(reporter, config.restart, cancel, |rng| self.run_once(rng));
        match config.kind {
            FeedKind::Binance(_) => with_age(reporter, cancel, Box::pin(supervised)).await,
            FeedKind::Replay(_) | FeedKind::Simulated(_) => supervised.await,
        }
    }

    /// Runs the feed until it ends, is cancelled or fails.
    async fn run_once(&self, rng: fastrand::Rng) -> Result<(), RunError> {
        let Self { config, sink, reporter, tracker, cancel } = self;
        match &config.kind {
            FeedKind::Replay(replay) => {
                let replay = replay.clone();
                let open = if replay.repeat && sink.has_earlier_run() { Replay::open_again } else { Replay::open };
                let signed = sink.signed_symbols();
                let replay = match tracker.spawn_blocking(move || open(replay, signed)).await {
                    Ok(opened) => opened?,
                    Err(error) => match error.try_into_panic() {
                        Ok(panic) => std::panic::resume_unwind(panic),
                        // The runtime is shutting down.
                        Err(_) => return Ok(()),
                    },
                };
                tracing::info!(feed = config.name, files = replay.files(), "replay starts");
                let observer = ReplayObserver { reporter, feed: &config.name, state: Mutex::default() };
                let progress = replay.play(&config.name, &**sink, &observer, tracker, cancel).await?;
                log_end(&config.name, &progress);
                if progress.accepted + progress.rejected == 0 && !cancel.is_cancelled() {
                    let first_problem = observer.state.into_inner().first_problem;
                    return Err(ReplayError::NoQuotes { first_problem }.into());
                }
            }
            FeedKind::Binance(binance) => binance::run(binance, &**sink, reporter, rng, cancel).await?,
            FeedKind::Simulated(simulated) => {
                reporter.set_state(FeedState::Up, None);
                simulated::run(simulated, &config.name, &**sink, cancel).await?;
            }
        }
        Ok(())
    }
}

/// Runs a live feed, and publishes the age of its last quote until cancelled.
pub(super) async fn with_age(reporter: &Reporter, cancel: &CancellationToken, feed: impl Future<Output = ()>) {
    let age = ::metrics::gauge!(names::AGE, "feed" => reporter.name().to_string());
    reporter.note_quote(Instant::now());
    // The age of a failed feed keeps rising, because its quotes are missing as long as it is configured.
    let wanted = async {
        feed.await;
        cancel.cancelled().await;
    };
    tokio::select! {
        () = wanted => {}
        never = reporter.publish_age(&age) => match never {},
    }
    // A feed that was removed has no age. Otherwise an alert on it would never end.
    age.set(f64::NAN);
}

/// Runs a feed again after each failure, until it ends or fails for good.
pub(super) async fn supervise<F: Future<Output = Result<(), RunError>>>(
    reporter: &Reporter,
    restart: RestartPolicy,
    cancel: &CancellationToken,
    run_once: impl Fn(fastrand::Rng) -> F,
) {
    let name = &reporter.name().to_string();
    let mut failures = 0_u32;
    // The jitter need not be secret. Two nodes that start together only need different values.
    let mut rng = fastrand::Rng::with_seed(unix_us().unsigned_abs());
    loop {
        reporter.set_state(FeedState::Starting, None);
        let began = Instant::now();
        let error = match AssertUnwindSafe(run_once(rng.fork())).catch_unwind().await {
            Ok(Ok(())) => {
                tracing::info!(feed = name, "feed ended");
                return reporter.set_state(FeedState::Ended, None);
            }
            Ok(Err(error)) => error,
            Err(panic) => RunError::Panicked(panic_message(&*panic)),
        };
        if cancel.is_cancelled() {
            return reporter.set_state(FeedState::Ended, None);
        }
        if began.elapsed() >= restart.healthy_after {
            failures = 0;
        }
        if error.is_permanent() || failures >= restart.budget {
            tracing::error!(feed = name, %error, "feed failed for good and is not restarted");
            return reporter.set_state(FeedState::Failed, Some(error.to_string()));
        }
        let pause = restart.back_off.steady_delay_at(failures, rng.f64());
        failures = failures.saturating_add(1);
        let reason = if matches!(error, RunError::Panicked(_)) { "panic" } else { "error" };
        tracing::error!(feed = name, %error, ?pause, "feed failed and restarts");
        ::metrics::counter!(names::RESTARTS, "feed" => name.clone(), "reason" => reason).increment(1);
        reporter.set_state(FeedState::Restarting, Some(error.to_string()));
        if cancel.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return reporter.set_state(FeedState::Ended, None);
        }
    }
}

fn log_end(feed: &str, progress: &Progress) {
    let Progress { accepted, rejected, problems, .. } = *progress;
    tracing::info!(feed, accepted, rejected, problems, "replay finished");
}

/// Logs the input that cannot be played, and reports the feed as up once a quote was accepted.
struct ReplayObserver<'a> {
    reporter: &'a Reporter,
    feed: &'a str,
    state: Mutex<ReplayState>,
}

#[derive(Default)]
struct ReplayState {
    is_up: bool,
    first_problem: Option<Problem>,
}

impl Observer for ReplayObserver<'_> {
    fn progress(&self, progress: &Progress) {
        if progress.accepted > 0 && !std::mem::replace(&mut self.state.lock().is_up, true) {
            self.reporter.set_state(FeedState::Up, None);
        }
    }

    fn problem(&self, problem: &Problem) {
        tracing::warn!(feed = self.feed, "{problem}");
        self.state.lock().first_problem.get_or_insert_with(|| problem.clone());
    }
}

#[cfg(test)]
mod tests;
