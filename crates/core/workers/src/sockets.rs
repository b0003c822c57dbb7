//! The sockets of a worker, and the writes to them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use slab::Slab;
use tickwire_faults::{Unit, point};
use tickwire_pubsub::Broadcast;

use crate::{
    backlog::Backlogs,
    close::CloseReason,
    outbox::{BurstId, Bursts, OfferResult, Tally},
    panics::catch_panic,
    socket::{Socket, State},
    ticks::Ticks,
    timers::{Timer, TimerKind, Timers},
    topics::Subscriber,
    traffic::Period,
};

/// The time that a client has to receive the close frame and close its side. While it still reads the data in front of the frame, the time
/// starts again.
pub(crate) const LINGER: Duration = Duration::from_secs(3);

/// All sockets of a worker, and the lists of sockets that need attention.
pub(crate) struct Sockets {
    pub(crate) slab: Slab<Box<Socket>>,
    pub(crate) timers: Timers,
    pub(crate) ticks: Ticks,
    /// The bursts of this turn.
    pub(crate) bursts: Bursts,
    pub(crate) tally: Tally,
    /// The current period, for rates.
    pub(crate) period: Period,
    /// Sockets that must be closed in this turn.
    pub(crate) scheduled_closes: Vec<(usize, CloseReason)>,
    /// Sockets whose write panicked, with the panic messages.
    pub(crate) crashed: Vec<(usize, String)>,
    /// Sockets that have written all data, and whose protocol wants to know it.
    pub(crate) written: Vec<usize>,
    /// Sockets with data to write.
    dirty: Vec<usize>,
    /// Sockets with data to read.
    ready: Vec<usize>,
    outbox_bytes_max: usize,
    write_timeout: Duration,
    backlogs: Arc<Backlogs>,
}

impl Sockets {
    pub(crate) fn new(outbox_bytes_max: usize, write_timeout: Duration, backlogs: Arc<Backlogs>) -> Self {
        Self {
            slab: Slab::new(),
            timers: Timers::default(),
            ticks: Ticks::new(Instant::now()),
            bursts: Bursts::default(),
            tally: Tally::default(),
            period: Period::default(),
            scheduled_closes: Vec::new(),
            crashed: Vec::new(),
            written: Vec::new(),
            dirty: Vec::new(),
            ready: Vec::new(),
            outbox_bytes_max,
            write_timeout,
            backlogs,
        }
    }

    pub(crate) fn get_mut(&mut self, key: usize) -> Option<&mut Socket> {
        self.slab.get_mut(key).map(|socket| &mut **socket)
    }

    /// Queues a burst for a join, to be written in this turn. If that is not possible, offers its messages one by one.
    #[inline]
    pub(crate) fn deliver(&mut self, to: Subscriber, burst: BurstId) {
        let Some(socket) = self.slab.get_mut(to.socket) else { return };
        // Custom links need separate messages.
        if !socket.link.is_custom() && socket.outbox.queue_burst(to.slot, burst, &mut self.bursts) {
            if !socket.dirty {
                socket.dirty = true;
                self.dirty.push(to.socket);
            }
            return;
        }
        let mut index = 0;
        while let Some((message, number, oldest_accepted_at)) = self.bursts.message(burst, index) {
            self.offer(to, &message, number, oldest_accepted_at);
            index += 1;
        }
    }

    /// Offers a message to a join.
    pub(crate) fn offer(&mut self, to: Subscriber, message: &Arc<Broadcast>, number: u64, oldest_accepted_at: Instant) {
        let Some(socket) = self.slab.get_mut(to.socket) else { return };
        match socket.outbox.offer(to.slot, message, number, oldest_accepted_at) {
            OfferResult::Accepted => self.schedule_write(to.socket),
            OfferResult::Overflow => self.schedule_close(to.socket, CloseReason::SlowConsumer),
        }
    }

