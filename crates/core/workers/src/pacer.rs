//! Decides when a worker writes again.
//!
//! A system call with sixteen messages costs about as much as a call with one. If a worker needs more calls than its core has time for, it
//! should wait a little and combine messages. Otherwise, it would write each message separately, be late anyway, and leave no time for other
//! work. A worker with free time writes immediately.
//!
//! A worker can also have time to spare while the machine has none. It then gets its core late, and pauses for longer,
//! so that its writes leave the processor to the threads that take in new prices.
//!
//! Pure: the caller reports each pass over the dirty sockets, and asks how long to wait before the next one.

use std::time::{Duration, Instant};

/// The weight of past observations falls to 1/e in this time.
const DECAY_TIME: Duration = Duration::from_millis(50);

/// The share of its time that a worker may spend on writing without pauses. It is computed as if each message needed its own call, so that
/// combining messages does not hide the load.
const DEMAND_FREE: f64 = 0.8;

/// Pauses reach their full length at this much above [`DEMAND_FREE`].
const DEMAND_RANGE: f64 = 0.5;

/// The longest pause, relative to the duration of the previous pass.
const PAUSE_PER_PASS: f64 = 1.6;

/// The longest pause with a free core. A message waits at most this long, plus the duration of a pass.
const PAUSE_MAX: Duration = Duration::from_millis(8);

/// Shorter pauses are skipped. The poll's timeout has a resolution of milliseconds, and few messages would be combined.
const PAUSE_MIN: Duration = Duration::from_micros(700);

/// Pauses have their full length up to the first number of messages per call, and end at the second. Larger calls would save hardly any time per
/// message.
const MESSAGES_PER_CALL: [f64; 2] = [12.0, 24.0];

/// The same for bytes per call. Large calls spend most of their time on copying.
const BYTES_PER_CALL: [f64; 2] = [16_384.0, 32_768.0];

/// A worker that wakes up later than this on average competes for its core. On an idle one, it takes about 0.1 ms.
const WAKE_DELAY_FREE: Duration = Duration::from_micros(300);

/// The average follows about this many wake-ups. Each counts at most so long, so a single stall causes no pause.
const WAKE_DELAY_SMOOTHING: u32 = 16;
const WAKE_DELAY_MAX: Duration = Duration::from_millis(3);

/// The pause of a competing worker, relative to its delay above [`WAKE_DELAY_FREE`], and its limit.
const PAUSE_PER_WAKE_DELAY: u32 = 32;
const CONTENDED_PAUSE_MAX: Duration = Duration::from_millis(16);

/// Below this demand, a worker has too few messages for a pause to free much of the processor.
const CONTENDED_DEMAND_MIN: f64 = 0.5;

/// One pass over the dirty sockets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WritePass {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    pub(crate) deliveries: u64,
    pub(crate) calls: u64,
    pub(crate) bytes: u64,
}

/// Computes the pauses; see the module documentation.
#[derive(Debug, Default)]
pub(crate) struct WritePacer {
    /// The time that separate calls for all messages would have taken, and the time that has passed. Both are in seconds and decay
    /// exponentially.
    wanted: f64,
    elapsed: f64,
    last: Option<Instant>,
    pause: Duration,
    until: Option<Instant>,
    /// When the worker could take messages again after its last turn.
    free_at: Option<Instant>,
    wake_delay: Duration,
}

impl WritePacer {
    /// Records that the worker has ended a turn. The time of its own work is no delay.
    pub(crate) fn waits(&mut self, now: Instant) {
        // The poll rounds its timeout up.
        let pause_ms = self.remaining_pause(now).map_or(0, |pause| pause.subsec_micros().div_ceil(1_000));
        self.free_at = Some(now + Duration::from_millis(pause_ms.into()));
    }

