//! The next event of a list, whichever protocol carries it: its rows, and how late they are.

use std::{
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use tickwire_market::State;
use tickwire_workers::unstable::{Backlogs, LATE_AFTER, Recipient};

use super::Watchlist;
use crate::{
    auth::Principal,
    reading::progress::{Advance, Progress},
};

#[derive(Debug)]
pub(crate) enum ListEvent {
    Rows(Bytes),
    /// Whether the client gets its rows in time. Without a clock it cannot tell by itself, because the replies to its
    /// heartbeats overtake a list that waits.
    Status(State),
    Clock(Advance),
}

/// The rows that are due at one time are a round of the client's backlog.
#[derive(Debug)]
pub(crate) struct Pace {
    progress: Progress,
    is_stale: bool,
}

impl ListEvent {
    /// The name and the payload on a socket and in an event stream.
    pub(crate) fn into_json(self) -> (&'static str, Bytes) {
        match self {
            Self::Rows(rows) => ("rows", rows),
            Self::Status(state) => ("status", format!(r#"{{"state":"{}"}}"#, state.as_str()).into()),
            Self::Clock(advance) => ("clock", advance.to_json().into()),
        }
    }
}

impl Pace {
    pub(crate) fn recipient(transport: &'static str, address: Option<IpAddr>, client: &Principal) -> Recipient {
        Recipient { transport, is_watchlist: true, address, user: client.user().cloned() }
    }

    pub(crate) fn new(backlogs: &Arc<Backlogs>, recipient: Recipient, has_clock: bool) -> Self {
        Self { progress: Progress::new(backlogs, recipient, has_clock), is_stale: false }
    }

    /// Poll only when the client can take an event, because rows have the values of this moment.
    pub(crate) fn poll(
        &mut self,
        list: &mut Watchlist,
        client: &Arc<Principal>,
        context: &Context<'_>,
    ) -> Poll<ListEvent> {
        let now = Instant::now();
        if self.stale_at(now).is_some_and(|time| time <= now) {
            return Poll::Ready(self.mark_stale());
        }
        if let Some(advance) = self.progress.advance() {
            return Poll::Ready(ListEvent::Clock(advance));
        }

        if !list.has_ready_rows() {
            let lag = self.progress.backlog().begin_round(now);
            if lag >= LATE_AFTER {
                list.catch_up(lag);
            } else if std::mem::take(&mut self.is_stale) {
                return Poll::Ready(ListEvent::Status(State::Ok));
            }
        }

        let waker = self.progress.backlog().waker(context.waker());
        let polled = list.poll_event(client, &mut Context::from_waker(&waker));
        if list.has_ready_rows() {
            return polled.map(ListEvent::Rows);
        }

        self.progress.complete_round(now);
        match polled {
            Poll::Ready(rows) => Poll::Ready(ListEvent::Rows(rows)),
            Poll::Pending if std::mem::take(&mut self.is_stale) => Poll::Ready(ListEvent::Status(State::Ok)),
            Poll::Pending => self.progress.poll_idle(now, &waker).map(ListEvent::Clock),
        }
    }

    /// Notes that the client cannot take an event. Returns when that makes the list stale, unless it is already.
    pub(crate) fn wait_for_client(&self) -> Option<Instant> {
        self.stale_at(Instant::now())
    }

    pub(crate) fn mark_stale(&mut self) -> ListEvent {
        self.is_stale = true;
        ListEvent::Status(State::Stale)
    }

    fn stale_at(&self, now: Instant) -> Option<Instant> {
        let since = self.progress.backlog().waiting_since(now);
        (!self.is_stale).then_some(since + LATE_AFTER)
    }
}
