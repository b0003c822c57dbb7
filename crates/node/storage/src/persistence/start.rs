//! Opens the store when the node starts, and decides what the node may do without it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use tickwire_store::{Store, StoreConfig, StoreError};

use super::Persistence;

/// Whether the node takes trades. The next quote replaces a lost one, but nothing replaces a trade, so the node takes
/// none while it has no reason to expect that it can save them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TradeAdmission {
    /// The store is not open, or has failed before its first commit.
    #[default]
    Refused,
    /// The store is open, and nothing has failed yet.
    Opened,
    /// The store has accepted a commit. A later failure is an outage, during which changes wait in memory.
    Proven,
}

impl TradeAdmission {
    pub(super) fn takes_trades(self) -> bool {
        self != Self::Refused
    }
}

impl Persistence {
    /// Loads the values before the node is ready. If this takes too long, or the store may yet recover,
    /// [`run`](Self::run) does it later.
    ///
    /// # Errors
    /// If the node must not start, because waiting would not give it this store.
    pub async fn load_at_start(&self) -> Result<(), StoreError> {
        let Some(place) = &self.settings.place else { return Ok(()) };
        if let Some(directory) = self.data_directory() {
            tracing::info!("data directory: {}", directory.display());
        }

        let timeout = self.settings.load_timeout;
        let is_cached = self.load_from_cache(timeout).await;
        let load = async {
            let store = self.opened(place).await?;
            if !is_cached {
                self.load().await?;
            }
            self.probe(&*store).await
        };

        match tokio::time::timeout(timeout, load).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if self.store().is_none() && prevents_start(place, &error) => return Err(error),
            Ok(Err(error)) => {
                self.failed(&error);
                tracing::error!(%error, "the store cannot be used: the node serves quotes, and refuses trades until it can");
            }
            Err(_) => {
                let problem = match *self.opening.lock() {
                    Some(_) => "its file is still being checked or repaired",
                    None => "no answer in time",
                };
                self.state.lock().problem = Some(problem.to_owned());
                tracing::error!(load_timeout = ?timeout, problem, "the store does not answer in time: the node starts without it");
            }
        }
        Ok(())
    }

    /// Loads the values from the cache. If it has all of them, the node is ready, and [`run`](Self::run) loads the store later.
    async fn load_from_cache(&self, timeout: Duration) -> bool {
        let Some(cache) = &self.cache else { return false };
        let began = Instant::now();
        match tokio::time::timeout(timeout, cache.load(&self.market)).await {
            Ok(Ok(Some(symbols))) => {
                tracing::info!(symbols, took = ?began.elapsed(), "loaded the last values from the cache");
                return true;
            }
            Ok(Ok(None)) => tracing::info!("the cache does not have all values: the node reads the store first"),
            Ok(Err(error)) => tracing::warn!(%error, "the cache cannot be read: the node reads the store first"),
            Err(_) => tracing::warn!("the cache does not answer in time: the node reads the store first"),
        }
        false
    }

    /// Opens the store, unless it is open already.
    pub(super) async fn opened(&self, place: &StoreConfig) -> Result<Arc<dyn Store>, StoreError> {
        if let Some(store) = self.store() {
            return Ok(store);
        }

        let store = self.open(place).await?;
        *self.store.lock() = Some(Arc::clone(&store));
        self.set_admission(TradeAdmission::Opened);
        Ok(store)
    }

    /// The repair of a file goes on after `store.load_timeout`, and keeps its directory locked. So the next call waits for the same attempt.
    async fn open(&self, place: &StoreConfig) -> Result<Arc<dyn Store>, StoreError> {
        let attempt = tickwire_store::open(place.clone()).boxed();
        if place.is_shared() {
            let store = attempt.await?;
            let node = self.peers.local();
            store.count_commits(Some(format!("{}/{}", node.name, node.incarnation))).await?;
            return Ok(store);
        }
        let attempt = self.opening.lock().get_or_insert_with(|| attempt.shared()).clone();
        let opened = attempt.await;
        *self.opening.lock() = None;
        opened
    }

    pub(super) fn set_admission(&self, next: TradeAdmission) {
        let mut state = self.state.lock();
        if state.admission == TradeAdmission::Proven {
            return;
        }

        // The state stays locked, so that two changes reach the market in their order.
        if std::mem::replace(&mut state.admission, next).takes_trades() != next.takes_trades() {
            self.market.set_can_save(next.takes_trades());
        }
    }
}

/// A full disk and a database that is away or refuses the login can be repaired under a running node, and must not stop
/// its quotes. A directory that cannot be opened is a mistake in the deployment.
fn prevents_start(place: &StoreConfig, error: &StoreError) -> bool {
    match error {
        StoreError::NewerFormat { .. } => true,
        StoreError::Full { .. } | StoreError::Damaged { .. } => false,
        _ => !place.is_shared(),
    }
}
