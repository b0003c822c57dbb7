//! Reads of rows that their owner saves at the same time.

use std::{
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
};

use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tickwire_bars::{BarPrice, BarPrices, BarsConfig, BarsQuery, BarsWorkers, Interval};
use tickwire_market::{TapUpdate, UpdateTap as _};
use tickwire_pubsub::Stamp;
use tickwire_store::{Change, Committed, Status};

use super::*;
use crate::BarChanges;

type Rows = BTreeMap<Bytes, Entry>;

/// A store that commits a save after a number of scans.
#[derive(Debug)]
struct BusyStore {
    before: Rows,
    after: Rows,
    scans_before: usize,
    scans: AtomicUsize,
}

impl BusyStore {
    fn new(before: Rows, after: Rows, scans_before: usize) -> Self {
        Self { before, after, scans_before, scans: AtomicUsize::new(0) }
    }
}

impl Store for BusyStore {
    fn scan_range(&self, KeyRange { start, end }: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let is_saved = self.scans.fetch_add(1, Ordering::Relaxed) >= self.scans_before;
        let rows = if is_saved { &self.after } else { &self.before };
        let rows = rows.range(start..).take_while(|(key, _)| end.as_ref().is_none_or(|end| *key < end));
        stream::iter([Ok(rows.map(|(_, row)| row.clone()).collect())]).boxed()
    }

    fn commit(&self, _: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        panic!("a read commits nothing")
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        panic!("a read needs no status")
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        panic!("a read compacts nothing")
    }
}

/// A node with the bars of one symbol.
struct Owner {
    symbol: Symbol,
    mid: Bars,
    trades: Bars<TradeBar>,
    _workers: [BarsWorkers; 2],
}

impl Owner {
    fn start() -> Self {
        let config = BarsConfig { is_saved: true, ..BarsConfig::default() };
        let (mid, mid_workers) = Bars::start(&config).unwrap();
        let (trades, trade_workers) = Bars::start_for_trades(&config, &BarPrices::default()).unwrap();
        mid.set_restored();
        Self { symbol: Symbol::new("X").unwrap(), mid, trades, _workers: [mid_workers, trade_workers] }
    }

    /// Applies a quote in each of these hours, and returns the rows with its save.
    async fn quote_and_save(&self, hours: Range<i64>, mut rows: Rows) -> Rows {
        let quote = |hour| TapUpdate {
            symbol: self.symbol.clone(),
            stamp: Stamp::default(),
            bid: "1".parse().ok(),
            ask: "1".parse().ok(),
            bid_size: None,
            ask_size: None,
            last: None,
            ts: None,
            source: None,
            accepted_us: hour * Interval::Hour.micros(),
            resumes: false,
        };
        self.mid.offer(&Vec::from_iter(hours.clone().map(quote)));
        self.mid.caught_up().await;

        let mut saved = BarChanges::default();
        saved.add(BarPrice::Mid, self.mid.take_unsaved(hours.end * Interval::Hour.micros(), false));
        for change in saved.changes {
            let Change::Put { key, stamp, value } = change else { panic!("{change:?}") };
            rows.insert(key.clone(), Entry { key, stamp, value });
        }
        rows
    }

    async fn restore(&self, store: &BusyStore) {
        let symbols = std::slice::from_ref(&self.symbol);
        let answer = read_recent(store, (&self.mid, &self.trades), symbols, |_| true).await.unwrap();
        let rows = answer.into_iter().flatten().flatten();
        let restored = self.mid.restore(rows.map(|row| (short_key(BarPrice::Mid, &row.key).unwrap(), row.value)));
        assert_eq!(restored.symbols, symbols);
    }

    fn quotes_per_day(&self) -> Vec<u64> {
        let query = BarsQuery { interval: Interval::Day, from: None, to: None, limit: usize::MAX };
        self.mid.query(&self.symbol, query).bars.iter().map(|bar| bar.count).collect()
    }
}

#[tokio::test]
async fn quotes_count_once_whenever_a_save_interrupts_the_read() {
    for scans_before in 0.. {
        let inherited = Owner::start().quote_and_save(0..2, Rows::new()).await;
        let owner = Owner::start();
        owner.restore(&BusyStore::new(Rows::new(), inherited.clone(), 0)).await;

        let before = owner.quote_and_save(2..5, inherited).await;
        let after = owner.quote_and_save(5..30, before.clone()).await;
        let store = BusyStore::new(before, after, scans_before);

        owner.restore(&store).await;
        assert_eq!(owner.quotes_per_day(), [24, 6], "a save after {scans_before} scans");

        if store.scans.into_inner() <= scans_before {
            break;
        }
    }
}
