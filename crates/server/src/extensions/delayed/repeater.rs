//! The loop that publishes the ticks of one delay.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use metrics::{counter, gauge};
use parking_lot::Mutex;
use tickwire_market::{Moment, Rejected, is_overtaken};
use tickwire_sinks::unstable::{DelayQueue, DelayReader, Losses};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::{
    Cluster,
    metrics::{LAG, LOST, TICKS},
    wire::DelayRequest,
};
use crate::runtime::telemetry;

/// The usual pause between two batches. Copies are late by up to this time.
const PAUSE: Duration = Duration::from_millis(50);

/// The pause while further ticks are due. It leaves time for live prices, and for the bars of the copies.
const BACKLOG_PAUSE: Duration = Duration::from_millis(5);

/// From this lateness on, the health check reports it.
const LATE: Duration = Duration::from_secs(10);

/// How long the health check shows a loss or an error.
const PROBLEM_SHOWN: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Repeater {
    pub(super) delay: Duration,
    pub(super) queue: Mutex<DelayQueue>,
    reader: Mutex<DelayReader>,
    last_problem: Mutex<Option<(Instant, String)>>,
}

impl Repeater {
    pub(super) fn new(reader: DelayReader) -> Self {
        let queue = Mutex::new(DelayQueue::new(reader.delay(), reader.position()));
        Self { delay: reader.delay(), queue, reader: Mutex::new(reader), last_problem: Mutex::default() }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let late = self.lateness();
        let recent = self.last_problem.lock().clone().filter(|(at, _)| at.elapsed() < PROBLEM_SHOWN);
        recent
            .map(|(_, problem)| problem)
            .or_else(|| (late >= LATE).then(|| format!("ticks are {} s late", late.as_secs())))
    }

    pub(super) async fn run(self: Arc<Self>, cluster: &Cluster, stop: &CancellationToken) {
        let lag = gauge!(LAG, "delay" => self.delay.as_secs().to_string());
        while !stop.is_cancelled() {
            self.read(cluster).await;
            lag.set(self.lateness());
            self.clear_arrivals(cluster).await;
            let is_accepted = self.publish(cluster).await;
            let pause = if is_accepted && self.lateness() > PAUSE { BACKLOG_PAUSE } else { PAUSE };
            stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
        let cursor = self.queue.lock().cursor();
        if let Ok(Err(error)) = spawn_blocking(move || self.reader.lock().close(cursor)).await {
            tracing::warn!(%error, "cannot save the position of the delayed ticks");
        }
    }

    fn lateness(&self) -> Duration {
        self.queue.lock().lateness(Moment::now().unix_us)
    }

    async fn read(self: &Arc<Self>, cluster: &Cluster) {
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
        if has_reached_hole {
            let copies = self.queue.lock().symbols();
            cluster.mark_gaps(copies).await;
        }
        self.queue.lock().limit_symbols(cluster.core.market.config().symbols_max);
    }

    async fn clear_arrivals(&self, cluster: &Cluster) {
        let arrivals = self.queue.lock().due_arrivals(Moment::now().unix_us);
        let asked = arrivals.len();
        if asked > 0 {
            let held_back = cluster.ask(DelayRequest { delay: self.delay, arrivals, gaps: Vec::new() }).await;
            let cleared = self.queue.lock().clear_arrivals(asked, held_back, Moment::now().unix_us);
            cluster.mark_gaps(cluster.incomplete(cleared)).await;
        }
    }

    /// Returns `false` if some ticks must be sent again.
    async fn publish(&self, cluster: &Cluster) -> bool {
        let market = &cluster.core.market;
        let mut due = self.queue.lock().due(Moment::now().unix_us);
        let Some(last) = due.last().map(|last| last.position) else { return true };
        due.retain(|it| !market.was_removed_after(&it.tick));
        let report = market.offer_copies(due.iter().map(|it| it.copy.clone()).collect()).wait().await;
        counter!(TICKS).increment(report.accepted - report.duplicates);
        let tick_of = |rejected: &Rejected| &due[rejected.index as usize];
        let (to_repeat, mut lost): (Vec<_>, Vec<_>) = report.rejected.iter().partition(|it| it.rejection.retryable());
        let to_repeat: Vec<_> = to_repeat.into_iter().map(|it| tick_of(it).position).collect();
        self.queue.lock().confirm(last, &to_repeat);
        // A later trading status or value of a field replaces an overtaken one.
        lost.retain(|it| !tick_of(it).tick.is_without_prices() || !is_overtaken(&it.rejection));
        if let Some(first) = lost.first() {
            self.count_lost(
                "refused",
                lost.len() as u64,
                &format!("{}: {}", tick_of(first).copy.symbol(), first.rejection),
            );
            cluster.mark_gaps(lost.iter().map(|it| tick_of(it).copy.symbol().clone()).collect()).await;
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
