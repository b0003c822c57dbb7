//! Lets the sinks read the bars that have left the memory, and saves their progress.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_bars::{AnyBar, BarPrice, BarsQuery};
use tickwire_market::Symbol;
use tickwire_sinks::sink::{BarOrigin, StoredBars};
use tickwire_storage::{bar_history::BarArchive, persistence::Persistence};
use tickwire_store::{Change, StoreError, StoreStamp};
use tokio::runtime::Handle;

/// The prefix of the key with a sink's progress. The row is empty, and its version is the time up to which the sink has
/// sent all bars. The store keeps the highest version, so that time never goes back.
const SINKS: &[u8] = b"sink/";

/// Where the sinks of a node find the bars that have left its memory.
pub(crate) fn origin(reader: &Arc<BarArchive>) -> BarOrigin {
    let store = reader.persistence.is_configured().then(|| Arc::new(Archive(Arc::clone(reader))) as _);
    BarOrigin { store, is_single_node: reader.peers.is_single_node() }
}

#[derive(Debug)]
struct Archive(Arc<BarArchive>);

impl StoredBars for Archive {
    fn read(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Option<Vec<AnyBar>> {
        within_timeout(self.0.persistence.bars_saved(symbol, price, query))?;
        let history = Handle::current().block_on(self.0.series_history(symbol, query, Some(price))).ok()?;
        // A node that has left may never return, and its own sinks have sent its bars.
        let may_answer_later = self.0.peers.view().members().iter().any(|it| history.missing.contains(&*it.node.name));
        (!may_answer_later).then(|| history.bars.iter_any().collect())
    }

    fn sent_until(&self, sink: &str, default_us: i64) -> Option<i64> {
        within_timeout(read_progress(&self.0.persistence, sink, default_us))?.ok()
    }

    fn set_sent_until(&self, sink: &str, time_us: i64) {
        // The task that saves the values reports a store that fails.
        let _ = within_timeout(save_progress(&self.0.persistence, sink, time_us));
    }
}

/// A store that hangs must not stop the newest bars.
fn within_timeout<T>(call: impl Future<Output = T>) -> Option<T> {
    Handle::current().block_on(tokio::time::timeout(Duration::from_secs(2), call)).ok()
}

/// A sink without a time gets the default.
async fn read_progress(persistence: &Persistence, sink: &str, default_us: i64) -> Result<i64, StoreError> {
    let rows = persistence.loaded_store()?.scan(SINKS).try_concat().await?;
    match rows.iter().find(|row| row.key == key(sink)) {
        Some(row) => Ok(row.stamp.clock.cast_signed()),
        None => save_progress(persistence, sink, default_us).await.map(|()| default_us),
    }
}

async fn save_progress(persistence: &Persistence, sink: &str, time_us: i64) -> Result<(), StoreError> {
    let stamp = StoreStamp { clock: time_us.cast_unsigned(), ..StoreStamp::default() };
    persistence.loaded_store()?.commit(vec![Change::Put { key: key(sink), stamp, value: Bytes::new() }]).await.map(drop)
}

fn key(sink: &str) -> Bytes {
    [SINKS, sink.as_bytes()].concat().into()
}
