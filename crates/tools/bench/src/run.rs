//! Runs a load, from opening the sockets to the report.

use std::{
    net::SocketAddr,
    path::Path,
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use tickwire_client::Options;

use crate::{
    BenchError,
    adapter::{Layout, PublisherOptions, ServerAdapter},
    limit::{Limit, LimitServer},
    machine, payload,
    peer::Peer,
    probe::{Probe, Sample},
    publisher::{Job, Published, Publishers},
    reader::{Control, Plan},
    report::{Report, Storm},
    schedule::{Schedule, Symbols, unix_us},
    socket_pool::SocketPool,
    summary::{ReaderTotals, delivered, ingest, server, setup, slow},
    system::{self, AcceptQueue},
    tally::Window,
    tickwire::{Tickwire, Via},
    traffic::Traffic,
};

/// How long to wait for stable memory before it is read.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Time between connecting the publishers and the first quote.
const START_DELAY: Duration = Duration::from_millis(200);
/// How often the memory of the server is read to find its peak.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The highest rate at which each update is followed until the last socket has it.
const FOLLOWED_PER_SECOND: u64 = 2_000;

/// The server to measure.
#[derive(Debug, Clone)]
pub struct Target {
    pub(crate) adapter: Arc<dyn ServerAdapter>,
    /// The URL of the admin port, such as `http://127.0.0.1:4040`, if the server is Tickwire.
    pub(crate) admin: Option<String>,
    /// The API key, which only `--owned` needs for that port.
    pub(crate) key: Option<String>,
    /// The process id, if the process is on this machine. With `None`, the process is found by its port.
    pub(crate) pid: Option<u32>,
    /// The addresses for sockets at further nodes of the same cluster.
    pub(crate) other_nodes: Vec<SocketAddr>,
    /// Whether all quotes of a batch are due at the same time.
    full_batches: bool,
    pub(crate) traffic: Traffic,
}

impl Target {
    fn new(adapter: Arc<dyn ServerAdapter>) -> Self {
        Self {
            adapter,
            admin: None,
            key: None,
            pid: None,
            other_nodes: Vec::new(),
            full_batches: false,
            traffic: Traffic::default(),
        }
    }

    /// A node of Tickwire: its socket, its gRPC port (such as `http://127.0.0.1:4001`) and the API key for publishing.
    ///
    /// # Errors
    /// If the host name has no address, or the address uses TLS.
    pub fn tickwire(socket: Options, grpc: String, key: Option<String>, via: Via) -> Result<Self, BenchError> {
        let adapter = Tickwire::new(socket, grpc, key.clone(), via)?;
        Ok(Self { key, ..Self::new(Arc::new(adapter)) })
    }

    /// A server other than Tickwire.
    #[must_use]
    pub fn peer(peer: &Peer) -> Self {
        Self::new(peer.0.clone())
    }

    /// The minimal loop of `program bench limit-server`. It supports one symbol and a fixed number of sockets.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn limit(program: &Path, options: LimitServer) -> Result<Self, BenchError> {
        let (limit, pid) = Limit::start(program, options)?;
        Ok(Self::new(Arc::new(limit)).pid(Some(pid)))
    }

    /// Sets the admin port, such as `http://127.0.0.1:4040`. The lag is read there, and also CPU time and memory if the process is on
    /// another machine.
    #[must_use]
    pub fn admin(mut self, origin: String) -> Self {
        self.admin = Some(origin);
        self
    }

    /// Sets the process whose CPU time and memory are read. By default, it is the process that listens at the address of the sockets.
    #[must_use]
    pub fn pid(mut self, pid: Option<u32>) -> Self {
        self.pid = pid;
        self
    }

    /// Adds further nodes of the same cluster, by the addresses of their sockets. [`run`] spreads the sockets evenly over all nodes, and publishes
    /// at the first. It reports the CPU time and memory of all nodes together, if all are on this machine.
    #[must_use]
    pub fn other_nodes(mut self, addresses: Vec<SocketAddr>) -> Self {
        self.other_nodes = addresses;
        self
    }

    /// Sets whether each batch has [`Load::batch`] quotes, which are due at the same time. By default, a batch has the quotes of a millisecond at most.
    #[must_use]
    pub fn full_batches(mut self, full: bool) -> Self {
        self.full_batches = full;
        self
    }
}

