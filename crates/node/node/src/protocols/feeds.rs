//! The running feeds. Each feed has its own group of tasks, so that a reload can replace one feed without touching the
//! others.

mod history;
mod sink;
mod venues;

use std::{sync::Arc, time::Duration};

use tickwire_access::settings::ActiveSettings;
use tickwire_feeds::{
    BookOptions, FeedConfig, FeedHealth, FeedKind, FeedState, FeedStatus, Feeds, Offered, QuoteSink, SinkError,
    WebSocketFeed, simulated::SimulatedPast,
};
use tickwire_market::{BookBudget, Decimal, Quote, SignedSymbols, Symbol};
use tickwire_runtime::lifecycle::Tasks;

use self::{
    sink::{FeedSink, MarketSink},
    venues::VenueFeeds,
};
use crate::Node;

/// The feeds of a node.
#[derive(Debug)]
pub struct RunningFeeds {
    pub venues: VenueFeeds,
    sink: MarketSink,
    node: Arc<Node>,
    root: Tasks,
    running: parking_lot::Mutex<Vec<Running>>,
}

#[derive(Debug)]
struct Running {
    config: FeedConfig,
    books: Option<BookOptions>,
    feed: Feeds,
    tasks: Tasks,
}

/// The status of a feed on this node.
#[derive(Debug)]
pub struct NodeFeedStatus {
    pub feed: FeedStatus,
    pub health: FeedHealth,
    /// Whether the feed is a singleton that this node does not run.
    pub(crate) is_standby: bool,
}

impl NodeFeedStatus {
    pub(crate) fn of_venue(feed: &WebSocketFeed) -> Self {
        Self { feed: feed.status(), health: feed.health(), is_standby: feed.is_standby() }
    }

    /// Why the feed does not deliver recent prices on this node, although it should.
    pub fn problem(&self) -> Option<String> {
        let cause = self.feed.last_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        match self.feed.state {
            _ if self.is_standby => None,
            FeedState::Starting if self.health.delay().is_some() && !self.health.is_idle() => {
                Some(format!("no data yet{cause}"))
            }
            FeedState::Reconnecting | FeedState::Restarting | FeedState::Failed => {
                Some(format!("{}{cause}", self.state_name()))
            }
            FeedState::Starting | FeedState::Up | FeedState::Ended => self.health.problem(),
        }
    }

    pub fn state_name(&self) -> &'static str {
        if self.is_standby { "standby" } else { self.feed.state.name() }
    }
}

impl RunningFeeds {
    /// No feeds yet. All later ones end with the node.
    pub fn new(node: &Arc<Node>) -> Self {
        let root = node.lifecycle.backend.branch();
        let sink = MarketSink { market: node.market.clone(), traces: node.traces.clone() };
        let venues = VenueFeeds::new(sink.clone(), Arc::clone(&node.singletons), root.branch());
        Self { venues, sink, node: Arc::clone(node), root, running: parking_lot::Mutex::default() }
    }

    /// Runs exactly the configured feeds. Feeds with an unchanged configuration keep running. The others are stopped
    /// before new ones start.
    pub async fn replace(&self, settings: &ActiveSettings) {
        self.replace_local(settings).await;
        self.venues.replace(settings).await;
    }

    /// The feeds that each node runs for itself.
    async fn replace_local(&self, settings: &ActiveSettings) {
        /// A feed stops between two quotes. A feed that hangs for longer is abandoned.
        const STOP_TIMEOUT: Duration = Duration::from_secs(5);
        let configs = &settings.config.feeds;
        let books = |config: &FeedConfig| settings.config.feed_books.get(&config.name).cloned();
        let stays = |feed: &Running| configs.contains(&feed.config) && books(&feed.config) == feed.books;
        let ending: Vec<_> = {
            let mut running = self.running.lock();
            running.extract_if(.., |feed| !stays(feed)).map(|feed| feed.tasks).collect()
        };
        let ended = futures_util::future::join_all(ending.iter().map(Tasks::end));
        if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("feed did not stop in time and was abandoned");
        }

        // A replay may give its trades new ids after an earlier run, but only on a single node. In a cluster, another
        // node may play the same files, and both must use the same ids.
        let node = &self.node;
        let has_earlier_run =
            node.peers.is_single_node() && (!node.persistence.is_loaded() || node.market.symbols() > 0);
        let mut running = self.running.lock();
        let mut before = std::mem::take(&mut *running);
        for config in configs {
            running.push(match before.iter().position(|feed| feed.config == *config) {
                Some(at) => before.swap_remove(at),
                None => self.start(config, books(config), has_earlier_run),
            });
        }
    }

    fn start(&self, config: &FeedConfig, books: Option<BookOptions>, has_earlier_run: bool) -> Running {
        if matches!(&config.kind, FeedKind::Replay(replay) if !replay.keep_times)
            && !self.node.quotes.peers.is_single_node()
        {
            tracing::info!(
                feed = config.name,
                "this replay gives its trades new times; they count twice if another node begins the same files later"
            );
        }
        let tasks = self.root.branch();
        let sink = Arc::new(NodeSink {
            quotes: self.sink.of_feed(&config.name),
            node: Arc::clone(&self.node),
            books: books.clone(),
            has_earlier_run,
        });
        let feed = Feeds::start(vec![config.clone()], &sink, tasks.tracker(), tasks.cancelled());
        Running { config: config.clone(), books, feed, tasks }
    }

    /// The status of all feeds.
    pub fn status(&self) -> Vec<NodeFeedStatus> {
        let local = |(feed, health)| NodeFeedStatus { feed, health, is_standby: false };
        let with_health = |running: &Running| running.feed.status().into_iter().zip(running.feed.health());
        let mut all: Vec<_> = self.running.lock().iter().flat_map(with_health).map(local).collect();
        all.extend(self.venues.all().iter().map(|feed| NodeFeedStatus::of_venue(feed)));
        all
    }

    /// Stops all feeds and waits for them.
    pub async fn end(&self) {
        self.venues.end().await;
        let ending: Vec<_> = self.running.lock().iter().map(|feed| feed.tasks.clone()).collect();
        futures_util::future::join_all(ending.iter().map(Tasks::end)).await;
    }
}

/// This node, as one feed sees it.
#[derive(Debug)]
struct NodeSink {
    quotes: FeedSink,
    books: Option<BookOptions>,
    node: Arc<Node>,
    has_earlier_run: bool,
}

impl QuoteSink for NodeSink {
    fn offer(&self, quotes: Vec<Quote>) -> impl Future<Output = Result<Offered, SinkError>> + Send {
        self.quotes.offer(quotes)
    }

    fn notify(&self, notices: Vec<Quote>) -> impl Future<Output = ()> + Send {
        self.quotes.notify(notices)
    }

    fn books(&self) -> Option<&BookOptions> {
        self.books.as_ref()
    }

    fn has_earlier_run(&self) -> bool {
        self.has_earlier_run
    }

    fn signed_symbols(&self) -> SignedSymbols {
        self.node.market.field_names().signed().clone()
    }

    fn book_budget(&self) -> Arc<BookBudget> {
        self.quotes.book_budget()
    }

    fn book_publisher(&self, feed: &str) -> String {
        format!("{}:{feed}", self.node.quotes.peers.local().name)
    }

    async fn last_prices(&self, symbols: Vec<Symbol>) -> Vec<(Symbol, Decimal)> {
        history::last_prices(&self.node, symbols).await
    }

    async fn fill_past(&self, past: SimulatedPast) {
        history::fill(&self.node, past).await;
    }
}
