//! Reads what derived topics need from the nodes that own the symbols.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::counter;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use parking_lot::Mutex;
use tickwire_market::{Moment, Symbol, statistics::Statistics};
use tickwire_pubsub::{NodeId, RequestError};

use super::{Answer, CallError, ClusterService, DerivedAnswer, DerivedQuery, Request};
use crate::{metrics, topics::derived::Movers};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The most queries of a request. A larger one is divided.
pub(super) const QUERIES_MAX: usize = 500;

/// Nodes of version 0.2.0 answer only one query at a time. This many wait in parallel.
const SINGLE_QUERIES: usize = 16;

/// The movers of this node. Every node with subscribers asks for them once per second.
#[derive(Debug, Default)]
pub(crate) struct OwnMovers(Mutex<Option<KnownMovers>>);

#[derive(Debug)]
struct KnownMovers {
    computed_at: Instant,
    limit: usize,
    symbols: Vec<(Symbol, Statistics)>,
}

/// The answers to some reads, in any order. `None`: the owner did not answer.
pub(crate) type Answered<R> = Vec<(R, Option<DerivedAnswer>)>;

impl ClusterService {
    /// Reads values from their owners, with one request for each owner. Each result has a part of the answers.
    pub(crate) fn read_derived<R: Send + 'static>(
        self: &Arc<Self>,
        reads: Vec<R>,
        query: fn(&R) -> &DerivedQuery,
    ) -> Vec<BoxFuture<'static, Answered<R>>> {
        let mut by_owner = BTreeMap::<Option<NodeId>, Vec<R>>::new();
        let mut answers: Vec<BoxFuture<'static, Answered<R>>> = Vec::new();
        for read in reads {
            match query(&read) {
                DerivedQuery::Bars { symbol, .. } | DerivedQuery::Statistics(symbol) => {
                    by_owner.entry(self.market.owner_elsewhere(symbol)).or_default().push(read);
                }
                DerivedQuery::Movers { limit } => {
                    let (service, limit) = (Arc::clone(self), *limit);
                    answers.push(Box::pin(async move {
                        let movers = service.movers_of_all_nodes(limit).await;
                        vec![(read, Some(DerivedAnswer::Movers(movers)))]
                    }));
                }
            }
        }
        for (owner, mut reads) in by_owner {
            while !reads.is_empty() {
                let part = reads.split_off(reads.len().saturating_sub(QUERIES_MAX));
                let queries = part.iter().map(|read| query(read).clone()).collect();
                let (service, owner) = (Arc::clone(self), owner.clone());
                answers.push(Box::pin(async move {
                    let answers = match owner {
                        Some(owner) => service.ask_derived(&owner, queries).await,
                        None => {
                            // Other tasks of this thread run between the parts.
                            tokio::task::yield_now().await;
                            service.answer_derived(service.peers.local(), queries).into_iter().map(Some).collect()
                        }
                    };
                    part.into_iter().zip(answers).collect()
                }));
            }
        }
        answers
    }

    /// The last 24 hours of a symbol. `None` without quotes in this time, or if the owner does not answer.
    pub(crate) async fn statistics_of(&self, symbol: &Symbol) -> Option<Statistics> {
        let Some(owner) = self.market.owner_elsewhere(symbol) else {
            return self.statistics.read(symbol, Moment::now().unix_us);
        };
        let answers = self.ask_derived(&owner, vec![DerivedQuery::Statistics(symbol.clone())]).await;
        match answers.into_iter().next()?? {
            DerivedAnswer::Statistics(statistics) => statistics,
            _ => None,
        }
    }

    /// Answers for the symbols that this node owns.
    pub(super) fn answer_derived(&self, from: &NodeId, queries: Vec<DerivedQuery>) -> Vec<DerivedAnswer> {
        let now = Moment::now().unix_us;
        let is_owner = |symbol: &Symbol| self.market.owner_elsewhere(symbol).is_none();
        let answer = |query| match query {
            DerivedQuery::Bars { symbol, query } if is_owner(&symbol) => {
                DerivedAnswer::Bars(self.bars.query(&symbol, query))
            }
            DerivedQuery::Statistics(symbol) if is_owner(&symbol) => {
                DerivedAnswer::Statistics(self.statistics.read(&symbol, now))
            }
            DerivedQuery::Movers { limit } => {
                let mut movers = self.own_movers(limit, now);
                movers.retain(|(symbol, _)| self.market.is_readable_by(from, symbol));
                DerivedAnswer::Movers(movers)
            }
            DerivedQuery::Bars { .. } | DerivedQuery::Statistics(_) => DerivedAnswer::Elsewhere,
        };
        queries.into_iter().map(answer).collect()
    }

    /// Asks another node. The result has an entry for each query.
    async fn ask_derived(&self, owner: &NodeId, queries: Vec<DerivedQuery>) -> Vec<Option<DerivedAnswer>> {
        let count = queries.len();
        let request = Request::Derived(queries);
        let error = match self.peers.ask(owner, &request, DEADLINE).await {
            Ok(Answer::Derived(answers)) if answers.len() == count => return answers.into_iter().map(Some).collect(),
            Ok(_) => CallError::Request(RequestError::Timeout),
            Err(error) => error,
        };
        if let (CallError::NotUnderstood, Request::Derived(queries)) = (error, request) {
            let single = queries.into_iter().map(|query| self.ask_older_node(owner, query));
            return stream::iter(single).buffered(SINGLE_QUERIES).collect().await;
        }
        tracing::debug!(%owner, %error, count, "node does not answer; its bars and statistics are not updated");
        counter!(metrics::DERIVED_UNREAD).increment(count as u64);
        vec![None; count]
    }

    /// Asks a node of version 0.2.0, which has bars but no statistics.
    async fn ask_older_node(&self, owner: &NodeId, query: DerivedQuery) -> Option<DerivedAnswer> {
        let DerivedQuery::Bars { symbol, query } = query else { return Some(DerivedAnswer::Statistics(None)) };
        let source = query.of_source();
        let request = Request::Bars { symbol, query: source.unwrap_or(query) };
        match self.peers.ask(owner, &request, DEADLINE).await {
            Ok(Answer::Bars(Some(bars))) if source.is_some() => Some(DerivedAnswer::Bars(bars.merge(query))),
            Ok(Answer::Bars(Some(bars))) => Some(DerivedAnswer::Bars(bars)),
            _ => None,
        }
    }

    /// The symbols with the largest changes of each node.
    async fn movers_of_all_nodes(&self, limit: usize) -> Vec<(Symbol, Statistics)> {
        let request = Request::Derived(vec![DerivedQuery::Movers { limit }]);
        let others = self.peers.ask_others(&request, DEADLINE).await;
        let mut all = self.own_movers(limit, Moment::now().unix_us);
        for other in others {
            match other.answer {
                Ok(Answer::Derived(answers)) => {
                    for answer in answers {
                        if let DerivedAnswer::Movers(movers) = answer {
                            all.extend(movers);
                        }
                    }
                }
                answer => {
                    tracing::debug!(node = %other.node, ?answer, "node does not answer; its symbols are not among the movers")
                }
            }
        }
        all
    }

    /// The symbols of this node with the largest changes, computed at most once per second. Symbols that not every reader of `ticker:*` may read are
    /// left out.
    fn own_movers(&self, limit: usize, now_us: i64) -> Vec<(Symbol, Statistics)> {
        const FRESH: Duration = Duration::from_millis(900);
        let mut known = self.movers.0.lock();
        if let Some(known) = known.as_ref().filter(|known| known.limit == limit && known.computed_at.elapsed() < FRESH)
        {
            return known.symbols.clone();
        }
        let live = self.live.load();
        let symbols =
            self.market.owned_symbols().into_iter().filter(|symbol| live.is_for_readers_of_all_tickers(symbol));
        let changes = symbols.filter_map(|symbol| {
            let statistics = self.statistics.read(&symbol, now_us)?;
            Some((symbol, statistics))
        });
        let symbols = Movers::of(changes.collect(), limit).into_symbols();
        *known = Some(KnownMovers { computed_at: Instant::now(), limit, symbols: symbols.clone() });
        symbols
    }
}
