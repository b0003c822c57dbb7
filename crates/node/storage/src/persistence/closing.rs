//! The last save of a node that stops.

use std::{sync::Arc, time::Duration};

use super::Persistence;

/// How long a node that stops waits for a store that accepts nothing.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long it waits for steps whose failure loses no data.
const TIDY_TIMEOUT: Duration = Duration::from_secs(1);

impl Persistence {
    /// Whether the node has stopped with values or bars that the store lacks.
    pub fn has_left_unsaved(&self) -> bool {
        self.state.lock().has_left_unsaved
    }

    /// `is_stuck` means that the store did not respond to the previous save, so the shutdown does not wait for it
    /// again.
    pub(super) async fn close(self: &Arc<Self>, is_stuck: bool) {
        let is_saved = !is_stuck && self.save_last().await;
        self.note_unsaved(is_saved);

        if is_saved && let Some(store) = self.store() {
            // Otherwise the next start must replay the journal.
            if let Err(error) = store.use_journal(false).await {
                tracing::warn!(%error, "the journal of the store could not be folded; the next start replays it");
            }
            tokio::time::timeout(TIDY_TIMEOUT, store.count_commits(None)).await.ok();
        }
        if let Some(cache) = &self.cache {
            // A node that starts reads the store as well, so this may fail.
            tokio::time::timeout(TIDY_TIMEOUT, cache.write(false)).await.ok();
        }
    }

    async fn save_last(self: &Arc<Self>) -> bool {
        // The store may have lost changes or its file since its status was last read.
        if let Ok(store) = self.loaded_store() {
            tokio::time::timeout(LAST_SAVE_TIMEOUT / 2, self.read_status(&*store)).await.ok();
        }
        matches!(self.unless_stuck(Box::pin(self.save(true))).await, Some(Ok(())))
    }

    fn note_unsaved(&self, is_saved: bool) {
        let has_backlog = self.rows().iter().any(|rows| rows.has_backlog());
        let has_symbols = self.market.symbols() > 0;
        let mut state = self.state.lock();

        let values = state.quotes.len();
        if !is_saved || values > 0 {
            tracing::error!(values, "the last values could not be saved");
        }
        if has_backlog {
            tracing::error!("the bars that waited for room in the store could not be saved");
        }

        let has_waiting = values > 0 || state.rows.iter().any(|pending| pending.len() > 0);
        state.has_left_unsaved = has_waiting || has_backlog || (!is_saved && has_symbols);
    }

    /// Waits for a save as long as the store accepts its batches. The deadline of the drain limits the total time.
    pub(super) async fn unless_stuck<T>(&self, mut save: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            let commits = self.state.lock().commits;
            let saved = tokio::time::timeout(LAST_SAVE_TIMEOUT, &mut save).await.ok();
            if saved.is_some() || self.state.lock().commits == commits {
                return saved;
            }
        }
    }
}
