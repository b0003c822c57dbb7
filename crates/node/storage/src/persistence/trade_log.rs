//! Commits the trades of a node without peers to its store, before they are acknowledged.
//!
//! Each commit appends the new trades of all symbols, so a trade is written once. After a crash, they complete the
//! saved values and bars.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use ::metrics::counter;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use tickwire_market::{LoggedTrades, Moment, UnloggedTrades};
use tickwire_runtime::metrics;
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use super::Persistence;

/// Followed by the number of the row.
const PREFIX: &[u8] = b"ledger/";

/// How long a row stays while the node runs. Its trades can be corrected after a crash for so long.
const KEPT: Duration = Duration::from_mins(5);

/// The most rows of the log. Under a steady flow of single trades, they last for more than a minute.
const ROWS_MAX: usize = 100_000;

/// The pause after a commit that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How often rows get new keys in search of a database that is present.
const PLACEMENTS_MAX: usize = 32;

/// The rows of the log.
#[derive(Debug, Default)]
pub(super) struct TradeLog {
    /// Oldest first.
    kept: VecDeque<LogRow>,
    bytes: usize,
    next_number: u64,
    has_earlier_rows: bool,
    /// The keys of a commit that has failed, but may have been applied.
    failed: Vec<Bytes>,
}

#[derive(Debug)]
struct LogRow {
    key: Bytes,
    bytes: usize,
    since: Instant,
}

impl Persistence {
    /// Reads the log for a restore of the saved values.
    pub(super) async fn read_trade_log(&self, store: &dyn Store) -> Result<LoggedTrades, StoreError> {
        let mut log = self.trade_log.lock().await;
        let mut saved = store.scan(PREFIX).try_concat().await?;
        saved.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        if !std::mem::replace(&mut log.has_earlier_rows, true) {
            log.continue_after(&saved, Instant::now());
        }

        let logged = LoggedTrades::decode(saved.into_iter().map(|row| row.value));
        counter!(metrics::STORE_UNREADABLE).increment(logged.unreadable as u64);
        Ok(logged)
    }

    /// Commits trades as soon as there are any, and never returns. Those that arrive during a commit share the next one.
    pub(super) async fn run_trade_log(&self) {
        loop {
            self.market.trades_unlogged().await;
            // The task that saves reports a store that does not work.
            while !self.try_to_log_trades().await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn try_to_log_trades(&self) -> bool {
        let Some(store) = self.store() else { return false };
        matches!(self.log_trades(&*store).await, Ok(true))
    }

    /// Commits the trades that the log lacks, and deletes its old rows. Returns `false` if no database takes them.
    pub(super) async fn log_trades(&self, store: &dyn Store) -> Result<bool, StoreError> {
        let mut log = self.trade_log.lock().await;

        // Encoding all waiting trades for each attempt would hold up the quotes, so the cheap step comes first.
        if !log.failed.is_empty() {
            store.commit(log.failed.iter().map(removal).collect()).await?;
            log.failed.clear();
        }

        let unlogged = UnloggedTrades::take(&self.market);
        let bytes_max = usize::try_from(self.settings.bytes_max / 16).unwrap_or(usize::MAX).min(unlogged.log_bytes_max);
        let now = Instant::now();
        let mut outdated = log.outdated(bytes_max, now);
        let mut values = unlogged.encode();
        if values.is_empty() && outdated == 0 {
            return Ok(true);
        }

        for _ in 0..PLACEMENTS_MAX {
            log.commit(store, std::mem::take(&mut outdated), &mut values, now).await?;
            if values.is_empty() {
                unlogged.confirm();
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn removal(key: &Bytes) -> Change {
    Change::Delete { key: key.clone(), stamp: StoreStamp::default() }
}

impl TradeLog {
    /// Deletes the oldest rows and adds new ones. Their order counts, so `values` keeps all from the first one whose
    /// key belongs to an absent database.
    async fn commit(
        &mut self,
        store: &dyn Store,
        outdated: usize,
        values: &mut Vec<Bytes>,
        now: Instant,
    ) -> Result<(), StoreError> {
        let keys: Vec<_> = values.iter().map(|_| self.next_key(Moment::now().unix_us)).collect();
        let put = |(key, value)| Change::Put { key, stamp: StoreStamp::default(), value };
        let removals = self.kept.iter().take(outdated).map(|row| removal(&row.key));
        let changes = removals.chain(keys.iter().cloned().zip(values.iter().cloned()).map(put)).collect();
        self.failed.clone_from(&keys);
        let unsaved = store.commit(changes).await?.unsaved;
        self.failed.clear();

        for row in self.remove(outdated).into_iter().filter(|row| unsaved.contains(&row.key)) {
            self.keep(row.key, 0, now);
        }
        let saved = keys.iter().take_while(|key| !unsaved.contains(*key)).count();
        for (key, value) in keys.into_iter().zip(&*values).filter(|(key, _)| !unsaved.contains(key)) {
            self.keep(key, value.len(), now);
        }
        values.drain(..saved);
        Ok(())
    }

    /// Takes over the rows of an earlier process, or of another node in a shared store.
    fn continue_after(&mut self, saved: &[Entry], now: Instant) {
        let number = |row: &Entry| str::from_utf8(&row.key[PREFIX.len()..]).ok()?.parse::<u64>().ok()?.checked_add(1);
        self.next_number = self.next_number.max(saved.iter().rev().find_map(number).unwrap_or(0));
        let first_own = self.kept.front().map(|row| row.key.clone());
        for row in saved.iter().filter(|row| first_own.as_ref().is_none_or(|own| row.key < *own)) {
            self.keep(Bytes::copy_from_slice(&row.key), row.value.len(), now);
        }
    }

    fn keep(&mut self, key: Bytes, bytes: usize, since: Instant) {
        self.bytes += bytes;
        self.kept.push_back(LogRow { key, bytes, since });
    }

    /// The numbers follow the clock, so that the nodes of a shared store use different ones.
    fn next_key(&mut self, now_us: i64) -> Bytes {
        let number = self.next_number.max(now_us.unsigned_abs());
        self.next_number = number.wrapping_add(1);
        [PREFIX, format!("{number:020}").as_bytes()].concat().into()
    }

    /// How many of the oldest rows are beyond the limits.
    fn outdated(&self, bytes_max: usize, now: Instant) -> usize {
        let mut bytes = self.bytes;
        let is_outdated = |(index, row): &(usize, &LogRow)| {
            let is_large = bytes > bytes_max || self.kept.len() - index > ROWS_MAX;
            bytes -= row.bytes;
            is_large || now.duration_since(row.since) >= KEPT
        };
        self.kept.iter().enumerate().take_while(is_outdated).count()
    }

    fn remove(&mut self, count: usize) -> Vec<LogRow> {
        let rows: Vec<_> = self.kept.drain(..count).collect();
        self.bytes -= rows.iter().map(|row| row.bytes).sum::<usize>();
        rows
    }
}

#[cfg(test)]
#[test]
fn oldest_rows_are_outdated_by_size_and_by_age() {
    let mut log = TradeLog::default();
    let now = Instant::now();
    for _ in 0..3 {
        let key = log.next_key(7);
        log.keep(key, 4, now);
    }
    assert_eq!(log.kept[2].key, format!("ledger/{:020}", 9));
    assert_eq!(log.outdated(8, now), 1);
    log.remove(1);
    assert_eq!(log.outdated(8, now + KEPT / 2), 0);
    assert_eq!(log.outdated(8, now + KEPT), 2);
}
