//! Calls the hook `timer` on the node that runs the script's singleton. The cluster records the time of the last call,
//! so that the next node continues from there.

use std::{ops::Range, sync::Arc, time::Duration};

use serde_json::json;
use tickwire_logic::{Call, Due, Receipt, StateHost as _, TIMER_KEY, Timer, Write};
use tickwire_market::Moment;
use tickwire_pubsub::Topic;
use tickwire_runtime::telemetry;

use super::{
    Scripts,
    commit_host::NodeStates,
    runner::{Caller, Job, Script, Stats},
    states::StateCopy,
};

/// How often a waiting timer checks the clock and its record. A timer with a short interval also writes its record only
/// this often.
const CHECK_US: i64 = 1_000_000;

/// The pause before a call is repeated if its receipt was not written.
const RETRY: Duration = Duration::from_millis(100);

struct RunningTimer<'a> {
    scripts: &'a Scripts,
    script: &'a Arc<Script>,
    stats: &'a Stats,
    timer: Timer,
}

fn now_us() -> i64 {
    Moment::now().unix_us
}

/// Sleeps until a time, or until the next check. Returns `false` if the time has passed already.
async fn sleep_towards(at_us: i64) -> bool {
    let left_us = at_us - now_us();
    if left_us > 0 {
        tokio::time::sleep(Duration::from_micros(left_us.min(CHECK_US).unsigned_abs())).await;
    }
    left_us > 0
}

impl Scripts {
    /// Removes the record of a timer that no longer exists, so that a later version does not make up the calls in
    /// between.
    pub(super) fn forget_timer(self: &Arc<Self>, script: &Script, receipts: Option<&StateCopy>) {
        let Some(record) = receipts.map(|it| it.read(TIMER_KEY)).filter(|it| it.json.is_some()) else { return };
        let json = json!({"drop": [TIMER_KEY], "if": {TIMER_KEY: record.seq}}).to_string();
        let topic = script.receipts.clone();
        let scripts = Arc::clone(self);
        self.spawn("script timer", async move {
            // After a conflict, another node has removed it, or a timer runs again.
            let _ = NodeStates::new(&scripts).write(Write { topic: &topic, json: &json, id: None }).await;
        });
    }

    /// Runs the timer of a script. Returns at once if its version has none.
    pub(super) async fn run_timer(&self, script: &Arc<Script>) {
        let Some(version) = script.version_for(&Call::Timer.subject()) else { return };
        let Some(timer) = Timer::of(version.manifest()) else { return };
        let running = RunningTimer { scripts: self, script, stats: &version.stats, timer };
        let began_us = now_us();
        let receipts = Topic::new(&script.receipts).ok().and_then(|topic| self.states.find(&topic));

        match receipts {
            Some(receipts) if timer.has_receipts() => running.run_with_receipts(&receipts, began_us).await,
            Some(receipts) => {
                let last_us = timer.last_in(receipts.read(TIMER_KEY).json.as_deref(), began_us);
                // The record is always a little behind, so only an older one shows a gap.
                if let Some(last_us) = last_us.filter(|last_us| began_us - last_us > CHECK_US * 5 / 4) {
                    running.report_gap(last_us..began_us);
                }
                tokio::join!(running.run_alone(began_us), running.record_progress(&receipts));
            }
            None => running.run_alone(began_us).await,
        }
    }
}

impl RunningTimer<'_> {
    async fn run_with_receipts(&self, receipts: &StateCopy, mut begin_us: i64) {
        loop {
            let record = receipts.read(TIMER_KEY);
            let Some(last_us) = self.timer.last_in(record.json.as_deref(), now_us()) else {
                self.record(begin_us, record.seq).await;
                continue;
            };
            begin_us = now_us();
            let Due { period, skipped } = self.timer.next(last_us, begin_us);
            if skipped > 0 {
                if self.record(period.start - self.timer.every_us, record.seq).await {
                    self.report(skipped);
                }
            } else if !sleep_towards(period.start).await {
                let receipt = Receipt::Timer { before: record.json, after: self.timer.record(period.start) };
                self.call(period, Some(receipt)).await;
                if receipts.read(TIMER_KEY).seq == record.seq {
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn run_alone(&self, mut last_us: i64) {
        loop {
            let Due { period, skipped } = self.timer.next(last_us, now_us());
            if skipped > 0 {
                self.report(skipped);
                last_us = period.start - self.timer.every_us;
            }
            if !sleep_towards(period.start).await {
                last_us = period.start;
                self.call(period, None).await;
            }
        }
    }

    async fn record_progress(&self, receipts: &StateCopy) {
        loop {
            self.record(now_us(), receipts.read(TIMER_KEY).seq).await;
            sleep_towards(now_us() + CHECK_US).await;
        }
    }

    /// Records that all calls up to `last_us` are done or skipped. Returns `false`, after a pause, if the record has
    /// changed since `seq`.
    async fn record(&self, last_us: i64, seq: u64) -> bool {
        let json = json!({"put": {TIMER_KEY: self.timer.record(last_us)}, "if": {TIMER_KEY: seq}}).to_string();
        let write = Write { topic: &self.script.receipts, json: &json, id: None };
        let is_written = NodeStates::new(self.scripts).write(write).await.is_ok();
        if !is_written {
            tokio::time::sleep(RETRY).await;
        }
        is_written
    }

    async fn call(&self, period: Range<i64>, receipt: Option<Receipt>) {
        let mut job = Job::new(self.script, Call::Timer, Caller::Nobody).with_receipt(receipt);
        job.period = Some(period);
        // A failure is counted and logged.
        let _ = self.scripts.runner.ask_job(job).await;
    }

    fn report_gap(&self, gap_us: Range<i64>) {
        let skipped = gap_us.end / self.timer.every_us - gap_us.start / self.timer.every_us;
        if skipped > 0 {
            self.report(skipped.unsigned_abs());
        }
    }

    fn report(&self, skipped: u64) {
        tickwire_pubsub::metrics::dropped("logic_timer", skipped);
        let reason = format!("{}: up to {skipped} times of the timer got no call", self.stats.label);
        telemetry::warn("timer_skipped", "the timer of a script has skipped times", &reason);
    }
}
