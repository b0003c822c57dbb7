//! Clients that subscribe to many symbols and check every message.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use tickwire_client::{
    Backoff, Change, Client, Fault, Feed, FeedState, Follow, Mark, Options, Quote, Snapshot, Ticker, Update,
};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::Numbers;
use crate::soon;

/// The observations of all clients of a test.
#[derive(Debug, Default)]
pub struct Log {
    /// The number published at each position. Two numbers at one position mean that a symbol had two owners.
    places: Mutex<HashMap<(String, Mark), u64>>,
    epochs: Mutex<HashSet<(String, String)>>,
    problems: Mutex<Vec<String>>,
}

impl Log {
    fn problem(&self, what: String) {
        let mut problems = self.problems.lock().unwrap();
        // The first problems are enough to find the cause.
        if problems.len() < 20 {
            problems.push(what);
        }
    }

    fn place(&self, symbol: &str, mark: &Mark, number: u64) {
        let known = *self.places.lock().unwrap().entry((symbol.to_owned(), mark.clone())).or_insert(number);
        if known != number {
            self.problem(format!("{symbol} {mark:?} is both {known} and {number}"));
        }
    }

    /// The number of epochs over all symbols.
    #[must_use]
    pub fn epochs(&self) -> usize {
        self.epochs.lock().unwrap().len()
    }

    /// Fails if a client has seen a violation.
    ///
    /// # Panics
    /// If there is one.
    pub fn assert_clean(&self) {
        let problems = self.problems.lock().unwrap();
        assert!(problems.is_empty(), "clients saw violations:\n{}", problems.join("\n"));
    }
}

/// The statistics of one client.
#[derive(Debug, Default, Clone)]
pub struct Seen {
    /// Received updates.
    pub updates: u64,
    /// Updates that were merged into the received ones.
    pub conflated: u64,
    /// Lost updates that the client detected.
    pub lost: u64,
    /// Joins after an interruption that resumed without a gap.
    pub resumed: u64,
    /// Joins after an interruption that did not resume although the epoch was the same.
    pub unresumed: u64,
    /// Snapshots with a new epoch.
    pub epochs: u64,
    /// Values that were older than one that the client had seen before.
    pub older: u64,
    /// Subscribed symbols.
    pub symbols: u64,
}

impl Seen {
    /// Fails unless every symbol stayed in one epoch without a gap, as it must if no node crashed.
    ///
    /// # Panics
    /// If one did not.
    pub fn assert_whole(&self) {
        assert_eq!((self.lost, self.unresumed, self.epochs), (0, 0, self.symbols), "{self:?}");
    }

    fn add(&mut self, other: &Self) {
        self.updates += other.updates;
        self.conflated += other.conflated;
        self.lost += other.lost;
        self.resumed += other.resumed;
        self.unresumed += other.unresumed;
        self.epochs += other.epochs;
        self.older += other.older;
        self.symbols += other.symbols;
    }
}

/// When a symbol's newest number arrived.
#[derive(Debug, Clone, Copy)]
struct Pulse {
    number: u64,
    at: Instant,
    longest: Duration,
    /// Whether the server reports the value as live.
    is_live: bool,
}

/// A client with one socket that subscribes to all symbols.
#[derive(Debug)]
pub struct Watcher {
    name: String,
    pulses: Arc<Mutex<BTreeMap<String, Pulse>>>,
    tasks: JoinSet<Seen>,
    stop: CancellationToken,
}

impl Watcher {
    /// Joins all symbols at a socket. The client reconnects and resumes whenever the connection is lost.
    pub async fn start(name: &str, socket: &str, numbers: &Numbers, log: &Arc<Log>) -> Self {
        let mut options = Options::new(socket).unwrap();
        options.reconnect = Some(Backoff { first: Duration::from_millis(50), cap: Duration::from_millis(500) });
        options.heartbeat = Duration::from_secs(2);
        options.timeout = Duration::from_secs(5);
        let client = soon("a connection", Client::connect(options)).await.unwrap();
        let (mut tasks, stop) = (JoinSet::new(), CancellationToken::new());
        let pulses = Arc::new(Mutex::new(BTreeMap::new()));
        // One by one, each join would wait behind the updates of the earlier ones.
        let join = |symbol| soon("a join", Ticker::join(&client, symbol, Follow::default()));
        let tickers =
            futures_util::future::try_join_all(numbers.symbols.iter().map(String::as_str).map(join)).await.unwrap();
        for (symbol, ticker) in numbers.symbols.iter().zip(tickers) {
            let reader = Reader {
                name: name.to_owned(),
                symbol: symbol.clone(),
                log: Arc::clone(log),
                pulses: Arc::clone(&pulses),
                left: HashSet::new(),
                at: None,
                interrupted: false,
                missed: 0,
                seen: Seen::default(),
            };
            tasks.spawn(reader.run(ticker, stop.clone()));
        }
        Self { name: name.to_owned(), pulses, tasks, stop }
    }

    /// Restarts the measurement of `silence`.
    pub fn reset(&self) {
        for pulse in self.pulses.lock().unwrap().values_mut() {
            (pulse.at, pulse.longest) = (Instant::now(), Duration::ZERO);
        }
    }

    /// The longest time without a newer number since the last reset: for the median symbol, and for the worst one.
    ///
    /// # Panics
    /// If nothing has arrived.
    #[must_use]
    pub fn silence(&self) -> (Duration, Duration) {
        let pulses = self.pulses.lock().unwrap();
        let mut all: Vec<_> = pulses.values().map(|pulse| pulse.longest.max(pulse.at.elapsed())).collect();
        all.sort_unstable();
        (all[all.len() / 2], *all.last().expect("there is at least one symbol"))
    }

