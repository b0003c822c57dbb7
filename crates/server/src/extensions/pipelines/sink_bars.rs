//! Lets the sinks read the bars that have left the memory.

use std::{sync::Arc, time::Duration};

use tickwire_market::{
    Symbol,
    bars::{AnyBar, BarPrice, BarsQuery},
};
use tickwire_sinks::{
    sink::Sinks,
    unstable::{BarOrigin, StoredBars},
};
use tokio::runtime::Handle;

use crate::storage::bar_history::BarReader;

/// Call it before the sinks start.
pub(crate) fn connect(sinks: &Sinks, reader: &Arc<BarReader>) {
    let store = reader.persistence.is_configured().then(|| Arc::clone(reader) as _);
    BarOrigin { store, is_single_node: reader.peers.is_single_node() }.give_to(sinks);
}

impl StoredBars for BarReader {
    fn read(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Option<Vec<AnyBar>> {
        within_timeout(self.persistence.bars_saved(symbol, price, query))?;
        let history = Handle::current().block_on(self.series_history(symbol, query, Some(price))).ok()?;
        // A node that has left may never return, and its own sinks have sent its bars.
        let may_answer_later = self.peers.view().members().iter().any(|it| history.missing.contains(&*it.node.name));
        (!may_answer_later).then(|| history.bars.iter_any().collect())
    }

    fn sent_until(&self, sink: &str, default_us: i64) -> Option<i64> {
        within_timeout(self.persistence.bars_sent_until(sink, default_us))?.ok()
    }

    fn set_sent_until(&self, sink: &str, time_us: i64) {
        // The task that saves the values reports a store that fails.
        let _ = within_timeout(self.persistence.set_bars_sent_until(sink, time_us));
    }
}

/// A store that hangs must not stop the newest bars.
fn within_timeout<T>(call: impl Future<Output = T>) -> Option<T> {
    Handle::current().block_on(tokio::time::timeout(Duration::from_secs(2), call)).ok()
}