    /// Records that the worker's thread has begun a turn, in which it found messages from this time on.
    pub(crate) fn woke(&mut self, waiting_since: Instant, now: Instant) {
        let due = self.free_at.map_or(waiting_since, |free_at| free_at.max(waiting_since));
        let delay = now.saturating_duration_since(due).min(WAKE_DELAY_MAX);
        self.wake_delay = (self.wake_delay * (WAKE_DELAY_SMOOTHING - 1) + delay) / WAKE_DELAY_SMOOTHING;
    }

    /// Records a pass, and computes the next pause.
    pub(crate) fn record(&mut self, pass: &WritePass) {
        if pass.calls == 0 || pass.deliveries == 0 {
            return;
        }
        let took = pass.ended.saturating_duration_since(pass.began);
        let since = self.last.replace(pass.ended).map_or(DECAY_TIME, |last| pass.ended.saturating_duration_since(last));
        let per_call = ratio(pass.deliveries, pass.calls);
        // The start of the series of `exp` is exact enough, and needs no table from memory.
        let age = since.div_duration_f64(DECAY_TIME);
        let decay = 1.0 / (1.0 + age * (1.0 + age * (0.5 + age / 6.0)));
        self.wanted = self.wanted * decay + took.as_secs_f64() * per_call;
        self.elapsed = self.elapsed * decay + since.as_secs_f64();
        if self.until.is_some() {
            // This pass wrote replies during a pause. The pause must continue, because wake-ups are suppressed until it ends.
            return;
        }

        let demand = self.wanted / self.elapsed.max(f64::MIN_POSITIVE);
        let need = ((demand - DEMAND_FREE) / DEMAND_RANGE).clamp(0.0, 1.0);
        let room = remaining_share(ratio(pass.bytes, pass.calls), BYTES_PER_CALL);
        let benefit = remaining_share(per_call, MESSAGES_PER_CALL).min(room);
        let mut pause = took.mul_f64(PAUSE_PER_PASS * need * benefit).min(PAUSE_MAX);
        if demand >= CONTENDED_DEMAND_MIN {
            pause = pause.max(self.contended_pause().mul_f64(room));
        }

        self.pause = if pause < PAUSE_MIN { Duration::ZERO } else { pause };
        self.until = (!self.pause.is_zero()).then(|| pass.ended + self.pause);
    }

    fn contended_pause(&self) -> Duration {
        (self.wake_delay.saturating_sub(WAKE_DELAY_FREE) * PAUSE_PER_WAKE_DELAY).min(CONTENDED_PAUSE_MAX)
    }

    /// The length of the last pause.
    pub(crate) fn last_pause(&self) -> Duration {
        self.pause
    }

    /// Whether messages are still being collected.
    pub(crate) fn is_paused(&mut self, now: Instant) -> bool {
        self.until = self.until.filter(|until| now < *until);
        self.until.is_some()
    }

    /// The time until the pause ends. `None`: there is no pause.
    pub(crate) fn remaining_pause(&self, now: Instant) -> Option<Duration> {
        self.until.map(|until| until.saturating_duration_since(now))
    }
}

/// The remaining share of the way from `full` to `none`, between 1 and 0.
fn remaining_share(seen: f64, [full, none]: [f64; 2]) -> f64 {
    ((none - seen) / (none - full)).clamp(0.0, 1.0)
}

