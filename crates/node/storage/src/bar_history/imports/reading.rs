//! Reads imported rows from all stores, and lays them over the live bars.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
    time::Duration,
};

use ::metrics::counter;
use futures_util::TryStreamExt as _;
use tickwire_bars::{BarPrice, BarsQuery, CompactBars, ImportedSeries, Interval, RecentImports};
use tickwire_history::charts::{BarHistory, SeriesName, with_other_past};
use tickwire_market::Symbol;
use tickwire_pubsub::requests::{CallError, NodeAnswer};
use tickwire_runtime::{metrics, telemetry};
use tickwire_store::Entry;

use super::{
    ImportError,
    keys::{bars_row, key_range, read_bars_row},
    wire::{ImportRequest, RowsQuery},
    with_bars,
};
use crate::bar_history::BarArchive;

/// The most rows of an answer, usually half a megabyte.
const ROWS_MAX: usize = 128;

/// How long a node or its store may take to answer.
const DEADLINE: Duration = Duration::from_secs(5);

/// The fewest live bars of a further read, which is needed because an import has removed those of the first one.
const FURTHER_BARS_MIN: usize = 5_000;

/// The names of the nodes whose rows a read lacks.
#[derive(Debug, Default)]
pub(super) struct MissingRows {
    /// They, or their stores, are absent or do not answer.
    pub(super) silent: BTreeSet<String>,
    /// They have the newest version of a row, and no copy of it can be read.
    pub(super) unreadable: BTreeSet<String>,
    /// The time at which the newest unreadable row ends.
    pub(super) unreadable_until: Option<i64>,
}

/// A row as one node has it.
struct RowCopy {
    node: String,
    row: Entry,
}

impl BarArchive {
    /// The newest bars of a range of time, with the imported ones.
    pub(crate) async fn history_with_imports(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        price: Option<BarPrice>,
    ) -> Result<BarHistory, CallError> {
        self.imports.list_new_peers().await;
        let is_imported =
            |price: &BarPrice| self.quotes.charts.imported.get(&SeriesName::new(symbol, *price)).is_some();
        let mut history = self.live_history(symbol, query, price).await?;
        // A new owner may not know the imported series yet, and the bars of a quiet symbol are only in the stores.
        let is_guess = price.is_none() && history.day.is_none() && !is_imported(&history.price);
        if is_guess && (is_imported(&BarPrice::Trade) || history.bars.is_empty() && self.persistence.is_configured()) {
            let trades = self.live_history(symbol, query, Some(BarPrice::Trade)).await?;
            if is_imported(&BarPrice::Trade) || !trades.bars.is_empty() {
                history = trades;
            }
        }
        if is_imported(&history.price) {
            Box::pin(self.add_imported(&SeriesName::new(symbol, history.price), query, &mut history)).await?;
        }
        if price.is_none() {
            Box::pin(self.add_other_past(symbol, query, &mut history)).await?;
        }
        Ok(history)
    }

    async fn add_other_past(
        &self,
        symbol: &Symbol,
        query: BarsQuery,
        history: &mut BarHistory,
    ) -> Result<(), CallError> {
        let Some(other) = self.quotes.charts.other_past(symbol, history.price).await else { return Ok(()) };
        let own = std::mem::take(&mut history.bars);
        let from = own.iter().next().filter(|_| own.len() >= query.limit).map(|bar| bar.start).or(query.from);
        self.add_imported(&SeriesName::new(symbol, other), BarsQuery { from, ..query }, history).await?;
        let past = std::mem::take(&mut history.bars);
        let unite = move || {
            let newest_first: CompactBars =
                with_other_past(own.iter_any().rev(), past.iter_any().rev()).take(query.limit).collect();
            newest_first.iter_any().rev().collect()
        };
        history.bars = blocking(unite).await;
        Ok(())
    }

