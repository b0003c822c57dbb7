//! Calls the hook `timer` on the node of its singleton. The cluster records the last time, so the next node continues there.

use std::{ops::Range, sync::Arc, time::Duration};

use serde_json::json;
use tickwire_logic::{Call, Due, Receipt, StateHost as _, TIMER_KEY, Timer, Write};
use tickwire_market::Moment;
use tickwire_pubsub::Topic;
use tickwire_runtime::telemetry;

use super::{
    Logic,
    host::NodeStates,
    runner::{Caller, Job, Script, Stats},
    states::StateCopy,
};

/// How often a waiting timer reads the clock and its record, and a timer without receipts writes the record.
const CHECK_US: i64 = 1_000_000;

/// The pause before a call is repeated that has got no receipt.
const RETRY: Duration = Duration::from_millis(100);

struct RunningTimer<'a> {
    logic: &'a Logic,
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

impl Logic {
    /// Removes the last time of a timer that is switched off, so that a later version does not make up the times in between.
    pub(super) fn forget_timer(self: &Arc<Self>, script: &Script, receipts: Option<&StateCopy>) {
        let Some(record) = receipts.map(|it| it.read(TIMER_KEY)).filter(|it| it.json.is_some()) else { return };
        let json = json!({"drop": [TIMER_KEY], "if": {TIMER_KEY: record.seq}}).to_string();
        let topic = script.receipts.clone();
        let logic = Arc::clone(self);
        self.spawn("script timer", async move {
            // After a conflict, another node has removed it, or a timer runs again.
            let _ = NodeStates::new(&logic).write(Write { topic: &topic, json: &json, id: None }).await;
        });
    }

    /// `seen_elsewhere` is the last time at which the previous node is known to have had the timer.
    pub(super) async fn run_timer(&self, script: &Arc<Script>, seen_elsewhere: Option<Moment>) {
        let Some(version) = script.version_for(&Call::Timer.subject()) else { return };
        let Some(timer) = Timer::of(version.manifest()) else { return };
        let running = RunningTimer { logic: self, script, stats: &version.stats, timer };
        let began_us = now_us();
        let receipts = Topic::new(&script.receipts).ok().and_then(|topic| self.states.find(&topic));
        // A node of version 0.4.0 leaves no record. Its last call is unknown, so making up times could repeat one.
        if let Some(seen) = seen_elsewhere
            && receipts.as_ref().is_none_or(|receipts| receipts.read(TIMER_KEY).json.is_none())
        {
            running.report_gap(seen.unix_us..began_us);
        }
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

    /// Records that no call is owed up to a time. Returns `false`, after a pause, if the record has changed since `seq`.
    async fn record(&self, last_us: i64, seq: u64) -> bool {
        let json = json!({"put": {TIMER_KEY: self.timer.record(last_us)}, "if": {TIMER_KEY: seq}}).to_string();
        let write = Write { topic: &self.script.receipts, json: &json, id: None };
        let is_written = NodeStates::new(self.logic).write(write).await.is_ok();
        if !is_written {
            tokio::time::sleep(RETRY).await;
        }
        is_written
    }

    async fn call(&self, period: Range<i64>, receipt: Option<Receipt>) {
        let mut job = Job::new(self.script, Call::Timer, Caller::Nobody).with_receipt(receipt);
        job.period = Some(period);
        // A failure is counted and logged.
        let _ = self.logic.scripts.ask_job(job).await;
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
