//! Reads the rows that an owner keeps in memory, for this node or for another one.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use prost::Message as _;
use tickwire_market::{
    Symbol,
    bars::{Bars, SeriesBar, TradeBar},
};
use tickwire_proto::mesh::v1::{self as pb, server_recent_rows::Row};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};
use tickwire_store::{Entry, Store, StoreError};

use crate::keys::{PRICES, key_range, newest_key, short_key};

/// An answer of this size gets no further symbol.
const ANSWER_BYTES: usize = 256 << 10;

/// How many symbols are read at the same time.
const READS_MAX: usize = 2;

/// The rows of one symbol in one store. `None`: the owner must ask again later.
pub(crate) type SymbolRows = Option<Vec<Row>>;

/// Asks a node for the recent rows of symbols. It answers for the first of them, or for none if its store fails.
#[derive(Debug)]
pub struct ReadRecentRows(pub(crate) Vec<Symbol>);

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
        bytes += rows.iter().flatten().map(Row::encoded_len).sum::<usize>();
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
    let scans = kept.iter().map(|keys| store.scan_range(key_range(B::PRICE, keys)).try_concat());
    let rows = try_join_all(scans).await?.into_iter().flatten().chain([newest.clone()]);
    Ok(Some(rows.map(|Entry { key, value, .. }| Row { key, value }).collect()))
}

impl Request for ReadRecentRows {
    type Answer = Vec<SymbolRows>;
    const NUMBER: u32 = 43;
    const ANSWER_NUMBER: u32 = 43;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerRecentRowsRequest { symbols: self.0.iter().map(Symbol::to_string).collect() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let names = pb::ServerRecentRowsRequest::decode(body).ok()?.symbols;
        names.iter().map(|name| Symbol::new(name).ok()).collect::<Option<_>>().map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let symbol =
            |rows: SymbolRows| pb::server_recent_rows::Symbol { later: rows.is_none(), rows: rows.unwrap_or_default() };
        write_message(&pb::ServerRecentRows { symbols: answer.iter().cloned().map(symbol).collect() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let symbols = pb::ServerRecentRows::decode(body).ok()?.symbols;
        Some(symbols.into_iter().map(|symbol| (!symbol.later).then_some(symbol.rows)).collect())
    }
}
