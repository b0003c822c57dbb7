//! The fields of the trading day. Their owners compute them, and a node reads them once a second for all its lists.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde_json::json;
use tickwire_market::unstable::TradingDay;
use tickwire_pubsub::unstable::ticks_every;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Watchlists,
    fields::{Cells, DAY_FIELDS},
    symbol::WatchedSymbol,
};
use crate::topics::{
    aggregates::{DerivedAnswer, DerivedQuery, DerivedSource, payload},
    quotes::LastDay,
};

const TICK: Duration = Duration::from_millis(250);
/// A little less than four ticks.
const READ_EVERY: Duration = Duration::from_millis(900);
/// A row is stale if its day has not been read for this long.
const AGE_MAX: Duration = Duration::from_secs(3);
/// The time in which a quote usually reaches the bars.
const BARS_DELAY: Duration = Duration::from_millis(100);
/// New symbols wait this long for others, because each round visits all symbols.
const GATHER: Duration = Duration::from_millis(10);

/// The trading day of one symbol, and when to read it. Pure.
#[derive(Debug, Default)]
pub(super) struct Day {
    readers: usize,
    /// `None` until the first read has ended.
    newest: Option<(Arc<Cells>, Box<Figures>)>,
    /// When the last successful read began. `None` if the day is out of date.
    read_at: Option<Instant>,
    /// Reads that began earlier do not count.
    not_before: Option<Instant>,
    is_being_read: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Figures {
    day: Option<TradingDay>,
    is_open: Option<bool>,
    /// Whether a node is away with its bars.
    lacks_node: bool,
}

struct Read {
    symbol: Arc<WatchedSymbol>,
    query: DerivedQuery,
    began: Instant,
}

impl Watchlists {
    /// Keeps the days of the watched symbols up to date until cancelled.
    pub(crate) async fn read_days(self: Arc<Self>, source: Arc<DerivedSource>, cancel: CancellationToken) {
        let mut ticks = ticks_every(TICK);
        let mut answers = FuturesUnordered::new();
        let mut has_readers = true;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                Some(answered) = answers.next() => {
                    apply(answered, source.lacks_nodes());
                    continue;
                }
                () = self.day_wanted.notified() => tokio::time::sleep(GATHER).await,
                _ = ticks.tick(), if has_readers => {}
            }
            let mut symbols: Vec<_> = self.symbols.lock().values().cloned().collect();
            symbols.retain(|symbol| symbol.with_day(|day| day.readers > 0));
            has_readers = !symbols.is_empty();
            let now = Instant::now();
            let reads = symbols.into_iter().filter_map(|symbol| Read::if_due(symbol, now)).collect();
            answers.extend(source.read_derived(reads, |read: &Read| &read.query));
        }
    }
}

fn apply(answers: Vec<(Read, Option<DerivedAnswer>)>, lacks_node: bool) {
    for (read, answer) in answers {
        let figures = match answer {
            Some(DerivedAnswer::Statistics(LastDay { days, session, .. })) => Some(Figures {
                day: days.and_then(|days| days.newest().copied()),
                is_open: session.map(|session| session.is_open),
                lacks_node,
            }),
            _ => None,
        };
        if read.symbol.with_day(|day| day.answer(read.began, figures)) {
            read.symbol.wake_rows();
        }
    }
}

impl Read {
    fn if_due(symbol: Arc<WatchedSymbol>, now: Instant) -> Option<Self> {
        let (has_expired, is_due) = symbol.with_day(|day| (day.expire(now), day.begin_read(now)));
        if has_expired {
            symbol.wake_rows();
        }
        is_due.then(|| Self { query: DerivedQuery::Statistics(symbol.name.clone()), symbol, began: now })
    }
}

impl Drop for Read {
    fn drop(&mut self) {
        self.symbol.with_day(|day| day.is_being_read = false);
    }
}

impl Day {
    /// Returns whether it is the only reader. Nobody has kept the day up to date then.
    pub(super) fn add_reader(&mut self) -> bool {
        if self.readers == 0 {
            self.newest = None;
            self.read_at = None;
        }
        self.readers += 1;
        self.readers == 1
    }

    pub(super) fn remove_reader(&mut self) {
        self.readers -= 1;
    }

    pub(super) fn cells(&self) -> Option<Arc<Cells>> {
        self.newest.as_ref().map(|(cells, _)| Arc::clone(cells))
    }

    pub(super) fn is_current(&self) -> bool {
        self.read_at.is_some()
    }

    /// The ticker has recovered, but the day still has the prices from before its outage.
    pub(super) fn outdate(&mut self, now: Instant) {
        self.read_at = None;
        self.not_before = Some(now + BARS_DELAY);
    }

    fn expire(&mut self, now: Instant) -> bool {
        self.read_at.take_if(|read_at| now >= *read_at + AGE_MAX).is_some()
    }

    fn begin_read(&mut self, now: Instant) -> bool {
        let due = self.read_at.map(|read_at| read_at + READ_EVERY).max(self.not_before);
        due <= Some(now) && !std::mem::replace(&mut self.is_being_read, true)
    }

    /// Takes the result of a read, which is `None` if the owner has not answered. Returns whether the rows must change.
    fn answer(&mut self, began: Instant, figures: Option<Figures>) -> bool {
        let was_current = self.is_current();
        if figures.is_some() && self.not_before <= Some(began) {
            self.read_at = Some(began);
        }
        let is_new =
            self.newest.as_ref().is_none_or(|(_, known)| figures.as_ref().is_some_and(|read| *read != **known));
        if is_new {
            let figures = figures.unwrap_or_default();
            self.newest = Some((Arc::new(figures.to_cells()), Box::new(figures)));
        }
        is_new || was_current != self.is_current()
    }
}

impl Figures {
    fn to_cells(&self) -> Cells {
        let mut json = self.day.as_ref().map_or_else(|| json!({}), payload::trading_day);
        // In a row, `last` is the price of the last trade.
        json["close"] = json["last"].take();
        json["market_open"] = json!(self.is_open);
        if self.lacks_node {
            json["gap"] = json!(true);
        }
        Cells::of(json.to_string().as_bytes(), DAY_FIELDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn day_is_out_of_date_while_its_owner_does_not_answer() {
        let start = Instant::now();
        let mut day = Day::default();
        assert!(day.cells().is_none() && day.begin_read(start) && !day.begin_read(start));
        assert!(day.answer(start, None) && day.cells().is_some() && !day.is_current());
        assert!(day.answer(start, Some(Figures::default())) && day.is_current());
        assert!(!day.answer(start + READ_EVERY, None) && !day.expire(start + READ_EVERY));
        assert!(day.expire(start + AGE_MAX) && !day.is_current());
    }

    #[test]
    fn read_from_before_the_recovery_of_a_ticker_does_not_count() {
        let start = Instant::now();
        let mut day = Day::default();
        day.answer(start, Some(Figures::default()));
        day.outdate(start);
        assert!(!day.answer(start, Some(Figures::default())) && !day.is_current());
        assert!(!day.begin_read(start) && day.begin_read(start + BARS_DELAY));
        assert!(day.answer(start + BARS_DELAY, Some(Figures::default())) && day.is_current());
    }
}
