//! The loop of one sink: read a batch, deliver it, confirm it, wait.

use std::{ops::Range, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tickwire_timing::Backoff;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Destination, SinkConfig, SinkParts, SinkState, What,
    bar_backlog::BarHistory,
    bars::BarSampler,
    batch::{Batch, RowSource},
    broker::BrokerReceiver,
    delivery::{Delivery, NoRowAccepted, RefusedRow},
    failure::{Failure, FailureCode},
    http::{HttpReceiver, TooOld},
    latest::LatestSampler,
    refused::{self, RefusedFile},
    sampled::SampledRows,
    sessions::SessionRows,
    status::Progress,
    ticks::TickRows,
};
use crate::log::Position;

const PAUSES: Backoff = Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(10) };

/// A drain gives up after this many consecutive failures, unless rows are waiting and further attempts may still
/// deliver them.
const DRAIN_ATTEMPTS: u32 = 3;

const GAUGES_EVERY: Duration = Duration::from_secs(1);

/// What the node currently wants a sink to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Each reload sets this again.
    Running,
    /// Send the rest without waiting, and end.
    Draining,
    /// Finish the batch in flight, and end.
    Stopping,
}

/// One sink.
pub(super) struct SinkTask {
    pub(super) config: Arc<SinkConfig>,
    pub(super) history: BarHistory,
    pub(super) parts: SinkParts,
    pub(super) progress: Arc<Progress>,
    pub(super) phase: watch::Receiver<Phase>,
    /// Aborts the current request. Steps on the disk always finish, so that the cursor no longer changes when the next
    /// sink of this name opens it.
    pub(super) abort: CancellationToken,
    /// The end of the log at the start.
    pub(super) newest: Position,
}

/// The state of a sink between two rounds. A panic drops it.
struct Sender {
    source: Arc<Mutex<dyn RowSource>>,
    /// `None` after a failure.
    receiver: Option<Receiver>,
    /// A batch whose delivery continues after a failure.
    held: Option<(Batch, Delivery)>,
    /// Whether the last round has left rows of its batch.
    has_unsent: bool,
    /// Whether the receiver took any rows in that round.
    has_progress: bool,
}

enum Receiver {
    Http(Box<HttpReceiver>),
    Broker(BrokerReceiver),
}

impl SinkTask {
    pub(super) async fn run(mut self) {
        let progress = Arc::clone(&self.progress);
        let update_gauges = async {
            loop {
                progress.update_gauges();
                tokio::time::sleep(GAUGES_EVERY).await;
            }
        };
        let send = async {
            let crashed = Failure::new(FailureCode::Crashed, "internal error; see the server log");
            while AssertUnwindSafe(self.send_until_end()).catch_unwind().await.is_err()
                && self.pause_after(&crashed).await
            {}
        };
        tokio::select! {
            () = send => {}
            () = update_gauges => {}
        }
        progress.clear_gauges();
    }

    async fn send_until_end(&mut self) {
        let source = loop {
            match self.open_source().await {
                Ok(source) => break source,
                Err(failure) => {
                    if !self.pause_after(&failure).await {
                        return;
                    }
                }
            }
        };
        let mut sender = Sender { source, receiver: None, held: None, has_unsent: false, has_progress: false };
        let mut failures = 0;
        while !self.abort.is_cancelled() {
            if self.phase.has_changed().unwrap_or(false) {
                failures = 0;
                // A reload may have changed the files with the URL and the headers.
                sender.receiver.take_if(|receiver| matches!(receiver, Receiver::Http(_)));
            }
            let phase = *self.phase.borrow_and_update();
            if phase == Phase::Stopping {
                return;
            }
            let began = Instant::now();
            match self.round(&mut sender).await {
                Ok(true) => failures = 0,
                Ok(false) if phase == Phase::Draining => return,
                Ok(false) => {
                    failures = 0;
                    self.pause_until(began + self.config.every).await;
                }
                Err(_) if self.abort.is_cancelled() => return,
                Err(failure) => {
                    self.progress.fail(&failure);
                    if std::mem::take(&mut sender.has_progress) {
                        failures = 0;
                    }
                    let pause = PAUSES.steady_delay_at(failures, fastrand::f64());
                    failures = failures.saturating_add(1);
                    if phase == Phase::Draining && failures >= DRAIN_ATTEMPTS {
                        // Session records are always worth waiting for, because they are often on a volume that is
                        // deleted with the node.
                        let is_worth_waiting =
                            failure.code == FailureCode::Unavailable || self.config.what == What::Sessions;
                        if !sender.has_unsent || !is_worth_waiting {
                            return;
                        }
                        // Longer pauses would waste the time that is left.
                        failures = DRAIN_ATTEMPTS;
                    }
                    self.pause_until(Instant::now() + pause.max(failure.retry_after.unwrap_or_default())).await;
                }
            }
        }
    }

