//! Timers for periodic work. Waking a node costs more than most of this work, so the timers of a process fire together.

use std::{sync::OnceLock, time::Duration};

use tokio::time::{Instant, Interval, MissedTickBehavior};

static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Lets all later timers count from now. A process with several clocks, such as the simulator, must not call this.
pub fn align_ticks() {
    ORIGIN.get_or_init(Instant::now);
}

/// A timer whose first tick is at once. The second one may come early, and missed ones are skipped.
#[must_use]
pub fn ticks_every(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(ORIGIN.get().copied().unwrap_or_else(Instant::now), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
