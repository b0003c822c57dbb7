//! Precise sleeping.
//!
//! Timers of tokio are up to two milliseconds late, and by default the kernel extends the sleep of a thread by up to 50 µs. Latencies of
//! 100 µs cannot be measured that way. So each publisher has its own thread with a timer slack of one nanosecond. It sleeps until shortly
//! before the time, and then spins.

use std::{
    num::NonZeroU64,
    thread,
    time::{Duration, Instant},
};

/// How long to spin. It is about the time that a thread needs to wake up. A longer time would take the core from threads that read on it.
const SPIN: Duration = Duration::from_micros(30);

/// Sets the smallest timer slack for the calling thread. Errors are ignored: longer sleeps appear as lateness in the report.
pub fn use_precise_timer() {
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1));
}

/// Sleeps until `time`. Returns at once if it has passed.
pub fn sleep_until(time: Instant) {
    loop {
        let left = time.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        match left.checked_sub(SPIN) {
            Some(sleep) if !sleep.is_zero() => pause(sleep),
            _ => std::hint::spin_loop(),
        }
    }
}

/// Sleeps.
#[expect(clippy::disallowed_methods, reason = "the thread does nothing else")]
pub fn pause(duration: Duration) {
    thread::sleep(duration);
}
