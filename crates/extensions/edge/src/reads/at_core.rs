//! Answers the reads of an edge node for the whole cluster, within the permissions of its key.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use tickwire_access::topic_names::{ALL_COPIES, ALL_TICKERS};
use tickwire_history::charts::{series_of, wire::ReadBars};
use tickwire_market::Market;
use tickwire_node::Node;
use tickwire_pubsub::requests::Handlers;
use tickwire_topics::{
    aggregates::{DerivedAnswer, DerivedQuery, DerivedSource, wire::ReadDerived},
    quotes::{LatestWithStatistics, Quotes, wire::ListQuotes},
    rows::MayRead,
};

use super::ReadHistory;

/// The most bars in one history. The clients of an edge node cannot ask for more.
const HISTORY_BARS_MAX: usize = 20_000;

/// The most bars or symbols in the answer to one query for a derived topic.
const DERIVED_ITEMS_MAX: usize = 1_000;

/// The smallest page of all quotes from which the permitted ones are picked.
const PAGE_MIN: usize = 250;

/// Registers the reads that one edge node may send.
pub(crate) fn serve(node: &Node, may_read: &MayRead, handlers: &mut Handlers) {
    serve_lists(node, Arc::clone(may_read), handlers);
    serve_histories(node, Arc::clone(may_read), handlers);
    serve_derived(Arc::clone(&node.derived_source), Arc::clone(may_read), handlers);
    node.rows.serve_restricted(Arc::clone(may_read), handlers);
}

fn serve_lists(node: &Node, may_read: MayRead, handlers: &mut Handlers) {
    let quotes = Arc::clone(&node.quotes);
    handlers.serve(move |_, request| list(Arc::clone(&quotes), request, Arc::clone(&may_read)));
}

/// An edge node takes a short list for the end of all quotes, so this reads pages until its list is full.
async fn list(
    quotes: Arc<Quotes>,
    ListQuotes { mut after, limit }: ListQuotes,
    may_read: MayRead,
) -> Vec<LatestWithStatistics> {
    let limit = limit.min(Market::LIST_MAX);
    let mut permitted = Vec::new();
    let mut missing = BTreeSet::new();
    while permitted.len() < limit {
        let page = quotes.list(after, limit.max(PAGE_MIN), &mut missing).await;
        after = page.quotes.last().map(|quote| quote.latest.symbol.to_string());
        permitted.extend(page.quotes.into_iter().filter(|quote| may_read(&quote.latest.symbol.ticker_topic())));
        if page.is_last || after.is_none() {
            break;
        }
    }

    permitted.truncate(limit);
    permitted
}

fn serve_histories(node: &Node, may_read: MayRead, handlers: &mut Handlers) {
    let archive = Arc::clone(&node.bars);
    handlers.serve(move |_, ReadHistory(ReadBars { symbol, query, price })| {
        let is_allowed = may_read(&symbol.ticker_topic()) && query.limit <= HISTORY_BARS_MAX;
        let archive = is_allowed.then(|| Arc::clone(&archive));
        async move {
            let history = archive?.series_history(&symbol, query, price).await.ok()?;
            let mut bars = series_of(history.price, history.bars.iter_any());
            bars.prices.day = history.day;
            Some((bars, history.missing.into_iter().chain(history.lost).collect()))
        }
    });
}

/// A query that is refused, or whose owner does not respond, gets [`DerivedAnswer::Elsewhere`].
fn serve_derived(source: Arc<DerivedSource>, may_read: MayRead, handlers: &mut Handlers) {
    handlers.serve(move |_, ReadDerived(queries)| {
        let mut answers = vec![DerivedAnswer::Elsewhere; queries.len()];
        let reads = queries.into_iter().enumerate().filter(|(_, query)| is_allowed(query, &may_read)).collect();
        let parts = source.read_derived(reads, |(_, query): &(usize, DerivedQuery)| query);
        async move {
            for ((index, _), answer) in join_all(parts).await.into_iter().flatten() {
                answers[index] = answer.unwrap_or(DerivedAnswer::Elsewhere);
            }
            answers
        }
    });
}

fn is_allowed(query: &DerivedQuery, may_read: &MayRead) -> bool {
    match query {
        DerivedQuery::Bars(bars) => bars.query.limit <= DERIVED_ITEMS_MAX && may_read(&bars.symbol.ticker_topic()),
        DerivedQuery::Statistics(symbol) => may_read(&symbol.ticker_topic()),
        DerivedQuery::Movers(ranking) | DerivedQuery::Active(ranking) | DerivedQuery::DayLeaders(ranking) => {
            ranking.limit <= DERIVED_ITEMS_MAX && may_read(if ranking.of_copies { ALL_COPIES } else { ALL_TICKERS })
        }
    }
}
