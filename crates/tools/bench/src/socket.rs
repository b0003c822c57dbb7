//! One socket of the bench.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::atomic::{AtomicUsize, Ordering},
};

use mio::net::TcpStream;
use socket2::{Domain, Protocol, Type};

use crate::{
    adapter::{Layout, MessageContext, ServerAdapter, write_frame},
    check::TopicState,
    frames::{Kind, Opcode},
    schedule::unix_us,
    tally::Tally,
};

/// Connections per loopback address. By default, an address has about 28,000 ports for outgoing connections.
const PER_ADDRESS: usize = 10_000;

/// The state of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Connecting,
    /// The request was sent, but there is no response yet.
    Upgrading,
    Open,
    Closed,
}

/// A socket.
#[derive(Debug)]
pub(crate) struct Socket {
    /// Its index among all sockets.
    pub(crate) number: usize,
    pub(crate) phase: Phase,
    /// `None` before the socket is opened and after it was closed.
    pub(crate) stream: Option<TcpStream>,
    /// The start of an incomplete response or frame.
    partial: Vec<u8>,
    /// Bytes that the kernel has not accepted yet.
    outgoing: Vec<u8>,
    /// Bytes that the dialect keeps between messages.
    carry: Vec<u8>,
    pub(crate) topics: Vec<TopicState>,
    /// The number of completed joins.
    pub(crate) answered: usize,
}

/// The parameters that all sockets share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SocketConfig<'a> {
    pub(crate) adapter: &'a dyn ServerAdapter,
    pub(crate) layout: Layout,
    /// The request of [`ServerAdapter::upgrade`].
    pub(crate) upgrade: &'a [u8],
}

impl Socket {
    pub(crate) fn new(number: usize, topics: usize) -> Self {
        Self {
            number,
            phase: Phase::Closed,
            stream: None,
            partial: Vec::new(),
            outgoing: Vec::new(),
            carry: Vec::new(),
            topics: vec![TopicState::default(); topics],
            answered: 0,
        }
    }

