//! Reads many sockets with few threads. Each thread polls its share of the sockets, reads frames and checks every delivery.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use mio::{Events, Interest, Poll, Token};

use crate::{
    BenchError,
    adapter::{Layout, ServerAdapter},
    schedule::unix_us,
    socket::{Phase, Socket, SocketConfig},
    tally::{Tally, Window},
};

/// The size of the read buffer. It is larger than the initial socket buffer of the kernel.
const READ_BYTES: usize = 256 << 10;
/// How long a thread waits for data before it checks the time and the control flags.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// The interval between heartbeats. The server closes a socket after 60 to 90 s without a message.
const HEARTBEAT: Duration = Duration::from_secs(25);
/// After this time without data at the end of a run, all messages have arrived.
const QUIET_PERIOD: Duration = Duration::from_millis(500);
/// How long the remaining messages may take at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest number of sockets that are opened at the same time, except in a storm.
const OPENING_MAX: usize = 256;

/// The sockets to open.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) adapter: Arc<dyn ServerAdapter>,
    /// The sockets are spread over the adapter's address and these.
    pub(crate) other_nodes: Vec<SocketAddr>,
    pub(crate) layout: Layout,
    pub(crate) sockets: usize,
    /// Every N-th socket is slow and stops reading on request. 0 means that no socket is slow.
    pub(crate) slow_every: usize,
}

impl Plan {
    /// Each node gets neighbouring sockets. These join different symbols, so the subscribers of a symbol are on as many nodes as possible.
    fn address_of(&self, socket: usize) -> SocketAddr {
        match socket * (self.other_nodes.len() + 1) / self.sockets {
            0 => self.adapter.address(),
            node => self.other_nodes[node - 1],
        }
    }

    fn is_slow(&self, socket: usize) -> bool {
        self.slow_every > 0 && socket.is_multiple_of(self.slow_every)
    }

    /// The number of slow sockets.
    pub(crate) fn slow(&self) -> usize {
        if self.slow_every == 0 { 0 } else { self.sockets.div_ceil(self.slow_every) }
    }
}

/// Shared state of the reading threads and the thread that started them.
#[derive(Debug)]
pub(crate) struct Control {
    /// The number of completed joins since the start.
    pub(crate) joined: AtomicUsize,
    pub(crate) failed: AtomicUsize,
    /// The time to measure.
    pub(crate) window: Mutex<Window>,
    /// How many times all sockets must have been closed and opened again.
    pub(crate) storms: AtomicUsize,
    /// Whether slow sockets must not read.
    pub(crate) stall: AtomicBool,
    /// All quotes were published: read the remaining messages and end.
    pub(crate) finish: AtomicBool,
}

impl Default for Control {
    fn default() -> Self {
        Self {
            joined: AtomicUsize::new(0),
            failed: AtomicUsize::new(0),
            window: Mutex::new(Window::CLOSED),
            storms: AtomicUsize::new(0),
            stall: AtomicBool::new(false),
            finish: AtomicBool::new(false),
        }
    }
}

/// The result of a thread.
#[derive(Debug)]
pub(crate) struct ReaderResults {
    /// Counts of the sockets that always read.
    pub(crate) tally: Tally,
    /// Counts of the slow sockets.
    pub(crate) slow: Tally,
    /// The newest `seq` of each join, by symbol.
    pub(crate) reached: HashMap<usize, Vec<u64>>,
    pub(crate) owed: u64,
    /// The symbols of slow sockets that the server closed.
    pub(crate) closed_symbols: Vec<usize>,
    pub(crate) busy: f64,
}

/// Opens a share of the sockets, joins their topics, and reads until `finish` is set.
pub(crate) fn run(plan: &Plan, share: std::ops::Range<usize>, control: &Control) -> Result<ReaderResults, BenchError> {
    let upgrade = plan.adapter.upgrade();
    let config = SocketConfig { adapter: plan.adapter.as_ref(), layout: plan.layout, upgrade: &upgrade };
    let mut reader = Reader::new(plan, config, share, control)?;
    reader.read_until_finished()?;
    Ok(reader.results())
}

