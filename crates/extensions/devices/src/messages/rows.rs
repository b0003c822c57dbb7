//! Lets the broker read and write the store.

use std::{collections::BTreeSet, sync::Arc};

use ::metrics::counter;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream::BoxStream};
use tickwire_broker::{Broker, ROWS, Row, RowChange, Storage, StorageError, is_readable_row};
use tickwire_runtime::{metrics, saved_rows::SavedRows};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

/// Loads the sessions and retained messages. The broker saves them itself instead of using the node's periodic save,
/// because acknowledgements wait for them.
#[derive(Debug)]
pub(crate) struct BrokerRows(pub(crate) Arc<Broker>);

impl SavedRows for BrokerRows {
    fn prefix(&self) -> &'static [u8] {
        ROWS
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        let loaded = self.0.load(Arc::new(StoreRows(Arc::clone(store))));
        loaded.map(|loaded| loaded.map_err(|error| *error.downcast().expect("only the store fails"))).boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        saved.iter().filter(|row| !is_readable_row(&row.key, &row.value)).count()
    }

    fn save_again(&self) {
        self.0.save_again();
    }

    fn take_unsaved(&self, _: bool) -> Vec<Change> {
        Vec::new()
    }
}

#[derive(Debug)]
struct StoreRows(Arc<dyn Store>);

impl Storage for StoreRows {
    fn scan(&self, prefix: &[u8]) -> BoxStream<'_, Result<Vec<Row>, StorageError>> {
        let to_row = |Entry { key, stamp, value }| Row { key, clock: stamp.clock, value };
        let pages = self.0.scan(prefix).map_ok(move |page| page.into_iter().map(to_row).collect());
        pages.map_err(StorageError::from).boxed()
    }

    fn commit(&self, changes: Vec<RowChange>) -> BoxFuture<'_, Result<BTreeSet<Bytes>, StorageError>> {
        let commit = self.0.commit(changes.into_iter().map(to_change).collect());
        Box::pin(async move {
            let committed = commit.await?;
            counter!(metrics::STORE_SAVED).increment(committed.stored as u64);
            Ok(committed.unsaved)
        })
    }
}

fn to_change(change: RowChange) -> Change {
    match change {
        RowChange::Put { row: Row { key, clock, value }, seq } => {
            Change::Put { key, stamp: StoreStamp { clock, seq, ..StoreStamp::default() }, value }
        }
        RowChange::Delete { key, clock } => Change::Delete { key, stamp: StoreStamp { clock, ..StoreStamp::MAX } },
    }
}
