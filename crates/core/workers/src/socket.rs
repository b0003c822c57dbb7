//! One socket of a worker.

use std::{
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use tickwire_pubsub::Topic;
use tickwire_timing::RateLimit;

use crate::{
    backlog::{Backlog, Backlogs, Recipient},
    client::Client,
    close::CloseReason,
    link::Link,
    outbox::Outbox,
    protocol::ProtocolNumber,
    survey::{ClientReport, ClosedSocket},
    traffic::Traffic,
};

/// The limit of an outbox has room for the newest values of this many subscriptions. Only few sockets have more.
const USUAL_SUBSCRIPTIONS: usize = 1_000;

/// The room for each further subscription: its first value, an update and a status, which cannot be merged any further.
const BYTES_PER_FURTHER_SUBSCRIPTION: usize = 1_024;

/// Makes sure that a list has a slot. It grows by only an eighth, because most sockets keep their few subscriptions.
pub fn ensure_slot<T>(slots: &mut Vec<Option<T>>, slot: usize) {
    if slots.capacity() <= slot {
        slots.reserve_exact(slot + 1 + slot / 8 - slots.len());
    }
    if slots.len() <= slot {
        slots.resize_with(slot + 1, || None);
    }
}

/// A connection and its state.
pub(crate) struct Socket {
    /// Unique within the worker, and never reused.
    pub(crate) id: u64,
    pub(crate) link: Link,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) protocol: ProtocolNumber,
    pub(crate) outbox: Outbox,
    /// The subscriptions by their slot.
    pub(crate) subscriptions: Vec<Option<Subscribed>>,
    pub(crate) state: State,
    /// The last time at which the client sent data.
    pub(crate) last_received_at: Instant,
    pub(crate) opened_at: Instant,
    /// What was written to the client.
    pub(crate) traffic: Traffic,
    /// The time at which the credential of the connection expires.
    pub(crate) expires_at: Option<Instant>,
    /// The time of the only active lifetime timer.
    pub(crate) lifetime_timer_at: Option<Instant>,
    /// The time until which the client has used its message rate.
    pub(crate) rate_used_until: Instant,
    /// The time since which the kernel has accepted no data, although some is waiting.
    pub(crate) blocked_since: Option<Instant>,
    /// `None` unless the socket is blocked.
    pub(crate) round: Option<Box<Round>>,
    /// Whether a timer for the write timeout is set.
    pub(crate) write_timer: bool,
    /// Whether the socket is in the worker's list of sockets with data to write.
    pub(crate) dirty: bool,
    /// Whether the socket is in the worker's list of sockets with data to read.
    pub(crate) ready: bool,
    /// The client has closed its sending side. The connection ends when the remaining data has been read.
    pub(crate) read_closed: bool,
    /// The protocol wants to know when no data waits any more.
    pub(crate) reports_written: bool,
    /// The client has sent its close frame. The connection can be closed after the response.
    pub(crate) client_closed: bool,
    /// The socket is not read from, because the client must first accept the replies to its earlier requests.
    pub(crate) read_paused: bool,
}

/// The entries of the outbox that waited when the current round of its [`Backlog`] began.
pub(crate) struct Round {
    backlog: Backlog,
    entries_end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    /// The socket will be closed before this turn ends.
    CloseScheduled,
    /// The close frame is queued.
    Closing,
    /// The server has closed its sending side, and waits for the client to close the other one.
    Lingering,
}

/// A subscription of a socket.
pub(crate) struct Subscribed {
    pub(crate) topic: Topic,
    /// The index among the subscribers of the topic, or among its limited joins.
    index: u32,
    pub(crate) is_limited: bool,
}

impl Subscribed {
    pub(crate) fn new(topic: Topic, index: usize) -> Self {
        let mut subscribed = Self { topic, index: 0, is_limited: false };
        subscribed.set_index(index);
        subscribed
    }

    pub(crate) fn index(&self) -> usize {
        self.index as usize
    }

    pub(crate) fn set_index(&mut self, index: usize) {
        self.index = u32::try_from(index).expect("a topic has fewer than 2^32 joins");
    }
}

impl Socket {
    pub(crate) fn new(
        id: u64,
        mut link: Link,
        client: Arc<dyn Client>,
        protocol: ProtocolNumber,
        now: Instant,
    ) -> Self {
        let mut outbox = Outbox::new(client.encoding());
        if link.as_custom().is_some() {
            // It accepts no data yet.
            outbox.block();
        }
        let expires_at = client.expires_at();
        Self {
            id,
            link,
            client,
            protocol,
            outbox,
            subscriptions: Vec::new(),
            state: State::Open,
            last_received_at: now,
            opened_at: now,
            traffic: Traffic::default(),
            expires_at,
            lifetime_timer_at: None,
            rate_used_until: now,
            blocked_since: None,
            round: None,
            write_timer: false,
            dirty: false,
            ready: false,
            read_closed: false,
            reports_written: false,
            client_closed: false,
            read_paused: false,
        }
    }

