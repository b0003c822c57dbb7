//! Keeps the newest imported bars of a node's own symbols in its memory.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use tickwire_bars::{BarPrice, ImportedSeries, Interval, RecentImports};
use tickwire_history::charts::{Imported, SeriesName};
use tickwire_runtime::telemetry;
use tokio_util::sync::CancellationToken;

use super::{Imports, keys::bars_row, reading::MissingRows, wire::RowsQuery, with_bars};
use crate::bar_history::BarArchive;

/// How often a node looks for series that it has got or lost.
const OWNERS_INTERVAL: Duration = Duration::from_millis(250);

/// The pause is at least this many times as long as the look.
const PAUSE_FACTOR: u32 = 50;

/// How often rows that follow live bars are saved. A later owner can build them again, as long as it has the live bars in memory.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);

/// How many series are read at the same time.
const READS_MAX: usize = 16;

impl Imports {
    pub(super) fn loaded_names(&self) -> Vec<SeriesName> {
        self.quotes.charts.imported.loaded.lock().keys().cloned().collect()
    }

    /// Copies the changed rows of a series for the next save.
    pub(super) fn collect(&self, name: &SeriesName) {
        let rows = with_bars!(self.quotes, name.price(), |bars| RecentImports::take_unsaved(bars, &name.symbol));
        let rows = rows.into_iter().map(|(interval, row)| bars_row(name, interval, row));
        self.unsaved.lock().extend(rows.map(|row| (row.key.clone(), row)));
    }

    pub(super) fn set_recent(&self, name: &SeriesName, recent: RecentImports) {
        if !with_bars!(self.quotes, name.price(), |bars| RecentImports::replace(bars, &name.symbol, Some(recent))) {
            let what = "the memory for bars is full, so topics and statistics lack imported bars";
            telemetry::refused("bars_full", what, &name.symbol);
        }
    }

    pub(super) fn unload(&self, name: &SeriesName) {
        let mut loaded = self.quotes.charts.imported.loaded.lock();
        loaded.remove(name);
        with_bars!(self.quotes, name.price(), |bars| RecentImports::replace(bars, &name.symbol, None));
    }

    /// Unloads the series of other owners. Returns the own ones that are not loaded in their newest version.
    fn outdated(&self) -> Vec<(SeriesName, Imported)> {
        for price in [BarPrice::Mid, BarPrice::Trade] {
            for symbol in with_bars!(self.quotes, price, |bars| RecentImports::with_new_room(bars)) {
                self.quotes
                    .charts
                    .imported
                    .loaded
                    .lock()
                    .entry(SeriesName::new(&symbol, price))
                    .and_modify(|version| *version = 0);
            }
        }
        let mut all = self.quotes.charts.imported.list(None, usize::MAX);
        all.retain(|(name, imported)| {
            let loaded = self.quotes.charts.imported.loaded.lock().get(name).copied();
            let is_own = self.quotes.market.owner_elsewhere(&name.symbol).is_none();
            if !is_own && loaded.is_some() {
                self.collect(name);
                self.unload(name);
            }
            is_own && loaded < Some(imported.version)
        });
        all
    }
}

impl BarArchive {
    /// Follows the owners of the imported series until cancelled.
    pub async fn follow_imports(self: Arc<Self>, cancel: CancellationToken) {
        let follow = async {
            let mut saved_at = Instant::now();
            while self.persistence.is_configured() && self.quotes.market.upstream().is_none() {
                self.imports.list_new_peers().await;
                let began = Instant::now();
                let outdated = self.imports.outdated();
                let pause = OWNERS_INTERVAL.max(began.elapsed() * PAUSE_FACTOR).min(SAVE_INTERVAL);
                let reader = &self;
                let load = |(name, imported)| async move { reader.load(&name, &imported).await };
                stream::iter(outdated).for_each_concurrent(READS_MAX, load).await;
                if saved_at.elapsed() >= SAVE_INTERVAL {
                    saved_at = Instant::now();
                    for name in self.imports.loaded_names() {
                        self.imports.collect(&name);
                        tokio::task::yield_now().await;
                    }
                }
                tokio::time::sleep(pause).await;
            }
        };
        cancel.run_until_cancelled(follow).await;
        cancel.cancelled().await;
    }

    async fn load(&self, name: &SeriesName, imported: &Imported) {
        let (recent, version) = self.read_recent(name, imported).await;
        let mut loaded = self.quotes.charts.imported.loaded.lock();
        // The symbol can have been removed, or imported again.
        if self.quotes.charts.imported.get(name).is_some_and(|known| known.version == imported.version) {
            self.imports.set_recent(name, recent);
            loaded.insert(name.clone(), version);
        }
    }

    /// The newest rows of a series, and their version. It is 0 if the rows of a node can be missing, so that the next round reads them again.
    pub(super) async fn read_recent(&self, name: &SeriesName, imported: &Imported) -> (RecentImports, u64) {
        let asked = self.peers.view();
        let is_same_cluster = || self.peers.view().members().iter().all(|it| asked.member(&it.node).is_some());
        let mut recent = RecentImports::default();
        let mut missing = MissingRows::default();
        for (interval, end) in Interval::ALL.into_iter().zip(imported.ends).filter(|(_, end)| *end > i64::MIN) {
            let limit = RecentImports::rows(interval);
            let query = RowsQuery { name: name.clone(), interval, time: i64::MIN..end, limit };
            let mut series = ImportedSeries::new(interval);
            let from = self.read_imported_rows(query, &mut series, &mut missing).await;
            // A longer bar would lose its repair if it were built again without an unreadable row. No bar is built from days.
            let readable_from = missing.unreadable_until.take().filter(|_| interval != Interval::Day);
            recent.set(series, readable_from.unwrap_or(from));
        }
        self.imports.collect(name);
        (recent, if missing.silent.is_empty() && is_same_cluster() { imported.version } else { 0 })
    }
}
