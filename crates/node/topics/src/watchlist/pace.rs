//! The next event of a list, whichever protocol carries it: its rows, and how late they are.

use std::{
    ops::{Range, RangeInclusive},
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_auth::Principal;
use tickwire_market::State;
use tickwire_workers::{Backlogs, LATE_AFTER, Recipient};

use super::Watchlist;
use crate::reading::progress::{Advance, Progress};

/// The largest event is enough for a new bid, ask and time in every row.
const EVENT_BYTES: RangeInclusive<usize> = 4 << 10..=256 << 10;
const FIRST_EVENT_BYTES: usize = 32 << 10;
/// An event cannot be changed once it is on its way, so a slow client gets events that take about this long.
const EVENT_TIME: Range<Duration> = Duration::from_millis(250)..Duration::from_millis(750);

#[derive(Debug)]
pub enum ListEvent {
    Rows(Bytes),
    /// Whether the client gets its rows in time. Without a clock it cannot tell by itself, because the replies to its
    /// heartbeats overtake a list that waits.
    Status(State),
    Clock(Advance),
}

/// Decides which event a list sends next and how large it may be, and measures how far its client is behind.
#[derive(Debug)]
pub struct Pace {
    progress: Progress,
    is_stale: bool,
    size: EventSize,
}

/// Adapts the size of events to the speed of the client. Pure.
#[derive(Debug)]
struct EventSize {
    bytes_max: usize,
    /// The time and the length of the last event, until the client can take another one.
    sent: Option<(Instant, usize)>,
}

impl ListEvent {
    /// The name and the payload on a socket and in an event stream.
    pub fn into_json(self) -> (&'static str, Bytes) {
        match self {
            Self::Rows(rows) => ("rows", rows),
            Self::Status(state) => ("status", format!(r#"{{"state":"{}"}}"#, state.as_str()).into()),
            Self::Clock(advance) => ("clock", advance.to_json().into()),
        }
    }
}

impl Pace {
    pub fn new(backlogs: &Arc<Backlogs>, recipient: Recipient, has_clock: bool) -> Self {
        let recipient = Recipient { is_watchlist: true, ..recipient };
        let size = EventSize { bytes_max: FIRST_EVENT_BYTES, sent: None };
        Self { progress: Progress::new(backlogs, recipient, has_clock), is_stale: false, size }
    }

    /// Poll only when the client can take an event, because rows have the values of this moment.
    pub fn poll(&mut self, list: &mut Watchlist, client: &Arc<Principal>, context: &Context<'_>) -> Poll<ListEvent> {
        let now = Instant::now();
        self.size.adapt(now);
        if self.stale_at(now).is_some_and(|time| time <= now) {
            return Poll::Ready(self.mark_stale());
        }
        if let Some(advance) = self.progress.advance() {
            return Poll::Ready(ListEvent::Clock(advance));
        }

        if !list.has_ready_rows() {
            self.progress.backlog().begin_round(now);
            let lag = self.progress.backlog().lag(now);
            if lag >= LATE_AFTER {
                list.catch_up(lag);
            } else if std::mem::take(&mut self.is_stale) {
                return Poll::Ready(ListEvent::Status(State::Ok));
            }
        }

        self.progress.backlog().register(context.waker());
        let waker = self.progress.backlog().waker();
        match list.poll_event(client, self.size.bytes_max, &mut Context::from_waker(waker)) {
            Poll::Ready(rows) => {
                self.size.sent = Some((now, rows.len()));
                self.progress.reach(now, || list.current_at());
                Poll::Ready(ListEvent::Rows(rows))
            }
            Poll::Pending if list.has_ready_rows() => Poll::Pending,
            Poll::Pending if std::mem::take(&mut self.is_stale) => Poll::Ready(ListEvent::Status(State::Ok)),
            Poll::Pending => self.progress.poll_idle(now).map(ListEvent::Clock),
        }
    }

    /// Notes that the client cannot take an event. Returns when that makes the list stale, unless it is already.
    pub fn wait_for_client(&self) -> Option<Instant> {
        self.stale_at(Instant::now())
    }

    pub fn mark_stale(&mut self) -> ListEvent {
        self.is_stale = true;
        ListEvent::Status(State::Stale)
    }

    fn stale_at(&self, now: Instant) -> Option<Instant> {
        let since = self.progress.backlog().waiting_since(now);
        (!self.is_stale).then_some(since + LATE_AFTER)
    }
}

impl EventSize {
    /// Call it when the client can take an event.
    fn adapt(&mut self, now: Instant) {
        let Some((sent_at, bytes)) = self.sent.take() else { return };
        let wanted = match now - sent_at {
            time if time >= EVENT_TIME.end => bytes / 2,
            time if time < EVENT_TIME.start && bytes >= self.bytes_max => bytes + bytes / 2,
            _ => self.bytes_max,
        };
        self.bytes_max = wanted.clamp(*EVENT_BYTES.start(), *EVENT_BYTES.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_shrink_for_a_slow_client_and_grow_again() {
        let mut size = EventSize { bytes_max: FIRST_EVENT_BYTES, sent: None };
        let mut settle = |bytes_per_second: f64| {
            for _ in 0..20 {
                let now = Instant::now();
                size.sent = Some((now, size.bytes_max));
                size.adapt(now + Duration::from_secs_f64(size.bytes_max as f64 / bytes_per_second));
            }
            size.bytes_max >> 10
        };
        assert_eq!([6e3, 1e9, 1e5, 1e2].map(&mut settle), [4, 256, 64, 4]);
    }
}