struct Reader<'a> {
    plan: &'a Plan,
    config: SocketConfig<'a>,
    control: &'a Control,
    poll: Poll,
    sockets: Vec<Socket>,
    /// The next socket to open, and the number of sockets that are being opened.
    next: usize,
    opening: usize,
    opening_max: usize,
    /// How many times all sockets were closed and opened again.
    round: usize,
    stalled: bool,
    /// Slow sockets with unread data.
    unread: BTreeSet<usize>,
    tallies: [Tally; 2],
    unreported_joins: usize,
    reported_failures: u64,
    idle: Duration,
    measured: Duration,
}

impl<'a> Reader<'a> {
    fn new(
        plan: &'a Plan,
        config: SocketConfig<'a>,
        share: std::ops::Range<usize>,
        control: &'a Control,
    ) -> Result<Self, BenchError> {
        let poll = Poll::new().map_err(BenchError::machine("open an epoll instance"))?;
        Ok(Self {
            plan,
            config,
            control,
            poll,
            sockets: share.map(|number| Socket::new(number, plan.layout.topics_per_socket)).collect(),
            next: 0,
            opening: 0,
            opening_max: OPENING_MAX,
            round: 0,
            stalled: false,
            unread: BTreeSet::new(),
            tallies: [Tally::new(), Tally::new()],
            unreported_joins: 0,
            reported_failures: 0,
            idle: Duration::ZERO,
            measured: Duration::ZERO,
        })
    }

