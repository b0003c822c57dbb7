//! The limit of the machine: a minimal loop that only writes the bytes of each update to every socket.
//!
//! It runs in a separate process, so that its CPU time can be read like that of a server. It receives finished updates over one connection
//! and copies them, without topics, formats or sessions. It makes one system call per socket and `per_call` updates. It supports just
//! enough of Tickwire's protocol for the same reader to check and time the updates. No server can be faster.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::Mutex,
    time::Duration,
};

use socket2::{Domain, Type};
use tickwire_channels::websocket::Header;

use crate::{
    BenchError,
    adapter::{DueQuote, MessageContext, PublishOutcome, Publisher, PublisherOptions, ServerAdapter},
    frames::{self, Opcode},
    machine,
    payload::{self, QuoteBuilder},
    scan,
    tickwire::{message, upgrade},
};

/// Largest number of connections in the accept queue.
const BACKLOG: i32 = 4096;
/// How long a step of opening may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Largest request.
const HEAD_MAX: usize = 8 << 10;
/// The epoch of all updates. It is as long as the epoch of a server.
const EPOCH: &str = "bench-limit";

/// Options of the minimal loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitServer {
    /// The number of sockets to wait for.
    pub sockets: usize,
    /// The number of updates to write with each system call.
    pub per_call: usize,
    /// The CPU core to start it on.
    pub cpu: Option<usize>,
}

impl LimitServer {
    /// Runs the loop. It announces its two ports (for sockets and for updates), accepts the sockets, and writes all updates. Then it keeps
    /// the sockets open until `until` returns.
    ///
    /// # Errors
    /// If a port cannot be opened, or a connection is lost.
    pub fn run(
        self,
        announce: impl FnOnce(SocketAddr, SocketAddr) -> io::Result<()>,
        until: impl FnOnce(),
    ) -> Result<(), BenchError> {
        machine::raise_file_limit(self.sockets as u64 + 64)?;
        let ports = Ports::open().map_err(BenchError::machine("open a port"))?;
        let done = announce(ports.sockets.local_addr().map_err(lost)?, ports.feed.local_addr().map_err(lost)?)
            .and_then(|()| ports.serve(self, |frame, out| out.extend_from_slice(frame)));
        let sockets = done.map_err(lost)?;
        until();
        drop(sockets);
        Ok(())
    }
}

fn lost(error: io::Error) -> BenchError {
    BenchError::machine("write updates")(error)
}

/// The two ports of the loop.
pub(crate) struct Ports {
    pub(crate) sockets: TcpListener,
    pub(crate) feed: TcpListener,
}

impl Ports {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self { sockets: listen()?, feed: listen()? })
    }

    /// Accepts the sockets, and then writes every update to each of them until the feed ends. `make` builds the bytes to write from the
    /// frame of an update.
    pub(crate) fn serve(
        &self,
        options: LimitServer,
        mut make: impl FnMut(&[u8], &mut Vec<u8>),
    ) -> io::Result<Vec<TcpStream>> {
        let mut sockets = Vec::with_capacity(options.sockets);
        while sockets.len() < options.sockets {
            sockets.push(accept(&self.sockets)?);
        }
        let (mut feed, _) = self.feed.accept()?;
        let (mut buffer, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
        let (mut out, mut updates) = (Vec::new(), 0);
        loop {
            let len = feed.read(&mut chunk)?;
            buffer.extend_from_slice(&chunk[..len]);
            let mut used = 0;
            while let Some(frame) = frames::split(&buffer[used..]) {
                make(&buffer[used..used + frame.len], &mut out);
                used += frame.len;
                updates += 1;
                if updates == options.per_call {
                    write(&mut sockets, &mut out);
                    updates = 0;
                }
            }
            buffer.drain(..used);
            if len == 0 {
                write(&mut sockets, &mut out);
                return Ok(sockets);
            }
        }
    }
}

/// Writes to all sockets. Closed sockets are removed. The reader reports them.
fn write(sockets: &mut Vec<TcpStream>, out: &mut Vec<u8>) {
    sockets.retain_mut(|socket| socket.write_all(out).is_ok());
    out.clear();
}

