//! The bars of a delayed copy for its topics. They are [completed from its original](tickwire_history::charts::Charts::read_with_original) for
//! each new subscriber, and for later reads only while the copy's own ones have a gap.

use std::{
    collections::{BTreeSet, HashMap},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use tickwire_bars::{AnyBar, Bar, BarPrice, BarsQuery, Interval, SeriesAnswer};
use tickwire_market::{Moment, Symbol};
use tickwire_pubsub::{RequestError, requests::CallError};

use super::source::{DerivedAnswer, DerivedQuery, DerivedSource};
#[cfg(doc)]
use crate::quotes::Quotes;
use tickwire_history::charts::{BarHistory, OwnBars, series_of, wire::ReadBars};

/// Each node reads a topic four times a second, and a daily bar keeps its gap all day. So a result is continued with
/// the copy's own ticks for this long.
const CONTINUED_FOR: Duration = Duration::from_secs(10);

/// The results of recent reads, by their series and their start. The subscribed topics bound them.
#[derive(Debug, Default)]
pub(super) struct CompletedBars {
    reads: HashMap<(Symbol, Interval, BarPrice, Option<i64>), Completed>,
    swept_at: Option<Instant>,
}

#[derive(Debug)]
struct Completed {
    at: Instant,
    own: Vec<AnyBar>,
    shown: Vec<AnyBar>,
}

impl Completed {
    /// `None` unless the only change is that the open bar has got further prices.
    fn continued(&self, own: &[AnyBar]) -> Option<Vec<AnyBar>> {
        let (before, earlier) = self.own.split_last()?;
        let (now, same) = own.split_last()?;
        let (shown, closed) = self.shown.split_last()?;
        let is_same_bar = |other: &AnyBar| other.bar.start == before.bar.start;
        if same != earlier || !is_same_bar(now) || !is_same_bar(shown) || now.bar.revision != before.bar.revision {
            return None;
        }

        let added = now.bar.count.checked_sub(before.bar.count)?;
        let mut open = *shown;
        if added > 0 {
            let Bar { high, low, close, .. } = now.bar;
            let count = shown.bar.count + added;
            open.bar = Bar { high: high.max(shown.bar.high), low: low.min(shown.bar.low), close, count, ..shown.bar };
        }
        if let Some(totals) = &mut open.totals {
            totals.add(&now.totals?.without(&before.totals?)?);
        }
        Some(closed.iter().copied().chain([open]).collect())
    }
}

impl CompletedBars {
    fn get(&self, request: &ReadBars, price: BarPrice, own: &[AnyBar]) -> Option<Vec<AnyBar>> {
        let known = self.reads.get(&(request.symbol.clone(), request.query.interval, price, request.query.from))?;
        if known.at.elapsed() < CONTINUED_FOR { known.continued(own) } else { None }
    }

    fn keep(&mut self, request: &ReadBars, price: BarPrice, completed: Completed) {
        if self.swept_at.is_none_or(|at| at.elapsed() > CONTINUED_FOR) {
            self.swept_at = Some(completed.at);
            self.reads.retain(|_, known| known.at.elapsed() < CONTINUED_FOR);
        }
        self.reads.insert((request.symbol.clone(), request.query.interval, price, request.query.from), completed);
    }
}

impl DerivedSource {
    /// For a copy that this node owns.
    pub(super) async fn bars_of_copy(&self, request: ReadBars) -> DerivedAnswer {
        let own = self.own_bars(&request, Moment::now().unix_us);
        let DerivedAnswer::Bars { read, import, .. } = &own else { return own };
        let own_bars = bars_from(read, request.query);
        let is_first_read = request.query.from.is_none();
        if !is_first_read && own_bars.iter().all(|any| !any.bar.gap) {
            return own;
        }

        let continued = self.completed_bars.lock().get(&request, read.price(), &own_bars);
        let (price, shown) = match continued {
            Some(shown) => (read.price(), shown),
            None => match self.complete(&request, own_bars).await {
                Ok(completed) => completed,
                // The subscribers ask again.
                Err(_) => return DerivedAnswer::Elsewhere,
            },
        };

        let ReadBars { symbol, query, .. } = &request;
        let now_us = Moment::now().unix_us;
        let is_over =
            shown.last().is_some_and(|it| self.quotes.is_bar_over(symbol, query.interval, it.bar.start, now_us));
        let revised = read.bars().filter(|any| price == read.price() && Some(any.bar.start) < query.from);
        let mut completed = series_of(price, revised.chain(shown));
        completed.prices.day = read.prices.day;
        DerivedAnswer::Bars { read: completed, is_over, import: import.clone() }
    }

    async fn complete(&self, request: &ReadBars, own: Vec<AnyBar>) -> Result<(BarPrice, Vec<AnyBar>), CallError> {
        let BarHistory { price, bars, .. } = self.quotes.charts.read_with_original(self, request.clone()).await?;
        let shown: Vec<_> = bars.iter_any().collect();

        // A tick that has arrived in the meantime may be in the result, and must not be added to it again.
        let after = self.quotes.charts.own_bars(request, i64::MAX);
        if request.query.from.is_some() && after.price() == price && bars_from(&after, request.query) == own {
            self.completed_bars.lock().keep(
                request,
                price,
                Completed { at: Instant::now(), own, shown: shown.clone() },
            );
        }
        Ok((price, shown))
    }
}

impl OwnBars for DerivedSource {
    /// Only the owner of a copy reads its bars, so no other node completes them a second time.
    fn read_own(&self, request: ReadBars) -> BoxFuture<'_, Result<BarHistory, CallError>> {
        Box::pin(async move {
            let query = request.query;
            let answer = match self.quotes.market.owner_elsewhere(&request.symbol) {
                Some(_) if self.quotes.market.is_copy(&request.symbol) => None,
                Some(owner) => self.ask_derived(&owner, vec![DerivedQuery::Bars(request)]).await.pop().flatten(),
                None => self
                    .quotes
                    .charts
                    .has_own_bars(&request.symbol)
                    .then(|| self.own_bars(&request, Moment::now().unix_us)),
            };

            let Some(DerivedAnswer::Bars { read, .. }) = answer else { return Err(RequestError::Timeout.into()) };
            let bars = bars_from(&read, query).into_iter().collect();
            Ok(BarHistory {
                price: read.price(),
                bars,
                day: read.prices.day,
                missing: BTreeSet::new(),
                lost: Vec::new(),
            })
        })
    }
}

/// The bars of an answer without the earlier ones that were revised.
fn bars_from(read: &SeriesAnswer, query: BarsQuery) -> Vec<AnyBar> {
    read.bars().filter(|any| Some(any.bar.start) >= query.from).collect()
}
