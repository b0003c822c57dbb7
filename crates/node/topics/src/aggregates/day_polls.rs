//! Makes rows from the statistics of nodes up to 0.6.0.

use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use tickwire_market::Symbol;

use super::{DerivedAnswer, DerivedQuery, DerivedSource};
use crate::rows::{DayPolls, PolledDay, Row};

impl DayPolls for DerivedSource {
    fn poll(self: Arc<Self>, symbols: Vec<Symbol>) -> BoxFuture<'static, Vec<(Symbol, PolledDay)>> {
        let reads = symbols.into_iter().map(|symbol| (symbol.clone(), DerivedQuery::Statistics(symbol))).collect();
        let parts = join_all(self.read_derived(reads, |(_, query)| query));

        let day_of = |answer| match answer {
            Some(DerivedAnswer::Statistics(statistics)) => PolledDay::Known(Box::new(Row::of_statistics(&statistics))),
            Some(_) => PolledDay::Unavailable,
            None => PolledDay::Unanswered,
        };
        Box::pin(async move {
            parts.await.into_iter().flatten().map(|((symbol, _), answer)| (symbol, day_of(answer))).collect()
        })
    }
}
