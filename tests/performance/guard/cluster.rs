//! A cluster of two nodes under callgrind.
#![expect(clippy::disallowed_methods, reason = "the clients are blocking threads, and one waits for the nodes")]

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tickwire_pubsub::{Member, MemberState, NodeId, View};
use tickwire_tests::cluster::free_port;

use crate::{
    callgrind::Count,
    publisher::{SYMBOLS, symbol},
    server::{ADMIN_KEY, PATIENCE, Server},
    socket::Http,
};

/// Both nodes get these settings in addition to the common ones.
const SETS: &[&str] = &[
    "cluster.discovery=static",
    // With several shards, a link may or may not wake up between their publications.
    "market.shards=1",
    // The quotes must be forwarded in every batch.
    "market.attract_max=0",
    // A late owner has applied the batch that the publisher sends again.
    "market.out_of_order=accept",
    // Only a room with a history has a home.
    r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="room:*",kind="room",join="anyone",write="anyone",broadcast=["shout"],history=20}]"#,
];

/// The names of the nodes decide which one owns a symbol.
const OWNER: &str = "guard-owner";
const OTHER: &str = "guard-other";

/// The number of symbols. An owner sends a replica of each changed symbol on a timer, so after some batches and not after others. With few
/// symbols, replicas cost about 2 % of a batch at most.
const OWNED: usize = 10;

/// How often a measurement is tried. On an overloaded machine, a node under valgrind can miss a fixed deadline of its link or of a forwarded request.
const ATTEMPTS: usize = 3;

/// Two nodes that see each other as ready. They are not counted yet.
pub(crate) struct Cluster {
    pub(crate) owner: Server,
    pub(crate) other: Server,
    /// The symbols that belong to `owner`.
    pub(crate) symbols: Vec<String>,
    /// A room whose home is `owner`.
    pub(crate) room: String,
}

/// Measures a cost in a new cluster.
pub(crate) fn with_retries(binary: &Path, measure: fn(&mut Cluster) -> Result<Count>) -> Result<Count> {
    retry(|| measure(&mut Cluster::start(binary)?))
}

/// Only an error leads to another attempt, never a high cost.
pub(crate) fn retry(attempt: impl Fn() -> Result<Count>) -> Result<Count> {
    for _ in 1..ATTEMPTS {
        match attempt() {
            Ok(cost) => return Ok(cost),
            Err(error) => {
                format!("starting a cluster again: {error:#}").lines().for_each(|line| println!("# {line}"));
            }
        }
    }
    attempt()
}

impl Cluster {
    fn start(binary: &Path) -> Result<Self> {
        let meshes = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
        let seeds = format!("cluster.seeds={}", meshes.join(","));
        let start = |name: &str, mesh: &str| {
            let id = format!("node.id={name}");
            let listen = format!("listen.mesh={mesh}");
            let mut sets = vec![id.as_str(), listen.as_str(), seeds.as_str()];
            sets.extend_from_slice(SETS);
            Server::start_uncounted(binary, &sets)
        };
        let owner = start(OWNER, &meshes[0])?;
        let other = start(OTHER, &meshes[1])?;
        wait_for_peers(&owner, 1)?;
        wait_for_peers(&other, 1)?;
        let symbols = owned(&[OWNER, OTHER], (0..SYMBOLS).map(symbol)).take(OWNED).collect();
        let room = owned(&[OWNER, OTHER], (0..SYMBOLS).map(|number| format!("room:{number}")))
            .next()
            .context("no room has this home")?;
        Ok(Self { owner, other, symbols, room })
    }

    /// Checks that the symbols have not moved. Otherwise the measured work would not have crossed the link.
    pub(crate) fn check_owner(&self) -> Result<()> {
        let members = members(&self.owner)?;
        let local = members.iter().find(|member| member["self"] == true).context("a node does not list itself")?;
        let owned = &local["symbols_owned"];
        ensure!(
            owned.as_u64() == Some(OWNED as u64),
            "{OWNER} owns {owned} symbols instead of {OWNED}; keep them there with SETS in tests/performance/guard/cluster.rs"
        );
        Ok(())
    }
}

/// The keys that belong to the first of these nodes.
pub(crate) fn owned(names: &[&str], keys: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    let member =
        |name: &str| Member { node: NodeId::new(name, 0), state: MemberState::Ready, zone: "".into(), linked: true };
    let view = View::new(NodeId::new(names[0], 0), names.iter().copied().map(member).collect());
    keys.filter(move |key| view.preferred_owner(key) == Some(view.local()))
}

pub(crate) fn wait_for_peers(node: &Server, count: usize) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let members = members(node)?;
        if members.iter().filter(|member| member["state"] == "ready" && member["link"].is_object()).count() == count {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "a node lacks a ready peer after {PATIENCE:?}: {members:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The members in `GET /cluster`. The guard cannot use `/metrics`: reading the statistics of the process crashes under valgrind.
fn members(node: &Server) -> Result<Vec<Value>> {
    let mut http = Http::connect(node.admin)?;
    http.send(format!("GET /cluster HTTP/1.1\r\nhost: {}\r\nx-api-key: {ADMIN_KEY}\r\n\r\n", node.admin).as_bytes())?;
    let (status, length) = http.head()?;
    let body = http.body(length.context("the response has no content-length")?)?;
    let response: Value = serde_json::from_slice(&body)?;
    response["members"].as_array().cloned().with_context(|| format!("no members in {status}: {response}"))
}
