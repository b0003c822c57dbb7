//! The feeds from message brokers that run on one node.

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, ConnectionSettings, Connector, Start};
use tickwire_market::{Clock, Market};
use tickwire_pubsub::requests::{Handlers, PeerClient};
use tokio::sync::Notify;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{SourceConfig, SourceStatus, bookmarks::file::BookmarkFile, feed::Feed, node::Node};

/// As often as offsets are committed.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The services that the feeds depend on.
#[derive(Debug)]
pub struct SourceSeams {
    /// Gets the quotes.
    pub market: Market,
    /// The other nodes.
    pub peers: PeerClient,
    /// For the lag.
    pub clock: Clock,
    /// Owns the tasks of the feeds.
    pub tasks: TaskTracker,
    /// Ends all tasks at once, without a commit.
    pub cancel: CancellationToken,
}

/// The feeds of a node. Every node needs this, also without feeds, because readers on other nodes ask it about its tick
/// log.
#[derive(Debug)]
pub struct Sources {
    node: Arc<Node>,
    tasks: TaskTracker,
    cancel: CancellationToken,
    /// The parent of the tokens that stop feeds. After the drain, a reload starts nothing.
    stop: CancellationToken,
    running: Mutex<Vec<Running>>,
    bookmarks: Option<Arc<Mutex<BookmarkFile>>>,
}

#[derive(Debug, Clone)]
struct Running {
    feed: Arc<Feed>,
    stop: CancellationToken,
    stopped: CancellationToken,
}

impl Sources {
    /// No feeds yet.
    #[must_use]
    pub fn new(SourceSeams { market, peers, clock, tasks, cancel }: SourceSeams) -> Self {
        let node = Node {
            market,
            peers,
            clock,
            assignment: Mutex::default(),
            bookmarks: Mutex::default(),
            announcement_changed: Notify::new(),
        };
        Self {
            node: Arc::new(node),
            tasks,
            cancel,
            stop: CancellationToken::new(),
            running: Mutex::default(),
            bookmarks: None,
        }
    }

    /// Keeps the bookmarks of the partitions in a file. This blocks, because it reads the file.
    #[must_use]
    pub fn with_bookmarks(self, file: Option<PathBuf>) -> Self {
        let Some((file, saved)) = file.map(BookmarkFile::open) else { return self };
        self.node.bookmarks.lock().merge(saved);
        Self { bookmarks: Some(Arc::new(Mutex::new(file))), ..self }
    }

    async fn save_bookmarks(&self) {
        let bookmarks = self.node.bookmarks.lock().all();
        if let Some(file) = self.bookmarks.clone().filter(|_| !bookmarks.is_empty()) {
            // A panic was logged by its hook.
            let _ = tokio::task::spawn_blocking(move || file.lock().save(bookmarks)).await;
        }
    }

    /// Lets the partitions that this node reads continue at another record. Returns the result in words.
    ///
    /// # Errors
    /// The reason why a partition stays where it is.
    pub async fn rewind(&self, name: &str, start: Start) -> Result<String, String> {
        let running = self.running.lock().iter().find(|running| running.feed.config.name == name).cloned();
        running.ok_or("the node has no feed from a message broker with this name")?.feed.rewind(start).await
    }

    /// Answers the feeds of other nodes.
    pub fn register(&self, handlers: &mut Handlers) {
        self.node.register(handlers);
    }

    /// Announces the partitions of this node to the others, until the node ends.
    pub async fn run(self: Arc<Self>) {
        let save = async {
            while self.bookmarks.is_some() {
                tokio::time::sleep(SAVE_INTERVAL).await;
                self.save_bookmarks().await;
            }
        };
        self.cancel.run_until_cancelled(join(self.node.announce(), save)).await;
    }

    /// Runs exactly these feeds. A feed continues if nothing but its rate has changed. The others commit and stop
    /// before new ones start. `connector` is [`tickwire_connectors::connector`], except in tests.
    pub async fn replace(
        &self,
        configs: &[SourceConfig],
        connector: impl Fn(&ConnectionSettings) -> Result<Arc<dyn Connector>, BrokerError>,
    ) {
        let before = self.running.lock().clone();
        let is_ending = |running: &&Running| !configs.iter().any(|config| running.feed.config.can_become(config));
        join_all(before.iter().filter(is_ending).map(Running::end)).await;
        let keep_or_start = |config: &SourceConfig| {
            let kept = before.iter().find(|running| running.feed.config.can_become(config)).cloned();
            let running = kept.unwrap_or_else(|| self.start(config, connector(&config.connection)));
            running.feed.set_rate(config.rate);
            running
        };
        let after = configs.iter().map(keep_or_start).collect();
        *self.running.lock() = after;
    }

    fn start(&self, config: &SourceConfig, connector: Result<Arc<dyn Connector>, BrokerError>) -> Running {
        let feed = Arc::new(Feed::new(config.clone(), Arc::clone(&self.node)));
        let running = Running { feed, stop: self.stop.child_token(), stopped: CancellationToken::new() };
        let run = Arc::clone(&running.feed).run(connector, running.stop.clone());
        let stopped = running.stopped.clone().drop_guard();
        let cancel = self.cancel.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = run => {}
            }
            drop(stopped);
        });
        running
    }

    /// Lets each feed finish its batches and commit, and stops it for good. This takes at most a few seconds.
    pub async fn stop(&self) {
        self.stop.cancel();
        let running = self.running.lock().clone();
        join_all(running.iter().map(Running::end)).await;
        self.save_bookmarks().await;
    }

    /// The status of all feeds, in the order of the configuration.
    #[must_use]
    pub fn status(&self) -> Vec<SourceStatus> {
        self.running.lock().iter().map(|running| running.feed.status()).collect()
    }
}

impl Running {
    async fn end(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }
}