    /// Starts to connect. `round` counts how many times all sockets were opened before. Each round uses other ports.
    pub(crate) fn connect(&mut self, address: SocketAddr, total: usize, round: usize) -> io::Result<()> {
        let socket =
            socket2::Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
        if let IpAddr::V4(Ipv4Addr::LOCALHOST) = address.ip() {
            let place = round * total.div_ceil(PER_ADDRESS) + self.number / PER_ADDRESS;
            let run = u32::try_from(RUNS.load(Ordering::Relaxed)).unwrap_or_default();
            let process = std::process::id().wrapping_add(run.wrapping_mul(RUN_STEP));
            socket.bind(&SocketAddr::from((source(process, place), 0)).into())?;
        }
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&address.into()) {
            Err(error) if error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {
                return Err(error);
            }
            _ => {}
        }
        self.topics.fill(TopicState::default());
        self.answered = 0;
        self.partial.clear();
        self.carry.clear();
        self.outgoing.clear();
        self.phase = Phase::Connecting;
        self.stream = Some(TcpStream::from_std(socket.into()));
        Ok(())
    }

    /// Closes the connection and discards incomplete messages.
    pub(crate) fn drop_connection(&mut self) {
        self.stream = None;
        self.phase = Phase::Closed;
        self.partial.clear();
    }

    /// Whether the last message is incomplete.
    pub(crate) fn has_partial_message(&self) -> bool {
        self.phase == Phase::Open && !self.partial.is_empty()
    }

    /// The socket is connected, or can accept more bytes.
    pub(crate) fn writable(&mut self, config: SocketConfig<'_>) -> io::Result<()> {
        if self.phase == Phase::Connecting {
            let Some(stream) = &self.stream else { return Ok(()) };
            if let Some(error) = stream.take_error()? {
                return Err(error);
            }
            match stream.peer_addr() {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::NotConnected => return Ok(()),
                Err(error) => return Err(error),
            }
            self.phase = Phase::Upgrading;
            self.outgoing.extend_from_slice(config.upgrade);
        }
        self.flush()
    }

    /// Writes as many bytes as the kernel accepts.
    fn flush(&mut self) -> io::Result<()> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        while !self.outgoing.is_empty() {
            match stream.write(&self.outgoing) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) if len == self.outgoing.len() => self.outgoing = Vec::new(),
                Ok(len) => {
                    self.outgoing.drain(..len);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends a heartbeat. It is skipped while earlier bytes wait, because the server does not read them at the moment.
    pub(crate) fn send_heartbeat(&mut self, frame: &[u8]) -> io::Result<()> {
        if self.phase == Phase::Open && self.outgoing.is_empty() {
            self.outgoing.extend_from_slice(frame);
            return self.flush();
        }
        Ok(())
    }

    /// Reads all available bytes. Events are edge-triggered, and a short read means that nothing is left. Returns a reason if the
    /// connection ended.
    pub(crate) fn readable(
        &mut self,
        config: SocketConfig<'_>,
        buffer: &mut [u8],
        tally: &mut Tally,
    ) -> Result<(), String> {
        loop {
            let Some(stream) = &mut self.stream else { return Ok(()) };
            match stream.read(buffer) {
                Ok(0) => return Err(self.ended()),
                Ok(len) => {
                    self.take(config, &buffer[..len], tally)?;
                    if len < buffer.len() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    fn ended(&self) -> String {
        let what = match self.phase {
            Phase::Open if self.has_partial_message() => "the server closed the connection in the middle of a message",
            Phase::Open => "the server closed the connection",
            _ => "the server closed the connection instead of opening the socket",
        };
        what.to_owned()
    }

    /// Handles received bytes.
    fn take(&mut self, config: SocketConfig<'_>, bytes: &[u8], tally: &mut Tally) -> Result<(), String> {
        let now_us = unix_us();
        let outcome = if self.partial.is_empty() {
            let (used, outcome) = self.parts(config, bytes, now_us, tally);
            self.partial.extend_from_slice(&bytes[used..]);
            outcome
        } else {
            let mut partial = std::mem::take(&mut self.partial);
            partial.extend_from_slice(bytes);
            let (used, outcome) = self.parts(config, &partial, now_us, tally);
            partial.drain(..used);
            if !partial.is_empty() {
                self.partial = partial;
            }
            outcome
        };
        outcome?;
        if !self.outgoing.is_empty() {
            self.flush().map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Handles the head of the response, if it is expected, and then all complete frames.
    fn parts(
        &mut self,
        config: SocketConfig<'_>,
        bytes: &[u8],
        now_us: i64,
        tally: &mut Tally,
    ) -> (usize, Result<(), String>) {
        let mut used = 0;
        if self.phase == Phase::Upgrading {
            match config.adapter.accepted(bytes) {
                Ok(0) => return (0, Ok(())),
                Ok(len) => used = len,
                Err(problem) => return (0, Err(format!("socket {} was refused: {problem}", self.number))),
            }
            self.phase = Phase::Open;
            let mut symbols = (0..config.layout.topics_per_socket).map(|slot| config.layout.symbol(self.number, slot));
            config.adapter.subscribe(&mut symbols, &mut self.outgoing);
        }
        let (frames, outcome) = self.frames(config, &bytes[used..], now_us, tally);
        (used + frames, outcome)
    }

    /// Handles the complete frames at the start of the bytes.
    fn frames(
        &mut self,
        config: SocketConfig<'_>,
        bytes: &[u8],
        now_us: i64,
        tally: &mut Tally,
    ) -> (usize, Result<(), String>) {
        let before = tally.checks.deliveries;
        let mut used = 0;
        while let Some(frame) = config.adapter.split(&bytes[used..]) {
            used += frame.len;
            match frame.kind {
                Kind::Message => config.adapter.message(
                    frame.payload,
                    &mut MessageContext {
                        topics: &mut self.topics,
                        layout: config.layout,
                        numbers: None,
                        socket: self.number,
                        now_us,
                        tally,
                        carry: &mut self.carry,
                        outgoing: &mut self.outgoing,
                        answered: &mut self.answered,
                    },
                ),
                Kind::Close => return (used, Err(close_reason(frame.payload))),
                Kind::Ping => write_frame(&mut self.outgoing, Opcode::Pong, frame.payload),
                Kind::Pong => {}
                Kind::Unexpected => return (used, Err("received a fragmented, compressed or masked frame".to_owned())),
            }
        }
        tally.read(tally.checks.deliveries - before, used, now_us);
        (used, Ok(()))
    }
}

/// The number of runs in this process. Each run uses other source addresses.
static RUNS: AtomicUsize = AtomicUsize::new(0);

/// The distance between the addresses of two runs, so that they do not overlap with those of processes started one after another.
const RUN_STEP: u32 = 1_009;

/// Starts a run. The ports of the previous one are still in use.
pub(crate) fn begin_run() {
    RUNS.fetch_add(1, Ordering::Relaxed);
}

/// A loopback address (127.0.0.0/8) for some connections of a process. Each process, run and round uses other addresses, because the ports
/// of closed connections stay in use for a minute.
fn source(process: u32, place: usize) -> Ipv4Addr {
    let byte = |value: usize| u8::try_from(1 + value % 250).unwrap_or(u8::MAX);
    let process = usize::try_from(process).unwrap_or_default();
    Ipv4Addr::new(127, byte(process / 250), byte(process), byte(place))
}

fn close_reason(payload: &[u8]) -> String {
    match payload {
        [high, low, reason @ ..] => {
            format!("closed by the server: {} {}", u16::from_be_bytes([*high, *low]), String::from_utf8_lossy(reason))
        }
        _ => "closed by the server".to_owned(),
    }
}

#[cfg(test)]
mod tests;