    async fn add_imported(
        &self,
        name: &SeriesName,
        query: BarsQuery,
        history: &mut BarHistory,
    ) -> Result<(), CallError> {
        let from = query.from.unwrap_or(i64::MIN);
        let mut live = std::mem::take(&mut history.bars);
        let mut asked = query;
        let mut left = query.limit;
        // The parts and their bars are in the reverse order of time.
        let mut parts = Vec::<CompactBars>::new();
        let mut missing = MissingRows::default();
        loop {
            let live_from = live.iter().next().filter(|_| live.len() >= asked.limit).map_or(from, |bar| bar.start);
            let to = asked.to.unwrap_or(i64::MAX);
            let (imported, start) = self.imported(name, query.interval, live_from..to, left, &mut missing).await;
            let part: CompactBars = blocking(move || {
                let live = live.iter_any().rev().take_while(|any| any.bar.start >= start);
                imported.over(live, start..to).take(left).collect()
            })
            .await;
            left -= part.len();
            parts.push(part);
            if left == 0 || start <= from {
                break;
            }
            asked = BarsQuery { to: Some(start), limit: left.max(FURTHER_BARS_MIN), ..query };
            let earlier = self.live_history(&name.symbol, asked, Some(name.price())).await?;
            history.missing.extend(earlier.missing);
            history.lost.extend(earlier.lost);
            live = earlier.bars;
        }
        history.missing.extend(missing.silent.into_iter().chain(missing.unreadable));
        history.bars = blocking(move || parts.iter().flat_map(CompactBars::iter_any).rev().collect()).await;
        Ok(())
    }

    /// The newest rows of a time that have at least `bars` bars, and the time from which they are complete.
    pub(super) async fn imported(
        &self,
        name: &SeriesName,
        interval: Interval,
        time: Range<i64>,
        bars: usize,
        missing: &mut MissingRows,
    ) -> (ImportedSeries, i64) {
        let mut series = ImportedSeries::new(interval);
        let mut end =
            self.quotes.charts.imported.get(name).map_or(i64::MIN, |it| it.ends[interval.index()]).min(time.end);
        let mut limit = ImportedSeries::rows_for(bars).min(ROWS_MAX);
        while time.start < end && series.count_before(time.end) < bars {
            let query = RowsQuery { name: name.clone(), interval, time: time.start..end, limit };
            end = self.read_imported_rows(query, &mut series, missing).await;
            missing.silent.extend(self.persistence.absent_nodes(&self.peers.view()).into_keys());
            limit = ROWS_MAX.min(2 * limit);
        }
        (series, end.max(time.start))
    }

    /// Adds the rows of a query from all stores. Returns the time from which the series is complete.
    pub(super) async fn read_imported_rows(
        &self,
        query: RowsQuery,
        series: &mut ImportedSeries,
        missing: &mut MissingRows,
    ) -> i64 {
        let mut copies = self.copies_of_rows(&query, &mut missing.silent).await;
        copies.sort_by(|one, other| newest_first(&one.row, &other.row));
        let rows: Vec<_> = copies.chunk_by(|one, other| one.row.key == other.row.key).take(query.limit).collect();
        for copies in &rows {
            for node in add_newest(series, copies) {
                missing.unreadable.insert(node);
                missing.unreadable_until = missing.unreadable_until.max(end_of(&copies[0].row));
            }
            tokio::task::coop::consume_budget().await;
        }
        let has_more = rows.len() == query.limit;
        let oldest = rows.iter().rev().find_map(|copies| read_bars_row(copies[0].row.clone())).filter(|_| has_more);
        oldest.map_or(query.time.start, |(interval, row)| ImportedSeries::start_of(interval, row.number))
    }

    async fn copies_of_rows(&self, query: &RowsQuery, silent: &mut BTreeSet<String>) -> Vec<RowCopy> {
        // In a shared store, only the owner can have newer rows.
        let owner = self.quotes.market.owner_elsewhere(&query.name.symbol);
        let view = self.peers.view();
        let nodes = view.members().iter().map(|member| member.node.clone());
        let skipped = nodes.filter(|node| self.persistence.is_shared() && Some(node) != owner.as_ref()).collect();
        let others = self.peers.ask_others_except(&skipped, &ImportRequest::Read(query.clone()), DEADLINE);
        let (own, others) = tokio::join!(self.own_imported_rows(query), others);
        silent.extend(own.is_err().then(|| self.peers.local().name.to_string()));
        let own_copy = |row| RowCopy { node: self.peers.local().name.to_string(), row };
        let mut copies: Vec<_> = own.unwrap_or_default().into_iter().map(own_copy).collect();
        for NodeAnswer { node, answer, .. } in others {
            match answer {
                Ok(Ok(answer)) => {
                    copies.extend(answer.rows.into_iter().map(|row| RowCopy { node: node.name.to_string(), row }))
                }
                Ok(Err(_)) | Err(_) => silent.extend([node.name.to_string()]),
            }
        }
        copies
    }

