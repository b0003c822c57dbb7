//! How far a client is behind: operators see its [`Backlog`], and the client can ask for a clock.
//!
//! The node cannot see what waits in the network, in a proxy or in the client. So it sends `clock` messages in the same
//! stream as the data. Each says how much time the data since the previous one covers. If more time than that has
//! passed at the client, it is falling behind. The two clocks need not be synchronised for this.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt as _, stream};
use tickwire_workers::{Backlog, Backlogs, Recipient};
use tokio::time::Sleep;

const CLOCK_INTERVAL: Duration = Duration::from_secs(1);
/// The client measures from the first message of the clock. In one TLS record with the first data, that could take
/// seconds to arrive, and all later data would seem newer by as much.
pub const GREETING_PAUSE: Duration = Duration::from_millis(20);

/// Sends the first message of a clock by itself.
pub fn after_greeting<T>(greeting: T, rest: impl Stream<Item = T>) -> impl Stream<Item = T> {
    let later = async {
        tokio::time::sleep(GREETING_PAUSE).await;
        rest
    };
    stream::iter([greeting]).chain(stream::once(later).flatten())
}

/// The backlog and the optional clock of one watchlist or stream.
#[derive(Debug)]
pub struct Progress {
    backlog: Backlog,
    clock: Option<Box<Clock>>,
}

/// One message of a clock. The first one is the default, and must precede all data.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Advance {
    pub ms: u32,
}

#[derive(Debug)]
struct Clock {
    /// The time up to which the client has been sent `clock` messages.
    told: Instant,
    /// All that was due at this time has been sent.
    reached: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Progress {
    pub fn new(backlogs: &Arc<Backlogs>, recipient: Recipient, has_clock: bool) -> Self {
        let now = Instant::now();
        let clock = || Clock { told: now, reached: now, timer: None };
        Self { backlog: backlogs.open(recipient, now), clock: has_clock.then(clock).map(Box::new) }
    }

    pub fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Notes that everything that was due up to `time` has been sent. `time` is called only if the clock needs it.
    pub(crate) fn reach(&mut self, now: Instant, time: impl FnOnce() -> Instant) {
        if let Some(clock) = self.clock.as_mut().filter(|clock| clock.told + CLOCK_INTERVAL <= now) {
            clock.reached = time();
        }
    }

    /// The next message of the clock, if one is due.
    pub fn advance(&mut self) -> Option<Advance> {
        self.clock.as_mut()?.advance()
    }

    /// Notes that nothing was left to send at `now`, and waits for the clock.
    pub(crate) fn poll_idle(&mut self, now: Instant) -> Poll<Advance> {
        self.backlog.clear();
        let Some(clock) = &mut self.clock else { return Poll::Pending };
        clock.reached = now;
        if let Some(advance) = clock.advance() {
            return Poll::Ready(advance);
        }

        let due = (clock.told + CLOCK_INTERVAL).into();
        let timer = clock.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
        if timer.deadline() != due {
            timer.as_mut().reset(due);
        }
        let waker = self.backlog.waker();
        if timer.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            waker.wake_by_ref();
        }
        Poll::Pending
    }
}

impl Clock {
    fn advance(&mut self) -> Option<Advance> {
        let passed = self.reached.saturating_duration_since(self.told);
        if passed < CLOCK_INTERVAL {
            return None;
        }

        let ms = u32::try_from(passed.as_millis()).unwrap_or(u32::MAX);
        self.told += Duration::from_millis(ms.into());
        // Without this surplus, a client whose clock runs a little fast would seem to be late after a day.
        Some(Advance { ms: ms.saturating_add(ms / 1_000) })
    }
}

impl Advance {
    /// The payload of the event `clock`.
    pub fn to_json(self) -> String {
        format!(r#"{{"ms":{}}}"#, self.ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clock_advances_to_the_time_that_has_been_sent() {
        let recipient = Recipient::of_stream("sse", None, None);
        let mut progress = Progress::new(&Arc::default(), recipient, true);
        let start = progress.backlog().waiting_since(Instant::now());
        let at = |ms| start + Duration::from_millis(ms);

        progress.reach(at(9_000), || at(999));
        assert_eq!(progress.advance(), None);
        progress.reach(at(9_000), || at(3_000));
        assert_eq!(progress.advance(), Some(Advance { ms: 3_003 }));

        assert_eq!(progress.poll_idle(at(3_999)), Poll::Pending);
        assert_eq!(progress.poll_idle(at(10_000)), Poll::Ready(Advance { ms: 7_007 }));
    }
}
