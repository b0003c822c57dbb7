//! Reads the rows that an owner keeps in memory, for this node or for another one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tickwire_bars::{Bars, SeriesBar, TradeBar};
use tickwire_market::Symbol;
use tickwire_store::{Entry, KeyRange, Store, StoreError};

use crate::keys::{PRICES, key_range, newest_key, short_key};

/// An answer of this size gets no further symbol.
const ANSWER_BYTES: usize = 256 << 10;

/// How many symbols share a read.
const SYMBOLS_PER_READ: usize = 4;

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

    let plan = |symbol| Some([SeriesRead::plan(mid, symbol, newest)?, SeriesRead::plan(trades, symbol, newest)?]);

    let mut answer = Vec::new();
    let mut bytes = 0;
    for symbols in symbols.chunks(SYMBOLS_PER_READ) {
        let reads: Vec<_> = symbols.iter().map(plan).collect();
        let ranges: Vec<_> = reads.iter().flatten().flatten().flat_map(|read| read.ranges.clone()).collect();
        let archived = if ranges.is_empty() { Vec::new() } else { store.read_ranges(ranges, usize::MAX).await? };

        let mut archived = VecDeque::from(archived);
        for of_symbol in reads {
            let rows: SymbolRows =
                of_symbol.map(|both| both.into_iter().flat_map(|read| read.take_rows(&mut archived)).collect());
            bytes += rows.iter().flatten().map(|row| row.key.len() + row.value.len()).sum::<usize>();
            answer.push(rows);
            if bytes >= ANSWER_BYTES {
                return Ok(answer);
            }
        }
    }
    Ok(answer)
}

/// The row with the newest bars of a series, and the keys of the rows that the memory keeps beside it.
///
/// The last of these keys is that of the newest row again. A save between two reads can add the owner's own prices to the
/// archived rows, and only the newest row of that save tells which ones. Without it, they would count twice.
#[derive(Default)]
struct SeriesRead {
    newest: Option<Entry>,
    ranges: Vec<KeyRange>,
}

impl SeriesRead {
    /// `newest` lacks the keys of symbols that are not due, or whose database is absent.
    fn plan<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol, newest: &BTreeMap<Bytes, Option<Entry>>) -> Option<Self> {
        let Some(row) = newest.get(&newest_key(B::PRICE, symbol))? else { return Some(Self::default()) };
        let kept = bars.kept_rows(&short_key(B::PRICE, &row.key).unwrap_or_default(), row.value.clone());
        let ranges = kept.iter().map(|keys| key_range(B::PRICE, keys)).chain([KeyRange::with_prefix(&row.key)]);
        Some(Self { newest: Some(row.clone()), ranges: ranges.collect() })
    }

    /// `archived` begins with the entries of its ranges.
    fn take_rows(self, archived: &mut VecDeque<Entry>) -> Vec<Row> {
        let mut entries = Vec::new();
        for KeyRange { start, end } in &self.ranges {
            let is_inside = |entry: &mut Entry| entry.key >= *start && end.as_ref().is_none_or(|end| entry.key < *end);
            entries.extend(std::iter::from_fn(|| archived.pop_front_if(is_inside)));
        }

        // A replaced version can have bars that were archived after their rows were read.
        let replaced = self.newest.filter(|first| entries.last() != Some(first));
        replaced.into_iter().chain(entries).map(|Entry { key, value, .. }| Row { key, value }).collect()
    }
}

#[cfg(test)]
mod tests;
