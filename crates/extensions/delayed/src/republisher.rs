//! The loop that publishes the ticks of one log and one delay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use metrics::counter;
use parking_lot::Mutex;
use tickwire_delay_rules::{DelayQueue, DelayReader, DelayedTick, Losses};
use tickwire_market::{Market, Rejected, is_overtaken};
use tickwire_runtime::telemetry;
use tickwire_sinks::log::{Position, TickLog};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::{
    logs::Logs,
    metrics::{LOST, TICKS},
};

/// The usual pause between two batches. Copies are late by up to this time.
const PAUSE: Duration = Duration::from_millis(50);

/// The pause while further ticks are due. It leaves time for live prices, and for the bars of the copies.
const BACKLOG_PAUSE: Duration = Duration::from_millis(5);

/// From this lateness on, the health check reports it.
const LATE: Duration = Duration::from_secs(10);

/// How long the health check shows a loss or an error.
const PROBLEM_SHOWN: Duration = Duration::from_mins(1);

/// The longest time between two repairs. A log with holes is overloaded or full, and the checkpoints of all symbols
/// would cause further holes.
const REPAIR_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// Lets the holes of an interval share one repair.
#[derive(Debug, Default)]
struct Repairs {
    last_at: Option<Instant>,
    is_pending: bool,
}

impl Repairs {
    fn is_due(&mut self, has_new_hole: bool, interval: Duration) -> bool {
        self.is_pending |= has_new_hole;
        let is_due = self.is_pending && self.last_at.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            *self = Self { last_at: Some(Instant::now()), is_pending: false };
        }
        is_due
    }
}

#[derive(Debug)]
pub(super) struct Republisher {
    pub(super) log: TickLog,
    pub(super) delay: Duration,
    /// How far this node's clock is ahead of the one that has accepted the ticks.
    lead_us: u64,
    pub(super) queue: Mutex<DelayQueue>,
    reader: Mutex<DelayReader>,
    last_problem: Mutex<Option<(Instant, String)>>,
    repairs: Mutex<Repairs>,
    has_begun: AtomicBool,
    /// Cancelled when the loop has saved its cursor for the last time.
    ended: CancellationToken,
}

impl Republisher {
    pub(super) fn new(log: &TickLog, reader: DelayReader, lead_us: u64) -> Self {
        Self {
            log: log.clone(),
            delay: reader.delay(),
            lead_us,
            queue: Mutex::new(DelayQueue::new(reader.delay(), reader.position())),
            reader: Mutex::new(reader),
            last_problem: Mutex::default(),
            repairs: Mutex::default(),
            has_begun: AtomicBool::new(false),
            ended: CancellationToken::new(),
        }
    }

    pub(super) fn problem(&self, market: &Market) -> Option<String> {
        let late = self.lateness(market);
        let recent = self.last_problem.lock().clone().filter(|(at, _)| at.elapsed() < PROBLEM_SHOWN);
        recent
            .map(|(_, problem)| problem)
            .or_else(|| (late >= LATE).then(|| format!("ticks are {} s late", late.as_secs())))
    }

    /// Returns `false` if its loop was started before. That happens if the node inherits a log before it has started
    /// its own republishers.
    pub(super) fn begin(&self) -> bool {
        !self.has_begun.swap(true, Ordering::Relaxed)
    }

