//! Restores the second copy of imported bars after an operator has given up a data directory.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use tickwire_pubsub::NodeId;
use tickwire_store::StoreError;

use super::{Persistence, imported, retirement::ROWS_PER_REQUEST};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after all peers have refused the rows, usually because their stores are full.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl Persistence {
    /// Copies the imported bars after each loss, forever. A node that starts repeats this for a recent loss, because it
    /// may have stopped halfway.
    pub(super) async fn keep_second_copies(&self, mut copied_until: u64) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let forgotten = self.state.lock().directories.last_forgotten();
            if forgotten <= copied_until || self.peers_with_directories().is_empty() {
                continue;
            }
            if self.copy_imports().await.unwrap_or(false) {
                tracing::info!("the imported bars of this data directory have a second copy");
                copied_until = forgotten;
            } else {
                tracing::warn!("no other node takes a copy of the imported bars; trying again");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Nobody knows which rows the lost directory had, so all go to the next node by name that takes them. Returns whether one has.
    async fn copy_imports(&self) -> Result<bool, StoreError> {
        let own = &self.peers.local().name;
        let mut recipients = self.peers_with_directories();
        recipients.sort_by_key(|peer| (peer.name < *own, peer.name.clone()));
        for recipient in recipients {
            if self.copy_imports_to(&recipient).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn copy_imports_to(&self, recipient: &NodeId) -> Result<bool, StoreError> {
        let store = self.loaded_store()?;
        let mut pages = store.scan(imported::wire::PREFIX);
        while let Some(page) = pages.try_next().await? {
            for part in page.chunks(ROWS_PER_REQUEST) {
                if !self.offer(recipient, part).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
