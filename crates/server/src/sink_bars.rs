//! Lets the sinks read the bars that have left the memory.

use std::sync::Arc;

use tickwire_market::{
    Symbol,
    bars::{AnyBar, BarPrice, BarsQuery},
};
use tickwire_sinks::{
    sink::Sinks,
    unstable::{BarOrigin, StoredBars},
};
use tokio::runtime::Handle;

use crate::bar_history::BarReader;

/// Call it before the sinks start.
pub(crate) fn connect(sinks: &Sinks, reader: &Arc<BarReader>) {
    let store = reader.persistence.is_configured().then(|| Arc::clone(reader) as _);
    BarOrigin { store, is_single_node: reader.peers.is_single_node() }.give_to(sinks);
}

impl StoredBars for BarReader {
    fn read(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Option<Vec<AnyBar>> {
        let history = Handle::current().block_on(self.series_history(symbol, query, Some(price))).ok()?;
        // A node that has left may never return, and its own sinks have sent its bars.
        let may_answer_later = self.peers.view().members().iter().any(|it| history.missing.contains(&*it.node.name));
        (!may_answer_later).then(|| history.bars.iter_any().collect())
    }
}
