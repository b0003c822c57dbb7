//! `tickwire bench`

mod compare;
mod mesh;
mod suite;

use std::{
    io::Write as _,
    net::SocketAddr,
    num::NonZeroU64,
    path::{Path, PathBuf},
    time::Duration,
};

use tickwire_bench::{
    BenchError, LimitServer, Load, Peer, Rate, Report, Stall, Target, Traffic, Via, plot, plot::Curve,
};
use tickwire_client::Options;
use tickwire_commands::bench::{hide_tls, refuse_path, refuse_tls, warn_of_debug_build};
use tickwire_device_commands::bench as coap;

use crate::{
    connection::{BothPorts, HEADING, Port, Scope},
    failure::{Failure, Outcome},
    output,
    remote::{self, Url},
};

/// Measure a running server under load, and check every delivery
///
/// Publishers keep to a fixed schedule, even if the server is slow. Latency is the time from when a quote was due until its update was
/// read. The bench checks that `n` explains each gap in `seq`, and that no update arrives twice or out of order. It uses the symbols
/// BENCH.00000 and up.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire bench ticker                              500 symbols, 1000 sockets × 10, 100000 quotes/s
  tickwire bench fanout --sockets 5000 --rate 100
  tickwire bench idle --sockets 10000 --pid \"$(pidof tickwire)\"
  tickwire bench ingest --via ndjson --for 10s --json
  tickwire bench mesh --to ws://127.0.0.1:4010/socket    latency between two nodes
  tickwire bench limit --sockets 1000 --rate 50      the physical limit of this machine
  tickwire bench suite                               all loads of docs/performance.md

Measure a release build. If possible, run the server and the bench on separate cores (--cpu).
The exit code is 1 if an update was lost, a quote was rejected or a socket was closed.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    #[command(flatten)]
    Measure(Box<Scenario>),
    /// Measure a cluster: publish quotes at one node, and compare the latency there with the latency at other nodes
    #[command(after_help = "Examples:
  tickwire bench mesh --from ws://10.0.0.1:4000/socket --grpc grpc://10.0.0.1:4001 --to ws://10.0.0.2:4000/socket
  tickwire bench mesh --to ws://127.0.0.1:4010/socket --to ws://127.0.0.1:4020/socket --rate 10000
  tickwire bench mesh --to ws://127.0.0.1:4010/socket --owned --sockets 1 --rate 100000 --json

With --owned, each update takes a single link to each other node. Deliveries per CPU second then
show the cost of both ends of a link, including publishing and writing to sockets.")]
    Mesh(Box<mesh::Args>),
    /// Measure CoAP over UDP: forwarded messages, the memory of idle clients, and the time of commands
    #[command(subcommand)]
    #[command(after_help = "Examples:
  tickwire bench coap messages --coap 127.0.0.1:5683
  tickwire bench coap idle --clients 100000
  tickwire bench coap commands --json

The clients log in with tokens. The bench signs them like `tickwire token`.")]
    Coap(Box<coap::Scenario>),
    /// Compare reports of several servers: medians, and how many times better the first server is
    #[command(after_help = "Examples:
  tickwire bench compare target/bench/peers.runs
  tickwire bench compare target/bench/peers.runs --json")]
    Compare(compare::Args),
    /// The process that `limit` starts
    #[command(hide = true)]
    LimitServer {
        #[arg(long)]
        sockets: usize,
        #[arg(long)]
        per_call: usize,
    },
    /// Run all loads of docs/performance.md several times, each with its own server, and report the median and range of each metric
    #[command(after_help = "Examples:
  tickwire bench suite --server-cpu 0 --cpu 1
  tickwire bench suite --only fan-out --runs 3 --for 5s --out /tmp/figures")]
    Suite(suite::Args),
}

