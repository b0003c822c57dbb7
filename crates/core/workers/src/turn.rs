//! The event loop of a worker.

use std::{
    io,
    time::{Duration, Instant},
};

use mio::{Events, Poll, Token};
use parking_lot::MutexGuard;
use tickwire_faults::{Unit, point};

use crate::{
    close::CloseReason,
    command::Command,
    limited::DEFERRAL_MAX,
    metrics::Disconnects,
    pacer::WritePass,
    panics::catch_panic,
    protocol::Protocol,
    shortcut::SharedLoop,
    timers::{Timer, TimerKind},
    traffic::Period,
    worker::Worker,
};

/// The poll token of the waker. Sockets have smaller ones.
pub(crate) const WAKER: Token = Token(usize::MAX);

/// The maximum number of bytes that are read from one socket per turn, with one system call.
const READ_BYTES: usize = 64 * 1024;

/// The pause after the second consecutive turn that panics. It grows by the same amount with each further one.
const CRASH_PAUSE: Duration = Duration::from_millis(1);

/// A worker and its protocols.
pub(crate) struct EventLoop {
    pub(crate) worker: Worker,
    pub(crate) protocols: Vec<Box<dyn Protocol>>,
    pub(crate) read_buffer: Vec<u8>,
    pub(crate) disconnects: Disconnects,
}

impl EventLoop {
    pub(crate) fn new(worker: Worker, protocols: Vec<Box<dyn Protocol>>) -> Self {
        Self { worker, protocols, read_buffer: Vec::new(), disconnects: Disconnects::default() }
    }

    /// Runs until the worker receives [`Command::Exit`].
    pub(crate) fn run(shared: &SharedLoop, mut poll: Poll) {
        let mut events = Events::with_capacity(1024);
        let mut crashes_in_a_row = 0;
        let mut locked = shared.lock();
        while let Some(timeout) = locked.as_mut().map(|this| this.worker.begin_wait(Instant::now())) {
            if let Err(error) = MutexGuard::unlocked(&mut locked, || poll.poll(&mut events, timeout))
                && error.kind() != io::ErrorKind::Interrupted
            {
                tracing::error!(%error, "a worker's event poll failed; the worker stops and its sockets are closed");
                break;
            }
            let Some(this) = locked.as_mut() else { break };
            match catch_panic(|| this.turn(&events)) {
                Ok(true) => crashes_in_a_row = 0,
                Ok(false) => break,
                Err(panic) => {
                    this.worker.recover(&panic);
                    // Repeated panics must not use a whole core. The pause is short enough that other threads hardly notice it.
                    crashes_in_a_row += 1;
                    std::thread::park_timeout(CRASH_PAUSE * u32::min(crashes_in_a_row - 1, 100));
                }
            }
        }
        if let Some(this) = locked.take() {
            this.exit();
        }
    }

    /// Handles all pending input, then writes. `false`: the worker must exit.
    fn turn(&mut self, events: &Events) -> bool {
        let worker = &mut self.worker;
        worker.begin_turn(Instant::now());
        for event in events.iter().filter(|event| event.token() != WAKER) {
            worker.sockets.handle_poll_event(event);
        }
        point(Unit::Turn, || "start");
        // Clients are read from even while published messages are being collected.
        if !worker.pacer.is_paused(worker.now) && !self.process_commands() {
            return false;
        }
        self.read_ready();
        self.worker.fire_timers();
        self.close_scheduled();
        self.worker.write_dirty();
        self.worker.fire_ticks();
        self.report_written();
        self.close_scheduled();
        self.worker.continue_survey();
        self.worker.report_traced();
        point(Unit::Turn, || "end");
        self.worker.report_counters();
        self.worker.defer_until_tick();
        true
    }

    /// Handles the inbox and all commands. `false`: the worker must exit.
    fn process_commands(&mut self) -> bool {
        let Self { worker, protocols, .. } = self;
        worker.shared.reset_wakeup();
        // Commands are taken before the inbox but executed after it. Messages that a task published before it sent a command are then in the
        // inbox already, and are delivered before the command's output. Commands to a new socket are taken before the command that opens it, and
        // executed after it.
        for protocol in protocols.iter_mut() {
            protocol.take_commands();
        }
        worker.shared.commands.take(&mut worker.commands);
        if let Some(waiting_since) = worker.drain_inbox() {
            worker.pacer.woke(waiting_since, worker.now);
        }
        while let Some(command) = self.worker.commands.pop_front() {
            if matches!(command, Command::Exit) {
                return false;
            }
            self.run_command(command);
        }
        for protocol in &mut self.protocols {
            protocol.run_commands(&mut self.worker);
        }
        true
    }

