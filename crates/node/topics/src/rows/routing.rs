//! Finds the owner of each followed symbol, and tells the followers of this node's symbols about changes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tickwire_access::settings::SettingsHandle;
use tickwire_market::{Moment, Symbol};
use tickwire_pubsub::{NodeId, ticks_every};
use tokio::{sync::mpsc, task::yield_now, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{Entry, EntryState, MOVE_GRACE, Route, Rows, link::Link};

/// New symbols wait this long for others, so that they share a request.
const GATHER: Duration = Duration::from_millis(2);

/// The pause before the owner of a symbol is searched again, at first and when the row is lost.
const RETRY: Duration = Duration::from_millis(20);
const RETRY_LOST: Duration = Duration::from_millis(400);

/// How often all routes are checked. A symbol without a value can get another owner without any notification.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// The longest time until a sweep notices a row that has expired.
const EXPIRY_STEP: Duration = Duration::from_millis(500);

/// After so many symbols, other tasks run.
const SYMBOLS_AT_ONCE: usize = 500;

/// The links to the owners.
#[derive(Default)]
struct Links {
    by_node: BTreeMap<NodeId, Arc<Link>>,
    /// Those that do not run yet.
    new: Vec<Arc<Link>>,
}

impl Rows {
    /// Keeps all rows up to date until cancelled.
    pub async fn run(self: Arc<Self>, settings: SettingsHandle, cancel: CancellationToken) {
        // The links of an earlier run have ended with its panic.
        for entry in self.all_entries() {
            let mut state = entry.state.lock();
            state.is_in_waiting_list = false;
            state.wait = None;
            self.lose_route(&entry, &mut state, Instant::now());
        }

        let (start_link, mut new_links) = mpsc::channel::<Arc<Link>>(1);
        let run_links = async {
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some(link) = new_links.recv() => running.push(self.run_link(link)),
                    Some(()) = running.next() => {}
                    else => return,
                }
            }
        };
        tokio::select! {
            () = cancel.cancelled() => {}
            () = run_links => {}
            () = self.route_waiting(&start_link) => {}
            () = self.sweep_routes(&settings) => {}
        }
    }

    /// Takes note of symbols that have changed on this node, come to it or left it.
    pub fn note_changes(&self, symbols: &[Symbol]) {
        for entry in symbols.iter().filter_map(|symbol| self.entry(symbol)) {
            let mut state = entry.state.lock();
            match &state.route {
                Route::Here { .. } => state.outdate(),
                Route::Unknown | Route::Through(_) => self.check_route(&entry, &mut state),
            }
        }
    }

    fn all_entries(&self) -> Vec<Arc<Entry>> {
        self.entries.lock().values().cloned().collect()
    }

    /// Starts a search for the owner at once, unless the route still leads there.
    fn check_route(&self, entry: &Arc<Entry>, state: &mut EntryState) {
        let owner = self.quotes.market.owner_elsewhere(&entry.symbol);
        let is_right = match &state.route {
            Route::Unknown => false,
            Route::Here { .. } => owner.is_none(),
            Route::Through(link) => owner.as_ref() == Some(&link.node),
        };
        if is_right || state.followers.is_empty() {
            return;
        }

        let now = Instant::now();
        self.lose_route(entry, state, now);
        state.wait.iter_mut().for_each(|wait| wait.retry_at = now);
    }

    async fn route_waiting(&self, start_link: &mpsc::Sender<Arc<Link>>) {
        let mut links = Links::default();
        loop {
            let count = self.waiting.lock().len();
            // A long list must not be read all the time.
            let least_pause = GATHER + Duration::from_micros(5) * u32::try_from(count).unwrap_or(u32::MAX);
            sleep(least_pause.min(RETRY_LOST)).await;
            tokio::select! {
                () = self.began_waiting.notified() => sleep(GATHER).await,
                () = sleep(RETRY), if count > 0 => {}
            }

            let waiting = std::mem::take(&mut *self.waiting.lock());
            for part in waiting.chunks(SYMBOLS_AT_ONCE) {
                let now = Moment::now();
                let left: Vec<_> = part.iter().filter(|entry| self.route(entry, &mut links, now)).cloned().collect();
                self.waiting.lock().extend(left);
                for link in std::mem::take(&mut links.new) {
                    // The receiver lives as long as this task.
                    let _ = start_link.send(link).await;
                }
                yield_now().await;
            }
            links.by_node.retain(|_, link| !link.has_ended());
        }
    }

    /// Searches the owner of a symbol if that is due. Returns whether the symbol still waits for a row.
    fn route(&self, entry: &Entry, links: &mut Links, now: Moment) -> bool {
        let instant = Instant::now();
        let mut state = entry.state.lock();
        let is_unrouted = matches!(state.route, Route::Unknown);

        if let Some(wait) = state.wait.as_mut().filter(|wait| is_unrouted && wait.retry_at <= instant) {
            wait.retry_at = instant + if wait.is_lost { RETRY_LOST } else { RETRY };
            match self.quotes.market.owner_elsewhere(&entry.symbol) {
                Some(node) => state.route = Route::Through(links.add(node, &entry.symbol)),
                None => _ = self.write_own(&entry.symbol, &mut state, now.unix_us),
            }
            // A node that follows this one must learn that the symbol has left.
            if !matches!(state.route, Route::Unknown) {
                state.wake_followers();
            }
        }

        if let Some(wait) = state.wait.as_mut().filter(|wait| !wait.is_lost && wait.since + MOVE_GRACE <= instant) {
            wait.is_lost = true;
            state.wake_followers();
        }
        state.is_in_waiting_list = state.wait.is_some();
        state.is_in_waiting_list
    }

    /// Finds the routes that have become wrong, and this node's rows that have expired or that a reload may have
    /// changed.
    async fn sweep_routes(&self, settings: &SettingsHandle) {
        let mut reloads = settings.reloads();
        let mut steps = ticks_every(EXPIRY_STEP);
        let mut swept_at = Instant::now();
        loop {
            let (is_reloaded, has_new_view) = tokio::select! {
                Ok(()) = reloads.changed() => (true, false),
                () = self.view_changed.notified() => (false, true),
                _ = steps.tick() => (false, false),
            };
            let now_us = Moment::now().unix_us;
            let has_expired = self.next_expiry_us.lock().take_if(|next| *next <= now_us).is_some();
            if !(is_reloaded || has_new_view || has_expired || swept_at.elapsed() >= SWEEP_EVERY) {
                continue;
            }

            swept_at = Instant::now();
            for part in self.all_entries().chunks(SYMBOLS_AT_ONCE) {
                part.iter().for_each(|entry| self.sweep_route(entry, is_reloaded, now_us));
                yield_now().await;
            }
        }
    }

    fn sweep_route(&self, entry: &Arc<Entry>, is_reloaded: bool, now_us: i64) {
        let mut state = entry.state.lock();
        match state.route {
            Route::Unknown => return,
            Route::Here { expires_us, .. } if is_reloaded || expires_us.is_some_and(|it| it <= now_us) => {
                state.outdate();
            }
            Route::Here { expires_us: Some(expires_us), .. } => self.note_expiry(expires_us),
            Route::Here { .. } | Route::Through(_) => {}
        }
        self.check_route(entry, &mut state);
    }
}

impl Links {
    /// Follows a symbol at a node, and returns the link.
    fn add(&mut self, node: NodeId, symbol: &Symbol) -> Arc<Link> {
        if let Some(link) = self.by_node.get(&node).filter(|link| link.add(symbol)) {
            return Arc::clone(link);
        }

        let link = Arc::new(Link::new(node.clone()));
        link.add(symbol);
        self.by_node.insert(node, Arc::clone(&link));
        self.new.push(Arc::clone(&link));
        link
    }
}