/// The load.
#[derive(Debug, Clone)]
pub struct Load {
    /// The name of the scenario for the report.
    pub scenario: &'static str,
    /// The number of sockets to open.
    pub sockets: usize,
    /// The number of symbols to publish.
    pub symbols: usize,
    /// The number of topics that each socket joins, at most `symbols`.
    pub topics_per_socket: usize,
    /// The rate of quotes.
    pub rate: Rate,
    /// The approximate size of an update's payload, in bytes.
    pub payload: usize,
    /// The number of publishers. Each symbol belongs to one of them.
    pub publishers: usize,
    /// Largest number of quotes in a batch.
    pub batch: usize,
    /// The number of threads that read.
    pub readers: usize,
    /// How many times all sockets are closed and opened again before quotes are published.
    pub storms: usize,
    /// Sockets that stop reading for a while.
    pub slow: Option<Stall>,
    /// How long the load runs before the measurement.
    pub warm_up: Duration,
    /// How long to measure. With slow sockets, how long to measure before they stop, for comparison.
    pub duration: Duration,
    /// The CPU core for the bench.
    pub cpu: Option<usize>,
}

/// Sockets that stop reading for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// Every N-th socket stops.
    pub every: usize,
    /// How long they do not read.
    pub duration: Duration,
    /// How long the load continues after they read again.
    pub recovery: Duration,
    /// The limit of the server for each of them, in bytes (`limits.outbox_bytes`).
    pub bound: u64,
}

/// The rate of quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rate {
    /// No quotes are published.
    None,
    /// Quotes per second.
    PerSecond(u64),
    /// As many quotes as the server accepts.
    Max,
}

impl Load {
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        let wrong = |what: &str| Err(BenchError::Option(what.to_owned()));
        payload::check(self.payload)?;
        if self.symbols == 0 || self.symbols > 100_000 {
            return wrong("the number of symbols must be 1 to 100000");
        }
        if self.sockets == 0 && self.scenario != "ingest" {
            return wrong("--sockets must be at least 1");
        }
        if self.sockets > 0 && !(1..=self.symbols).contains(&self.topics_per_socket) {
            return wrong("the topics of a socket must be at least 1 and at most the number of symbols");
        }
        if self.sockets > 1_000_000
            || !(1..=64).contains(&self.readers)
            || !(1..=64).contains(&self.publishers)
            || !(1..=10_000).contains(&self.batch)
        {
            return wrong("at most 1000000 sockets, 1 to 64 readers, 1 to 64 publishers, batches of 1 to 10000");
        }
        if matches!(self.rate, Rate::PerSecond(0)) || matches!(self.rate, Rate::PerSecond(10_000_001..)) {
            return wrong("the rate must be 1 to 10000000 quotes per second");
        }
        if self.storms > 1_000 {
            return wrong("at most 1000 storms");
        }
        if self.slow.is_some_and(|slow| slow.every < 2) {
            return wrong("--every must be at least 2, because the slow sockets are compared with the others");
        }
        if self.duration.is_zero() || self.run_time() > Duration::from_secs(86_400) {
            return wrong("the duration must be above zero and, with the warm-up, at most a day");
        }
        Ok(())
    }

    /// The measured time, without the warm-up.
    pub(crate) fn measured(&self) -> Duration {
        self.slow.map_or(self.duration, |slow| slow.duration + slow.recovery)
    }

    /// The time from the first quote to the measured time.
    fn before(&self) -> Duration {
        self.warm_up + if self.slow.is_some() { self.duration } else { Duration::ZERO }
    }

    fn run_time(&self) -> Duration {
        self.before() + self.measured()
    }

    pub(crate) fn joins(&self) -> usize {
        self.sockets * self.topics_per_socket
    }
}

