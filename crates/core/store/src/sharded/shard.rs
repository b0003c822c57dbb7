//! One of several databases, and whether it works.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{Status, Store, StoreError};

/// How often a database that has failed is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long a database may take for a page or for its status. The others wait in the meantime.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Shard {
    /// The address without user and password. It decides which keys belong here.
    pub(super) name: String,
    pub(super) store: Arc<dyn Store>,
    /// It gets no new values.
    pub(super) is_leaving: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Why the database does not work.
    problem: Option<StoreError>,
    /// A scan has left out its entries.
    is_unread: bool,
    /// How often the database has come back after a scan had left it out.
    returns: u64,
    status: Option<Status>,
}

impl Shard {
    pub(super) fn new(name: String, store: Arc<dyn Store>, is_leaving: bool) -> Self {
        Self { name, store, is_leaving, state: Mutex::default() }
    }

    /// Why the database does not work.
    pub(super) fn problem(&self) -> Option<StoreError> {
        self.state.lock().problem.clone()
    }

    /// Returns whether the database has worked until now.
    pub(super) fn failed(&self, error: StoreError) -> bool {
        self.state.lock().problem.replace(error).is_none()
    }

    /// Whether a scan has to leave the database out. It then counts as unread.
    pub(super) fn is_left_out(&self) -> bool {
        let mut state = self.state.lock();
        state.is_unread |= state.problem.is_some();
        state.problem.is_some()
    }

    pub(super) fn returns(&self) -> u64 {
        self.state.lock().returns
    }

    /// The last known status.
    pub(super) fn status(&self) -> Option<Status> {
        self.state.lock().status.clone()
    }

    /// Waits for an answer for at most this time.
    pub(super) async fn answer<T>(
        &self,
        limit: Duration,
        answer: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        timeout(limit, answer).await.unwrap_or_else(|_| {
            let reason = format!("no answer within {} s", limit.as_secs());
            Err(StoreError::Unavailable { place: self.name.clone(), reason })
        })
    }

    pub(super) async fn read_status(&self) -> Result<(), StoreError> {
        let status = self.answer(READ_TIMEOUT, self.store.status()).await?;
        self.state.lock().status = Some(status);
        Ok(())
    }

    /// Tries the database until it works.
    pub(super) async fn recover(self: Arc<Self>) {
        loop {
            sleep(RETRY_INTERVAL).await;
            match self.read_status().await {
                Ok(()) => break,
                Err(error) => self.state.lock().problem = Some(error),
            }
        }
        let mut state = self.state.lock();
        state.problem = None;
        state.returns += u64::from(std::mem::take(&mut state.is_unread));
    }
}
