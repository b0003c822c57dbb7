//! Reads what derived topics need from the nodes that own the symbols.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::counter;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream,
};
use parking_lot::Mutex;
use tickwire_market::{
    Moment, Symbol,
    bars::{BarsAnswer, BarsQuery},
    statistics::Statistics,
};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, Handlers},
};

use super::{movers::Movers, wire::ReadDerived};
use crate::{
    live::LiveSettings,
    metrics,
    quotes::{Quotes, wire::ReadBars},
};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The most queries of a request. A larger one is divided.
pub(super) const QUERIES_MAX: usize = 500;

/// Nodes of version 0.2.0 answer only one query at a time. This many wait in parallel.
const SINGLE_QUERIES: usize = 16;

/// Something that the owner of a symbol computes from its quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DerivedQuery {
    Bars {
        symbol: Symbol,
        query: BarsQuery,
    },
    Statistics(Symbol),
    /// The symbols with the largest rise and fall, this many of each.
    Movers {
        limit: usize,
    },
}

/// The answer to a [`DerivedQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DerivedAnswer {
    /// Another node owns the symbol.
    Elsewhere,
    Bars(BarsAnswer),
    Statistics(Option<Statistics>),
    Movers(Vec<(Symbol, Statistics)>),
}

/// Computes the values of derived topics for the symbols of this node, and reads those of other nodes.
#[derive(Debug)]
pub(crate) struct DerivedSource {
    quotes: Arc<Quotes>,
    live: LiveSettings,
    /// The movers of this node. Every node with subscribers asks for them once per second.
    movers: Mutex<Option<KnownMovers>>,
}

#[derive(Debug)]
struct KnownMovers {
    computed_at: Instant,
    limit: usize,
    symbols: Vec<(Symbol, Statistics)>,
}

/// The answers to some reads, in any order. `None`: the owner did not answer.
pub(super) type Answered<R> = Vec<(R, Option<DerivedAnswer>)>;

