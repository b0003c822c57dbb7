//! How long to wait before the next retry, and before a silence is suspicious.

use std::time::Duration;

use tickwire_timing::Backoff;
use tokio::time::Instant;

use super::subscription::DOUBT_MAX;

/// Spaces out retries, so that a subscription that never works does not flood the venue.
#[derive(Clone, Copy, Default)]
pub(super) struct Retries {
    quick: u32,
    slow: u32,
    paused_until: Option<Instant>,
}

impl Retries {
    /// The number of quick retries, after the last of which the pauses begin.
    const QUICK_MAX: u32 = 10;
    const PAUSES: Backoff = Backoff { first: Duration::from_secs(10), cap: Duration::from_secs(3_600) };

    pub(super) fn may_retry(&self, now: Instant) -> bool {
        self.paused_until.is_none_or(|until| until <= now)
    }

    pub(super) fn has_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Notes a slow retry if one is allowed now. The pauses begin anew after ten minutes without any.
    pub(super) fn take_turn(&mut self, now: Instant) -> bool {
        if self.paused_until.is_some_and(|until| now >= until + Duration::from_secs(600)) {
            *self = Self::default();
        }
        let is_allowed = self.may_retry(now);
        if is_allowed {
            self.note(false, now);
        }
        is_allowed
    }

    pub(super) fn note(&mut self, is_quick: bool, now: Instant) {
        self.quick += 1;
        if !is_quick || self.quick >= Self::QUICK_MAX {
            self.paused_until = Some(now + Self::PAUSES.delay_at(self.slow, 1.0));
            self.slow += 1;
        }
    }
}

/// Learns the usual pauses of a subscription, to tell its loss from a quiet market.
#[derive(Clone, Copy, Default)]
pub(super) struct Rhythm {
    last_sample: Option<Instant>,
    samples: u32,
    /// The longest pause, which slowly fades.
    longest: Duration,
}

impl Rhythm {
    /// Records that are closer together count as one.
    const RESOLUTION: Duration = Duration::from_millis(100);
    const SAMPLES_MIN: u32 = 20;
    const PATIENCE_FACTOR: u32 = 5;
    /// The share that the longest pause loses in a second, and at most with one record.
    const FADING: f64 = 0.02;

    /// The time until the next record is no pause of the market.
    pub(super) fn interrupt(&mut self) {
        self.last_sample = None;
    }

    pub(super) fn note(&mut self, now: Instant) {
        let pause = now - *self.last_sample.get_or_insert(now);
        if pause >= Self::RESOLUTION {
            // An overlong pause may have been an outage, so it raises the patience only by a step.
            let step = self.patience().filter(|patience| pause >= *patience).map(|patience| patience / 3);
            let faded = self.longest.mul_f64(1.0 - Self::FADING * pause.as_secs_f64().min(1.0));
            self.longest = step.unwrap_or(pause).max(faded);
            self.samples = self.samples.saturating_add(1);
            self.last_sample = Some(now);
        }
    }

    /// The longest pause that is no reason for doubt. `None` until enough records have arrived.
    pub(super) fn patience(&self) -> Option<Duration> {
        (self.samples >= Self::SAMPLES_MIN).then(|| (self.longest * Self::PATIENCE_FACTOR).max(DOUBT_MAX))
    }
}
