//! How long data waits in the node for each client. Sockets, watchlists, event streams and gRPC calls share this
//! measure.
//!
//! A delivery works in rounds. A round begins when data is ready, and ends when the client has taken that data. What has
//! become ready in the meantime is the next round. The lag is the length of a round.

use std::{
    net::{IpAddr, SocketAddr},
    ops::Range,
    sync::Arc,
    task::{Wake, Waker},
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use parking_lot::Mutex;
use slab::Slab;

/// A client is late from this lag on. Healthy clients block for moments after a burst.
pub const LATE_AFTER: Duration = Duration::from_secs(2);

/// The backlogs of a node.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<Slab<Arc<Entry>>>);

/// The client of a backlog, for operators.
#[derive(Debug, Clone)]
pub struct Recipient {
    /// `socket`, `sse` or `grpc`.
    pub transport: &'static str,
    /// Whether it reads a watchlist, and not topics.
    pub is_watchlist: bool,
    /// Behind a trusted proxy, this is the address that the proxy names.
    pub address: Option<IpAddr>,
    /// The backlogs of a socket and of its watchlists have the same one.
    pub socket: Option<SocketAddr>,
    /// The user that it has authenticated as.
    pub user: Option<Arc<str>>,
}

/// The data that waits for one client. Operators see it until it is dropped.
#[derive(Debug)]
pub struct Backlog {
    all: Arc<Backlogs>,
    key: usize,
    entry: Arc<Entry>,
    waker: Waker,
}

#[derive(Debug)]
struct Entry {
    recipient: Recipient,
    rounds: Mutex<Rounds>,
}

#[derive(Debug, Default)]
struct Rounds {
    /// `None` while nothing waits.
    began_at: Option<Instant>,
    /// The round before. Without it, a client that is always behind would seem to catch up in each round.
    previous: Option<Range<Instant>>,
    task: Option<Waker>,
    is_woken: bool,
}

impl Recipient {
    /// The topics of a socket.
    #[must_use]
    pub fn of_socket(peer: SocketAddr, user: Option<Arc<str>>) -> Self {
        Self { transport: "socket", is_watchlist: false, address: Some(peer.ip()), socket: Some(peer), user }
    }

    /// The topics of an event stream or a gRPC call.
    #[must_use]
    pub fn of_stream(transport: &'static str, address: Option<IpAddr>, user: Option<Arc<str>>) -> Self {
        Self { transport, is_watchlist: false, address, socket: None, user }
    }
}

impl Backlogs {
    /// A backlog whose first round begins now.
    pub fn open(self: &Arc<Self>, recipient: Recipient, now: Instant) -> Backlog {
        let rounds = Mutex::new(Rounds { began_at: Some(now), ..Rounds::default() });
        let entry = Arc::new(Entry { recipient, rounds });
        let key = self.0.lock().insert(Arc::clone(&entry));
        Backlog { all: Arc::clone(self), key, waker: Arc::clone(&entry).into(), entry }
    }

    /// The clients that are late, with their lag. A socket is listed once, for its latest backlog.
    pub fn late(&self, now: Instant) -> Vec<(Recipient, Duration)> {
        let entries = self.0.lock();
        let lags = entries.iter().map(|(_, entry)| (&entry.recipient, entry.rounds.lock().lag(now)));
        let mut late: Vec<_> = lags.filter(|(_, lag)| *lag >= LATE_AFTER).map(|(it, lag)| (it.clone(), lag)).collect();
        drop(entries);

        late.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
        let mut sockets = HashSet::new();
        late.retain(|(it, _)| it.socket.is_none_or(|socket| sockets.insert((socket, it.user.clone()))));
        late
    }
}

impl Backlog {
    /// Ends a round and begins the next one.
    #[inline]
    pub fn begin_round(&self, now: Instant) {
        let mut rounds = self.entry.rounds.lock();
        rounds.previous = rounds.began_at.replace(now).map(|began_at| began_at..now);
    }

    /// The length of the round before, or of this one if that is longer.
    #[must_use]
    pub fn lag(&self, now: Instant) -> Duration {
        self.entry.rounds.lock().lag(now)
    }

    /// Notes that data waits. Returns the beginning of its round.
    pub fn waiting_since(&self, now: Instant) -> Instant {
        *self.entry.rounds.lock().began_at.get_or_insert(now)
    }

    /// Begins a poll of the sources, whose [waker](Self::waker) then wakes `task`.
    #[inline]
    pub fn register(&self, task: &Waker) {
        let mut rounds = self.entry.rounds.lock();
        rounds.is_woken = false;
        if !rounds.task.as_ref().is_some_and(|known| known.will_wake(task)) {
            rounds.task = Some(task.clone());
        }
    }

    /// The waker for the sources of the data. A stream is polled only when its connection can send, so its round has to
    /// begin with the wake-up.
    #[inline]
    #[must_use]
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// Notes that nothing waits, unless a source has woken the task since it was [registered](Self::register).
    #[inline]
    pub fn clear(&self) {
        let mut rounds = self.entry.rounds.lock();
        rounds.previous = None;
        if !rounds.is_woken {
            rounds.began_at = None;
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.all.0.lock().remove(self.key);
    }
}

impl Rounds {
    fn lag(&self, now: Instant) -> Duration {
        let previous = self.previous.as_ref().map(|round| round.end.saturating_duration_since(round.start));
        previous.unwrap_or_default().max(now.saturating_duration_since(self.began_at.unwrap_or(now)))
    }
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut rounds = self.rounds.lock();
        rounds.began_at.get_or_insert_with(Instant::now);
        if !std::mem::replace(&mut rounds.is_woken, true)
            && let Some(task) = &rounds.task
        {
            task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(all: &Arc<Backlogs>, now: Instant) -> Backlog {
        all.open(Recipient::of_stream("sse", None, None), now)
    }

    fn late_seconds(all: &Backlogs, now: Instant) -> Vec<u64> {
        all.late(now).iter().map(|(_, lag)| lag.as_secs()).collect()
    }

    #[test]
    fn client_is_late_until_a_round_is_short() {
        let all = Arc::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let backlog = open(&all, start);
        assert!(late_seconds(&all, at(1)).is_empty());
        assert_eq!(late_seconds(&all, at(3)), [3]);

        backlog.begin_round(at(4));
        assert_eq!(late_seconds(&all, at(5)), [4]);
        backlog.begin_round(at(5));
        assert!(late_seconds(&all, at(5)).is_empty());

        drop(backlog);
        assert!(late_seconds(&all, at(60)).is_empty());
    }

    #[test]
    fn socket_with_several_backlogs_is_one_late_client() {
        let all = Arc::<Backlogs>::default();
        let start = Instant::now();
        let open = |port, second| {
            let recipient = Recipient::of_socket(SocketAddr::from(([127, 0, 0, 1], port)), None);
            all.open(recipient, start + Duration::from_secs(second))
        };
        let _backlogs = [open(1, 5), open(1, 0), open(2, 3)];
        assert_eq!(late_seconds(&all, start + Duration::from_secs(9)), [9, 6]);
    }

    #[test]
    fn stream_that_is_woken_but_not_polled_becomes_late() {
        let all = Arc::default();
        let backlog = open(&all, Instant::now());
        let later = || Instant::now() + LATE_AFTER;
        backlog.register(Waker::noop());
        let waker = backlog.waker();
        backlog.clear();
        assert!(all.late(later()).is_empty());

        waker.wake_by_ref();
        backlog.clear();
        assert_eq!(all.late(later()).len(), 1);
    }
}
