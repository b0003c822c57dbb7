//! Keeps the leading symbols of this node while anybody asks for a ranking.
//!
//! Each symbol has a few [scores](Scores). Only those of changed symbols are computed again, and all of them when the
//! 24 hours move or a session ends. This happens in a task of its own, in short steps, so it holds up no quote.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tickwire_access::settings::{ActiveSettings, SettingsHandle};
use tickwire_bars::{Interval, TradeBar};
use tickwire_market::{Moment, Symbol, TradingDay, UpdateTap as _, is_discoverable, statistics::Statistics};
use tokio::sync::{Notify, watch};

use super::{
    active::{ACTIVE, Active, most_active},
    day_leaders::DayLeaders,
    movers::{MOVERS, Movers},
};
use crate::quotes::Quotes;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// The scores are dropped this long after the last request.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// After so much work, other tasks run.
const STEP: Duration = Duration::from_micros(500);

/// The length of the longest list.
const LEADERS: usize = if MOVERS > ACTIVE { MOVERS } else { ACTIVE };

/// The rankings of this node. [`run`](Self::run) must run.
#[derive(Debug)]
pub struct Rankings {
    quotes: Arc<Quotes>,
    settings: SettingsHandle,
    asked_at: Mutex<Option<Instant>>,
    asked: Notify,
    /// The symbols that have changed since the last round. `None` while nobody asks.
    changed: Mutex<Option<HashSet<Symbol>>>,
    /// Those of the live symbols, and those of their delayed copies. `None` until the first round has ended.
    leaders: watch::Sender<Option<[Arc<Leaders>; 2]>>,
}

/// The symbols of this node that can be in a ranking.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    pub(super) movers: Vec<(Symbol, Statistics)>,
    pub(super) active: Active,
    pub(super) of_day: DayLeaders,
}

/// What the rankings show of a symbol.
struct Figures {
    change: Option<Statistics>,
    traded: Option<TradeBar>,
    day: Option<TradingDay>,
    /// The newest trading day of its market.
    current_day: i64,
}

/// The numbers by which a symbol is ranked. Zero keeps it out of a list.
#[derive(Debug, Clone, Copy)]
struct Scores {
    is_copy: bool,
    change: f64,
    trades: f64,
    /// As in [`DayLeaders`].
    date: Option<i64>,
    day_change: f64,
    day_trades: f64,
}

/// The scores of all symbols.
#[derive(Default)]
struct Table {
    scores: HashMap<Symbol, Scores>,
    /// At this time, some of them change without a new price.
    expires_us: i64,
}

impl Rankings {
    pub(super) fn new(quotes: Arc<Quotes>, settings: SettingsHandle) -> Self {
        Self {
            quotes,
            settings,
            asked_at: Mutex::default(),
            asked: Notify::new(),
            changed: Mutex::default(),
            leaders: watch::Sender::new(None),
        }
    }

    /// The leaders of the last round. The first request waits for one.
    pub(super) async fn leaders(&self, of_copies: bool) -> Arc<Leaders> {
        *self.asked_at.lock() = Some(Instant::now());
        self.asked.notify_one();

        let mut leaders = self.leaders.subscribe();
        let known = leaders.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
        known.map(|known| Arc::clone(&known[usize::from(of_copies)])).unwrap_or_default()
    }

    /// Takes note of symbols that have changed on this node, come to it or left it.
    pub fn note_changes(&self, symbols: &[Symbol]) {
        if let Some(changed) = &mut *self.changed.lock() {
            changed.extend(symbols.iter().cloned());
        }
    }

    /// Never returns.
    pub async fn run(&self) {
        loop {
            self.leaders.send_replace(None);
            *self.changed.lock() = None;
            while !self.is_wanted() {
                self.asked.notified().await;
            }

            let _interest = self.quotes.market.watch_changes();
            *self.changed.lock() = Some(HashSet::new());
            self.rank_while_wanted().await;
        }
    }

    fn is_wanted(&self) -> bool {
        self.asked_at.lock().is_some_and(|asked_at| asked_at.elapsed() < KEPT_FOR)
    }