#[derive(Debug, clap::Subcommand)]
enum Scenario {
    /// Load one topic with many sockets, to measure the cost of an update per subscriber
    #[command(after_help = "Examples:
  tickwire bench fanout --sockets 1000 --rate 1000")]
    Fanout {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 1000)]
        sockets: usize,
        /// Quotes per second
        #[arg(long, value_name = "N", default_value_t = 1000)]
        rate: u64,
        /// How to send the quotes
        #[arg(long, value_enum, default_value_t = ViaArg::Grpc)]
        via: ViaArg,
        #[command(flatten)]
        common: Common,
    },
    /// Load many symbols and many sockets that each join some of them, like a real market
    #[command(after_help = "Examples:
  tickwire bench ticker
  tickwire bench ticker --symbols 50 --sockets 200 --topics 5 --rate 5000 --json
  tickwire bench ticker --shuffle --trades 4 --node 127.0.0.1:4010 --spread 127.0.0.1:4011
  tickwire bench ticker --rate 20000 --via json --batch 100 --full-batches --node 127.0.0.1:4010 --node 127.0.0.1:4020")]
    Ticker {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 1000)]
        sockets: usize,
        /// Number of symbols to publish
        #[arg(long, value_name = "N", default_value_t = 500)]
        symbols: usize,
        /// Number of symbols that each socket joins
        #[arg(long, value_name = "N", default_value_t = 10)]
        topics: usize,
        /// Quotes per second, for all symbols together
        #[arg(long, value_name = "N", default_value_t = 100_000)]
        rate: u64,
        /// How to send the quotes
        #[arg(long, value_enum, default_value_t = ViaArg::Grpc)]
        via: ViaArg,
        /// Send only batches of --batch quotes, which are due at the same time
        #[arg(long)]
        full_batches: bool,
        /// Publish the symbols in a fixed pseudo-random order, so that a batch reaches more sockets
        #[arg(long)]
        shuffle: bool,
        /// The address for publishers on an additional node (gRPC, HTTP with --via, or clients of NATS); may be given several times. Batches go
        /// to the nodes in turn, as behind a load balancer
        #[arg(long, value_name = "ADDRESS")]
        spread: Vec<SocketAddr>,
        /// Add one trade for N quotes; not with --peer or --via csv
        #[arg(long, value_name = "N")]
        trades: Option<NonZeroU64>,
        #[command(flatten)]
        common: Common,
    },
    /// Open sockets that receive nothing, to measure the memory per socket
    #[command(after_help = "Examples:
  tickwire bench idle --sockets 10000 --pid \"$(pidof tickwire)\"")]
    Idle {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 10_000)]
        sockets: usize,
        /// Number of symbols that the sockets join, one each
        #[arg(long, value_name = "N", default_value_t = 500)]
        symbols: usize,
        #[command(flatten)]
        common: Common,
    },
    /// Disconnect all sockets at once and measure until all have joined again
    #[command(after_help = "Examples:
  tickwire bench storm
  tickwire bench storm --sockets 18000 --times 5
  tickwire bench storm --peer mqtt=127.0.0.1:1883")]
    Storm {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 10_000)]
        sockets: usize,
        /// Number of symbols that the sockets join, one each
        #[arg(long, value_name = "N", default_value_t = 500)]
        symbols: usize,
        /// How many times all sockets disconnect
        #[arg(long, value_name = "N", default_value_t = 3)]
        times: usize,
        #[command(flatten)]
        common: Common,
    },
    /// Let some clients stop reading, and measure the latency of the others and the memory of the server
    #[command(after_help = "Examples:
  tickwire bench slow
  tickwire bench slow --sockets 100 --every 2 --rate 1000 --stall 60s