fn ratio(part: u64, of: u64) -> f64 {
    part as f64 / of as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates passes over a thousand sockets at a rate of messages per socket. Each call takes 4 µs, and a little more for each message.
    /// Returns the share of time spent on writing, and the average number of messages per call.
    fn run(messages_per_second: u32, bytes: u64) -> (f64, f64) {
        const SOCKETS: u64 = 1_000;
        let start = Instant::now();
        let (mut pacer, mut now, mut taken) = (WritePacer::default(), start, 0);
        let (mut busy, mut calls, mut deliveries) = (Duration::ZERO, 0, 0);
        while now - start < Duration::from_secs(2) {
            let due = ((now - start) * messages_per_second).as_secs();
            if due <= taken {
                now += Duration::from_micros(100);
                continue;
            }
            let messages = due - taken;
            taken = due;
            let count = SOCKETS * messages;
            let took = Duration::from_nanos(SOCKETS * 4_000 + count * (50 + bytes / 10));
            let pass =
                WritePass { began: now, ended: now + took, deliveries: count, calls: SOCKETS, bytes: count * bytes };
            pacer.record(&pass);
            now += took;
            (busy, calls, deliveries) = (busy + took, calls + SOCKETS, deliveries + count);
            while pacer.is_paused(now) {
                now += pacer.remaining_pause(now).unwrap();
            }
        }
        (busy.as_secs_f64() / 2.0, ratio(deliveries, calls))
    }

    #[test]
    fn worker_with_free_time_writes_immediately() {
        for rate in [10, 50, 190] {
            let (busy, per_call) = run(rate, 200);
            assert!(per_call < 1.05, "{per_call} messages a call at {rate}/s, {busy} busy");
        }
    }

    #[test]
    fn overloaded_worker_combines_messages_and_has_free_time() {
        for rate in [400, 1_000, 1_500] {
            let (busy, per_call) = run(rate, 200);
            assert!(busy < 0.6 && per_call > 3.0, "{per_call} messages a call at {rate}/s, {busy} busy");
        }
    }

    #[test]
    fn large_messages_are_not_delayed() {
        let (busy, per_call) = run(400, 20_000);
        assert!(busy > 0.9, "{per_call} messages a call, {busy} busy");
    }

    /// The pause after each turn of a worker with 50 sockets, which wakes up so many microseconds late.
    fn pauses(messages_per_second: u32, wake_delays: &[u64]) -> Vec<Duration> {
        let mut pacer = WritePacer::default();
        let mut ended = Instant::now();
        let turn = |delay: &u64| {
            let arrived = ended + Duration::from_millis(1);
            let began = arrived.max(pacer.free_at.unwrap_or(arrived)) + Duration::from_micros(*delay);
            assert!(!pacer.is_paused(began));
            pacer.woke(arrived, began);

            let deliveries = ((began - ended) * messages_per_second).as_secs();
            let calls = deliveries.div_ceil(8).min(50);
            ended = began + Duration::from_micros(10 * calls);
            pacer.record(&WritePass { began, ended, deliveries, calls, bytes: 200 * deliveries });
            pacer.waits(ended);
            pacer.last_pause()
        };
        wake_delays.iter().map(turn).collect()
    }

    #[test]
    fn busy_worker_pauses_only_while_it_competes_for_its_core() {
        let pauses = pauses(70_000, &[[100; 200], [1_000; 200], [100; 200]].concat());
        assert_eq!([pauses[199], pauses[399], pauses[599]], [Duration::ZERO, CONTENDED_PAUSE_MAX, Duration::ZERO]);
    }

    #[test]
    fn single_stall_or_a_light_load_causes_no_pause() {
        let mut stalled = [100; 400];
        stalled[200] = 50_000;
        assert!(pauses(70_000, &stalled).iter().all(Duration::is_zero));
        assert!(pauses(3_000, &[2_000; 400]).iter().all(Duration::is_zero));
    }

    /// Wake-ups are suppressed during a pause. If the pause were forgotten, the collected messages would never be delivered.
    #[test]
    fn pass_during_a_pause_does_not_end_it() {
        let (mut pacer, now) = (WritePacer::default(), Instant::now());
        let pass = |began: Instant, us, deliveries, calls| WritePass {
            began,
            ended: began + Duration::from_micros(us),
            deliveries,
            calls,
            bytes: deliveries * 200,
        };
        for turn in 0..20 {
            pacer.record(&pass(now + Duration::from_millis(turn * 5), 5_000, 2_000, 1_000));
            pacer.is_paused(now + Duration::from_millis(turn * 5 + 5));
        }
        let later = now + Duration::from_millis(101);
        assert!(pacer.is_paused(later));
        pacer.record(&pass(later, 10, 1, 1));
        assert!(pacer.remaining_pause(later).is_some());
    }
}
