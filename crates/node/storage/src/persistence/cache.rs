//! A copy of the last values in Redis or Valkey, in front of the store. Nodes start faster with it, and other programs can read it.
//!
//! It may fail or lose values at any time. The store never waits for it, and a node that starts reads the store first if the cache is not complete.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::{Duration, Instant},
};

use ::metrics::{counter, gauge};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use tickwire_market::{Market, Moment, saved_at, saved_to_json};
use tickwire_runtime::metrics;
use tickwire_store::{CachedValue, Change, Entry, RedisCache, RedisConfig, StoreError, StoreStamp};
use tickwire_timing::Backoff;
use tokio::{sync::OnceCell, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::pending::QUOTES;

/// How often changed values are written.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// How long a starting node waits for the first answer. Then it reads the store.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a node checks whether the cache has lost values.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long a new symbol may be in the cache without being in the store.
const NEW_SYMBOL_AGE: Duration = Duration::from_secs(60);

/// The most values that are written at once.
const BATCH: usize = 5_000;

/// The pauses between attempts while the cache does not work.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), cap: Duration::from_secs(10) };

/// The name of the Redis hash that other programs read, without the prefix.
const NAME: &str = "quotes";

/// The cache and its state.
#[derive(Debug)]
pub(super) struct QuoteCache {
    config: RedisConfig,
    server: OnceCell<RedisCache>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Waiting,
    /// Why the last attempt failed.
    problem: Option<String>,
    /// The cache has lost values, and the store must be read once more to fill it.
    is_lost: bool,
    /// All values of the store are in the cache or wait for it. When these are written, the cache is complete.
    is_filled: bool,
    /// The symbols that the store had when the cache was filled. The cache may have others, which were removed while it
    /// was absent.
    in_store: HashSet<Bytes>,
}

/// The newest value of each symbol that is not in the cache yet.
#[derive(Debug, Default)]
struct Waiting {
    values: BTreeMap<Bytes, WaitingValue>,
    /// The stamps that a starting node has found in the cache. These values need not be written again.
    known: HashMap<Bytes, StoreStamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct WaitingValue {
    stamp: StoreStamp,
    /// `None` if the symbol was removed.
    value: Option<Bytes>,
    since: Instant,
}

impl Waiting {
    fn add(&mut self, symbol: Bytes, stamp: StoreStamp, value: Option<Bytes>, now: Instant) {
        let earlier = self.values.get(&symbol);
        let is_known = value.is_some() && self.known.get(&symbol).is_some_and(|known| *known >= stamp);
        if !is_known && earlier.is_none_or(|earlier| earlier.stamp <= stamp) {
            let since = earlier.map_or(now, |earlier| earlier.since);
            self.values.insert(symbol, WaitingValue { stamp, value, since });
        }
    }

    fn batches(&self) -> Vec<Vec<(Bytes, WaitingValue)>> {
        let all: Vec<_> = self.values.iter().map(|(symbol, waiting)| (symbol.clone(), waiting.clone())).collect();
        all.chunks(BATCH).map(<[_]>::to_vec).collect()
    }

    /// Removes values that were written, unless newer ones have arrived.
    fn written(&mut self, batch: &[(Bytes, WaitingValue)]) {
        for (symbol, written) in batch {
            if self.values.get(symbol) == Some(written) {
                self.values.remove(symbol);
            }
        }
    }
}

impl QuoteCache {
    pub(super) fn new(config: RedisConfig) -> Self {
        Self { config, server: OnceCell::new(), state: Mutex::default() }
    }

    async fn server(&self) -> Result<&RedisCache, StoreError> {
        self.server.get_or_try_init(|| RedisCache::new(self.config.clone(), NAME)).await
    }

    /// Passes all cached values to the market. Returns their number, or `None` if the cache is not complete.
    pub(super) async fn load(&self, market: &Market) -> Result<Option<usize>, StoreError> {
        let server = self.server().await?;
        let is_complete = tokio::time::timeout(FIRST_ANSWER_TIMEOUT, server.is_complete()).await;
        if !is_complete.unwrap_or(Ok(false))? {
            return Ok(None);
        }
        let mut pages = std::pin::pin!(server.scan());
        let mut known = HashMap::new();
        while let Some(page) = pages.try_next().await? {
            known.extend(page.iter().map(|entry| (entry.key.clone(), entry.stamp)));
            let market = market.clone();
            let restore = move || market.restore(page.into_iter().map(|entry| entry.value), true);
            // A panic counts as one unreadable value.
            let unreadable = tokio::task::spawn_blocking(restore).await.unwrap_or(1);
            counter!(metrics::STORE_UNREADABLE).increment(unreadable as u64);
        }
        let symbols = known.len();
        self.state.lock().waiting.known = known;
        Ok(Some(symbols))
    }

    /// Takes the last value of a symbol, or its removal. Other changes are ignored.
    pub(super) fn add(&self, change: &Change) {
        let (key, stamp, value) = match change {
            Change::Put { key, stamp, value } => (key, *stamp, Some(value.clone())),
            Change::Delete { key, stamp } => (key, *stamp, None),
        };
        if key.starts_with(QUOTES) {
            self.state.lock().waiting.add(key.slice(QUOTES.len()..), stamp, value, Instant::now());
        }
    }

    /// Takes values that were read from the store.
    pub(super) fn add_saved(&self, entries: &[Entry]) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        for Entry { key, stamp, value } in entries {
            state.in_store.insert(key.slice(QUOTES.len()..));
            state.waiting.add(key.slice(QUOTES.len()..), *stamp, Some(value.clone()), now);
        }
    }

    /// Notes that all values of the store were added.
    pub(super) fn filled(&self) {
        let mut state = self.state.lock();
        (state.is_filled, state.is_lost) = (true, false);
        state.waiting.known = HashMap::new();
    }

    /// Whether the values of the store must be read and added again.
    pub(super) fn is_lost(&self) -> bool {
        self.state.lock().is_lost
    }

    /// Why the cache does not work.
    pub(super) fn problem(&self) -> Option<String> {
        self.state.lock().problem.as_ref().map(|problem| format!("the cache does not work: {problem}"))
    }

    /// How long the oldest value has been waiting, in seconds.
    pub(super) fn lag(&self, now: Instant) -> f64 {
        let state = self.state.lock();
        let oldest = state.waiting.values.values().map(|waiting| waiting.since).min();
        oldest.map_or(0.0, |since| now.saturating_duration_since(since).as_secs_f64())
    }

    /// Writes changed values until cancelled.
    pub(super) async fn run(&self, cancel: CancellationToken) {
        let mut ticks = tokio::time::interval(WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut failures, mut checked) = (0, Instant::now());
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            // A server that has failed may have begun empty.
            let is_check_due = failures > 0 || checked.elapsed() >= CHECK_INTERVAL;
            if is_check_due {
                checked = Instant::now();
            }
            let Some(result) = cancel.run_until_cancelled(self.write(is_check_due)).await else { return };
            match result {
                Ok(()) => {
                    if std::mem::take(&mut failures) > 0 {
                        tracing::info!("the cache of the store works again");
                    }
                    self.state.lock().problem = None;
                    gauge!(metrics::STORE_CACHE_UP).set(1.0);
                }
                Err(error) => {
                    if failures == 0 {
                        tracing::warn!(%error, "the cache of the store does not work: the store is not affected");
                    }
                    {
                        let mut state = self.state.lock();
                        state.problem = Some(error.to_string());
                        state.is_lost |= std::mem::take(&mut state.is_filled);
                    }
                    gauge!(metrics::STORE_CACHE_UP).set(0.0);
                    let pause = RETRY.steady_delay_at(failures, fastrand::f64());
                    cancel.run_until_cancelled(tokio::time::sleep(pause)).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    /// Removes the symbols that the store does not have. New ones stay, because their nodes may save them at this moment.
    async fn remove_others(&self, server: &RedisCache) -> Result<(), StoreError> {
        let latest = Moment::now().unix_us - i64::try_from(NEW_SYMBOL_AGE.as_micros()).unwrap_or(i64::MAX);
        let mut pages = std::pin::pin!(server.scan());
        while let Some(page) = pages.try_next().await? {
            let others: Vec<_> = {
                let state = self.state.lock();
                let is_other = |entry: &Entry| {
                    !state.in_store.contains(&entry.key) && !state.waiting.values.contains_key(&entry.key)
                };
                page.into_iter().filter(is_other).collect()
            };
            let is_old = |entry: &Entry| saved_at(entry.value.clone()).is_none_or(|accepted| accepted < latest);
            let removed: Vec<_> = others.into_iter().filter(is_old).map(|entry| (entry.key, entry.stamp)).collect();
            if !removed.is_empty() {
                server.commit(&[], &removed).await?;
            }
        }
        Ok(())
    }

    /// Writes all waiting values.
    pub(super) async fn write(&self, is_check_due: bool) -> Result<(), StoreError> {
        let server = self.server().await?;
        let (is_filled, batches) = {
            let state = self.state.lock();
            (state.is_filled, state.waiting.batches())
        };
        for batch in batches {
            let (values, removed) = encode(&batch);
            server.commit(&values, &removed).await?;
            self.state.lock().waiting.written(&batch);
        }
        if is_filled {
            Box::pin(self.remove_others(server)).await?;
            server.set_complete().await?;
            let mut state = self.state.lock();
            (state.is_filled, state.in_store) = (false, HashSet::new());
        } else if is_check_due && !server.is_complete().await? {
            self.state.lock().is_lost = true;
        }
        Ok(())
    }
}

/// The values to write, and the symbols to remove.
fn encode(batch: &[(Bytes, WaitingValue)]) -> (Vec<CachedValue>, Vec<(Bytes, StoreStamp)>) {
    let (mut values, mut removed) = (Vec::new(), Vec::new());
    for (symbol, WaitingValue { stamp, value, .. }) in batch {
        match value {
            None => removed.push((symbol.clone(), *stamp)),
            // The node has encoded the value itself, or counted it as unreadable when it read the store.
            Some(value) => values.extend(saved_to_json(value.clone()).map(|text| {
                let entry = Entry { key: symbol.clone(), stamp: *stamp, value: value.clone() };
                CachedValue { entry, text }
            })),
        }
    }
    (values, removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(seq: u64) -> StoreStamp {
        StoreStamp { seq, ..StoreStamp::default() }
    }

    #[test]
    fn only_newer_values_are_written() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        waiting.known = HashMap::from([("A".into(), stamp(5)), ("B".into(), stamp(5))]);
        let numbers = |waiting: &Waiting| -> Vec<_> { waiting.values.values().map(|value| value.stamp.seq).collect() };
        for (symbol, seq) in [("A", 5), ("B", 6), ("C", 2), ("C", 3), ("C", 1)] {
            waiting.add(symbol.into(), stamp(seq), Some("".into()), now);
        }
        assert_eq!(numbers(&waiting), [6, 3]);
        let batch = waiting.batches().remove(0);
        waiting.add("C".into(), stamp(4), Some("".into()), now);
        waiting.written(&batch);
        assert_eq!(numbers(&waiting), [4]);
    }

    #[test]
    fn removal_replaces_only_older_values() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        for (symbol, removed) in [("A", 5), ("B", 4)] {
            waiting.add(symbol.into(), stamp(5), Some("".into()), now);
            waiting.add(symbol.into(), stamp(removed), None, now);
        }
        assert_eq!(encode(&waiting.batches()[0]), (vec![], vec![("A".into(), stamp(5))]));
    }
}
