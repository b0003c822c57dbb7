//! Reads what derived topics need from the nodes that own the symbols.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::counter;
use futures_util::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use tickwire_access::settings::{ActiveSettings, SettingsHandle};
use tickwire_bars::{BarPrice, SeriesAnswer};
use tickwire_history::charts::{LastImport, wire::ReadBars};
use tickwire_market::{Answer, Moment, State, Symbol, statistics::Statistics};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, Handlers},
};
use tickwire_runtime::metrics;

use super::{
    active::{Active, most_active},
    copy_bars::CompletedBars,
    day_leaders::DayLeaders,
    movers::Movers,
    rankings::Rankings,
    wire::ReadDerived,
};
use crate::quotes::{Quotes, SymbolStatistics};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The pause before the statistics of a moving symbol are read again.
const MOVING_PAUSE: Duration = Duration::from_millis(50);

/// How long a request waits for them. It is short, because the waits for many symbols can add up.
const MOVING_WAIT: Duration = Duration::from_millis(1_200);

/// The most queries of a request. A larger one is divided.
pub(super) const QUERIES_MAX: usize = 500;

/// For how long the owner adds an older bar to its answers after a correction or a late trade. Nodes ask several times
/// per second.
const REVISED_US: i64 = 5_000_000;

/// Something that the owner of a symbol computes from its quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DerivedQuery {
    Bars(ReadBars),
    Statistics(Symbol),
    /// The symbols with the largest rise and fall, this many of each.
    Movers(Ranking),
    /// The symbols with the most trades.
    Active(Ranking),
    /// Both lists by the trading day.
    DayLeaders(Ranking),
}

/// The length of a ranking, and whether it has the delayed copies instead of the live symbols.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ranking {
    pub limit: usize,
    pub of_copies: bool,
}

impl DerivedQuery {
    pub fn ranks_copies(&self) -> bool {
        matches!(self, Self::Movers(ranking) | Self::Active(ranking) | Self::DayLeaders(ranking) if ranking.of_copies)
    }
}

/// The answer to a [`DerivedQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DerivedAnswer {
    /// Another node owns the symbol.
    Elsewhere,
    Bars {
        read: SeriesAnswer,
        /// Whether the time or the session of the last bar is over.
        is_over: bool,
        import: Option<LastImport>,
    },
    Statistics(SymbolStatistics),
    Movers(Vec<(Symbol, Statistics)>, StaleSymbols),
    Active(Active, StaleSymbols),
    DayLeaders(DayLeaders, StaleSymbols),
}

/// The symbols of a ranking whose tickers are not live.
pub(crate) type StaleSymbols = BTreeSet<Symbol>;

impl DerivedAnswer {
    /// Marks the symbols of a ranking that are stale.
    pub fn with_stale(mut self, is_stale: impl Fn(&Symbol) -> bool) -> Self {
        fn among<T>(list: &[(Symbol, T)], is_stale: impl Fn(&Symbol) -> bool) -> StaleSymbols {
            list.iter().map(|(symbol, _)| symbol.clone()).filter(is_stale).collect()
        }
        match &mut self {
            Self::Movers(list, stale) => *stale = among(list, is_stale),
            Self::Active(list, stale) => *stale = among(list, is_stale),
            Self::DayLeaders(leaders, stale) => *stale = among(&leaders.symbols, is_stale),
            Self::Elsewhere | Self::Bars { .. } | Self::Statistics(_) => {}
        }
        self
    }

    /// Removes the symbols from a ranking that its readers may not see by the rules of this node.
    fn readable(mut self, settings: &ActiveSettings, of_copies: bool) -> Self {
        let is_shown = |symbol: &Symbol| settings.is_for_readers_of_all(symbol, of_copies);
        match &mut self {
            Self::Movers(movers, _) => movers.retain(|(symbol, _)| is_shown(symbol)),
            Self::Active(active, _) => active.retain(|(symbol, _)| is_shown(symbol)),
            Self::DayLeaders(leaders, _) => leaders.symbols.retain(|(symbol, _)| is_shown(symbol)),
            Self::Elsewhere | Self::Bars { .. } | Self::Statistics(_) => {}
        }
        self
    }

    /// Bars from a source that cannot say whether the last one is complete.
    pub fn open_bars(read: SeriesAnswer) -> Self {
        Self::Bars { read, is_over: false, import: None }
    }
}

/// Computes the values of derived topics for the symbols of this node, and reads those of other nodes.
#[derive(Debug)]
pub struct DerivedSource {
    pub(super) quotes: Arc<Quotes>,
    settings: SettingsHandle,
    pub(super) completed_bars: Mutex<CompletedBars>,
    pub(super) absent_nodes: AbsentNodes,
    pub rankings: Rankings,
    /// When the symbols of the rankings were last found stale.
    stale_at: Mutex<BTreeMap<Symbol, Instant>>,
}

/// Returns the nodes that have left in the last 24 hours, and whose bars are in their data directories.
pub struct AbsentNodes(pub Box<dyn Fn() -> Vec<String> + Send + Sync>);

impl std::fmt::Debug for AbsentNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AbsentNodes")
    }
}

