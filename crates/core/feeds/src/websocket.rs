//! Reads quotes, trades and books from a venue that sends JSON over WebSocket. A profile describes its messages.

mod activity;
mod report;
mod request_log;
mod session;
mod venue;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tickwire_quotes::{Quote, Symbol};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub use self::activity::{Activity, RuleActivity};
use self::report::Report;
use self::session::Session;
pub use self::venue::{Venue, VenueError};
use crate::connection::{Connections, Turns};
use crate::health::FeedHealth;
use crate::profile::{Event, Reader, Secrets};
use crate::supervisor::{Reporter, RunError, supervise, with_age};
use crate::{FeedState, FeedStatus, Offered, QuoteSink, RestartPolicy, SinkError, metrics as names};

/// The time for the venue to notice that the connections are closed, before this node or another one dials again.
const CLOSE_GRACE: Duration = Duration::from_millis(250);

/// Whether the market of a symbol is open now.
pub type IsOpen = dyn Fn(&Symbol) -> bool + Send + Sync;

/// One feed on one node. It keeps its pace across runs and changes of its settings.
#[derive(Debug)]
pub struct WebSocketFeed {
    venue: watch::Sender<Arc<Venue>>,
    turns: Turns,
    reporter: Reporter,
    /// `None` while this node does not run the feed.
    activity: Mutex<Option<Arc<Mutex<Activity>>>>,
}

impl WebSocketFeed {
    /// The kind in the configuration.
    pub const KIND: &'static str = "websocket";

    /// A feed on standby.
    #[must_use]
    pub fn new(name: &str, venue: Arc<Venue>) -> Self {
        let reporter = Reporter::new(name, Self::KIND);
        Self { venue: watch::Sender::new(venue), turns: Turns::default(), reporter, activity: Mutex::default() }
    }

    /// Changes the settings. A running feed reconnects if they differ.
    pub fn set_venue(&self, venue: &Arc<Venue>) {
        self.venue.send_if_modified(|known| std::mem::replace(known, Arc::clone(venue)) != *venue);
    }

    /// The state of the current or last run.
    #[must_use]
    pub fn status(&self) -> FeedStatus {
        self.reporter.status()
    }

    /// The health of the subscriptions.
    #[must_use]
    pub fn health(&self) -> FeedHealth {
        self.reporter.health.lock().clone()
    }

    /// Whether this node does not run the feed.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.activity.lock().is_none()
    }

    /// The counts of the current run. `None` on standby.
    #[must_use]
    pub fn activity(&self) -> Option<Activity> {
        self.activity.lock().as_ref().map(|activity| activity.lock().clone())
    }

    /// Reads the venue until cancelled. All connections are closed when it returns.
    pub async fn run<S: QuoteSink>(&self, sink: &S, is_open: &IsOpen, cancel: &CancellationToken) {
        let mut venues = self.venue.subscribe();
        let runs = async {
            loop {
                let venue = Arc::clone(&venues.borrow_and_update());
                let stop = cancel.child_token();
                // A run that is dropped could not say that its books are stale.
                let stop_on_change = async {
                    let _ = stop.run_until_cancelled(venues.changed()).await;
                    stop.cancel();
                };
                tokio::join!(self.read(&venue, sink, is_open, &stop), stop_on_change);
                if cancel.is_cancelled() {
                    break;
                }
                tokio::time::sleep(CLOSE_GRACE).await;
            }
        };
        with_age(&self.reporter, cancel, Box::pin(runs)).await;
        self.stand_by();
        tokio::time::sleep(CLOSE_GRACE).await;
    }

    /// Returns only when cancelled, so that new settings can repair a feed that has failed for good.
    async fn read<S: QuoteSink>(&self, venue: &Venue, sink: &S, is_open: &IsOpen, cancel: &CancellationToken) {
        let activity = &Arc::new(Mutex::new(Activity::new(&self.reporter.name(), venue)));
        *self.activity.lock() = Some(Arc::clone(activity));
        self.reporter.set_error(None);
        let run_once = |rng| async move {
            let name = self.reporter.name();
            let mut readers: Vec<_> =
                venue.groups.iter().map(|group| venue.reader(group, &name, sink.book_budget())).collect();
            // An instrument has one request at a time.
            let (snapshots, queue) = mpsc::channel(venue.symbols().count());
            let mut endpoints = Vec::new();
            for (group, reader) in venue.groups.iter().zip(&mut readers) {
                let report = Report::new(venue, &self.reporter, activity);
                endpoints.push((group.endpoint.clone(), Session::new(group, reader, report, snapshots.clone())));
            }
            let connections = Connections::new(venue.policy(), &self.turns, sink, &self.reporter, is_open);
            let streams = connections.run(endpoints, rng, cancel);
            venue.snapshot_client(&self.reporter).serve(queue, streams).await.map_err(RunError::from)
        };
        supervise(&self.reporter, RestartPolicy::default(), cancel, run_once).await;
        cancel.cancelled().await;
    }

    /// A feed on standby is neither up nor down.
    fn stand_by(&self) {
        *self.activity.lock() = None;
        self.reporter.set_state(FeedState::Ended, None);
        self.reporter.set_error(None);
        let feed = self.reporter.name().to_string();
        ::metrics::gauge!(names::UP, "feed" => feed).set(f64::NAN);
    }
}

/// Opens the first connection of a venue once, and returns why it ended. `each` gets every event, the number of its message, and the secrets to mask.
pub async fn listen(
    venue: &Venue,
    reader: &mut Reader,
    mut each: impl FnMut(u64, &Event<'_>, &Secrets) + Send,
) -> String {
    let reporter = Reporter::new(WebSocketFeed::KIND, WebSocketFeed::KIND);
    let activity = Mutex::new(Activity::new(&reporter.name(), venue));
    let turns = Turns::default();
    let group = &venue.groups[0];
    let (snapshots, queue) = mpsc::channel(group.symbols.len());
    let session =
        Session::new(group, reader, Report::new(venue, &reporter, &activity), snapshots).with_listener(&mut each);
    let connections = Connections::new(venue.policy(), &turns, &NullSink, &reporter, &|_| true);
    let stream = Box::pin(connections.run_once(group.endpoint.clone(), session));
    venue.snapshot_client(&reporter).serve(queue, stream).await.unwrap_or_else(|error| error.to_string())
}

struct NullSink;

impl QuoteSink for NullSink {
    async fn offer(&self, quotes: Vec<Quote>) -> Result<Offered, SinkError> {
        Ok(Offered { accepted: quotes.len() as u64, ..Offered::default() })
    }
}

#[cfg(test)]
mod tests;