    async fn rank_while_wanted(&self) {
        let mut table = Table::default();
        let mut settings = self.settings.load();
        while self.is_wanted() || self.leaders.borrow().is_none() {
            let mut symbols = self.changed.lock().replace(HashSet::new()).unwrap_or_default();
            let now_us = Moment::now().unix_us;
            let earlier = std::mem::replace(&mut settings, self.settings.load());

            let is_expired = table.expires_us <= now_us || !Arc::ptr_eq(&earlier, &settings);
            if is_expired {
                let period = Interval::FiveMinutes.micros();
                table = Table { scores: HashMap::new(), expires_us: (now_us.div_euclid(period) + 1) * period };
                // The market does not list a symbol that has only imported bars.
                symbols.extend(
                    self.quotes.market.owned_symbols().into_iter().chain(self.quotes.charts.imported.symbols()),
                );
            }
            if is_expired || !symbols.is_empty() {
                tokio::join!(self.quotes.bars.caught_up(), self.quotes.trade_bars.caught_up());
                self.score(&mut table, symbols, &settings, now_us).await;
                let leaders = [false, true].map(|of_copies| Arc::new(self.select(&table, of_copies, now_us)));
                self.leaders.send_replace(Some(leaders));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Expired contracts, and symbols that not every reader of `ticker:*` may read, are left out.
    async fn score(&self, table: &mut Table, symbols: HashSet<Symbol>, settings: &ActiveSettings, now_us: i64) {
        let mut step_began = Instant::now();
        for symbol in symbols {
            let is_copy = settings.delays.is_copy(&symbol);
            let has_expired = self.quotes.sessions.has_expired(&symbol, settings.instruments.get(&symbol), now_us);
            let is_listed =
                !has_expired && is_discoverable(&symbol) && settings.is_for_readers_of_all(&symbol, is_copy);
            let session_ends_us = self.quotes.sessions.state(&symbol, now_us).and_then(|session| session.next_us);
            table.expires_us = table.expires_us.min(session_ends_us.unwrap_or(i64::MAX));

            match is_listed.then(|| self.figures(&symbol, now_us)).flatten() {
                Some(figures) => table.scores.insert(symbol, figures.scores(is_copy)),
                None => table.scores.remove(&symbol),
            };
            if step_began.elapsed() >= STEP {
                tokio::task::yield_now().await;
                step_began = Instant::now();
            }
        }
    }

    /// `None` if another node owns the symbol.
    fn figures(&self, symbol: &Symbol, now_us: i64) -> Option<Figures> {
        let summary = self.quotes.own_summary(symbol)?.summary;
        let day = summary.days.newest().copied();
        let current_day = self.quotes.sessions.current_day(symbol, now_us);

        let (change, traded) = summary.quote.map_or((None, None), |_| self.quotes.own_movement(symbol, day, now_us));
        Some(Figures { change, traded, day, current_day })
    }

    fn select(&self, table: &Table, of_copies: bool, now_us: i64) -> Leaders {
        let all = || table.scores.iter().filter(|(_, scores)| scores.is_copy == of_copies);
        let newest_date = all().map(|(_, scores)| scores.date).max().flatten();
        let of_day = |scores: &Scores, score: f64| if scores.date == newest_date { score } else { 0.0 };

        let mut lists = [const { Best(Vec::new()) }; 6];
        for (symbol, it) in all() {
            let day_change = of_day(it, it.day_change);
            let scores = [it.change, -it.change, it.trades, day_change, -day_change, of_day(it, it.day_trades)];
            lists.iter_mut().zip(scores).for_each(|(best, score)| best.offer(score, symbol));
        }

        // The date counts in the lists of the day even if no symbol has moved.
        let mut leaders = Leaders::default();
        leaders.of_day.date = newest_date;
        for symbol in lists.iter().flat_map(|best| &best.0).map(|(_, symbol)| *symbol).collect::<HashSet<_>>() {
            let Some(Figures { change, traded, day, current_day }) = self.figures(symbol, now_us) else { continue };
            leaders.movers.extend(change.map(|change| (symbol.clone(), change)));
            leaders.active.extend(traded.map(|traded| (symbol.clone(), traded)));
            day.into_iter().for_each(|day| leaders.of_day.add(symbol.clone(), day, current_day));
        }

        leaders.of_day.truncate(LEADERS);
        let movers = Movers::of(leaders.movers, LEADERS).into_symbols();
        Leaders { movers, active: most_active(leaders.active, LEADERS), of_day: leaders.of_day }
    }
}

impl Figures {
    #[expect(clippy::cast_precision_loss, reason = "no symbol has 2^53 trades in a day")]
    fn scores(&self, is_copy: bool) -> Scores {
        let day_prices = self.day.and_then(|day| day.since_previous_close());
        Scores {
            is_copy,
            change: self.change.map_or(0.0, |prices| prices.change_ratio()),
            trades: self.traded.map_or(0.0, |traded| traded.totals.trades as f64),
            date: self.day.map(|day| DayLeaders::date_of(&day, self.current_day)),
            day_change: day_prices.map_or(0.0, |prices| prices.change_ratio()),
            // A day of imported bars has a volume, but no number of trades.
            day_trades: self.day.and_then(|day| day.daily.totals).map_or(0.0, |totals| totals.trades as f64 + 1.0),
        }
    }
}

/// The symbols with the highest scores above zero, best first. Equal ones are ordered by name.
struct Best<'a>(Vec<(f64, &'a Symbol)>);

impl<'a> Best<'a> {
    fn offer(&mut self, score: f64, symbol: &'a Symbol) {
        let is_ahead = |(other, name): &(f64, &Symbol)| other.total_cmp(&score).then(symbol.cmp(name)).is_gt();
        if score > 0.0 && !self.0.get(LEADERS - 1).is_some_and(is_ahead) {
            self.0.insert(self.0.partition_point(is_ahead), (score, symbol));
            self.0.truncate(LEADERS);
        }
    }
}
