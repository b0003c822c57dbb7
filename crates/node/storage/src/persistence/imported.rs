//! Saves the rows of an import. Its client waits for them, so they pass no queue.

mod error;
pub mod wire;

use tickwire_cluster::FolderRegister;
use tickwire_store::{Change, Entry};

pub use self::error::ImportError;
use super::Persistence;

impl Persistence {
    /// Commits rows in one transaction for each database.
    pub(crate) async fn save_imported(&self, rows: Vec<Entry>) -> Result<(), ImportError> {
        let is_retiring = self.is_retiring.lock().await;
        if *is_retiring {
            return Err(ImportError::Unavailable("the node retires".to_owned()));
        }
        if self.state.lock().is_full {
            return Err(ImportError::Refused("the store is full; raise store.bytes, or enlarge the disk".to_owned()));
        }
        let store = self.loaded_store()?;
        // The rows of an absent database were not read, and must not be replaced when it returns.
        let lacks_database = self.is_shared() && super::recovery::lacks_database(&*store).await?;
        let put = |Entry { key, stamp, value }| Change::Put { key, stamp, value };
        if lacks_database || !store.commit(rows.into_iter().map(put).collect()).await?.unsaved.is_empty() {
            return Err(ImportError::Unavailable("one of the databases does not work".to_owned()));
        }
        if self.has_data_directory() && !self.peers.is_single_node() {
            // An earlier copy of the data directory lacks these rows. The task that saves the values reports a store
            // that fails.
            let _ = self.change_register(FolderRegister::adopt).await;
        }
        Ok(())
    }
}
