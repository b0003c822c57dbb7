//! The feeds of the kind `websocket`. Each is a singleton, because the nodes share one configuration and exchanges
//! limit the number of connections.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{FutureExt as _, future::join_all};
use parking_lot::Mutex;
use tickwire_access::{
    settings::ActiveSettings,
    singletons::{FEED_PREFIX, Singletons},
};
use tickwire_calendar::Calendar;
use tickwire_feeds::{Venue, WebSocketFeed};
use tickwire_market::{Clock, Symbol};
use tickwire_runtime::lifecycle::Tasks;
use tokio_util::sync::CancellationToken;

use super::MarketSink;

/// The feeds that this node runs, or is ready to take over.
#[derive(Debug)]
pub struct VenueFeeds {
    sink: MarketSink,
    singletons: Arc<Singletons>,
    root: Tasks,
    candidates: Mutex<BTreeMap<String, Candidate>>,
}

#[derive(Debug)]
struct Candidate {
    feed: Arc<WebSocketFeed>,
    tasks: Tasks,
}

impl VenueFeeds {
    pub(super) fn new(sink: MarketSink, singletons: Arc<Singletons>, root: Tasks) -> Self {
        Self { sink, singletons, root, candidates: Mutex::default() }
    }

    /// A changed feed stays on its node. Otherwise it would move to a node that still has the old settings.
    pub(super) async fn replace(&self, settings: &ActiveSettings) {
        let venues = &settings.config.venues;
        self.end_where(|name| !venues.contains_key(name)).await;
        let mut candidates = self.candidates.lock();
        candidates.retain(|name, _| venues.contains_key(name));
        for (name, venue) in venues {
            let start = || self.start(name, venue, settings.config.bars.calendar.clone());
            candidates.entry(name.clone()).or_insert_with(start).feed.set_venue(venue);
        }
    }

    fn start(&self, name: &str, venue: &Arc<Venue>, calendar: Option<Arc<Calendar>>) -> Candidate {
        let feed = Arc::new(WebSocketFeed::new(name, Arc::clone(venue)));
        let candidate = Candidate { feed: Arc::clone(&feed), tasks: self.root.branch() };
        let sink = Arc::new(self.sink.of_feed(name).with_log());
        let run = move |stop: CancellationToken| {
            let feed = Arc::clone(&feed);
            let sink = Arc::clone(&sink);
            let calendar = calendar.clone();
            let is_open = move |symbol: &Symbol| is_open(calendar.as_deref(), symbol);
            async move { feed.run(&*sink, &is_open, &stop).await }.boxed()
        };
        let election = self.singletons.enter(&format!("{FEED_PREFIX}{name}"));
        let ending = candidate.tasks.cancelled().clone();
        candidate.tasks.spawn("feed", async move { election.run(&ending, run).await });
        candidate
    }

    /// In the order of their names.
    pub fn all(&self) -> Vec<Arc<WebSocketFeed>> {
        self.candidates.lock().values().map(|candidate| Arc::clone(&candidate.feed)).collect()
    }

    /// Leaves all feeds to other nodes, including feeds that are added later.
    pub async fn end(&self) {
        self.root.cancelled().cancel();
        self.end_where(|_| true).await;
    }

    async fn end_where(&self, is_ending: impl Fn(&str) -> bool) {
        let ending: Vec<_> =
            self.candidates.lock().iter().filter(|(name, _)| is_ending(name)).map(|(_, it)| it.tasks.clone()).collect();
        join_all(ending.iter().map(Tasks::end)).await;
    }
}

fn is_open(calendar: Option<&Calendar>, symbol: &Symbol) -> bool {
    let hours = calendar.and_then(|calendar| calendar.hours(symbol));
    hours.is_none_or(|hours| hours.period_at(Clock::system().now().unix_us).trading_day.is_some())
}