    fn read_until_finished(&mut self) -> Result<(), BenchError> {
        let mut events = Events::with_capacity(1024);
        let mut buffer = vec![0; READ_BYTES];
        let mut heartbeat_at = Instant::now() + HEARTBEAT;
        let mut last_read = Instant::now();
        let mut finished = None;
        loop {
            let turn = Instant::now();
            self.apply_control(&mut buffer);
            self.open_more()?;
            match self.poll.poll(&mut events, Some(POLL_TIMEOUT)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                    return Err(BenchError::Machine { what: "wait for sockets", source: error });
                }
                _ => {}
            }
            let woken = Instant::now();
            for event in &events {
                let index = event.token().0;
                if event.is_writable() {
                    self.write(index)?;
                }
                if event.is_readable() || event.is_error() {
                    self.read(index, &mut buffer);
                    last_read = woken;
                }
            }
            self.record_idle_time(turn, woken);
            if woken >= heartbeat_at {
                heartbeat_at = woken + HEARTBEAT;
                self.send_heartbeats();
            }
            self.report_progress();
            if self.control.finish.load(Ordering::Relaxed) {
                let finished = *finished.get_or_insert(woken);
                if woken - last_read.max(finished) >= QUIET_PERIOD || woken - finished >= DRAIN_TIMEOUT {
                    return Ok(());
                }
            }
        }
    }

    fn apply_control(&mut self, buffer: &mut [u8]) {
        let window = *self.control.window.lock().unwrap_or_else(PoisonError::into_inner);
        for tally in &mut self.tallies {
            tally.window = window;
        }
        if self.control.storms.load(Ordering::Relaxed) > self.round {
            self.storm();
        }
        let stall = self.control.stall.load(Ordering::Relaxed);
        let resumed = std::mem::replace(&mut self.stalled, stall) && !stall;
        if resumed {
            for index in std::mem::take(&mut self.unread) {
                self.read(index, buffer);
            }
        }
    }

    /// Closes all connections at once, and opens all of them again at once.
    fn storm(&mut self) {
        self.round += 1;
        self.opening_max = usize::MAX;
        for socket in &mut self.sockets {
            socket.drop_connection();
        }
        (self.next, self.opening) = (0, 0);
        self.unread.clear();
    }

    fn open_more(&mut self) -> Result<(), BenchError> {
        while self.next < self.sockets.len() && self.opening < self.opening_max {
            let socket = &mut self.sockets[self.next];
            let address = self.plan.address_of(socket.number);
            let connected = socket.connect(address, self.plan.sockets, self.round);
            connected.map_err(BenchError::unreachable(address))?;
            if let Some(stream) = &mut socket.stream {
                let interest = Interest::READABLE | Interest::WRITABLE;
                let watched = self.poll.registry().register(stream, Token(self.next), interest);
                watched.map_err(BenchError::machine("watch a socket"))?;
            }
            self.opening += 1;
            self.next += 1;
        }
        Ok(())
    }

    /// Measures how much time the thread spends waiting.
    fn record_idle_time(&mut self, turn: Instant, woken: Instant) {
        let now = unix_us();
        let Window { from_us, until_us, .. } = self.tallies[0].window;
        if now >= from_us && now < until_us {
            self.idle += woken - turn;
            self.measured += turn.elapsed();
        }
    }

    fn report_progress(&mut self) {
        self.control.joined.fetch_add(std::mem::take(&mut self.unreported_joins), Ordering::Relaxed);
        let failed = self.tallies.iter().map(|tally| tally.failed).sum();
        let more = failed - std::mem::replace(&mut self.reported_failures, failed);
        self.control.failed.fetch_add(usize::try_from(more).unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// If a socket cannot connect, the run fails, because the server cannot be measured.
    fn write(&mut self, index: usize) -> Result<(), BenchError> {
        let Some(socket) = self.sockets.get_mut(index) else { return Ok(()) };
        let connecting = socket.phase == Phase::Connecting;
        match socket.writable(self.config) {
            Err(error) if connecting => Err(BenchError::unreachable(self.plan.address_of(socket.number))(error)),
            Err(error) => {
                self.close(index, error.to_string());
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    fn read(&mut self, index: usize, buffer: &mut [u8]) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        let slow = self.plan.is_slow(socket.number);
        if slow && self.stalled {
            self.unread.insert(index);
            return;
        }
        let before = socket.answered;
        let result = socket.readable(self.config, buffer, &mut self.tallies[usize::from(slow)]);
        self.unreported_joins += socket.answered - before;
        if before < socket.topics.len() && socket.answered == socket.topics.len() {
            self.opening = self.opening.saturating_sub(1);
        }
        if let Err(reason) = result {
            self.close(index, reason);
        }
    }

    fn close(&mut self, index: usize, reason: String) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        if socket.phase == Phase::Closed {
            return;
        }
        let slow = self.plan.is_slow(socket.number);
        socket.drop_connection();
        self.tallies[usize::from(slow)].fail(reason);
    }

    fn send_heartbeats(&mut self) {
        let mut frame = Vec::new();
        self.config.adapter.heartbeat(&mut frame);
        if frame.is_empty() {
            return;
        }
        for index in 0..self.sockets.len() {
            if let Err(error) = self.sockets[index].send_heartbeat(&frame) {
                self.close(index, error.to_string());
            }
        }
    }

    fn results(self) -> ReaderResults {
        let mut reached: HashMap<usize, Vec<u64>> = HashMap::new();
        let (mut owed, mut closed_symbols) = (0, Vec::new());
        let [mut tally, mut slow] = self.tallies;
        for socket in &self.sockets {
            let is_slow = self.plan.is_slow(socket.number);
            if socket.has_partial_message() {
                let tally = if is_slow { &mut slow } else { &mut tally };
                tally.fail("the last message is incomplete".to_owned());
            }
            if is_slow && socket.phase == Phase::Closed {
                closed_symbols
                    .extend((0..socket.topics.len()).map(|slot| self.plan.layout.symbol(socket.number, slot)));
                continue;
            }
            for (slot, topic) in socket.topics.iter().enumerate().filter(|(_, topic)| topic.joined) {
                reached.entry(self.plan.layout.symbol(socket.number, slot)).or_default().push(topic.seq);
                owed += topic.owed();
            }
        }
        let busy = 1.0 - self.idle.as_secs_f64() / self.measured.as_secs_f64().max(f64::MIN_POSITIVE);
        let busy = if self.measured.is_zero() { 0.0 } else { busy };
        ReaderResults { tally, slow, reached, owed, closed_symbols, busy }
    }
}
