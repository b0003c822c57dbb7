//! A topic of a message broker, the feeds that read it, and the tick logs of the nodes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tickwire_connectors::{BrokerKind, ConnectionSettings, Record, Start, memory::MemoryBroker};
use tickwire_market::{Clock, Market, PublisherMark, Tick, TickKind, TickRecorder};
use tickwire_pubsub::requests::PeerClient;
use tickwire_sources::{Ack, SourceConfig, SourceSeams, Sources};
use tokio::task::JoinSet;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::world::SYMBOLS;

const NAME: &str = "quotes";
pub(super) const PARTITIONS: u32 = 4;

/// The names of the nodes that have neither the feed nor a tick log.
pub(crate) const PLAIN: &str = "plain";
pub(crate) const REPLACED: &str = "replaced";

/// Each record is a quote whose bid is its number.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) broker: MemoryBroker,
    /// The client of the node `a`.
    pub(crate) client_of_a: MemoryBroker,
    /// Cancelled when the nodes get the feed.
    pub(crate) is_configured: CancellationToken,
    start: Start,
    /// The numbers of the records in each partition.
    pushed: Mutex<[Vec<u64>; PARTITIONS as usize]>,
    /// The number of records that the broker has lost.
    lost: AtomicUsize,
    /// For each number, the marks of its copies on all disks.
    logged: Mutex<BTreeMap<u64, Vec<PublisherMark>>>,
}

impl Topic {
    pub(crate) fn new(start: Start) -> Arc<Self> {
        let broker = MemoryBroker::default();
        broker.create_topic(NAME, PARTITIONS);
        Arc::new(Self {
            client_of_a: broker.client(),
            broker,
            is_configured: CancellationToken::new(),
            start,
            pushed: Mutex::default(),
            lost: AtomicUsize::default(),
            logged: Mutex::default(),
        })
    }