    /// Reports a failure outside of a batch, and waits. Returns whether the sink is to try again.
    async fn pause_after(&mut self, failure: &Failure) -> bool {
        self.progress.fail(failure);
        if *self.phase.borrow_and_update() == Phase::Running {
            self.pause_until(Instant::now() + PAUSES.cap).await;
        }
        *self.phase.borrow() == Phase::Running && !self.abort.is_cancelled()
    }

    /// A reload or a drain ends the pause.
    async fn pause_until(&mut self, end: Instant) {
        tokio::select! {
            () = tokio::time::sleep_until(end) => {}
            () = self.abort.cancelled() => {}
            Ok(()) = self.phase.changed() => self.phase.mark_changed(),
        }
    }

    async fn open_source(&self) -> Result<Arc<Mutex<dyn RowSource>>, Failure> {
        let config = Arc::clone(&self.config);
        let progress = Arc::clone(&self.progress);
        let SinkParts { log, session_log, market, clock, .. } = self.parts.clone();
        let newest = self.newest;
        Ok(match self.config.what {
            What::Sessions => {
                let message = "the node was started without sessions.path; restart it";
                let log = session_log.ok_or_else(|| Failure::new(FailureCode::Misconfigured, message))?;
                Arc::new(Mutex::new(blocking(move || SessionRows::open(config, progress, log)).await?))
            }
            What::Quotes | What::Trades | What::Fields => {
                let message = "the node was started without a tick log; restart it";
                let log = log.ok_or_else(|| Failure::new(FailureCode::Misconfigured, message))?;
                Arc::new(Mutex::new(blocking(move || TickRows::open(config, progress, log, newest)).await?))
            }
            What::Latest => Arc::new(Mutex::new(SampledRows::new(LatestSampler, config, progress, market, clock))),
            What::Bars(interval) => {
                let sampler = BarSampler::new(interval, self.history.clone());
                Arc::new(Mutex::new(SampledRows::new(sampler, config, progress, market, clock)))
            }
        })
    }

    /// Sends one batch. Returns whether further rows may be waiting.
    async fn round(&self, sender: &mut Sender) -> Result<bool, Failure> {
        let was_held = sender.held.is_some();
        let (batch, mut delivery) = match sender.held.take() {
            Some(held) => held,
            None => {
                let source = Arc::clone(&sender.source);
                let batch = blocking(move || source.lock().read()).await?;
                let delivery = Delivery::new(batch.rows(), self.config.batch_rows, self.config.all_refused);
                (batch, delivery)
            }
        };
        let done_before = delivery.done();
        let delivered = self.deliver(&mut sender.receiver, &batch, &mut delivery).await;
        sender.has_unsent = delivery.done() < batch.rows();
        sender.has_progress = delivery.done() > done_before;
        // A message broker confirms single rows, so the cursor can move past those that it has, even in the middle of a
        // batch.
        let is_broker = matches!(self.config.destination, Destination::Broker { .. });
        let is_split = is_broker && self.config.what.reads_tick_log() && sender.has_progress && !delivery.is_ahead();
        // If all rows are refused, the next batch begins with them and has newer ones too. Latest values are always
        // read again.
        let is_held = |failure: &Failure| failure.code != FailureCode::AllRowsRefused && !is_split;
        let is_latest = self.config.what == What::Latest;
        if batch.rows() > 0 && !is_latest && delivered.as_ref().is_err_and(is_held) {
            sender.held = Some((batch, delivery));
            return delivered.map(|()| true);
        }
        let has_more = batch.has_more || was_held;
        let is_done = delivery.done() == batch.rows();
        let source = Arc::clone(&sender.source);
        blocking(move || {
            let mut source = source.lock();
            source.confirm(&batch, delivery.done());
            source.recycle(batch);
        })
        .await;
        if is_done && !has_more {
            self.progress.set_oldest(None);
        }
        delivered.map(|()| has_more)
    }

