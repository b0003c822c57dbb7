//! Logs the recent trades of a single node in its store, so that they can still be corrected and cancelled after a crash.
//!
//! Each save appends the new trades of all symbols, so a trade is written once. In a cluster, replicas keep these trades instead.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tickwire_market::{Market, UnloggedTrades};
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_store::{Change, Entry, StoreStamp};

/// Followed by the number of the row.
const PREFIX: &[u8] = b"ledger/";

/// How long a row stays while the node runs. With ten saves a second, the log has about 3,000 rows.
const KEPT: Duration = Duration::from_mins(5);

/// The log of recent trades. It must be saved before the bars. Otherwise, after a crash, a cancellation that is in the
/// bars but not in the log could be applied to them twice.
#[derive(Debug)]
pub struct TradeLog {
    /// `None` in a cluster, whose nodes only delete the rows of a former single node.
    market: Option<Market>,
    bytes_max: usize,
    unsaved: Mutex<Option<UnloggedTrades>>,
    rows: Mutex<LogRows>,
}

#[derive(Debug, Default)]
struct LogRows {
    /// Oldest first.
    kept: VecDeque<LogRow>,
    bytes: usize,
    next_number: u64,
}

#[derive(Debug)]
struct LogRow {
    key: Bytes,
    bytes: usize,
    since: Instant,
}

impl TradeLog {
    pub fn new(market: Option<Market>, store_bytes_max: u64) -> Self {
        let bytes_max = usize::try_from(store_bytes_max / 16).unwrap_or(usize::MAX);
        Self { market, bytes_max, unsaved: Mutex::default(), rows: Mutex::default() }
    }
}

impl SavedRows for TradeLog {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn restore(&self, mut saved: Vec<Entry>) -> usize {
        saved.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let number = |row: &Entry| str::from_utf8(&row.key[PREFIX.len()..]).ok()?.parse::<u64>().ok()?.checked_add(1);
        let mut rows = LogRows { next_number: saved.iter().rev().find_map(number).unwrap_or(0), ..LogRows::default() };
        for row in &saved {
            rows.keep(Bytes::copy_from_slice(&row.key), row.value.len(), Instant::now());
        }
        *self.rows.lock() = rows;
        self.market.as_ref().map_or(0, |market| market.restore_trade_log(saved.into_iter().map(|row| row.value)))
    }

    fn collect_unsaved(&self) {
        if let Some(market) = &self.market {
            self.unsaved.lock().get_or_insert_with(|| UnloggedTrades::take(market));
        }
    }

    fn take_unsaved(&self, _: bool) -> Vec<Change> {
        let unsaved = self.unsaved.lock().take();
        let bytes_max = unsaved.as_ref().map_or(self.bytes_max, |it| it.log_bytes_max.min(self.bytes_max));
        let values = unsaved.map(UnloggedTrades::encode).unwrap_or_default();
        self.rows.lock().append(values, bytes_max, Instant::now())
    }
}

impl LogRows {
    fn keep(&mut self, key: Bytes, bytes: usize, since: Instant) {
        self.bytes += bytes;
        self.kept.push_back(LogRow { key, bytes, since });
    }

    /// The changes that add these rows, and delete those beyond the limits.
    fn append(&mut self, values: Vec<Bytes>, bytes_max: usize, now: Instant) -> Vec<Change> {
        let stamp = StoreStamp::default();
        let mut changes = Vec::new();
        for value in values {
            let key = Bytes::from([PREFIX, format!("{:020}", self.next_number).as_bytes()].concat());
            self.next_number = self.next_number.wrapping_add(1);
            self.keep(key.clone(), value.len(), now);
            changes.push(Change::Put { key, stamp, value });
        }
        while self.kept.front().is_some_and(|row| self.bytes > bytes_max || now.duration_since(row.since) >= KEPT)
            && let Some(LogRow { key, bytes, .. }) = self.kept.pop_front()
        {
            self.bytes -= bytes;
            changes.push(Change::Delete { key, stamp });
        }
        changes
    }
}

#[test]
fn oldest_rows_are_deleted_by_size_and_by_age() {
    let mut rows = LogRows::default();
    let now = Instant::now();
    let delete =
        |number: u8| Change::Delete { key: format!("ledger/{number:020}").into(), stamp: StoreStamp::default() };
    assert_eq!(rows.append(vec![Bytes::from("four"); 3], 8, now)[3..], [delete(0)]);
    assert!(rows.append(Vec::new(), 8, now + KEPT / 2).is_empty());
    assert_eq!(rows.append(Vec::new(), 8, now + KEPT), [delete(1), delete(2)]);
}