/// The answers to some reads, in any order. `None`: the owner did not answer.
pub(super) type Answered<R> = Vec<(R, Option<DerivedAnswer>)>;

impl DerivedSource {
    pub fn new(quotes: Arc<Quotes>, settings: SettingsHandle, absent_nodes: AbsentNodes) -> Self {
        Self {
            rankings: Rankings::new(Arc::clone(&quotes), settings.clone()),
            quotes,
            settings,
            completed_bars: Mutex::default(),
            absent_nodes,
            stale_at: Mutex::default(),
        }
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let source = Arc::clone(self);
        handlers.serve(move |_, ReadDerived(queries)| {
            let source = Arc::clone(&source);
            async move { source.answer_derived(queries).await }
        });
    }

    /// Reads values from their owners, with one request for each owner. Each result has a part of the answers.
    pub fn read_derived<R: Send + 'static>(
        self: &Arc<Self>,
        reads: Vec<R>,
        query: fn(&R) -> &DerivedQuery,
    ) -> Vec<BoxFuture<'static, Answered<R>>> {
        let mut by_owner = BTreeMap::<Option<NodeId>, Vec<R>>::new();
        let mut answers: Vec<BoxFuture<'static, Answered<R>>> = Vec::new();
        for read in reads {
            match query(&read) {
                _ if let Some(upstream) = self.quotes.market.upstream() => {
                    by_owner.entry(Some(upstream.node().clone())).or_default().push(read);
                }
                DerivedQuery::Bars(bars) => {
                    let owner = self.quotes.market.owner_elsewhere(&bars.symbol);
                    by_owner.entry(owner).or_default().push(read);
                }
                DerivedQuery::Statistics(symbol) => {
                    by_owner.entry(self.quotes.market.owner_elsewhere(symbol)).or_default().push(read);
                }
                list
                @ (DerivedQuery::Movers { .. } | DerivedQuery::Active { .. } | DerivedQuery::DayLeaders { .. }) => {
                    let source = Arc::clone(self);
                    let list = list.clone();
                    answers.push(Box::pin(async move { vec![(read, source.list_of_all_nodes(list).await)] }));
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
                            source.answer_derived(queries).await.into_iter().map(Some).collect()
                        }
                    };
                    part.into_iter().zip(answers).collect()
                }));
            }
        }
        answers
    }

    /// The statistics of a symbol, without its activity. Empty if the owner does not answer.
    pub async fn statistics_of(&self, symbol: &Symbol) -> SymbolStatistics {
        let began = Instant::now();
        loop {
            // The symbol can be moving, and its bars follow it in a moment. An edge node gets the same answer for a
            // refused symbol.
            let may_wait = began.elapsed() < MOVING_WAIT && self.quotes.market.upstream().is_none();
            match self.quotes.market.owner_elsewhere(symbol) {
                None if may_wait && !self.has_statistics(symbol) => {}
                None => return self.quotes.own_last_day(symbol, Moment::now().unix_us),
                Some(owner) => {
                    match self.ask_derived(&owner, vec![DerivedQuery::Statistics(symbol.clone())]).await.pop() {
                        Some(Some(DerivedAnswer::Statistics(statistics))) => {
                            return SymbolStatistics { activity: None, ..statistics };
                        }
                        Some(Some(DerivedAnswer::Elsewhere)) if may_wait => {}
                        _ => return SymbolStatistics::default(),
                    }
                }
            }
            tokio::time::sleep(MOVING_PAUSE).await;
        }
    }

    /// The day of a symbol follows an import a moment after its bars.
    fn has_statistics(&self, symbol: &Symbol) -> bool {
        self.quotes.charts.has_own_bars(symbol) && !self.quotes.market.due_summaries().contains(symbol)
    }

    /// Answers for the symbols that this node owns.
    async fn answer_derived(&self, queries: Vec<DerivedQuery>) -> Vec<DerivedAnswer> {
        let now = Moment::now().unix_us;
        let mut answers = Vec::with_capacity(queries.len());
        let mut copy_reads = Vec::new();
        for query in queries {
            let answer = match query {
                DerivedQuery::Bars(bars)
                    if self.quotes.market.is_copy(&bars.symbol) && self.quotes.charts.has_own_bars(&bars.symbol) =>
                {
                    let index = answers.len();
                    copy_reads.push(async move { (index, self.bars_of_copy(bars).await) });
                    DerivedAnswer::Elsewhere
                }
                DerivedQuery::Bars(bars) if self.quotes.charts.has_own_bars(&bars.symbol) => self.own_bars(&bars, now),
                DerivedQuery::Statistics(symbol) if self.has_statistics(&symbol) => {
                    DerivedAnswer::Statistics(self.quotes.own_statistics(&symbol, now))
                }
                DerivedQuery::Bars(_) | DerivedQuery::Statistics(_) => DerivedAnswer::Elsewhere,
                DerivedQuery::Active(Ranking { limit, of_copies }) => {
                    let active = self.rankings.leaders(of_copies).await.active.clone();
                    DerivedAnswer::Active(most_active(active, limit), StaleSymbols::new())
                }
                DerivedQuery::Movers(Ranking { limit, of_copies }) => {
                    let movers = self.rankings.leaders(of_copies).await.movers.clone();
                    DerivedAnswer::Movers(Movers::of(movers, limit).into_symbols(), StaleSymbols::new())
                }
                DerivedQuery::DayLeaders(Ranking { of_copies, .. }) => DerivedAnswer::DayLeaders(
                    self.rankings.leaders(of_copies).await.of_day.clone(),
                    StaleSymbols::new(),
                ),
            };
            answers.push(answer.with_stale(|symbol| self.is_stale_here(symbol)));
        }

        for (index, answer) in join_all(copy_reads).await {
            answers[index] = answer;
        }
        answers
    }

    pub(super) fn own_bars(&self, bars: &ReadBars, now_us: i64) -> DerivedAnswer {
        // The bars must not be older than the import that the answer names.
        let last_import = |price| (price, self.quotes.charts.last_import(&bars.symbol, price));
        let imports = [BarPrice::Mid, BarPrice::Trade].map(last_import);
        let read = self.quotes.charts.own_bars(bars, now_us - REVISED_US);

        let last = read.prices.bars.last();
        let is_over =
            last.is_some_and(|bar| self.quotes.is_bar_over(&bars.symbol, bars.query.interval, bar.start, now_us));
        let import = imports.into_iter().find(|(price, _)| *price == read.price()).and_then(|(_, import)| import);
        DerivedAnswer::Bars { read, is_over, import }
    }

    /// A symbol stays stale in a ranking until a list with its new price has been computed.
    fn is_stale_here(&self, symbol: &Symbol) -> bool {
        const RECOVERY: Duration = Duration::from_millis(2_500);
        let is_stale = match self.quotes.market.latest(symbol) {
            Answer::Ready(latest) => !latest.is_ok_and(|latest| latest.status.state == State::Ok),
            // A symbol that has just moved keeps its last status here.
            Answer::Waiting(_) => false,
        };
        let now = Instant::now();
        let mut stale_at = self.stale_at.lock();
        stale_at.retain(|_, at| now < *at + RECOVERY);
        if is_stale {
            stale_at.insert(symbol.clone(), now);
        }
        stale_at.contains_key(symbol)
    }

    /// Asks another node. The result has an entry for each query.
    pub(super) async fn ask_derived(&self, owner: &NodeId, queries: Vec<DerivedQuery>) -> Vec<Option<DerivedAnswer>> {
        let request = ReadDerived(queries);
        let mut answers = self.send_request(owner, &request).await;
        let now = Moment::now().unix_us;
        for pair in request.0.iter().zip(&mut answers) {
            if let (DerivedQuery::Statistics(symbol), Some(DerivedAnswer::Statistics(read))) = pair {
                self.quotes.sessions.renew(&mut read.session, symbol, now);
            }
        }
        answers
    }

    async fn send_request(&self, owner: &NodeId, request: &ReadDerived) -> Vec<Option<DerivedAnswer>> {
        if let Some(upstream) = &self.quotes.upstream {
            let answers = upstream.derived(request).await.into_iter().zip(&request.0);
            let settings = self.settings.load();
            return answers.map(|(answer, query)| Some(answer?.readable(&settings, query.ranks_copies()))).collect();
        }

        let count = request.0.len();
        let error = match self.quotes.peers.ask(owner, request, DEADLINE).await {
            Ok(answers) if answers.len() == count => return answers.into_iter().map(Some).collect(),
            Ok(_) => CallError::Request(RequestError::Timeout),
            Err(error) => error,
        };
        tracing::debug!(%owner, %error, count, "node does not answer; its bars and statistics are not updated");
        counter!(metrics::DERIVED_UNREAD).increment(count as u64);
        vec![None; count]
    }

    /// The movers or the most active symbols of each node.
    async fn list_of_all_nodes(&self, list: DerivedQuery) -> Option<DerivedAnswer> {
        let of_copies = list.ranks_copies();
        let request = ReadDerived(vec![list]);
        let others = self.quotes.peers.ask_others(&request, DEADLINE);
        let (others, mut own) = join(others, self.answer_derived(request.0)).await;
        let mut all = own.pop()?;
        for other in others {
            match (&mut all, other.answer.map(|mut answers| answers.pop())) {
                (DerivedAnswer::Movers(all, stale), Ok(Some(DerivedAnswer::Movers(more, more_stale)))) => {
                    all.extend(more);
                    stale.extend(more_stale);
                }
                (DerivedAnswer::Active(all, stale), Ok(Some(DerivedAnswer::Active(more, more_stale)))) => {
                    all.extend(more);
                    stale.extend(more_stale);
                }
                (DerivedAnswer::DayLeaders(all, stale), Ok(Some(DerivedAnswer::DayLeaders(more, more_stale)))) => {
                    all.merge(more);
                    stale.extend(more_stale);
                }
                (_, Ok(_)) => {}
                (_, Err(error)) => {
                    tracing::debug!(node = %other.node, %error, "node does not answer; its symbols are not in the top lists");
                }
            }
        }
        Some(all.readable(&self.settings.load(), of_copies))
    }
}