    /// The symbols without a newer number for this long that are still reported as live.
    #[must_use]
    pub fn stale_but_live(&self, silence: Duration) -> Vec<String> {
        let pulses = self.pulses.lock().unwrap();
        let pretends = |pulse: &Pulse| pulse.is_live && pulse.at.elapsed() > silence;
        pulses.iter().filter(|(_, pulse)| pretends(pulse)).map(|(symbol, _)| symbol.clone()).collect()
    }

    /// Whether every symbol has reached its number in `least`.
    #[must_use]
    pub fn has(&self, numbers: &Numbers, least: &[u64]) -> bool {
        let pulses = self.pulses.lock().unwrap();
        let shown = |symbol| pulses.get(symbol).map_or(0, |pulse| pulse.number);
        numbers.symbols.iter().zip(least).all(|(symbol, least)| shown(symbol) >= *least)
    }

    /// Disconnects and returns the statistics.
    pub async fn stop(mut self) -> Seen {
        self.stop.cancel();
        let mut all = Seen::default();
        while let Some(seen) = self.tasks.join_next().await {
            all.add(&seen.unwrap_or_else(|error| panic!("{}: {error}", self.name)));
        }
        all
    }
}

/// Reads one symbol.
struct Reader {
    name: String,
    symbol: String,
    log: Arc<Log>,
    pulses: Arc<Mutex<BTreeMap<String, Pulse>>>,
    /// Earlier epochs of this join.
    left: HashSet<String>,
    at: Option<Mark>,
    interrupted: bool,
    /// The number of updates still to come from the last join reply.
    missed: usize,
    seen: Seen,
}

impl Reader {
    async fn run(mut self, mut ticker: Ticker, stop: CancellationToken) -> Seen {
        while let Some(change) = stop.run_until_cancelled(ticker.next()).await {
            let Some(change) = change else {
                self.problem("the channel was closed for good");
                break;
            };
            self.take(change);
        }
        let tally = ticker.tally();
        Seen {
            updates: tally.updates,
            conflated: tally.conflated,
            lost: tally.lost,
            resumed: tally.resumed,
            symbols: 1,
            ..self.seen
        }
    }

    fn take(&mut self, change: Change) {
        match change {
            Change::Snapshot(snapshot) => self.snapshot(&snapshot),
            Change::Resumed { missed, status } => {
                self.left.clear();
                (self.interrupted, self.missed) = (false, missed);
                self.status(status);
            }
            Change::Update { update, fault } => self.update(&update, fault),
            Change::Interrupted(_) => self.interrupted = true,
            Change::Status(status) => self.status(Some(status)),
            Change::Other { .. } | Change::Malformed(_) => self.problem(&format!("{change:?}")),
        }
    }

    fn snapshot(&mut self, snapshot: &Snapshot) {
        let here = &snapshot.mark;
        if snapshot.recovered {
            self.problem(&format!("recovered at {here:?}, which is another epoch than {:?}", self.at));
        }
        if std::mem::take(&mut self.interrupted) {
            self.left.clear();
            self.seen.unresumed += u64::from(self.at.as_ref().is_some_and(|at| at.epoch == here.epoch));
        } else if let Some(at) = self.at.take() {
            if at.epoch == here.epoch && here.seq < at.seq || self.left.contains(&here.epoch) {
                self.problem(&format!("went back from {at:?} to {here:?} within a join"));
            }
            if at.epoch != here.epoch {
                self.left.insert(at.epoch);
            }
        }
        if self.at.as_ref().is_none_or(|at| at.epoch != here.epoch) {
            self.log.epochs.lock().unwrap().insert((self.symbol.clone(), here.epoch.clone()));
            self.seen.epochs += 1;
        }
        self.at = Some(here.clone());
        if let Some(quote) = &snapshot.quote {
            self.number(quote, here);
        }
        self.status(snapshot.status);
    }

    fn status(&self, status: Option<Feed>) {
        if let (Some(status), Some(pulse)) = (status, self.pulses.lock().unwrap().get_mut(&self.symbol)) {
            pulse.is_live = status.state == FeedState::Ok;
        }
    }

    fn update(&mut self, update: &Update, fault: Option<Fault>) {
        if let Some(fault) = fault.filter(|fault| !matches!(fault, Fault::Lost { .. })) {
            self.problem(&format!("{fault:?} at {:?}, n {}", update.mark, update.n));
        }
        if self.missed > 0 {
            self.missed -= 1;
            if update.n != 1 {
                self.problem(&format!(
                    "missed updates come one by one, this one has n {}: {:?}",
                    update.n, update.mark
                ));
            }
        }
        self.at = Some(update.mark.clone());
        self.number(&update.quote, &update.mark);
    }

    fn number(&mut self, quote: &Quote, mark: &Mark) {
        let number = quote.bid.as_deref().and_then(|bid| bid.parse().ok()).unwrap_or_default();
        self.log.place(&self.symbol, mark, number);
        let mut pulses = self.pulses.lock().unwrap();
        let now = Instant::now();
        let new = Pulse { number, at: now, longest: Duration::ZERO, is_live: true };
        let pulse = pulses.entry(self.symbol.clone()).or_insert(new);
        self.seen.older += u64::from(number < pulse.number);
        if number > pulse.number {
            pulse.longest = pulse.longest.max(now - pulse.at);
            (pulse.number, pulse.at) = (number, now);
        }
    }

    fn problem(&self, what: &str) {
        self.log.problem(format!("{}: {}: {what}", self.name, self.symbol));
    }
}
