//! Reads the rows that an owner keeps in memory, for this node or for another one.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tickwire_market::{
    Symbol,
    bars::{Bars, SeriesBar, TradeBar},
};
use tickwire_store::{Entry, Store, StoreError};

use crate::keys::{PRICES, key_range, newest_key, short_key};

/// An answer of this size gets no further symbol.
const ANSWER_BYTES: usize = 256 << 10;

/// How many symbols are read at the same time.
const READS_MAX: usize = 2;

/// The rows of one symbol in one store. `None`: the owner must ask again later.
pub(crate) type SymbolRows = Option<Vec<Row>>;

/// A row of bars, without its stamp.
#[derive(Debug, Clone)]
pub struct Row {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

/// Reads the rows of as many symbols as fit into an answer.
pub(crate) async fn read_recent(
    store: &dyn Store,
    (mid, trades): (&Bars, &Bars<TradeBar>),
    symbols: &[Symbol],
    is_due: impl Fn(&Symbol) -> bool + Sync,
) -> Result<Vec<SymbolRows>, StoreError> {
    let keys = symbols.iter().filter(|symbol| is_due(symbol)).flat_map(|it| PRICES.map(|price| newest_key(price, it)));
    let newest = &store.read_keys(keys.collect()).await?;

    let read = |symbol: Symbol| async move {
        let mid = read_series(store, mid, &symbol, newest).await?;
        let trades = read_series(store, trades, &symbol, newest).await?;
        Ok::<_, StoreError>(mid.zip(trades).map(|(mid, trades)| [mid, trades].concat()))
    };
    let mut reads = stream::iter(symbols.to_vec()).map(read).buffered(READS_MAX);

    let mut answer = Vec::new();
    let mut bytes = 0;
    while bytes < ANSWER_BYTES
        && let Some(rows) = reads.try_next().await?
    {
        bytes += rows.iter().flatten().map(|row| row.key.len() + row.value.len()).sum::<usize>();
        answer.push(rows);
    }
    Ok(answer)
}

/// `newest` lacks the keys of symbols that are not due, or whose database is absent.
async fn read_series<B: SeriesBar>(
    store: &dyn Store,
    bars: &Bars<B>,
    symbol: &Symbol,
    newest: &BTreeMap<Bytes, Option<Entry>>,
) -> Result<SymbolRows, StoreError> {
    let Some(newest) = newest.get(&newest_key(B::PRICE, symbol)) else { return Ok(None) };
    let Some(newest) = newest else { return Ok(Some(Vec::new())) };

    let kept = bars.kept_rows(&short_key(B::PRICE, &newest.key).unwrap_or_default(), newest.value.clone());
    let archived = store.read_ranges(kept.iter().map(|keys| key_range(B::PRICE, keys)).collect()).await?;
    let rows = archived.into_iter().chain([newest.clone()]);
    Ok(Some(rows.map(|Entry { key, value, .. }| Row { key, value }).collect()))
}
