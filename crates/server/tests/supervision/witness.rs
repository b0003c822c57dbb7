//! A node with a client that must not notice any panic, and a check for leaked resources.

use std::{
    env,
    sync::LazyLock,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{Mutex, MutexGuard},
};

use crate::node::{PATIENCE, PUBLISHER, Socket, TestNode, eventually};

/// Number of panics for each kind of unit. The suite `more-panics` sets it to 10,000, to find small leaks of memory too.
pub(crate) static CRASHES: LazyLock<u64> =
    LazyLock::new(|| env::var("TEST_PANICS").map_or(1_000, |count| count.parse().unwrap()));
/// Number of clients that cause panics at the same time.
pub(crate) const CLIENTS: u64 = 8;

/// A node for a single test, and a client that is subscribed to a quote and a room during the whole test.
pub(crate) struct Watched {
    pub(crate) node: TestNode,
    socket: Socket,
    quotes: u64,
    epoch: Value,
    held: Held,
    _turn: MutexGuard<'static, ()>,
}

impl Watched {
    pub(crate) async fn start(sets: &[&str]) -> Self {
        static TURN: Mutex<()> = Mutex::const_new(());
        let turn = TURN.lock().await;
        tickwire_faults::silence_panics();
        // Ten thousand panics can take longer than `stale_after`, and the client must not get a message about stale symbols.
        let own = ["runtime.workers=1", "limits.accepts_per_second=1000000", "market.stale_after=1h"];
        // The client sends no heartbeat in that time either.
        let patient = r#"socket=[{path = "/socket", idle_timeout = "1h"}]"#;
        let sets: Vec<_> = [patient].into_iter().chain(sets.iter().copied()).chain(own).collect();
        let node = TestNode::start(&sets).await;
        let mut socket = Socket::open(&node, "").await;
        node.publish(json!({"symbol": "WITNESS", "bid": 1})).await;
        let (status, reply) = socket.join("ticker:WITNESS", json!({})).await;
        assert_eq!((status.as_str(), &reply["seq"]), ("ok", &json!(1)));
        let epoch = reply["epoch"].clone();
        let held = Held::now(&node).await;
        Self { node, socket, quotes: 1, epoch, held, _turn: turn }
    }

    /// Checks that the client gets the next quote without interruption.
    pub(crate) async fn gets_next_quote(&mut self) {
        self.publish_witness().await;
        let update = self.socket.next().await;
        assert_eq!((&update[3], &update[4]["epoch"]), (&json!("update"), &self.epoch), "{update}");
        assert_eq!((&update[4]["seq"], update[4].get("n")), (&json!(self.quotes), None), "{update}");
    }

    /// Checks that the client gets a snapshot of a new epoch, and then the next quote.
    pub(crate) async fn gets_new_epoch(&mut self) {
        let mut snapshot = self.socket.next().await;
        // Each panic in a shard starts a new epoch. Epochs in quick succession are merged.
        while snapshot[4]["epoch"] != self.epoch {
            assert_eq!((&snapshot[3], &snapshot[4]["quote"]["bid"]), (&json!("snapshot"), &json!("1")), "{snapshot}");
            self.epoch = snapshot[4]["epoch"].clone();
            if tokio::time::timeout(Duration::from_millis(300), async { snapshot = self.socket.next().await })
                .await
                .is_err()
            {
                break;
            }
        }
        self.quotes = 0;
        self.gets_next_quote().await;
    }

    async fn publish_witness(&mut self) {
        self.quotes += 1;
        let answer = self.node.publish(json!({"symbol": "WITNESS", "bid": 1})).await;
        assert_eq!(answer["accepted"], 1, "{answer}");
    }

    /// The problems in the verbose readiness response.
    pub(crate) async fn problems(&self) -> Vec<String> {
        let answer = self.node.client.get(self.node.admin("/readyz?verbose")).send().await.unwrap();
        let lines = answer.text().await.unwrap();
        lines.lines().filter(|line| line.starts_with("[-]")).map(str::to_owned).collect()
    }

    /// Ends the test, and checks that the panics have leaked no resources.
    pub(crate) async fn end(mut self) {
        self.gets_next_quote().await;
        self.held.wait_until_released(&self.node).await;
        drop(self.socket);
        self.node.end().await;
    }
}

/// Resources of the process that a panic could leak.
#[derive(Debug, Clone, PartialEq)]
struct Held {
    files: usize,
    tasks: usize,
    connections: f64,
    joins: f64,
    open: f64,
    resident: u64,
}

impl Held {
    async fn now(node: &TestNode) -> Self {
        let metrics = node.metrics().await;
        let sum = |name: &str| {
            let lines = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
        };
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        Self {
            files: std::fs::read_dir("/proc/self/fd").unwrap().count(),
            tasks: tokio::runtime::Handle::current().metrics().num_alive_tasks(),
            connections: sum("tickwire_connections"),
            joins: sum("tickwire_joins"),
            open: sum("tickwire_streams"),
            resident: resident.split_whitespace().next().unwrap().parse().unwrap(),
        }
    }

