//! The running feeds. Each feed has its own group of tasks, so that a reload can replace one feed without touching the others.

mod past;

use std::{sync::Arc, time::Duration};

use tickwire_market::{
    Decimal, Quote, Symbol,
    feed::{FeedConfig, FeedKind, FeedStatus, Feeds, Offered, QuoteSink, SinkError, simulated::SimulatedPast},
};
use tickwire_sources::Sources;

pub(crate) use self::past::SavedMarket;
use crate::{
    access::live::Snapshot,
    runtime::{
        lifecycle::Tasks,
        part_settings::{FeedSink, MarketSink},
    },
};

/// The feeds of a node.
#[derive(Debug)]
pub(crate) struct RunningFeeds {
    /// The feeds from message brokers.
    pub(crate) sources: Arc<Sources>,
    sink: MarketSink,
    saved: Arc<SavedMarket>,
    root: Tasks,
    running: parking_lot::Mutex<Vec<Running>>,
}

#[derive(Debug)]
struct Running {
    config: FeedConfig,
    feed: Feeds,
    tasks: Tasks,
}

impl RunningFeeds {
    /// No feeds yet. All later ones end with `root`.
    pub(crate) fn new(sink: MarketSink, saved: SavedMarket, sources: Sources, root: Tasks) -> Self {
        Self { sources: Arc::new(sources), sink, saved: Arc::new(saved), root, running: parking_lot::Mutex::default() }
    }

    /// Runs exactly the configured feeds. Feeds with an unchanged configuration keep running. The others are stopped before new ones start.
    pub(crate) async fn replace(&self, live: &Snapshot) {
        self.replace_local(&live.config.feeds).await;
        tickwire_sources::unstable::replace(&self.sources, &live.settings.sources).await;
    }

    /// The feeds that each node runs for itself.
    async fn replace_local(&self, configs: &[FeedConfig]) {
        /// A feed stops between two quotes. A feed that hangs for longer is abandoned.
        const STOP_TIMEOUT: Duration = Duration::from_secs(5);
        let ending: Vec<_> = {
            let mut running = self.running.lock();
            running.extract_if(.., |feed| !configs.contains(&feed.config)).map(|feed| feed.tasks).collect()
        };
        let ended = futures_util::future::join_all(ending.iter().map(Tasks::end));
        if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("feed did not stop in time and was abandoned");
        }
        let mut running = self.running.lock();
        let mut before = std::mem::take(&mut *running);
        *running = configs.iter().map(|config| self.keep_or_start(config, &mut before)).collect();
    }

    fn keep_or_start(&self, config: &FeedConfig, before: &mut Vec<Running>) -> Running {
        if let Some(at) = before.iter().position(|feed| feed.config == *config) {
            return before.swap_remove(at);
        }
        if matches!(&config.kind, FeedKind::Replay(replay) if !replay.keep_times)
            && !self.saved.quotes.peers.is_single_node()
        {
            tracing::info!(
                feed = config.name,
                "this replay gives its trades new times; they count twice if another node begins the same files later"
            );
        }
        let tasks = self.root.branch();
        let sink = Arc::new(NodeSink { quotes: self.sink.of_feed(&config.name), saved: Arc::clone(&self.saved) });
        let feed = Feeds::start(vec![config.clone()], &sink, tasks.tracker(), tasks.cancelled());
        Running { config: config.clone(), feed, tasks }
    }

    /// The status of all feeds but the [`sources`](Self::sources), in the order of the configuration.
    pub(crate) fn status(&self) -> Vec<FeedStatus> {
        self.running.lock().iter().flat_map(|feed| feed.feed.status()).collect()
    }

    /// Stops all feeds and waits for them.
    pub(crate) async fn end(&self) {
        self.sources.stop().await;
        let ending: Vec<_> = self.running.lock().iter().map(|feed| feed.tasks.clone()).collect();
        futures_util::future::join_all(ending.iter().map(Tasks::end)).await;
    }
}

/// This node, as one feed sees it.
#[derive(Debug)]
struct NodeSink {
    quotes: FeedSink,
    saved: Arc<SavedMarket>,
}

impl QuoteSink for NodeSink {
    fn offer(&self, quotes: Vec<Quote>) -> impl Future<Output = Result<Offered, SinkError>> + Send {
        self.quotes.offer(quotes)
    }

    async fn last_prices(&self, symbols: Vec<Symbol>) -> Vec<(Symbol, Decimal)> {
        past::last_prices(&self.saved, symbols).await
    }

    async fn fill_past(&self, past: SimulatedPast) {
        past::fill(&self.saved, past).await;
    }
}