fn listen() -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Accepts a socket: reads its request, and responds with a handshake and the reply to a join.
fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    let (mut socket, _) = listener.accept()?;
    socket.set_nodelay(true)?;
    let (mut head, mut len) = ([0; HEAD_MAX], 0);
    while !head[..len].ends_with(b"\r\n\r\n") {
        match socket.read(&mut head[len..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => len += read,
        }
    }
    let mut answer = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n".to_vec();
    let reply = format!(
        r#"["1","1","ticker:{}","phx_reply",{{"status":"ok","response":{{"quote":null,"epoch":"{EPOCH}","seq":0}}}}]"#,
        payload::name(0)
    );
    answer.extend_from_slice(Header::new(Opcode::Text, reply.len()).as_ref());
    answer.extend_from_slice(reply.as_bytes());
    socket.write_all(&answer)?;
    Ok(socket)
}

/// The minimal loop as a target of the bench.
#[derive(Debug)]
pub(crate) struct Limit {
    sockets: SocketAddr,
    feed: SocketAddr,
    /// The process. It is stopped when this is dropped.
    child: Option<Mutex<Child>>,
}

impl Limit {
    /// A loop at these ports.
    #[cfg(test)]
    pub(crate) fn at(sockets: SocketAddr, feed: SocketAddr) -> Self {
        Self { sockets, feed, child: None }
    }

    /// Starts `program bench limit-server`, and returns its process id too.
    pub(crate) fn start(program: &Path, options: LimitServer) -> Result<(Self, u32), BenchError> {
        if options.per_call == 0 {
            return Err(BenchError::Option("--per-call must be at least 1".to_owned()));
        }
        let mut command = Command::new(program);
        command.args(["bench", "limit-server"]);
        command.args(["--sockets", &options.sockets.to_string(), "--per-call", &options.per_call.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = machine::spawn_on(command, options.cpu)?;
        let pid = child.id();
        let mut line = String::new();
        let ports = child.stdout.take().and_then(|out| BufReader::new(out).read_line(&mut line).ok()).and_then(|_| {
            let (sockets, feed) = line.trim().split_once(' ')?;
            Some((sockets.parse().ok()?, feed.parse().ok()?))
        });
        let child = Some(Mutex::new(child));
        let Some((sockets, feed)) = ports else {
            let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
            drop(Self { sockets: nowhere, feed: nowhere, child });
            return Err(BenchError::TimedOut("the process of the minimal loop ended early".to_owned()));
        };
        Ok((Self { sockets, feed, child }, pid))
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        if let Some(child) = self.child.take() {
            let mut child = child.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl ServerAdapter for Limit {
    fn address(&self) -> SocketAddr {
        self.sockets
    }

    fn upgrade(&self) -> Vec<u8> {
        upgrade("localhost", "socket/websocket", "")
    }

    fn subscribe(&self, _symbols: &mut dyn Iterator<Item = usize>, _out: &mut Vec<u8>) {}

    #[inline]
    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        match scan::update(payload) {
            Some(update) => context.update(&update),
            None => message(payload, context),
        }
    }

    fn heartbeat(&self, _out: &mut Vec<u8>) {}

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let unreachable = BenchError::unreachable(self.feed);
        let stream = TcpStream::connect_timeout(&self.feed, TIMEOUT).map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        stream.set_read_timeout(Some(TIMEOUT)).map_err(unreachable)?;
        Ok(Box::new(Feed {
            stream,
            builder: QuoteBuilder::new(options.payload),
            text: Vec::new(),
            out: Vec::new(),
            sent: 0,
        }))
    }
}

/// The connection that sends updates to the loop, as finished frames.
struct Feed {
    stream: TcpStream,
    builder: QuoteBuilder,
    text: Vec<u8>,
    out: Vec<u8>,
    sent: u64,
}

impl Publisher for Feed {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        self.out.clear();
        for due in batch {
            self.text.clear();
            let _ = write!(self.text, r#"[null,null,"ticker:{}","update","#, payload::name(due.symbol));
            self.builder.update(due, EPOCH, &mut self.text);
            self.text.push(b']');
            self.out.extend_from_slice(Header::new(Opcode::Text, self.text.len()).as_ref());
            self.out.extend_from_slice(&self.text);
        }
        self.sent += batch.len() as u64;
        self.stream.write_all(&self.out).map_err(lost)
    }

    fn finish(mut self: Box<Self>, _patience: Duration) -> Result<PublishOutcome, BenchError> {
        self.stream.shutdown(Shutdown::Write).map_err(lost)?;
        // The loop closes the connection after it has written all updates.
        self.stream.read_to_end(&mut Vec::new()).map_err(lost)?;
        Ok(PublishOutcome { accepted: self.sent, ..PublishOutcome::new() })
    }
}
