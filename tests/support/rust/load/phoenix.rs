//! The official JavaScript client, phoenix.js, in a separate process: it subscribes to symbols, or joins a topic with presence.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Stdio,
};

use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout},
};

use crate::{command, soon};

/// Clients with several versions and transports of phoenix.js.
#[derive(Debug)]
pub struct PhoenixClients(Script);

/// The report of one client for one symbol.
#[derive(Debug, Clone, Deserialize)]
pub struct SymbolReport {
    /// The name of the client.
    pub client: String,
    /// The symbol.
    pub symbol: String,
    /// The last bid.
    pub bid: Option<String>,
    /// The number of joins.
    pub joins: u64,
    /// The number of joins that resumed without a gap.
    pub recoveries: u64,
    /// The number of updates, without those in join replies.
    pub updates: u64,
    /// Violations of the protocol.
    pub problems: Vec<String>,
}

impl PhoenixClients {
    /// Starts the clients and waits until all have joined.
    ///
    /// # Panics
    /// If phoenix.js is not installed.
    pub async fn start(socket: &str, symbols: &[String]) -> Self {
        Self(Script::start("follow.mjs", [socket].into_iter().chain(symbols.iter().map(String::as_str))).await)
    }

    /// Stops the clients and returns their reports.
    pub async fn stop(mut self) -> Vec<SymbolReport> {
        drop(self.0.input.take());
        self.0.read_json().await
    }
}

/// phoenix.js clients on a topic with presence. Each socket URL gets three clients of two users: the user `everywhere` has one client at every URL,
/// and the other two clients belong to a user with the name of the URL.
#[derive(Debug)]
pub struct Attendees(Script);

/// The presence list of a topic: for each key the references of its entries, which are the same for all clients.
pub type Present = BTreeMap<String, BTreeSet<String>>;

/// The presence list as one client sees it.
#[derive(Debug, Clone, Deserialize)]
pub struct PresenceView {
    /// The name of the client.
    pub client: String,
    /// The name of its socket URL.
    pub name: String,
    /// The content of its `Presence` object.
    pub present: Present,
    /// Users that it has seen leave completely.
    pub gone: Vec<String>,
}

impl Attendees {
    /// Joins a topic at these named socket URLs, and waits until all clients have joined.
    ///
    /// # Panics
    /// If phoenix.js is not installed.
    pub async fn start(topic: &str, sockets: impl Iterator<Item = (&str, String)>) -> Self {
        let places: Vec<_> = sockets.map(|(name, socket)| format!("{name}={socket}")).collect();
        Self(Script::start("attend.mjs", [topic].into_iter().chain(places.iter().map(String::as_str))).await)
    }

    /// The current presence lists of all clients.
    ///
    /// # Panics
    /// If the process has exited.
    pub async fn look(&mut self) -> Vec<PresenceView> {
        self.0.input.as_mut().expect("stdin is open until drop").write_all(b"\n").await.unwrap();
        self.0.read_json().await
    }
}

/// A script in `tests/core/clients` that runs until its standard input closes.
#[derive(Debug)]
struct Script {
    _child: Child,
    input: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Script {
    async fn start(file: &str, arguments: impl Iterator<Item = &str>) -> Self {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(folder.join("node_modules").is_dir(), "make test-tools installs phoenix.js");
        let mut command = command("node");
        command
            .arg(folder.join("core/clients").join(file))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let first = soon("phoenix.js joins", lines.next_line()).await.unwrap();
        assert_eq!(first.as_deref(), Some("ready"));
        Self { input: child.stdin.take(), _child: child, lines }
    }

    async fn read_json<T: DeserializeOwned>(&mut self) -> T {
        let line = soon("phoenix.js reports", self.lines.next_line()).await.unwrap();
        serde_json::from_str(&line.unwrap_or_default()).unwrap()
    }
}