impl DerivedSource {
    pub(crate) fn new(quotes: Arc<Quotes>, live: LiveSettings) -> Self {
        Self { quotes, live, movers: Mutex::default() }
    }

    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let source = Arc::clone(self);
        handlers.serve(move |from, ReadDerived(queries)| ready(source.answer_derived(from, queries)));
    }

    /// Reads values from their owners, with one request for each owner. Each result has a part of the answers.
    pub(super) fn read_derived<R: Send + 'static>(
        self: &Arc<Self>,
        reads: Vec<R>,
        query: fn(&R) -> &DerivedQuery,
    ) -> Vec<BoxFuture<'static, Answered<R>>> {
        let mut by_owner = BTreeMap::<Option<NodeId>, Vec<R>>::new();
        let mut answers: Vec<BoxFuture<'static, Answered<R>>> = Vec::new();
        for read in reads {
            match query(&read) {
                DerivedQuery::Bars { symbol, .. } | DerivedQuery::Statistics(symbol) => {
                    by_owner.entry(self.quotes.market.owner_elsewhere(symbol)).or_default().push(read);
                }
                DerivedQuery::Movers { limit } => {
                    let source = Arc::clone(self);
                    let limit = *limit;
                    answers.push(Box::pin(async move {
                        let movers = source.movers_of_all_nodes(limit).await;
                        vec![(read, Some(DerivedAnswer::Movers(movers)))]
                    }));
                }
            }
        }
        for (owner, mut reads) in by_owner {
            while !reads.is_empty() {
                let part = reads.split_off(reads.len().saturating_sub(QUERIES_MAX));
                let queries = part.iter().map(|read| query(read).clone()).collect();
                let source = Arc::clone(self);
                let owner = owner.clone();
                answers.push(Box::pin(async move {
                    let answers = match owner {
                        Some(owner) => source.ask_derived(&owner, queries).await,
                        None => {
                            // Other tasks of this thread run between the parts.
                            tokio::task::yield_now().await;
                            source.answer_derived(source.quotes.peers.local(), queries).into_iter().map(Some).collect()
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
        let Some(owner) = self.quotes.market.owner_elsewhere(symbol) else {
            return self.quotes.statistics.read(symbol, Moment::now().unix_us);
        };
        let answers = self.ask_derived(&owner, vec![DerivedQuery::Statistics(symbol.clone())]).await;
        match answers.into_iter().next()?? {
            DerivedAnswer::Statistics(statistics) => statistics,
            _ => None,
        }
    }

    /// Answers for the symbols that this node owns.
    fn answer_derived(&self, from: &NodeId, queries: Vec<DerivedQuery>) -> Vec<DerivedAnswer> {
        let now = Moment::now().unix_us;
        let is_owner = |symbol: &Symbol| self.quotes.market.owner_elsewhere(symbol).is_none();
        let answer = |query| match query {
            DerivedQuery::Bars { symbol, query } if is_owner(&symbol) => {
                DerivedAnswer::Bars(self.quotes.bars.query(&symbol, query))
            }
            DerivedQuery::Statistics(symbol) if is_owner(&symbol) => {
                DerivedAnswer::Statistics(self.quotes.statistics.read(&symbol, now))
            }
            DerivedQuery::Movers { limit } => {
                let mut movers = self.own_movers(limit, now);
                movers.retain(|(symbol, _)| self.quotes.market.is_readable_by(from, symbol));
                DerivedAnswer::Movers(movers)
            }
            DerivedQuery::Bars { .. } | DerivedQuery::Statistics(_) => DerivedAnswer::Elsewhere,
        };
        queries.into_iter().map(answer).collect()
    }

    /// Asks another node. The result has an entry for each query.
    async fn ask_derived(&self, owner: &NodeId, queries: Vec<DerivedQuery>) -> Vec<Option<DerivedAnswer>> {
        let count = queries.len();
        let request = ReadDerived(queries);
        let error = match self.quotes.peers.ask(owner, &request, DEADLINE).await {
            Ok(answers) if answers.len() == count => return answers.into_iter().map(Some).collect(),
            Ok(_) => CallError::Request(RequestError::Timeout),
            Err(error) => error,
        };
        if error == CallError::NotUnderstood {
            let single = request.0.into_iter().map(|query| self.ask_older_node(owner, query));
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
        let request = ReadBars { symbol, query: source.unwrap_or(query) };
        match self.quotes.peers.ask(owner, &request, DEADLINE).await {
            Ok(Some(bars)) if source.is_some() => Some(DerivedAnswer::Bars(bars.merge(query))),
            Ok(Some(bars)) => Some(DerivedAnswer::Bars(bars)),
            _ => None,
        }
    }

    /// The symbols with the largest changes of each node.
    async fn movers_of_all_nodes(&self, limit: usize) -> Vec<(Symbol, Statistics)> {
        let request = ReadDerived(vec![DerivedQuery::Movers { limit }]);
        let others = self.quotes.peers.ask_others(&request, DEADLINE).await;
        let mut all = self.own_movers(limit, Moment::now().unix_us);
        for other in others {
            match other.answer {
                Ok(answers) => {
                    for answer in answers {
                        if let DerivedAnswer::Movers(movers) = answer {
                            all.extend(movers);
                        }
                    }
                }
                Err(error) => {
                    tracing::debug!(node = %other.node, %error, "node does not answer; its symbols are not among the movers")
                }
            }
        }
        all
    }

    /// The symbols of this node with the largest changes, computed at most once per second. Symbols that not every reader of `ticker:*` may read are
    /// left out.
    fn own_movers(&self, limit: usize, now_us: i64) -> Vec<(Symbol, Statistics)> {
        const FRESH: Duration = Duration::from_millis(900);
        let mut known = self.movers.lock();
        if let Some(known) = known.as_ref().filter(|known| known.limit == limit && known.computed_at.elapsed() < FRESH)
        {
            return known.symbols.clone();
        }
        let live = self.live.load();
        let symbols =
            self.quotes.market.owned_symbols().into_iter().filter(|symbol| live.is_for_readers_of_all_tickers(symbol));
        let changes = symbols.filter_map(|symbol| {
            let statistics = self.quotes.statistics.read(&symbol, now_us)?;
            Some((symbol, statistics))
        });
        let symbols = Movers::of(changes.collect(), limit).into_symbols();
        *known = Some(KnownMovers { computed_at: Instant::now(), limit, symbols: symbols.clone() });
        symbols
    }
}