    /// Executes a command. If accepting a connection panics, only that connection is closed.
    fn run_command(&mut self, command: Command) {
        let (adopts, adopted) = (matches!(command, Command::Adopt(_)), self.worker.next_socket);
        let Err(panic) = catch_panic(|| self.execute_command(command)) else { return };
        if !adopts {
            return self.worker.crashed("panic while executing a command", &panic);
        }
        if self.worker.next_socket == adopted {
            // The connection was counted, but has no socket yet.
            self.worker.release_connection();
            return self.worker.crashed("panic while accepting a connection", &panic);
        }
        if let Some(key) = self.worker.key_of(self.worker.next_socket) {
            self.worker.connection_crashed(key, &panic);
        }
    }

    fn execute_command(&mut self, command: Command) {
        match command {
            Command::Adopt(adoption) => self.adopt(*adoption),
            Command::Drain(spread) => self.worker.drain(spread),
            Command::Retire(retirement) => self.worker.retire(*retirement),
            Command::Disconnect(number) => {
                if let Some(key) = self.worker.key_of(number) {
                    self.worker.sockets.schedule_close(key, CloseReason::Disconnected);
                }
            }
            Command::Survey(survey) => self.worker.surveys.push_back(survey),
            Command::Exit => {}
        }
    }

    fn report_written(&mut self) {
        while let Some(key) = self.worker.sockets.written.pop() {
            let Some(protocol) = self.worker.sockets.get_mut(key).map(|socket| socket.protocol) else { continue };
            let protocol = &mut self.protocols[usize::from(protocol.0)];
            if let Err(panic) = catch_panic(|| protocol.written(&mut self.worker, key)) {
                self.worker.connection_crashed(key, &panic);
            }
        }
    }

    fn read_ready(&mut self) {
        for key in self.worker.sockets.take_ready() {
            // A read that panicked has lost the buffer. Reads into an empty buffer would look like the end of the connection.
            if self.read_buffer.is_empty() {
                self.read_buffer = vec![0; READ_BYTES];
            }
            if let Err(panic) = catch_panic(|| self.read(key)) {
                self.worker.connection_crashed(key, &panic);
            }
        }
    }
}

impl Worker {
    pub(crate) fn begin_turn(&mut self, now: Instant) {
        self.now = now;
        self.sockets.period = Period::at(now, self.started_at);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.sockets.has_ready()
            || self.sockets.has_dirty()
            || !self.sockets.scheduled_closes.is_empty()
            || !self.commands.is_empty()
            || !self.surveys.is_empty()
    }

    fn begin_wait(&mut self, now: Instant) -> Option<Duration> {
        self.pacer.waits(now);
        self.timeout(now)
    }

    /// How long the worker may wait for events.
    pub(crate) fn timeout(&self, now: Instant) -> Option<Duration> {
        let mut timers = self.sockets.timers.until_next(now);
        if let Some(tick) = self.sockets.ticks.next_at().map(|at| at.saturating_duration_since(now)) {
            timers = Some(timers.map_or(tick, |timers| timers.min(tick)));
        }
        match (self.is_busy(), self.pacer.remaining_pause(now)) {
            (true, _) => Some(Duration::ZERO),
            // Wake-ups are suppressed during a pause.
            (false, Some(pause)) => Some(timers.map_or(pause, |timers| timers.min(pause))),
            (false, None) => timers,
        }
    }

    /// The key of the socket with this number.
    fn key_of(&self, number: u64) -> Option<usize> {
        self.sockets.slab.iter().find(|(_, socket)| socket.id == number).map(|(key, _)| key)
    }