--for is the time to measure before the clients stop. The stall must be long enough to fill the
socket buffers of the kernel, which hold some megabytes. If the report counts conflated updates,
the stall was long enough.")]
    Slow {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 500)]
        sockets: usize,
        /// Let every N-th socket stop reading
        #[arg(long, value_name = "N", default_value_t = 10)]
        every: usize,
        /// Quotes per second, for one symbol
        #[arg(long, value_name = "N", default_value_t = 100)]
        rate: u64,
        /// How long the slow sockets do not read
        #[arg(long, value_name = "TIME", default_value = "200s", value_parser = remote::parse_time)]
        stall: Duration,
        /// The value of limits.outbox_bytes on the server, for comparison with its memory
        #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
        bound: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Measure a minimal loop instead of a server: the physical limit of this machine for the same bytes and sockets
    #[command(after_help = "Examples:
  tickwire bench limit --sockets 1000 --rate 50 --server-cpu 0 --cpu 1
  tickwire bench limit --sockets 1000 --rate 1000 --per-call 16")]
    Limit {
        /// Number of sockets to open
        #[arg(long, value_name = "N", default_value_t = 1000)]
        sockets: usize,
        /// Updates per second
        #[arg(long, value_name = "N", default_value_t = 50)]
        rate: u64,
        /// Number of updates to write with each system call
        #[arg(long, value_name = "N", default_value_t = 1)]
        per_call: usize,
        /// Run the loop on this CPU core only
        #[arg(long, value_name = "CORE")]
        server_cpu: Option<usize>,
        #[command(flatten)]
        measure: Measure,
    },
    /// Publish quotes without any subscriber, to measure the cost of accepting them
    #[command(after_help = "Examples:
  tickwire bench ingest
  tickwire bench ingest --via ndjson --batch 500 --publishers 2
  tickwire bench ingest --rate 50000 --publishers 4")]
    Ingest {
        /// How to send the quotes
        #[arg(long, value_enum, default_value_t = ViaArg::Grpc)]
        via: ViaArg,
        /// Number of symbols to publish
        #[arg(long, value_name = "N", default_value_t = 500)]
        symbols: usize,
        /// Quotes per second; max sends as many as the server accepts
        #[arg(long, value_name = "N|max", default_value = "max", value_parser = parse_rate)]
        rate: Rate,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
struct Common {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    measure: Measure,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Server")]
struct ServerArgs {
    #[command(flatten)]
    ports: Ports,
    /// Measure another server or protocol: mqtt=ADDRESS, nats=WEBSOCKET,CLIENTS, centrifugo=ADDRESS or socketio=ADDRESS
    #[arg(long, value_name = "KIND=ADDRESS")]
    peer: Option<Peer>,
    /// The process id of the server, to read its CPU time and memory. By default, the process that listens at --url
    #[arg(long)]
    pid: Option<u32>,
    /// The address for sockets on an additional node of the cluster; may be given several times. Sockets are spread over all nodes
    #[arg(long, value_name = "ADDRESS")]
    node: Vec<SocketAddr>,
}

/// All ports of the node under load.
#[derive(Debug, clap::Args)]
#[command(mut_args(hide_tls))]
struct Ports {
    #[command(flatten)]
    http: BothPorts,
    /// The address of the node's gRPC port. By default, that of --config or 127.0.0.1:4001
    #[arg(long, env = "TICKWIRE_GRPC_URL", value_parser = Url::parse_grpc, help_heading = HEADING, display_order = 0)]
    grpc: Option<Url>,
}

impl Ports {
    /// The node, followed by a target for each other socket. All of them publish at the node.
    async fn targets(&self, others: Vec<Options>, via: Via, traffic: &Traffic) -> Result<Vec<Target>, Failure> {
        refuse_tls(self.http.connection())?;
        let node = self.http.resolve(Scope::Publish, self.grpc.is_some() || !traffic.spread.is_empty())?;
        if via != Via::Grpc {
            refuse_path(&node).await?;
        }

        let grpc = node.at(node.address(Port::Grpc, self.grpc.as_ref())?, Scope::Publish);
        let admin = node.address(Port::Admin, self.http.given_admin())?;
        // The admin port is optional, and gets no key.
        let admin = admin.base(&node.ca).await.unwrap_or_else(|_| admin.origin());
        let socket = remote::parse_socket_url(&node.url.socket(&node.ca).await).map_err(Failure::usage)?;

        let target = |socket: Options| {
            Target::tickwire(socket.token(node.token()), grpc.url.grpc_origin()?, grpc.key()?, via).map_err(failure)
        };
        let first = target(socket).map(|target| target.admin(admin));
        std::iter::once(first).chain(others.into_iter().map(target)).collect()
    }
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Measurement")]
struct Measure {
    /// How long to measure
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = remote::parse_time)]
    duration: Duration,
    /// How long to apply the load before the measurement starts
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = remote::parse_time)]
    warm_up: Duration,
    /// Number of threads that read the sockets
    #[arg(long, value_name = "N", default_value_t = 1)]
    readers: usize,
    /// Number of connections that publish
    #[arg(long, value_name = "N", default_value_t = 1)]
    publishers: usize,
    /// Largest number of quotes in a batch
    #[arg(long, value_name = "N", default_value_t = 256)]
    batch: usize,
    /// Approximate size of an update's payload
    #[arg(long, value_name = "BYTES", default_value_t = 200)]
    payload: usize,
    /// Run the bench on this CPU core only
    #[arg(long, value_name = "CORE")]
    cpu: Option<usize>,
    /// Print the report as one JSON object
    #[arg(long)]
    json: bool,
    /// Write a plot of latency by percentile to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ViaArg {
    /// gRPC
    Grpc,
    /// POST /v1/quotes with one JSON object per line
    Ndjson,
    /// POST /v1/quotes with a JSON array
    Json,
    /// POST /v1/quotes with CSV
    Csv,
}