    /// Queues a frame for a socket.
    pub(crate) fn push(&mut self, key: usize, frame: Bytes) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        socket.outbox.push(frame);
        self.schedule_write(key);
    }

    /// Schedules a write after data was queued. If the socket is blocked, the write happens when it accepts data again.
    pub(crate) fn schedule_write(&mut self, key: usize) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        let backlog = socket.outbox.backlog_bytes();
        // The limit of a socket is never lower than the general one, which is quicker to compare.
        if backlog > self.outbox_bytes_max && backlog > socket.outbox_bytes_max(self.outbox_bytes_max) {
            return self.reduce_backlog(key);
        }
        if !socket.dirty && !socket.outbox.is_empty() && !socket.outbox.is_blocked() {
            socket.dirty = true;
            self.dirty.push(key);
        }
    }

    /// Reduces the data in an outbox that exceeds its limit. If that is not possible, schedules the close of the socket.
    fn reduce_backlog(&mut self, key: usize) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        if socket.state != State::Open {
            return;
        }
        if !socket.outbox.is_blocked() {
            self.write(key);
        }
        let Some(socket) = self.slab.get_mut(key) else { return };
        let max = socket.outbox_bytes_max(self.outbox_bytes_max);
        if socket.outbox.backlog_bytes() > max {
            socket.outbox.compact();
        }
        if socket.outbox.backlog_bytes() > max {
            self.schedule_close(key, CloseReason::SlowConsumer);
        }
    }

    /// Schedules the close of a socket for this turn, unless it is being closed already.
    pub(crate) fn schedule_close(&mut self, key: usize, reason: CloseReason) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        match socket.state {
            State::Open => socket.state = State::CloseScheduled,
            State::CloseScheduled => return,
            // The close frame cannot be delivered any more.
            State::Closing | State::Lingering if reason.code().is_none() => {}
            State::Closing | State::Lingering => return,
        }
        self.scheduled_closes.push((key, reason));
    }

    /// Schedules a write to a socket that may accept data again.
    pub(crate) fn mark_dirty(&mut self, key: usize) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        if !socket.dirty {
            socket.dirty = true;
            self.dirty.push(key);
        }
    }

    /// Handles an event of the poll.
    pub(crate) fn handle_poll_event(&mut self, event: &mio::event::Event) {
        let key = event.token().0;
        let Some(socket) = self.slab.get_mut(key) else { return };
        socket.read_closed |= event.is_read_closed() || event.is_error();
        let readable = event.is_readable() || socket.read_closed;
        if event.is_writable() && (socket.outbox.is_blocked() || socket.link.wants_write()) {
            self.mark_dirty(key);
        }
        if readable {
            self.mark_ready(key);
        }
    }

    /// Schedules a read from a socket in this turn or the next.
    pub(crate) fn mark_ready(&mut self, key: usize) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        if !socket.ready {
            socket.ready = true;
            self.ready.push(key);
        }
    }

    /// Returns the sockets that must be read from.
    pub(crate) fn take_ready(&mut self) -> Vec<usize> {
        let ready = std::mem::take(&mut self.ready);
        for key in &ready {
            if let Some(socket) = self.slab.get_mut(*key) {
                socket.ready = false;
            }
        }
        ready
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether sockets have new data since the last write. Sockets that were closed after it have a close frame to write.
    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether a socket may be read from. Clients that do not accept their replies are not read from, because they could request any number of
    /// them.
    pub(crate) fn may_read(&mut self, key: usize) -> bool {
        let Some(socket) = self.slab.get_mut(key) else { return false };
        socket.read_paused =
            socket.is_open() && socket.outbox.is_blocked() && socket.is_outbox_half_full(self.outbox_bytes_max);
        !socket.read_paused && socket.state != State::CloseScheduled
    }

    /// Removes joins from the outbox of their socket.
    pub(crate) fn close_slots(&mut self, key: usize, slots: &[u32]) {
        if let Some(socket) = self.slab.get_mut(key) {
            socket.outbox.close_joins(slots, &self.bursts);
        }
    }

    /// Writes to each socket with new data once.
    pub(crate) fn write_dirty(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for key in dirty.drain(..) {
            if let Err(panic) = catch_panic(|| self.write(key)) {
                self.crashed.push((key, panic));
            }
        }
        // Closing sockets may have queued more data in the meantime.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
        self.bursts.end(&mut self.tally);
    }

    pub(crate) fn write(&mut self, key: usize) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        socket.dirty = false;
        point(Unit::Write, || socket.client.peer());
        let (messages, bytes) = (socket.outbox.written(), self.tally.bytes);
        let Ok(progress) = socket.outbox.write(&mut socket.link, &mut self.bursts, &mut self.tally) else {
            return self.schedule_close(key, CloseReason::ConnectionLost);
        };
        socket.traffic.add(self.period, socket.outbox.written() - messages, self.tally.bytes - bytes);
        let progress = socket.link.take_progress() || progress;
        if socket.link.finish_write() {
            socket.outbox.block();
        }
        if socket.outbox.is_blocked() {
            return self.handle_blocked_write(key, progress);
        }
        if socket.blocked_since.take().is_some() {
            socket.round = None;
        }
        if std::mem::take(&mut socket.reports_written) {
            self.written.push(key);
        }
        let paused = std::mem::take(&mut socket.read_paused);
        if socket.state == State::Closing {
            socket.state = State::Lingering;
            socket.link.finish();
            if socket.client_closed {
                self.schedule_close(key, CloseReason::ConnectionLost);
            }
        }
        if paused {
            self.mark_ready(key);
        }
    }

    /// Handles a write that the kernel did not accept completely. The write timeout starts again whenever some data was accepted. Custom
    /// links are excluded; they have their own timeout.
    fn handle_blocked_write(&mut self, key: usize, progress: bool) {
        let Some(socket) = self.slab.get_mut(key).filter(|socket| !socket.link.is_custom()) else { return };
        if progress || socket.blocked_since.is_none() {
            let now = Instant::now();
            socket.blocked_since = Some(now);
            socket.measure_backlog(&self.backlogs, now);
            if !socket.write_timer {
                socket.write_timer = true;
                self.set_timer(key, now + self.write_timeout, TimerKind::WriteTimeout);
            }
        }
        // Reading continues as soon as the client has accepted enough data, not only when it has accepted everything. Otherwise, a client that
        // is always slightly behind would never be read from, and its pings and heartbeats would be ignored.
        if let Some(socket) = self.slab.get_mut(key).filter(|socket| socket.read_paused)
            && !socket.is_outbox_half_full(self.outbox_bytes_max)
        {
            socket.read_paused = false;
            self.mark_ready(key);
        }
    }

    /// Closes a socket that has accepted no data for too long.
    pub(crate) fn check_write_timeout(&mut self, key: usize, now: Instant) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        socket.write_timer = false;
        let Some(since) = socket.blocked_since else { return };
        if since + self.write_timeout <= now {
            return self.schedule_close(key, CloseReason::WriteTimeout);
        }
        socket.write_timer = true;
        self.set_timer(key, since + self.write_timeout, TimerKind::WriteTimeout);
    }

    /// Starts to close a socket. The frame is the last data that is queued.
    pub(crate) fn begin_close(&mut self, key: usize, frame: Bytes, now: Instant) {
        let Some(socket) = self.slab.get_mut(key) else { return };
        socket.state = State::Closing;
        if !frame.is_empty() {
            socket.outbox.push(frame);
        }
        if !socket.dirty {
            socket.dirty = true;
            self.dirty.push(key);
        }
        let until = now + LINGER.max(self.write_timeout);
        self.set_timer(key, now + LINGER, TimerKind::Linger { until });
    }

    /// Makes sure that the lifetime of a socket is checked at this time or earlier. There is only one active timer per socket.
    pub(crate) fn arm_lifetime_timer(&mut self, key: usize, at: Instant) {
        let Some(socket) = self.get_mut(key) else { return };
        if socket.lifetime_timer_at.is_none_or(|armed| at < armed) {
            socket.lifetime_timer_at = Some(at);
            self.set_timer(key, at, TimerKind::Lifetime);
        }
    }

    pub(crate) fn set_timer(&mut self, key: usize, at: Instant, kind: TimerKind) {
        if let Some(socket) = self.slab.get(key) {
            self.timers.push(Timer { at, socket: key, id: socket.id, kind });
        }
    }

    /// Rebuilds the lists of sockets after a panic, which may have lost some of their entries.
    pub(crate) fn recover(&mut self) {
        (self.dirty, self.ready, self.scheduled_closes) = (Vec::new(), Vec::new(), Vec::new());
        for (key, socket) in &mut self.slab {
            if socket.state == State::CloseScheduled {
                self.scheduled_closes.push((key, CloseReason::InternalError));
            }
            (socket.dirty, socket.ready) = (true, true);
            self.dirty.push(key);
            self.ready.push(key);
        }
    }
}