    /// The rows of a query in the memory and the store of this node.
    pub(super) async fn own_imported_rows(&self, query: &RowsQuery) -> Result<Vec<Entry>, ImportError> {
        let RowsQuery { name, interval, time, limit } = query;
        if !self.persistence.is_configured() {
            return Ok(Vec::new());
        }
        let stored = tokio::time::timeout(DEADLINE, self.stored_rows(query)).await;
        let stored = stored.map_err(|_| ImportError::Unavailable("the store does not answer".to_owned()))??;
        let newer = with_bars!(self.quotes, name.price(), |bars| RecentImports::newer_rows(
            bars,
            &name.symbol,
            *interval,
            time
        ));
        let mut rows = newer.into_iter().map(|row| bars_row(name, *interval, row)).chain(stored).collect();
        keep_newest(&mut rows, *limit);
        Ok(rows)
    }

    /// A page of a store has thousands of rows, so this begins with a small range of keys.
    async fn stored_rows(
        &self,
        RowsQuery { name, interval, time, limit }: &RowsQuery,
    ) -> Result<Vec<Entry>, ImportError> {
        let store = self.persistence.loaded_store()?;
        let (first, last) = ImportedSeries::rows_in(*interval, time).into_inner();
        let wanted = i64::try_from(*limit).unwrap_or(1);
        let near = first.max(last - wanted + 1);
        let far = first.max(near - 16 * wanted);
        let ranges = [near..=last, RangeInclusive::new(far, near - 1), RangeInclusive::new(first, far - 1)];
        let mut rows = Vec::new();
        for numbers in ranges.iter().filter(|numbers| !numbers.is_empty()) {
            let mut pages = store.scan_range(key_range(name, *interval, numbers));
            while rows.len() < *limit
                && let Some(page) = pages.try_next().await?
            {
                rows.extend(page);
            }
        }
        Ok(rows)
    }
}

/// Adds a readable copy of the newest version of a row, which comes first. If there is none, returns the nodes with that version.
fn add_newest(series: &mut ImportedSeries, copies: &[RowCopy]) -> Vec<String> {
    let mut unreadable = Vec::new();
    for RowCopy { node, row } in copies.iter().take_while(|copy| copy.row.stamp == copies[0].row.stamp) {
        if read_bars_row(row.clone()).is_some_and(|(_, row)| series.add(row).is_ok()) {
            return Vec::new();
        }
        counter!(metrics::STORE_UNREADABLE).increment(1);
        let place = format!("{} at {node}", row.key.escape_ascii());
        telemetry::warn("import_unavailable", "a row with imported bars is unreadable", &place);
        unreadable.push(node.clone());
    }
    unreadable
}

fn end_of(row: &Entry) -> Option<i64> {
    let (interval, row) = read_bars_row(row.clone())?;
    Some(ImportedSeries::start_of(interval, row.number.saturating_add(1)))
}

/// Orders rows by their times, and the copies of a row by their versions.
fn newest_first(one: &Entry, other: &Entry) -> Ordering {
    (&one.key, Reverse(one.stamp)).cmp(&(&other.key, Reverse(other.stamp)))
}

/// Keeps the newest copy of each row, and of these the `limit` rows with the latest times.
fn keep_newest(rows: &mut Vec<Entry>, limit: usize) {
    rows.sort_by(newest_first);
    rows.dedup_by(|next, row| next.key == row.key);
    rows.truncate(limit);
}

/// Years of bars take longer than a request may block its thread.
async fn blocking(work: impl FnOnce() -> CompactBars + Send + 'static) -> CompactBars {
    // A panic was logged by its hook.
    tokio::task::spawn_blocking(work).await.unwrap_or_default()
}