/// Runs a load. With `cpu`, the calling thread is moved to that CPU core, so call it on a separate thread.
///
/// # Errors
/// If the server cannot be reached or refuses a request, if an option is invalid, if the limit of open files is too low, or if idle sockets
/// are closed.
pub async fn run(target: &Target, load: &Load) -> Result<Report, BenchError> {
    load.check()?;
    if let Some(cpu) = load.cpu {
        machine::pin_to_core(cpu)?;
    }
    let probe = Probe::new(target.pid, target.adapter.address(), target.admin.as_deref())?;
    let probe = probe.with_other_nodes(&target.other_nodes);
    let before = probe.sample().await;
    let plan = Plan {
        adapter: target.adapter.clone(),
        other_nodes: target.other_nodes.clone(),
        layout: Layout { symbols: load.symbols, topics_per_socket: load.topics_per_socket },
        sockets: load.sockets,
        slow_every: load.slow.map_or(0, |slow| slow.every),
    };
    let mut socket_pool = SocketPool::open(&plan, load.readers, load.cpu, &probe).await?;
    let storm = storms(load, &mut socket_pool, &probe).await?;
    if load.sockets > 0 {
        tokio::time::sleep(SETTLE_TIME).await;
    }
    let (published, samples) = Box::pin(publish(target, load, &probe, socket_pool.control())).await?;
    let after = probe.sample().await;
    let opening = socket_pool.opening.take();
    let results = socket_pool.finish()?;

    let mut sum = ReaderTotals::new(load, results);
    if load.rate == Rate::None
        && let Some(problem) = sum.idle_failure()
    {
        // The memory of a server without its idle sockets would be misleading.
        return Err(BenchError::Refused { address: target.adapter.address().to_string(), problem });
    }
    let slow = load.slow.map(|stall| slow(&plan, stall, &mut sum, &samples));
    let delivered = (load.sockets > 0 && load.rate != Rate::None).then(|| delivered(load, sum, published.as_ref()));
    let ingest = published.map(|publishing| ingest(publishing.published));
    let server = server(load, &probe, [&before, &after], &samples, ingest.as_ref(), delivered.as_ref());
    Ok(Report { setup: setup(load), opening, storm, ingest, delivered, slow, mesh: None, server })
}

/// Closes all sockets and opens them again, `load.storms` times.
async fn storms(load: &Load, socket_pool: &mut SocketPool, probe: &Probe) -> Result<Option<Storm>, BenchError> {
    if load.storms == 0 || load.sockets == 0 {
        return Ok(None);
    }
    let queues = AcceptQueue::now();
    let mut storm = Storm { seconds: Vec::new(), server_cpu_us_per_socket: Vec::new(), accept_queue: queues };
    for _ in 0..load.storms {
        tokio::time::sleep(SETTLE_TIME).await;
        let opening = socket_pool.storm(probe).await?;
        storm.seconds.push(opening.seconds);
        storm.server_cpu_us_per_socket.extend(opening.server_cpu_us_per_socket);
    }
    storm.accept_queue = AcceptQueue::now().since(queues);
    Ok(Some(storm))
}

/// Measurements of the server at the start and at the end of the measured time, and its peak memory.
pub(crate) struct ServerSamples {
    pub(crate) start: Sample,
    pub(crate) end: Sample,
    pub(crate) rss_peak: Option<u64>,
    pub(crate) kernel_bytes_max: Option<u64>,
}

/// The result of publishing, and the number of quotes of each symbol if there was a schedule.
pub(crate) struct PublishSummary {
    pub(crate) published: Published,
    pub(crate) quotes: Option<Vec<u64>>,
}

/// Publishes during the warm-up and the measured time, and measures the server at the start and the end of the latter.
async fn publish(
    target: &Target,
    load: &Load,
    probe: &Probe,
    control: &Control,
) -> Result<(Option<PublishSummary>, ServerSamples), BenchError> {
    let running = RunningPublishers::begin(target, load, &[control])?;
    let samples = observe(target, load, probe, control, running.start).await;
    Ok((running.finish(load)?, samples))
}

/// Publishers at work.
pub(crate) struct RunningPublishers {
    publishers: Publishers,
    schedules: Vec<Schedule>,
    /// See [`Traffic::order`].
    order: Arc<[usize]>,
    pub(crate) start: Instant,
}

