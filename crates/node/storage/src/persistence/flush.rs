//! Brings the store up to date before an export. Bars are normally saved at a steady pace, so readers see them before the store does.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;

use super::{Persistence, wire::AwaitSaved};

/// How long an export waits for a store that is behind.
const FLUSH_TIMEOUT: Duration = Duration::from_mins(1);

impl Persistence {
    /// Waits until all nodes that write to this store have saved what their readers have seen.
    ///
    /// # Errors
    /// The reason why the store may lack some of it.
    pub async fn flush_writers(self: &Arc<Self>) -> Result<(), String> {
        self.check_saving()?;
        let others = self.is_shared().then(|| self.peers.ask_others(&AwaitSaved { flush: true }, FLUSH_TIMEOUT));
        let (own, others) = tokio::join!(tokio::time::timeout(FLUSH_TIMEOUT, self.flush()), join_all(others));
        self.check_saving()?;
        own.map_err(|_| format!("the store has not caught up within {FLUSH_TIMEOUT:?}"))?;
        others.into_iter().flatten().try_for_each(|other| {
            other.answer.map_err(|error| format!("{} has not confirmed that its bars are saved: {error}", other.node))
        })
    }

    /// Resolves when the store has what this node's readers have seen so far. Later changes do not delay it.
    pub(super) async fn flush(&self) {
        if !self.is_configured() {
            return;
        }
        join_all(self.rows().iter().map(|rows| rows.flush())).await;
        self.saved().await;
        let queued = Instant::now();
        let is_written = |_: &u64| {
            let now = Instant::now();
            self.state.lock().lag(now) <= (now - queued).as_secs_f64()
        };
        // The sender lives as long as `self`.
        let _ = self.saves.subscribe().wait_for(is_written).await;
    }

    fn check_saving(&self) -> Result<(), String> {
        let state = self.state.lock();
        match &state.problem {
            Some(problem) => Err(format!("the store does not work: {problem}")),
            None if state.is_full => Err("the store is full".to_owned()),
            None => Ok(()),
        }
    }
}
