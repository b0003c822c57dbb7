//! Saves the progress of the sinks of bars, and lets them wait for unsaved rows.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_market::{
    Symbol,
    bars::{BarPrice, BarsQuery, row_keys},
};
use tickwire_store::{Change, StoreError, StoreStamp};

use super::{Persistence, SAVE_INTERVAL, bars::prefix};

/// Followed by the name of a sink. The stamp of the empty row says until when it has sent everything, so the latest time stays.
const SINKS: &[u8] = b"sink/";

impl Persistence {
    /// Resolves when no rows of a query wait for the store. Their bars may have left the memory already.
    pub(crate) async fn bars_saved(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) {
        let keys = row_keys(symbol, query.interval, query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX));
        let key = |key: &str| Bytes::from([prefix(price), key.as_bytes()].concat());
        while self.state.lock().rows.iter().any(|rows| rows.has_any(key(&keys.start)..key(&keys.end))) {
            tokio::time::sleep(SAVE_INTERVAL / 10).await;
        }
    }

    /// A sink without a time gets the default.
    pub(crate) async fn bars_sent_until(&self, sink: &str, default_us: i64) -> Result<i64, StoreError> {
        let rows = self.loaded_store()?.scan(SINKS).try_concat().await?;
        match rows.iter().find(|row| row.key == key(sink)) {
            Some(row) => Ok(row.stamp.clock.cast_signed()),
            None => self.set_bars_sent_until(sink, default_us).await.map(|()| default_us),
        }
    }

    pub(crate) async fn set_bars_sent_until(&self, sink: &str, time_us: i64) -> Result<(), StoreError> {
        let stamp = StoreStamp { clock: time_us.cast_unsigned(), ..StoreStamp::default() };
        self.loaded_store()?.commit(vec![Change::Put { key: key(sink), stamp, value: Bytes::new() }]).await.map(drop)
    }
}

fn key(sink: &str) -> Bytes {
    [SINKS, sink.as_bytes()].concat().into()
}
