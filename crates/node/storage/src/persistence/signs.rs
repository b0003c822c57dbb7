//! Records in the store that the cluster has zero or negative prices. Older releases then refuse the store, and nodes
//! that start from it refuse their older peers.

use bytes::Bytes;
use tickwire_runtime::telemetry;
use tickwire_store::{Change, SIGNED_KEY, Store, StoreError, StoreStamp};

use super::Persistence;

impl Persistence {
    pub(super) async fn load_sign_mark(&self, store: &dyn Store) -> Result<(), StoreError> {
        if store.read_keys([SIGNED_KEY.into()].into()).await?.values().any(Option::is_some) {
            self.market.note_signs();
        }
        Ok(())
    }

    /// Call it before each commit that can have prices.
    pub(super) async fn save_sign_mark(&self, store: &dyn Store) -> Result<(), StoreError> {
        if !self.market.has_signs() || self.state.lock().has_sign_mark {
            return Ok(());
        }

        let mark = Change::Put { key: SIGNED_KEY.into(), stamp: StoreStamp::default(), value: Bytes::new() };
        match store.commit(vec![mark]).await {
            Ok(committed) => self.state.lock().has_sign_mark = committed.unsaved.is_empty(),
            // The prices of the whole market are worth more than a guard against a rollback.
            Err(error @ StoreError::Refused { .. }) => {
                telemetry::warn(
                    "store_unmarked",
                    "releases up to 0.6.0 would lose the store's negative prices",
                    &error,
                );
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