impl From<ViaArg> for Via {
    fn from(via: ViaArg) -> Self {
        match via {
            ViaArg::Grpc => Self::Grpc,
            ViaArg::Ndjson => Self::Ndjson,
            ViaArg::Json => Self::Json,
            ViaArg::Csv => Self::Csv,
        }
    }
}

fn parse_rate(text: &str) -> Result<Rate, String> {
    match text.parse() {
        _ if text == "max" => Ok(Rate::Max),
        Ok(rate) => Ok(Rate::PerSecond(rate)),
        Err(_) => Err(format!("{text:?} is not a rate; expected quotes per second, such as 50000, or max")),
    }
}

fn failure(error: BenchError) -> Failure {
    match error {
        BenchError::Unreachable { .. } => Failure::Unreachable(error.to_string()),
        BenchError::Option(problem) => Failure::Usage(problem),
        BenchError::Refused { .. } | BenchError::Machine { .. } | BenchError::TimedOut(_) => Failure::failed(error),
    }
}

/// How long the load continues after the slow clients read again.
const RECOVERY: Duration = Duration::from_secs(5);

/// The shortest measurement that is allowed.
const SHORTEST_MEASUREMENT: Duration = Duration::from_millis(100);

/// The parts of a load that depend on the scenario and not on the measurement flags.
struct ScenarioLoad {
    scenario: &'static str,
    sockets: usize,
    symbols: usize,
    topics_per_socket: usize,
    rate: Rate,
}

impl ScenarioLoad {
    fn with(self, measure: &Measure) -> Load {
        let Self { scenario, sockets, symbols, topics_per_socket, rate } = self;
        let Measure { duration, warm_up, readers, publishers, batch, payload, cpu, .. } = *measure;
        Load {
            scenario,
            sockets,
            symbols,
            topics_per_socket,
            rate,
            payload,
            publishers,
            batch,
            readers,
            storms: 0,
            slow: None,
            warm_up,
            duration,
            cpu,
        }
    }
}

/// All sockets join the same topic.
fn fanout(scenario: &'static str, sockets: usize, rate: u64) -> ScenarioLoad {
    ScenarioLoad { scenario, sockets, symbols: 1, topics_per_socket: 1, rate: Rate::PerSecond(rate) }
}

/// Sockets that receive nothing.
fn idle(scenario: &'static str, sockets: usize, symbols: usize) -> ScenarioLoad {
    ScenarioLoad { scenario, sockets, symbols, topics_per_socket: 1, rate: Rate::None }
}

impl ServerArgs {
    async fn target(self, via: Via, traffic: &Traffic) -> Result<Target, Failure> {
        let target = match &self.peer {
            Some(peer) => refuse_tls(self.ports.http.connection()).map(|()| Target::peer(peer))?,
            None => self.ports.targets(Vec::new(), via, traffic).await?.remove(0),
        };
        Ok(target.pid(self.pid).other_nodes(self.node))
    }
}

pub(crate) async fn run(args: Args) -> Outcome {
    match args.action {
        Action::Measure(scenario) => scenario.run().await,
        Action::Mesh(args) => mesh::run(*args).await,
        Action::Coap(scenario) => scenario.run(failure).await,
        Action::Compare(args) => compare::run(&args),
        Action::LimitServer { sockets, per_call } => limit_server(LimitServer { sockets, per_call, cpu: None }),
        Action::Suite(args) => suite::run(args).await,
    }
}

