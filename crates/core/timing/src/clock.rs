//! The clock. Callers read it once per batch and pass the time to pure code.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// One moment on two clocks: the monotonic one measures durations, the wall clock is for display.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Monotonic time.
    pub instant: Instant,
    /// Microseconds since the Unix epoch.
    pub unix_us: i64,
}

impl Moment {
    /// The current time.
    #[must_use]
    pub fn now() -> Self {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { instant: Instant::now(), unix_us: micros(unix) }
    }

    /// The moment `time` later.
    #[must_use]
    pub fn after(self, time: Duration) -> Self {
        Self { instant: self.instant + time, unix_us: self.unix_us.saturating_add(micros(time)) }
    }

    /// Bars that begin later than this come from a clock that was wrong. If this clock is certainly wrong itself, it cannot tell.
    #[must_use]
    pub const fn plausible_until(self) -> i64 {
        if self.unix_us < EARLIEST_US { i64::MAX } else { self.unix_us.saturating_add(DAY_US) }
    }

    /// The latest start of a bar that new quotes can have. The clocks of other nodes may be a little ahead.
    #[inline]
    pub const fn bars_until(self) -> i64 {
        if self.unix_us < EARLIEST_US { i64::MAX } else { self.unix_us.saturating_add(MINUTE_US) }
    }

    /// The moment that belongs to an earlier monotonic time.
    #[inline]
    pub fn at(self, instant: Instant) -> Self {
        self.before(self.instant.saturating_duration_since(instant))
    }

    /// The moment `time` earlier.
    #[inline]
    pub fn before(self, time: Duration) -> Self {
        let instant = self.instant.checked_sub(time).unwrap_or(self.instant);
        Self { instant, unix_us: self.unix_us.saturating_sub(micros(time)) }
    }

    /// The time since an earlier moment on the monotonic clock.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.instant.saturating_duration_since(earlier.instant)
    }
}

const MINUTE_US: i64 = 60_000_000;

const DAY_US: i64 = 86_400_000_000;

/// The beginning of 2026. Machines without a battery for their clock start in 1970 or on the day of their image.
const EARLIEST_US: i64 = 1_767_225_600_000_000;

/// How far the time of a quote can be ahead of its acceptance before the publisher's clock must be wrong. Clocks that are synchronised over a
/// network differ by less.
const LEAD_MAX_US: i64 = 1_000_000;

/// How far a quote is ahead of its acceptance, if the publisher's clock must be wrong. Both times are microseconds since the Unix epoch.
#[inline]
pub fn clock_lead(ts: i64, accepted_us: i64) -> Option<Duration> {
    let lead = ts.saturating_sub(accepted_us);
    (lead > LEAD_MAX_US).then(|| Duration::from_micros(lead.unsigned_abs()))
}

/// The event time of a quote: the time that the publisher sent, or the acceptance if the publisher's clock is ahead.
#[inline]
pub fn event_us(ts: i64, accepted_us: i64) -> i64 {
    if clock_lead(ts, accepted_us).is_some() { accepted_us } else { ts }
}

#[inline]
fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// A source of time: the system clock, or a clock that tests control.
#[derive(Debug, Clone, Default)]
pub struct Clock(Kind);

#[derive(Debug, Clone, Default)]
enum Kind {
    #[default]
    System,
    Manual {
        start: Moment,
        elapsed_us: Arc<AtomicU64>,
    },
    Runtime {
        start: Moment,
    },
}

impl Clock {
    /// The system clock.
    #[must_use]
    pub const fn system() -> Self {
        Self(Kind::System)
    }

    /// A clock that stands still until it is [advanced](Self::advance). All clones share the same time.
    #[must_use]
    pub fn manual() -> Self {
        Self(Kind::Manual { start: Moment::now(), elapsed_us: Arc::default() })
    }

    /// A clock that starts at the given time and follows the clock of the async runtime, which tests can pause.
    #[must_use]
    pub fn of_runtime(unix_us: i64) -> Self {
        Self(Kind::Runtime { start: Moment { instant: tokio::time::Instant::now().into_std(), unix_us } })
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Moment {
        match &self.0 {
            Kind::System => Moment::now(),
            Kind::Manual { start, elapsed_us } => {
                start.after(Duration::from_micros(elapsed_us.load(Ordering::Relaxed)))
            }
            Kind::Runtime { start } => {
                let now = tokio::time::Instant::now().into_std();
                start.after(now.saturating_duration_since(start.instant))
            }
        }
    }

    /// Advances a manual clock. It has no effect on other clocks.
    pub fn advance(&self, time: Duration) {
        if let Kind::Manual { elapsed_us, .. } = &self.0 {
            elapsed_us.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }
}
