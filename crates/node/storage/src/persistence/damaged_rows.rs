//! Records in a shared store that it has had damaged rows.
//!
//! A later save can replace such a row with fewer bars. So all nodes must know of the damage, also after a restart.

use bytes::Bytes;
use tickwire_market::Moment;
use tickwire_store::{Change, Store, StoreError, StoreStamp};

use super::Persistence;

/// The stamp of this row has the time at which a node last found damage.
const KEY: &str = "damage/rows";

/// Stands for the store in the lists of nodes whose bars are missing.
const DATABASE: &str = "database";

#[derive(Debug, Default)]
pub(super) struct DamagedRows {
    /// [`Store::damaged_rows`] when this node last wrote the row.
    recorded: u64,
    found_us: Option<u64>,
}

impl Persistence {
    /// Records new damage, and reads what other nodes have recorded.
    pub(super) async fn share_damaged_rows(&self, store: &dyn Store) -> Result<(), StoreError> {
        let met = store.damaged_rows();
        if met > self.state.lock().damaged_rows.recorded {
            let stamp = StoreStamp { clock: Moment::now().unix_us.unsigned_abs(), ..StoreStamp::default() };
            store.commit(vec![Change::Put { key: KEY.into(), stamp, value: Bytes::new() }]).await?;
        }

        if let Some(row) = store.read_keys([KEY.into()].into()).await?.into_values().next() {
            self.state.lock().damaged_rows = DamagedRows { recorded: met, found_us: row.map(|row| row.stamp.clock) };
        }
        Ok(())
    }

    /// [`DATABASE`], if it may lack bars from after this time.
    pub(super) fn damaged_database(&self, from_us: u64) -> Option<String> {
        let met = self.store()?.damaged_rows();
        let DamagedRows { recorded, found_us } = self.state.lock().damaged_rows;
        if met > recorded {
            self.status_due.notify_one();
        }
        (met > recorded || found_us >= Some(from_us)).then(|| DATABASE.to_owned())
    }

    /// Deletes the record of the damage. Other nodes learn of it with their next status.
    pub(super) async fn forget_damaged_rows(&self) -> Result<(), StoreError> {
        let store = self.loaded_store()?;
        store.commit(vec![Change::Delete { key: KEY.into(), stamp: StoreStamp::MAX }]).await?;
        self.state.lock().damaged_rows = DamagedRows { recorded: store.damaged_rows(), found_us: None };
        Ok(())
    }
}