    /// Waits until the process uses no more resources than before.
    async fn wait_until_released(&self, node: &TestNode) {
        /// Connections that the HTTP client of the tests keeps open, each with a task on both sides.
        const KEPT: usize = 8;
        /// An allocator keeps some memory. A leak in each of 10,000 panics would need more. In kB.
        const RESIDENT: u64 = 48 * 1024;
        let mut seen = self.clone();
        let looked = async {
            loop {
                seen = Self::now(node).await;
                let gauges = (seen.connections, seen.joins, seen.open) == (self.connections, self.joins, self.open);
                if gauges && seen.files <= self.files + KEPT && seen.tasks <= self.tasks + 2 * KEPT {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(tokio::time::timeout(PATIENCE, looked).await.is_ok(), "before {self:?}, after {seen:?}");
        assert!(seen.resident < self.resident + RESIDENT, "before {self:?}, after {seen:?}");
    }
}

/// Opens the connections of all clients. A client locks its connection while it uses it.
pub(crate) async fn clients<T: Future<Output = Wire>>(open: impl Fn() -> T) -> Vec<Mutex<Wire>> {
    let wires = futures_util::future::join_all((0..CLIENTS).map(|_| open())).await;
    wires.into_iter().map(Mutex::new).collect()
}

/// Runs a future `times` times, on several clients at once.
pub(crate) async fn many<T: Future<Output = ()>>(times: u64, one: impl Fn(u64) -> T) {
    let (one, began) = (&one, Instant::now());
    let clients = (0..CLIENTS).map(|client| async move {
        for index in (client..times).step_by(usize::try_from(CLIENTS).unwrap()) {
            one(index).await;
        }
    });
    futures_util::future::join_all(clients).await;
    println!("{times} in {:?}", began.elapsed());
}

/// A connection for consecutive requests.
pub(crate) struct Wire {
    pub(crate) stream: TcpStream,
    received: Vec<u8>,
}

impl Wire {
    pub(crate) async fn open(node: &TestNode) -> Self {
        let stream = TcpStream::connect(node.addresses.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, received: Vec::new() }
    }

    /// Opens a socket for version 2 of the Phoenix protocol.
    pub(crate) async fn socket(node: &TestNode) -> Self {
        let mut wire = Self::open(node).await;
        let head = "GET /socket/websocket?vsn=2.0.0 HTTP/1.1\r\nhost: a\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
                    sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        wire.stream.write_all(head.as_bytes()).await.unwrap();
        let answer = wire.until(b"\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 101 "), "{answer}");
        wire
    }

    /// Sends a text message on a socket.
    pub(crate) async fn send_text(&mut self, text: &str) {
        let mut frame = Vec::new();
        let opcode = tickwire_channels::websocket::Opcode::Text;
        tickwire_channels::websocket::write_masked_frame(&mut frame, opcode, text.as_bytes(), [1, 2, 3, 4]);
        self.stream.write_all(&frame).await.unwrap();
    }

    /// Checks that the next message of a socket is this text.
    pub(crate) async fn expect_text(&mut self, text: &str) {
        let len = u8::try_from(text.len()).unwrap();
        let head = if len < 126 { vec![0x81, len] } else { vec![0x81, 126, 0, len] };
        let frame = self.take(head.len() + text.len()).await;
        assert_eq!(frame.escape_ascii().to_string(), [&head, text.as_bytes()].concat().escape_ascii().to_string());
    }

    /// Waits until the server closes the connection after a panic.
    pub(crate) async fn expect_end(&mut self) {
        let mut rest = std::mem::take(&mut self.received);
        tokio::time::timeout(PATIENCE, self.stream.read_to_end(&mut rest)).await.expect("not in time").unwrap();
        assert!(rest.ends_with(b"\x88\x10\x03\xf3internal_error"), "{}", rest.escape_ascii());
    }

    /// Checks that the server sends the close code for an internal error and closes the connection.
    pub(crate) async fn expect_internal_error(&mut self) {
        let mut rest = std::mem::take(&mut self.received);
        tokio::time::timeout(PATIENCE, self.stream.read_to_end(&mut rest)).await.expect("not in time").unwrap();
        assert_eq!(rest.escape_ascii().to_string(), b"\x88\x10\x03\xf3internal_error".escape_ascii().to_string());
    }

    /// Sends a request, and returns the status and body of the response.
    pub(crate) async fn request(&mut self, line: &str, body: &str) -> (u16, String) {
        let len = body.len();
        let head =
            format!("{line} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {PUBLISHER}\r\ncontent-length: {len}\r\n");
        let kind = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
        self.stream.write_all(format!("{head}{kind}\r\n{body}").as_bytes()).await.unwrap();
        let head = self.until(b"\r\n\r\n").await.to_ascii_lowercase();
        let status = head[9..12].parse().unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).expect("no content-length");
        (status, String::from_utf8(self.take(length.parse().unwrap()).await).unwrap())
    }

    async fn until(&mut self, end: &[u8]) -> String {
        loop {
            if let Some(at) = self.received.windows(end.len()).position(|window| window == end) {
                let head = self.received.drain(..at + end.len()).collect();
                return String::from_utf8(head).unwrap();
            }
            self.fill().await;
        }
    }

    async fn take(&mut self, len: usize) -> Vec<u8> {
        while self.received.len() < len {
            self.fill().await;
        }
        self.received.drain(..len).collect()
    }

    async fn fill(&mut self) {
        let read = tokio::time::timeout(PATIENCE, self.stream.read_buf(&mut self.received))
            .await
            .expect("not in time")
            .unwrap();
        assert!(read > 0, "the connection ended behind {:?}", self.received.escape_ascii().to_string());
    }
}

/// Waits until the injected panic has happened `times` times.
pub(crate) async fn wait_for_panics(armed: &tickwire_faults::Armed, times: u64) {
    eventually("the injected panic has happened", async || armed.fired() >= times).await;
}