    async fn deliver(
        &self,
        connected: &mut Option<Receiver>,
        batch: &Batch,
        delivery: &mut Delivery,
    ) -> Result<(), Failure> {
        let mut receiver = match connected.take() {
            Some(receiver) => receiver,
            None => self.unless_aborted(self.connect()).await?,
        };
        // Operators must learn of a wrong address before the first row.
        if batch.rows() == 0 && self.progress.state() != SinkState::Ok {
            self.unless_aborted(receiver.check()).await?;
            self.progress.succeed(0);
        }
        while let Some(rows) = delivery.next_request() {
            let mut confirmed = vec![false; rows.len()];
            let sent = self.unless_aborted(receiver.send(batch, rows.clone(), &mut confirmed)).await;
            let given_up = match sent {
                Ok(too_old) => {
                    let dropped = too_old.map_or(0, |too_old| self.report_too_old(too_old));
                    self.progress.succeed(rows.len().saturating_sub(dropped));
                    delivery.accept()
                }
                Err(failure) if confirmed.contains(&true) => {
                    self.progress.succeed(confirmed.iter().filter(|is_confirmed| **is_confirmed).count());
                    self.set_aside(batch, &delivery.accept_some(&confirmed)).await;
                    if failure.code == FailureCode::RowRefused {
                        continue;
                    }
                    return Err(failure);
                }
                Err(failure) if failure.code == FailureCode::RowRefused => {
                    delivery.refuse(failure.message).map_err(|NoRowAccepted(reason)| {
                        let message =
                            format!("the receiver refuses all rows; check its schema and its limits: {reason}");
                        Failure::new(FailureCode::AllRowsRefused, message)
                    })?
                }
                Err(failure) => return Err(failure),
            };
            self.set_aside(batch, &given_up).await;
        }
        *connected = Some(receiver);
        Ok(())
    }

    /// Returns the number of rows. They are not kept, because the receiver will never take them.
    fn report_too_old(&self, TooOld { rows, answer }: TooOld) -> usize {
        self.progress.count_refused(
            rows,
            format!("the receiver has dropped {rows} rows that are older than its retention: {answer}"),
        );
        rows
    }

    async fn unless_aborted<T>(&self, step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let aborted = || Err(Failure::new(FailureCode::Unavailable, "the sink was stopped"));
        self.abort.run_until_cancelled(step).await.unwrap_or_else(aborted)
    }

    async fn connect(&self) -> Result<Receiver, Failure> {
        let format = self.config.format.clone();
        match &self.config.destination {
            Destination::Http(settings) => {
                let settings = settings.clone();
                Ok(Receiver::Http(Box::new(blocking(move || HttpReceiver::new(&settings, &format)).await?)))
            }
            Destination::Broker { connection, topic, sends_in_rounds } => {
                let connector = (self.parts.connect.0)(connection)?;
                Ok(Receiver::Broker(BrokerReceiver::connect(&*connector, topic, &format, *sends_in_rounds).await?))
            }
        }
    }

    /// Writes rows to the file of refused rows. A failure does not stop the sink, because the tick log still has them.
    async fn set_aside(&self, batch: &Batch, rows: &[RefusedRow]) {
        let Some(first) = rows.first() else { return };
        let now_us = self.parts.clock.now().unix_us;
        let lines: String = rows.iter().map(|row| refused::line(batch, &self.config.format, row, now_us)).collect();
        let directory = self.parts.session_log.as_ref().map(|log| log.directory.as_path());
        let directory = directory.or_else(|| self.parts.log.as_ref().map(|log| log.directory()));
        let place = match directory.map(|directory| RefusedFile::new(directory, &self.config.name)) {
            None => "is dropped, because the node has no tick log".to_owned(),
            Some(file) => {
                let path = file.path.display().to_string();
                match blocking(move || file.append(&lines)).await {
                    Ok(()) => format!("is kept in {path}"),
                    Err(error) => {
                        self.progress.note(&Failure::new(FailureCode::Disk, format!("cannot write {path}: {error}")));
                        format!("is dropped, because {path} cannot be written")
                    }
                }
            }
        };
        let symbol = &batch.key(first.row).symbol;
        self.progress.count_refused(rows.len(), format!("a refused row of {symbol} {place}: {}", first.reason));
    }
}

impl Receiver {
    async fn check(&self) -> Result<(), Failure> {
        match self {
            Self::Http(http) => http.check().await,
            // Connecting has checked the topic.
            Self::Broker(_) => Ok(()),
        }
    }

    /// After a failure, `confirmed` marks the rows that the receiver is known to have.
    async fn send(
        &mut self,
        batch: &Batch,
        rows: Range<usize>,
        confirmed: &mut [bool],
    ) -> Result<Option<TooOld>, Failure> {
        match self {
            Self::Http(http) => http.send(batch, rows).await,
            Self::Broker(broker) => broker.send(batch, rows, confirmed).await.map(|()| None),
        }
    }
}

/// Runs a step that reads files or encodes many rows, away from the threads that serve clients.
pub(super) async fn blocking<T: Send + 'static>(step: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(step).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
