//! Derived topics at an edge node, which reads them from the core cluster and keeps the last responses for an outage.

use std::sync::Arc;

use futures_util::future::join_all;
use hashbrown::HashMap;
use tickwire_access::{
    settings::ActiveSettings,
    topic_names::{ALL_COPIES, ALL_TICKERS},
};
use tickwire_market::Symbol;
use tickwire_pubsub::requests::Handlers;

use super::{
    source::{DerivedAnswer, DerivedQuery, DerivedSource, StaleSymbols},
    wire::ReadDerived,
};
use crate::quotes::MayRead;

/// The most bars or symbols in the answer to one query of an edge node.
const LIMIT_MAX: usize = 1_000;

/// The last responses of the core cluster, except for bars.
#[derive(Debug, Default)]
pub(super) struct LastAnswers {
    statistics: HashMap<Symbol, DerivedAnswer>,
    /// Each ranking of the live symbols, and that of their delayed copies.
    movers: [Option<DerivedAnswer>; 2],
    active: [Option<DerivedAnswer>; 2],
    day_leaders: [Option<DerivedAnswer>; 2],
}

impl DerivedAnswer {
    /// Removes the symbols from a ranking that its readers here may not see.
    /// An edge node can have stricter rules than the core cluster.
    pub(super) fn readable(mut self, settings: &ActiveSettings, of_copies: bool) -> Self {
        let is_shown = |symbol: &Symbol| settings.is_for_readers_of_all(symbol, of_copies);
        match &mut self {
            Self::Movers(movers, _) => movers.retain(|(symbol, _)| is_shown(symbol)),
            Self::Active(active, _) => active.retain(|(symbol, _)| is_shown(symbol)),
            Self::DayLeaders(leaders, _) => leaders.symbols.retain(|(symbol, _)| is_shown(symbol)),
            Self::Elsewhere | Self::Bars { .. } | Self::Statistics(_) => {}
        }
        self
    }
}

impl DerivedSource {
    /// Answers the requests of an edge node, for the whole cluster.
    pub fn serve_edge_node(self: &Arc<Self>, may_read: MayRead, handlers: &mut Handlers) {
        let source = Arc::clone(self);
        handlers.serve(move |_, ReadDerived(queries)| {
            let mut answers = vec![DerivedAnswer::Elsewhere; queries.len()];
            let is_allowed = |(_, query): &(usize, DerivedQuery)| match query {
                DerivedQuery::Bars(bars) => bars.query.limit <= LIMIT_MAX && may_read(&bars.symbol.ticker_topic()),
                DerivedQuery::Statistics(symbol) => may_read(&symbol.ticker_topic()),
                DerivedQuery::Movers(ranking) | DerivedQuery::Active(ranking) | DerivedQuery::DayLeaders(ranking) => {
                    ranking.limit <= LIMIT_MAX && may_read(if ranking.of_copies { ALL_COPIES } else { ALL_TICKERS })
                }
            };
            let reads = queries.into_iter().enumerate().filter(is_allowed).collect();
            let parts = source.read_derived(reads, |(_, query): &(usize, DerivedQuery)| query);
            async move {
                for ((index, _), answer) in join_all(parts).await.into_iter().flatten() {
                    answers[index] = answer.unwrap_or(DerivedAnswer::Elsewhere);
                }
                answers
            }
        });
    }

    /// Keeps a response of the core cluster, or replaces a missing one by the last one.
    pub(super) fn or_last(&self, query: &DerivedQuery, answer: Option<DerivedAnswer>) -> Option<DerivedAnswer> {
        let mut last = self.last_answers.lock();
        let side = usize::from(query.ranks_copies());
        let all_stale = |ranking: DerivedAnswer| ranking.with_stale(|_| true);
        match (query, &answer) {
            (DerivedQuery::Bars(bars), None) => {
                return self.quotes.kept_bars.lock().read(bars).map(DerivedAnswer::open_bars);
            }
            (DerivedQuery::Statistics(symbol), None) => return last.statistics.get(symbol).cloned(),
            (DerivedQuery::Movers { .. }, None) => return last.movers[side].clone().map(all_stale),
            (DerivedQuery::Active { .. }, None) => return last.active[side].clone().map(all_stale),
            (DerivedQuery::DayLeaders { .. }, None) => return last.day_leaders[side].clone().map(all_stale),
            (DerivedQuery::Bars(bars), Some(DerivedAnswer::Bars { read, .. })) => {
                self.quotes.kept_bars.lock().keep(bars, read)
            }
            (DerivedQuery::Statistics(symbol), Some(DerivedAnswer::Statistics(read))) if read.has_figures() => {
                if last.statistics.len() >= self.quotes.market.config().symbols_max {
                    last.statistics.clear();
                }
                last.statistics.insert(symbol.clone(), DerivedAnswer::Statistics(read.clone()));
            }
            (DerivedQuery::Movers { .. }, Some(DerivedAnswer::Movers(..))) => last.movers[side].clone_from(&answer),
            (DerivedQuery::Active { .. }, Some(DerivedAnswer::Active(..))) => last.active[side].clone_from(&answer),
            (DerivedQuery::DayLeaders { .. }, Some(DerivedAnswer::DayLeaders(..))) => {
                last.day_leaders[side].clone_from(&answer)
            }
            // On the wire, an empty list of active symbols looks like an empty list of movers.
            (DerivedQuery::Active { .. }, Some(DerivedAnswer::Movers(..))) => {
                return Some(last.active[side].insert(DerivedAnswer::Active(Vec::new(), StaleSymbols::new())).clone());
            }
            (_, Some(_)) => {}
        }
        answer
    }
}