impl Scenario {
    async fn run(self) -> Outcome {
        let via = match self {
            Self::Fanout { via, .. } | Self::Ticker { via, .. } | Self::Ingest { via, .. } => via.into(),
            _ => Via::Grpc,
        };
        let full_batches = matches!(self, Self::Ticker { full_batches: true, .. });
        let traffic = match &self {
            Self::Ticker { shuffle, spread, trades, .. } => {
                Traffic { shuffle: *shuffle, spread: spread.clone(), quotes_per_trade: *trades }
            }
            _ => Traffic::default(),
        };
        let (load, common) = match self {
            Self::Fanout { sockets, rate, common, .. } => {
                (fanout("fanout", sockets, rate).with(&common.measure), common)
            }
            Self::Ticker { sockets, symbols, topics, rate, common, .. } => {
                let rate = Rate::PerSecond(rate);
                let load = ScenarioLoad { scenario: "ticker", sockets, symbols, topics_per_socket: topics, rate };
                (load.with(&common.measure), common)
            }
            Self::Idle { sockets, symbols, common } => (idle("idle", sockets, symbols).with(&common.measure), common),
            Self::Storm { sockets, symbols, times, common } => {
                let idle_load = idle("storm", sockets, symbols).with(&common.measure);
                // No quotes are published: the reconnects are measured before the load would begin.
                (Load { storms: times, duration: SHORTEST_MEASUREMENT, warm_up: Duration::ZERO, ..idle_load }, common)
            }
            Self::Slow { sockets, every, rate, stall, bound, common } => {
                let slow = Some(Stall { every, duration: stall, recovery: RECOVERY, bound });
                (Load { slow, ..fanout("slow", sockets, rate).with(&common.measure) }, common)
            }
            Self::Ingest { symbols, rate, common, .. } => {
                let load = ScenarioLoad { scenario: "ingest", sockets: 0, symbols, topics_per_socket: 1, rate };
                (load.with(&common.measure), common)
            }
            Self::Limit { sockets, rate, per_call, server_cpu, measure } => {
                let load = fanout("limit", sockets, rate).with(&measure);
                let target = limit(LimitServer { sockets, per_call, cpu: server_cpu })?;
                return measure_and_print(&target, &load, &measure).await;
            }
        };
        let target = common.server.target(via, &traffic).await?.full_batches(full_batches);
        let target = traffic.apply(target).map_err(failure)?;
        measure_and_print(&target, &load, &common.measure).await
    }
}

async fn measure_and_print(target: &Target, load: &Load, measure: &Measure) -> Outcome {
    if measure.svg.is_some() && (load.sockets == 0 || load.rate == Rate::None) {
        return Err(Failure::usage(format!(
            "--svg: the scenario {} has no latency to plot; leave --svg out",
            load.scenario
        )));
    }
    if let Some(path) = &measure.svg {
        // Report a path that cannot be written before the measurement, not after it.
        let opened = std::fs::OpenOptions::new().create(true).append(true).open(path);
        opened.map_err(|error| cannot_write(path, error))?;
    }
    warn_of_debug_build();
    let report = Box::pin(tickwire_bench::run(target, load)).await.map_err(failure)?;
    print_report(&report, load, measure)
}

fn print_report(report: &Report, load: &Load, measure: &Measure) -> Outcome {
    if measure.json {
        output::print_json(report)?;
    } else {
        output::print(report)?;
    }
    if let (Some(path), Some(delivered)) = (&measure.svg, &report.delivered) {
        let curve = Curve { label: load.scenario.to_owned(), points: delivered.curve.clone() };
        write_file(path, &plot::curves("Latency from when an update was due until it was read", &[curve]))?;
    }
    if report.clean() { Ok(()) } else { Err(Failure::Reported) }
}

fn write_file(path: &Path, text: &str) -> Outcome {
    std::fs::write(path, text).map_err(|error| cannot_write(path, error))
}

fn cannot_write(path: &Path, error: std::io::Error) -> Failure {
    Failure::Failed(anyhow::Error::from(error).context(format!("write {}", path.display())))
}

/// Starts the minimal loop in a separate process.
fn limit(options: LimitServer) -> Result<Target, Failure> {
    let program = std::env::current_exe()
        .map_err(|error| Failure::Failed(anyhow::Error::from(error).context("find this program")))?;
    Target::limit(&program, options).map_err(failure)
}

/// Runs the minimal loop until the process that started it ends or closes its standard input.
fn limit_server(options: LimitServer) -> Outcome {
    let announce = |sockets, feed| {
        let mut out = std::io::stdout().lock();
        writeln!(out, "{sockets} {feed}")?;
        out.flush()
    };
    let wait_for_end = || {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    };
    options.run(announce, wait_for_end).map_err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_a_number_or_max() {
        assert_eq!(parse_rate("max"), Ok(Rate::Max));
        assert_eq!(parse_rate("50000"), Ok(Rate::PerSecond(50_000)));
        assert!(parse_rate("fast").is_err());
    }
}