    /// Appends the next record, and returns its number. Ten quotes of each symbol have the same time.
    pub(crate) fn push(&self) -> u64 {
        let mut pushed = self.pushed.lock().unwrap();
        let lost = self.lost.load(Ordering::Relaxed);
        let count = lost + pushed.iter().map(Vec::len).sum::<usize>();
        let number = count as u64 + 1;
        let partition = count % pushed.len();
        pushed[partition].push(number);
        drop(pushed);
        let value = format!(r#"{{"symbol":"SYM{}","bid":{number}}}"#, count % SYMBOLS).into();
        let timestamp_us = Some((count / (10 * SYMBOLS) + lost * 10_000).try_into().unwrap());
        self.broker.push(NAME, partition.try_into().unwrap(), Record { value, timestamp_us, ..Record::default() });
        number
    }

    /// Each partition loses its last records. The next ones get their offsets, and a later time.
    pub(crate) fn lose_ends(&self, records: usize) {
        for (numbers, partition) in self.pushed.lock().unwrap().iter_mut().zip(0..) {
            numbers.truncate(numbers.len() - records);
            self.broker.truncate(NAME, partition, numbers.len());
            self.lost.fetch_add(records, Ordering::Relaxed);
        }
    }

    pub(crate) fn check_logged_up_to(&self, last: u64) {
        let logged = self.logged.lock().unwrap();
        assert_eq!((1..=last).find(|number| !logged.contains_key(number)), None, "a record is in no log");
    }

    pub(crate) fn open_log(
        self: &Arc<Self>,
        node: &str,
        ended: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> Option<Arc<dyn TickRecorder>> {
        if [REPLACED, PLAIN].contains(&node) {
            return None;
        }
        let log = Arc::new(Log::default());
        tasks.spawn(Arc::clone(&log).sync_to(Arc::clone(self), ended.clone()));
        Some(log)
    }

    pub(crate) fn start_feed(
        &self,
        market: &Market,
        peers: PeerClient,
        clock: Clock,
        ended: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> Option<Arc<Sources>> {
        let name = Arc::clone(&peers.local().name);
        let seams =
            SourceSeams { market: market.clone(), peers, clock, tasks: TaskTracker::new(), cancel: ended.clone() };
        let sources = Arc::new(Sources::new(seams));
        let connection = ConnectionSettings::new(BrokerKind::Kafka, Vec::new());
        let mut config = SourceConfig::new(NAME.to_owned(), connection, vec![NAME.to_owned()]);
        config.ack = Ack::Logged;
        config.start = self.start;
        let configs = if [REPLACED, PLAIN].contains(&&*name) { Vec::new() } else { vec![config] };
        let broker = if &*name == "a" { &self.client_of_a } else { &self.broker }.clone();
        let running = Arc::clone(&sources);
        let is_configured = self.is_configured.clone();
        tasks.spawn(async move {
            is_configured.cancelled().await;
            running.replace(&configs, |_| Ok(Arc::new(broker.clone()))).await;
            running.run().await;
        });
        Some(sources)
    }

    /// For each partition, the numbers of its records, and how many of them are acknowledged.
    fn partitions(&self) -> impl Iterator<Item = (Vec<u64>, usize)> {
        let pushed = self.pushed.lock().unwrap().clone();
        let committed = |index| self.broker.committed_offset(NAME, index, SourceConfig::GROUP).unwrap_or_default();
        pushed.into_iter().zip(0..).map(move |(numbers, index)| (numbers, committed(index).try_into().unwrap()))
    }

    /// Checks each commit. Never returns.
    pub(crate) async fn check_commits(&self) {
        let mut checked = [0; PARTITIONS as usize];
        let check = |_: &MemoryBroker| {
            let logged = self.logged.lock().unwrap();
            for ((numbers, committed), checked) in self.partitions().zip(&mut checked) {
                let unlogged = numbers.iter().take(committed).skip(*checked).find(|it| !logged.contains_key(it));
                assert_eq!(unlogged, None, "a record is acknowledged, but in no log");
                *checked = committed;
            }
            false
        };
        self.broker.until(check).await;
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        self.partitions().all(|(numbers, committed)| numbers.len() == committed)
    }

    /// Checks that the copies of a record have the same mark, and that no other record has it.
    pub(crate) fn check_marks(&self) {
        let mut records = BTreeMap::new();
        for (number, marks) in self.logged.lock().unwrap().iter() {
            assert!(marks.iter().all(|mark| *mark == marks[0]), "{number} has several marks: {marks:?}");
            assert_eq!(records.insert((marks[0].publisher.clone(), marks[0].pseq), *number), None);
        }
    }

    pub(crate) fn check_logged_once(&self) {
        let repeated = self.logged.lock().unwrap().iter().find(|(_, marks)| marks.len() > 1).map(|(number, _)| *number);
        assert_eq!(repeated, None, "a record was read twice");
    }
}

/// A tick log. A crash loses the ticks that are not synced.
#[derive(Debug, Default)]
struct Log {
    ticks: Mutex<Vec<Tick>>,
    synced: Arc<AtomicU64>,
}

impl Log {
    async fn sync_to(self: Arc<Self>, topic: Arc<Topic>, ended: CancellationToken) {
        loop {
            // A sync only covers the ticks before its start.
            let end = self.ticks.lock().unwrap().len();
            tokio::time::sleep(Duration::from_millis(100)).await;
            if ended.is_cancelled() {
                return;
            }
            for tick in &self.ticks.lock().unwrap()[self.synced().try_into().unwrap()..end] {
                let TickKind::Quote { sides: Some(sides), .. } = tick.kind else { panic!("{tick:?}") };
                let number = sides.bid.unwrap().to_string().parse().unwrap();
                topic.logged.lock().unwrap().entry(number).or_default().push(tick.mark.clone().unwrap());
            }
            self.synced.store(end as u64, Ordering::Relaxed);
        }
    }
}

impl TickRecorder for Log {
    fn record(&self, ticks: Vec<Tick>) {
        self.ticks.lock().unwrap().extend(ticks);
    }

    fn recorded(&self) -> u64 {
        self.ticks.lock().unwrap().len() as u64
    }

    fn synced(&self) -> u64 {
        self.synced.load(Ordering::Relaxed)
    }

    fn wait_synced(&self, position: u64) -> BoxFuture<'static, ()> {
        let synced = Arc::clone(&self.synced);
        Box::pin(async move {
            while synced.load(Ordering::Relaxed) < position {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
    }

    fn is_lossless(&self) -> bool {
        true
    }
}