    /// Call it when the socket has become blocked, and whenever it has accepted a part of its data.
    pub(crate) fn measure_backlog(&mut self, backlogs: &Arc<Backlogs>, now: Instant) {
        let waiting = self.outbox.entry_numbers();
        match &mut self.round {
            Some(round) if waiting.start < round.entries_end => {}
            Some(round) => {
                round.backlog.begin_round(now);
                round.entries_end = waiting.end;
            }
            None => {
                let recipient = Recipient::of_socket(self.client.peer(), self.client.user().map(Arc::from));
                let backlog = backlogs.open(recipient, now);
                self.round = Some(Box::new(Round { backlog, entries_end: waiting.end }));
            }
        }
    }

    /// The memory of the socket and its subscriptions, without waiting data.
    pub(crate) fn memory(&self) -> usize {
        let subscriptions = self.subscriptions.iter().flatten().count();
        let slots = self.subscriptions.capacity() * size_of::<Option<Subscribed>>();
        size_of::<Self>() + slots + subscriptions * Outbox::JOIN_BYTES + self.client.memory(subscriptions)
    }

    /// The number of subscriptions.
    pub(crate) fn joins(&self) -> usize {
        self.subscriptions.iter().flatten().count() + self.client.own_subscriptions()
    }

    /// The client, as operators see it.
    pub(crate) fn report_client(&self) -> ClientReport {
        ClientReport {
            peer: self.client.peer(),
            user: self.client.user().map(str::to_owned),
            id: self.client.id().map(str::to_owned),
            protocol: self.client.protocol(),
            transport: self.link.name(),
        }
    }

    /// The socket after its end, as operators see it.
    pub(crate) fn closed(&self, reason: CloseReason, now: Instant) -> ClosedSocket {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        ClosedSocket {
            client: self.report_client(),
            reason,
            at: i64::try_from(unix.as_micros()).unwrap_or(i64::MAX),
            age: now.saturating_duration_since(self.opened_at),
            joins: self.joins(),
            waiting_bytes: self.outbox.bytes(),
            merged: self.outbox.merged(),
        }
    }

    pub(crate) fn subscribed(&mut self, slot: u32) -> Option<&mut Subscribed> {
        self.subscriptions.get_mut(slot as usize)?.as_mut()
    }

    /// The maximum number of bytes that may wait behind the first frame. The client of a custom link may receive no replies while it sends, so the
    /// limit must have room for the reply to its largest message.
    pub(crate) fn outbox_bytes_max(&self, default_max: usize) -> usize {
        let max = default_max + self.room_for_further_subscriptions();
        if self.link.is_custom() { max + self.client.message_max() } else { max }
    }

    /// Whether so much data waits that the client must accept some before its next requests are read.
    pub(crate) fn is_outbox_half_full(&self, default_max: usize) -> bool {
        self.outbox.bytes() > default_max / 2 + self.room_for_further_subscriptions()
    }

    /// A client that follows a whole market is not too slow as long as only the newest value of each symbol waits for it.
    fn room_for_further_subscriptions(&self) -> usize {
        self.subscriptions.len().saturating_sub(USUAL_SUBSCRIPTIONS) * BYTES_PER_FURTHER_SUBSCRIPTION
    }

    /// The time at which the socket must be closed independent of its client's behaviour, and the reason.
    pub(crate) fn scheduled_end(&self) -> Option<(Instant, CloseReason)> {
        let expires = self.expires_at.map(|at| (at, CloseReason::TokenExpired));
        let retires = self.client.retires_at().map(|at| (at, CloseReason::MaxConnectionAge));
        expires.into_iter().chain(retires).min_by_key(|(at, _)| *at)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// Counts messages against the client's rate. `false`: the rate is used up, and the socket must be closed.
    pub(crate) fn take_messages(&mut self, messages: usize, now: Instant) -> bool {
        let Some(rate) = self.client.messages_per_second() else { return true };
        let messages = u32::try_from(messages).unwrap_or(u32::MAX);
        let taken = RateLimit::per_second(rate).take(self.rate_used_until, now, messages);
        taken.map(|used_until| self.rate_used_until = used_until).is_ok()
    }
}