    pub(super) async fn run(self: Arc<Self>, logs: &Logs, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            self.read(logs).await;
            self.clear_arrivals(logs).await;
            let has_more =
                self.publish(logs).await && self.queue.lock().has_backlog(self.now_us(&logs.core.market), PAUSE);
            stop.run_until_cancelled(tokio::time::sleep(if has_more { BACKLOG_PAUSE } else { PAUSE })).await;
        }
        self.close(|_| false).await;
        self.ended.cancel();
    }

    pub(super) async fn ended(&self) {
        if self.has_begun.load(Ordering::Relaxed) {
            self.ended.cancelled().await;
        }
    }

    /// Drops the ticks before a position, after the loop has ended. No later tick was accepted before `next_us`, which
    /// is `None` at the end of the log. Returns whether the log has lacked some of them.
    pub(super) async fn skip_to(self: &Arc<Self>, position: Position, next_us: Option<i64>) -> bool {
        let position = position.max(self.queue.lock().cursor());
        let mut rest = DelayQueue::new(self.delay, position);
        rest.extend([], position, next_us);
        *self.queue.lock() = rest;
        self.close(move |reader| reader.skip_to(position)).await
    }

    /// Saves the cursor after a last change of the reader, and returns the result of that.
    async fn close(self: &Arc<Self>, change: impl FnOnce(&mut DelayReader) -> bool + Send + 'static) -> bool {
        let this = Arc::clone(self);
        let close = move || {
            let mut reader = this.reader.lock();
            let result = change(&mut reader);
            if let Err(error) = reader.close(this.queue.lock().cursor()) {
                tracing::warn!(%error, "cannot save the position of the delayed ticks");
            }
            result
        };
        // A panic was logged by its hook.
        spawn_blocking(close).await.unwrap_or_default()
    }

    /// The time on the clock that has accepted the ticks.
    pub(super) fn now_us(&self, market: &Market) -> i64 {
        market.release_time(self.delay).saturating_sub_unsigned(self.lead_us)
    }

    pub(super) fn lateness(&self, market: &Market) -> Duration {
        self.queue.lock().lateness(self.now_us(market))
    }

    async fn read(self: &Arc<Self>, logs: &Logs) {
        let this = Arc::clone(self);
        let advance = move || {
            let mut losses = Losses::default();
            if let Err(error) = this.reader.lock().advance(&this.queue, &mut losses) {
                this.report(error.to_string());
            }
            losses
        };
        // A panic was logged by its hook.
        let Losses { missing, unnamed, has_reached_hole } = spawn_blocking(advance).await.unwrap_or_default();
        self.count_lost("log", missing, "the tick log no longer has them; check tick_log.bytes and its disk");
        self.count_lost("long_symbol", unnamed, "a symbol with more than 56 bytes leaves no room for the prefix");

        if self.repairs.lock().is_due(has_reached_hole, self.delay.min(REPAIR_INTERVAL_MAX)) {
            let copies = self.queue.lock().symbols();
            logs.mark_gaps(copies).await;
            // The hole may have contained the only ticks of a symbol, so all symbols need a checkpoint.
            logs.core.market.request_all_checkpoints();
        }
        self.queue.lock().limit_symbols(logs.core.market.config().symbols_max);
    }

    async fn clear_arrivals(&self, logs: &Logs) {
        let market = &logs.core.market;
        let arrivals = self.queue.lock().due_arrivals(self.now_us(market));
        let asked = arrivals.len();
        if asked > 0 {
            let held_back = logs.held_back_by_others(self, arrivals).await;
            let cleared = self.queue.lock().clear_arrivals(asked, held_back, self.now_us(market));
            logs.mark_gaps(logs.incomplete(cleared)).await;
        }
    }

    /// Returns whether it has published some ticks, and none must be sent again.
    async fn publish(&self, logs: &Logs) -> bool {
        let market = &logs.core.market;
        let mut due = self.queue.lock().due(self.now_us(market));
        let Some(last) = due.last().map(|last| last.position) else { return false };
        due.retain(|it| !market.was_removed_after(&it.tick));
        let report = market.offer_copies(due.iter().map(|it| it.copy.clone()).collect()).wait().await;

        let tick_of = |rejected: &Rejected| &due[rejected.index as usize];
        let is_note = |it: &DelayedTick| it.copy.notice().is_some() || it.copy.checkpoint().is_some();
        let notes = due.iter().filter(|it| is_note(it)).count();
        let accepted_notes = notes - report.rejected.iter().filter(|it| is_note(tick_of(it))).count();
        counter!(TICKS).increment((report.accepted - report.duplicates).saturating_sub(accepted_notes as u64));

        let (to_repeat, mut lost): (Vec<_>, Vec<_>) = report.rejected.iter().partition(|it| it.rejection.retryable());
        let to_repeat: Vec<_> = to_repeat.into_iter().map(|it| tick_of(it).position).collect();
        self.queue.lock().confirm(last, &to_repeat);

        // Some rejections are no loss. A later trading status or field value replaces an overtaken one, and a copy asks
        // for a new checkpoint by itself.
        lost.retain(|it| {
            !tick_of(it).tick.is_without_prices() || !(is_note(tick_of(it)) || is_overtaken(&it.rejection))
        });
        if let Some(first) = lost.first() {
            self.count_lost(
                "refused",
                lost.len() as u64,
                &format!("{}: {}", tick_of(first).copy.symbol(), first.rejection),
            );
            logs.mark_gaps(lost.iter().map(|it| tick_of(it).copy.symbol().clone()).collect()).await;
        }
        to_repeat.is_empty()
    }

    fn count_lost(&self, cause: &'static str, ticks: u64, reason: &str) {
        if ticks > 0 {
            counter!(LOST, "cause" => cause).increment(ticks);
            self.report(format!("{ticks} ticks are lost: {reason}"));
        }
    }

    fn report(&self, problem: String) {
        telemetry::warn("delay_incomplete", "delayed symbols may lack ticks", &problem);
        *self.last_problem.lock() = Some((Instant::now(), problem));
    }
}