    pub(crate) fn write_dirty(&mut self) {
        let (began, tally) = (Instant::now(), &self.sockets.tally);
        let (deliveries, calls, bytes) = (tally.deliveries, tally.calls, tally.bytes);
        self.sockets.write_dirty();
        let tally = &self.sockets.tally;
        self.pacer.record(&WritePass {
            began,
            ended: Instant::now(),
            deliveries: tally.deliveries - deliveries,
            calls: tally.calls - calls,
            bytes: tally.bytes - bytes,
        });
        if self.pacer.is_paused(self.now) {
            self.shared.suppress_wakeups();
        }
        while let Some((key, panic)) = self.sockets.crashed.pop() {
            self.connection_crashed(key, &panic);
        }
    }

    /// Writes to the sockets whose tick has come, after those whose messages cannot wait. The pacer does not count these writes, because a pause
    /// would not combine them.
    fn fire_ticks(&mut self) {
        if self.sockets.ticks.next_at().is_none() {
            return;
        }
        let began = self.sockets.ticks.time(Instant::now());
        while let Some(key) = self.sockets.ticks.pop(began) {
            if let Err(panic) = catch_panic(|| self.tick(key)) {
                self.connection_crashed(key, &panic);
            }
        }
    }

    fn tick(&mut self, key: usize) {
        let Some(socket) = self.sockets.slab.get_mut(key) else { return self.sockets.ticks.remove_socket(key) };
        self.sockets.ticks.collect(key, &mut socket.outbox, &mut self.topics, Instant::now());
        if !socket.outbox.is_blocked() && !socket.outbox.is_empty() {
            self.sockets.write(key);
        }
        // This checks the backlog of a blocked socket.
        self.sockets.schedule_write(key);
    }

    /// Saves the wake-ups for updates that only wait for ticks, if the worker soon wakes up anyway.
    pub(crate) fn defer_until_tick(&self) {
        if self.sockets.ticks.next_at().is_some_and(|at| at <= self.now + DEFERRAL_MAX) {
            self.shared.inbox.defer();
        }
    }

    fn fire_timers(&mut self) {
        while let Some(timer) = self.sockets.timers.pop(self.now) {
            let alive = self.sockets.get_mut(timer.socket).is_some_and(|socket| socket.id == timer.id);
            let key = timer.socket;
            if alive && let Err(panic) = catch_panic(|| self.handle_timer(timer)) {
                self.connection_crashed(key, &panic);
            }
        }
    }

    fn handle_timer(&mut self, Timer { at, socket: key, kind, .. }: Timer) {
        let now = self.now;
        match kind {
            TimerKind::Lifetime => self.lifetime_timer_fired(key, at),
            TimerKind::WriteTimeout => self.sockets.check_write_timeout(key, now),
            TimerKind::Drain => self.sockets.schedule_close(key, CloseReason::Shutdown),
            TimerKind::Retire => self.sockets.schedule_close(key, CloseReason::MaxConnectionAge),
            TimerKind::Linger { until } => self.check_linger(key, until),
        }
    }

    /// Handles the lifetime timer of a socket, unless an earlier timer has replaced it.
    fn lifetime_timer_fired(&mut self, key: usize, at: Instant) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        if socket.lifetime_timer_at == Some(at) {
            socket.lifetime_timer_at = None;
            self.check_lifetime(key);
        }
    }

    /// Reports the counters of this turn.
    pub(crate) fn report_counters(&mut self) {
        let tally = &mut self.sockets.tally;
        let (deliveries, calls) = (std::mem::take(&mut tally.deliveries), std::mem::take(&mut tally.calls));
        tally.bytes = 0;
        if calls > 0 {
            self.meters.writes.increment(calls);
        }
        if deliveries == 0 {
            return;
        }
        self.meters.deliveries.increment(deliveries);
        self.meters.conflated.increment(std::mem::take(&mut tally.conflated));
        self.shared.node.lag.add(&mut tally.lag);
    }

    /// Continues after a panic that no single socket has caused. The rest of the turn was lost, so the next turn checks every socket and all
    /// commands.
    pub(crate) fn recover(&mut self, panic: &str) {
        self.crashed("panic in a worker; it continues with its next turn", panic);
        self.sockets.recover();
        // Bursts that were not delivered are lost with the turn. The next turn reuses their indices.
        self.topics.forget_bursts();
        self.begun.clear();
        self.shared.wake();
    }
}