impl RunningPublishers {
    /// Starts the publishers, and sets the measured time for the readers.
    pub(crate) fn begin(target: &Target, load: &Load, controls: &[&Control]) -> Result<Self, BenchError> {
        let shares = Symbols::split(load.symbols as u64, load.publishers as u64);
        let count = if load.rate == Rate::None { 0 } else { shares.len() };
        let options = PublisherOptions { payload: load.payload, acknowledged: load.sockets == 0 };
        let order = target.traffic.order(load.symbols);
        let connect = {
            let target = target.clone();
            let order = order.clone();
            move || target.traffic.publisher(&*target.adapter, &options, order.clone())
        };
        let publishers = Publishers::connect(connect, count, load.batch, load.cpu)?;
        let start = Instant::now() + START_DELAY;
        let start_us = unix_us().saturating_add(micros(START_DELAY));
        let together = if target.full_batches { load.batch as u64 } else { 1 };
        let schedules: Vec<Schedule> = match load.rate {
            Rate::PerSecond(rate) => {
                shares.iter().map(|share| schedule(load, rate, together, *share, start_us)).collect()
            }
            Rate::None | Rate::Max => Vec::new(),
        };
        let from_us = start_us.saturating_add(micros(load.before()));
        let window = Window {
            start_us,
            baseline_us: load.slow.map_or(from_us, |_| start_us.saturating_add(micros(load.warm_up))),
            from_us,
            until_us: from_us.saturating_add(micros(load.measured())),
            interval_us: schedules.iter().map(Schedule::interval_us).max().unwrap_or_default(),
            followed: load.symbols == 1 && matches!(load.rate, Rate::PerSecond(..=FOLLOWED_PER_SECOND)),
        };
        for control in controls {
            *control.window.lock().unwrap_or_else(PoisonError::into_inner) = window;
        }
        let until = start + load.run_time();
        let flood = |symbols: &Symbols| Job::Flood { symbols: *symbols, until };
        if load.rate == Rate::Max {
            publishers.start(shares.iter().map(flood));
        } else {
            publishers.start(schedules.iter().map(|schedule| Job::Scheduled { schedule: *schedule, start }));
        }
        Ok(Self { publishers, schedules, order, start })
    }

    /// Waits until all quotes are published. Returns `None` if there were none.
    pub(crate) fn finish(self, load: &Load) -> Result<Option<PublishSummary>, BenchError> {
        if load.rate == Rate::None {
            return Ok(None);
        }
        let quotes = (load.rate != Rate::Max).then(|| planned(&self.order, &self.schedules));
        Ok(Some(PublishSummary { published: self.publishers.finish()?, quotes }))
    }
}

/// The schedule of one publisher.
fn schedule(load: &Load, rate: u64, together: u64, symbols: Symbols, start_us: i64) -> Schedule {
    let rate = (rate * symbols.count / load.symbols as u64).max(1);
    let total = u64::try_from(load.run_time().as_micros() * u128::from(rate) / 1_000_000).unwrap_or(u64::MAX);
    Schedule { start_us, rate, together, symbols, total }
}

/// The number of quotes of each symbol.
fn planned(order: &[usize], schedules: &[Schedule]) -> Vec<u64> {
    let mut quotes = vec![0; order.len()];
    for schedule in schedules {
        for place in 0..schedule.symbols.count {
            quotes[order[schedule.symbols.of(place)]] = schedule.quotes_of(place);
        }
    }
    quotes
}

/// Measures the server under load, and stops and resumes the slow sockets.
pub(crate) async fn observe(
    target: &Target,
    load: &Load,
    probe: &Probe,
    control: &Control,
    start: Instant,
) -> ServerSamples {
    use std::sync::atomic::Ordering::Relaxed;

    let from = start + load.before();
    tokio::time::sleep_until(from.into()).await;
    let mut samples = ServerSamples {
        start: probe.sample().await,
        end: Sample::default(),
        rss_peak: probe.rss(),
        kernel_bytes_max: None,
    };
    if let Some(stall) = load.slow {
        control.stall.store(true, Relaxed);
        let resume = from + stall.duration;
        let port = target.adapter.address().port();
        while Instant::now() < from + load.measured() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            if Instant::now() >= resume {
                control.stall.store(false, Relaxed);
            } else {
                samples.kernel_bytes_max = system::unsent_max(port).max(samples.kernel_bytes_max);
            }
            samples.rss_peak = probe.rss().max(samples.rss_peak);
        }
        control.stall.store(false, Relaxed);
    }
    tokio::time::sleep_until((from + load.measured()).into()).await;
    samples.end = probe.sample().await;
    samples
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
