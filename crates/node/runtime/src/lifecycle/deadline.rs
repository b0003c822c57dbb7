//! The one deadline that all steps of a drain share.

use std::{pin::pin, sync::OnceLock, time::Duration};

use futures_util::future::maybe_done;
use tokio::time::Instant;

use crate::lifecycle::Stop;

/// The time limit of a drain. It begins with the request to stop, so a node that retires has no limit until then.
pub struct Deadline {
    length: Duration,
    stop: Stop,
    end: OnceLock<Instant>,
}

impl Deadline {
    pub fn new(length: Duration, stop: Stop) -> Self {
        Self { length, stop, end: OnceLock::new() }
    }

    pub fn left(&self) -> Duration {
        self.end.get().map_or(self.length, |end| end.saturating_duration_since(Instant::now()))
    }

    /// Resolves when only this much time is left.
    pub async fn leaves(&self, reserve: Duration) {
        self.stop.drain_requested().await;
        self.end.get_or_init(|| Instant::now() + self.length);
        tokio::time::sleep(self.left().saturating_sub(reserve)).await;
    }

    /// The last part of the time. Handovers must not use it, so that the last save can still run.
    pub fn reserve(&self) -> Duration {
        Duration::from_secs(5).min(self.length / 4)
    }

    /// The time that is left for handovers.
    pub fn left_for_handovers(&self) -> Duration {
        self.left().saturating_sub(self.reserve())
    }
}

/// Runs two steps in their order. If the first one takes longer than `patience`, it continues in parallel with the next
/// one, so that neither takes the other's time.
pub async fn in_order<T>(first: impl Future<Output = ()>, patience: Duration, next: impl Future<Output = T>) -> T {
    let mut first = pin!(maybe_done(first));
    let _ = tokio::time::timeout(patience, &mut first).await;
    tokio::join!(first, next).1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_step_goes_on_beside_the_next_one() {
        for (takes, next_begins) in [(3, 3), (40, 10)] {
            let began = Instant::now();
            let first = tokio::time::sleep(Duration::from_secs(takes));
            assert_eq!(
                in_order(first, Duration::from_secs(10), async { began.elapsed().as_secs() }).await,
                next_begins
            );
            assert_eq!(began.elapsed().as_secs(), takes);
        }
    }
}
