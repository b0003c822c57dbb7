//! Bars of trades against a model that keeps every trade, also across handovers and restarts.

use std::collections::BTreeMap;

use bytes::Bytes;
use tickwire_quotes::{Decimal, TapTrade, TapTrades, TradeChange, TradeEffect};

use super::{SECOND, decimal, symbol};
use crate::{
    Amount, ArchivedRow, BarsConfig, Base, Choice, CompactBars, Interval, LedgerFacts, Position, SavedBars, Start,
    StoreProgress, TradeBar, UnsavedBars,
    builder::{BarBuilder, Bounds},
    row_keys,
    row_wire::{decode_row, encode_row},
    saved::{RowBars, SavedSymbolBars},
    trade_input::{RebuiltBar, TradeInput, TradeWork},
    wire::encode_symbol,
    worker::{TRADE_BARS_MIN, trades::apply_trades},
};

const BOUNDS: Bounds = Bounds { bars: [1_000; Interval::ALL.len()], symbols: 1, is_saved: true };
const MINUTE: i64 = 60 * SECOND;

/// An hour before a midnight.
const BEGIN: i64 = 20_000 * 86_400 * SECOND - 60 * MINUTE;

/// The market of one symbol, which remembers all trades, and the builder of its owner.
struct Owner {
    builder: BarBuilder<TradeBar>,
    bounds: Bounds,
    /// In the order of arrival. `None`: cancelled.
    trades: Vec<Option<TapTrade>>,
    newest_ts: Option<i64>,
    now: i64,
    /// All records, each with the time of its acceptance.
    ledger: Vec<(TradeChange, i64)>,
    store: BTreeMap<String, ((u64, u64), Bytes)>,
    /// How far the stores have been read at the first trade.
    first_progress: StoreProgress,
}

impl Owner {
    fn new(bounds: Bounds) -> Self {
        let builder = restored_builder(bounds);
        Self {
            builder,
            bounds,
            trades: Vec::new(),
            newest_ts: None,
            now: BEGIN,
            ledger: Vec::new(),
            store: BTreeMap::new(),
            first_progress: StoreProgress::Complete,
        }
    }

    fn add(&mut self, trade: TapTrade) {
        self.trades.push(None);
        self.replace(self.trades.len() - 1, Some(trade));
    }

    fn replace(&mut self, position: usize, added: Option<TapTrade>) {
        let removed = std::mem::replace(&mut self.trades[position], added);
        self.now += SECOND / 4;
        let before = self.end();
        self.ledger.push((TradeChange { removed, added }, self.now));

        self.apply([TradeWork::Batch { before, after: self.end() }]);
        self.apply(self.work_after(before, self.newest_ts));
        self.newest_ts = self.newest_ts.max(added.map(|trade| trade.ts));
        if before.seq == 0 {
            self.start(self.first_progress);
        } else if !self.builder.candidates(&symbol("X"), false).stale.is_empty() {
            self.start(StoreProgress::Reading);
        }
    }

    fn end(&self) -> Position {
        Position { seq: self.ledger.len() as u64, accepted_us: self.ledger.last().map_or(0, |(_, at)| *at) }
    }

    fn apply(&mut self, work: impl IntoIterator<Item = TradeWork>) {
        let inputs: Vec<_> = work.into_iter().map(|work| TradeInput { symbol: symbol("X"), work }).collect();
        apply_trades(&mut self.builder, &inputs);
    }

    fn work_after(&self, before: Position, newest_ts: Option<i64>) -> Vec<TradeWork> {
        let mut all = Vec::new();
        self.with_batch(before, newest_ts, |trades, facts| TradeWork::for_each(trades, facts, |work| all.push(work)));
        all
    }

    fn with_batch(
        &self,
        before: Position,
        newest_ts: Option<i64>,
        take: impl FnOnce(&TapTrades<'_>, &LedgerFacts<'_>),
    ) {
        let (changes, accepted_us): (Vec<_>, Vec<_>) =
            self.ledger[before.seq.try_into().unwrap()..].iter().copied().unzip();
        let trades = TapTrades {
            symbol: &symbol("X"),
            accepted_us: self.now,
            changes: &changes,
            newest_ts,
            remembered: &|_| Vec::new(),
        };
        let facts = LedgerFacts {
            has_trade_in: &|_| false,
            before,
            after: self.end(),
            auctions: &[],
            gaps: &[],
            accepted_us: &accepted_us,
            remembered: &|time| {
                let mut all: Vec<_> = self.trades.iter().flatten().filter(|it| time.contains(&it.ts)).collect();
                all.sort_by_key(|trade| trade.ts);
                all.into_iter().map(|trade| (*trade, None)).collect()
            },
            forgotten_until: None,
            lost_until: None,
            is_repeated: false,
        };

        take(&trades, &facts);
    }

    /// Continues from the best bars that have arrived, as the shard does.
    fn start(&mut self, stores: StoreProgress) {
        let candidates = self.builder.candidates(&symbol("X"), true);
        let Some(choice) = candidates.choose(self.end(), None, |_| true, stores) else { return };
        let replay = match choice {
            Choice::From(Base { position: from, .. }) => {
                let earlier = self.ledger.iter().take(from.seq.try_into().unwrap());
                self.work_after(from, earlier.filter_map(|(change, _)| Some(change.added?.ts)).max())
            }
            Choice::Unite => Vec::new(),
        };

        let mut rebuilt = Vec::new();
        self.with_batch(self.end(), None, |_, facts| {
            rebuilt.extend(candidates.stale.iter().map(|place| RebuiltBar::of(*place, facts, true)));
        });
        let start = Start {
            rebuilt,
            end: self.end(),
            choice,
            replay,
            head: None,
            valid: candidates.positions().collect(),
            invalid: Vec::new(),
            fork: None,
            stores,
            lost: None,
            interruption: None,
            notes: Vec::new(),
            now_us: self.now,
        };
        self.apply([TradeWork::Start(Box::new(start))]);
        if self.builder.candidates(&symbol("X"), false).stale.iter().any(|place| !candidates.stale.contains(place)) {
            self.start(stores);
        }
    }

    /// A new trade, a late one, a correction or a cancellation.
    fn random_change(&mut self, random: &mut fastrand::Rng) {
        let newest = self.newest_ts.unwrap_or(BEGIN);
        let known = random.choice(0..self.trades.len()).filter(|position| self.trades[*position].is_some());
        let ts = match (random.u8(..10), known) {
            (0, Some(position)) => return self.replace(position, None),
            (1, Some(position)) => {
                let ts = self.trades[position].unwrap().ts;
                return self.replace(position, Some(random_trade(random, ts)));
            }
            (2, _) => newest - random.i64(0..30 * MINUTE),
            (3, _) => newest - random.i64(0..8 * SECOND),
            (4, _) => newest + random.i64(0..20 * MINUTE),
            _ => newest + random.i64(0..3) * SECOND / 2,
        };
        self.add(random_trade(random, ts));
    }

    /// Continues on another node. Returns the bars that are on their way there.
    fn hand_over(&mut self) -> Option<Bytes> {
        let mut left = std::mem::replace(&mut self.builder, restored_builder(self.bounds));
        left.remove(&symbol("X")).map(|mut bars| encode_symbol(&mut bars))
    }

    fn receive(&mut self, state: Option<Bytes>) {
        if let Some(state) = state {
            self.builder.receive(&symbol("X"), state);
            self.start(StoreProgress::Reading);
        }
    }

    fn save(&mut self, is_last: bool) {
        let mut unsaved = UnsavedBars::default();
        self.builder.take_unsaved(self.now, is_last, &mut unsaved);
        for SavedBars { key, position, value } in unsaved.encode() {
            let new = ArchivedRow { position, value: value.unwrap() };
            let row = match self.store.remove(&key).map(|(position, value)| ArchivedRow { position, value }) {
                Some(known) if !key.starts_with(' ') => known.unite::<TradeBar>(&new).unwrap_or(new),
                Some(known) if known.position > position => known,
                _ => new,
            };
            self.store.insert(key, (row.position, row.value));
        }
    }

    fn load(&mut self) {
        let mut saved = SavedSymbolBars::default();
        for (key, (_, value)) in &self.store {
            saved.add(key.starts_with(' '), &decode_row(value.clone()).unwrap());
            saved.heads.extend(key.starts_with(' ').then(|| (value.clone(), 0)));
        }
        self.builder.restore(&symbol("X"), saved);
        self.start(StoreProgress::Complete);
    }

    fn restart(&mut self) {
        self.save(true);
        self.hand_over();
        self.load();
    }

    fn bars(&mut self, interval: Interval) -> Vec<TradeBar> {
        self.builder.bars(&symbol("X"), interval, i64::MIN, i64::MAX, usize::MAX)
    }

    /// The bars of the store and of the memory, as clients get them.
    fn history(&mut self, interval: Interval) -> Vec<TradeBar> {
        let rows = self.store.range(row_keys(&symbol("X"), interval, i64::MIN..i64::MAX));
        let (stored, unreadable) = CompactBars::from_rows(interval, rows.map(|(_, (_, value))| value.clone()));
        assert_eq!(unreadable, 0);
        let memory = self.bars(interval).into_iter().map(super::SeriesBar::any).collect();
        CompactBars::unite(vec![stored, memory], i64::MIN..i64::MAX, usize::MAX).iter_as().collect()
    }

    fn expected(&self, interval: Interval) -> Vec<Figures> {
        let mut by_start = BTreeMap::<i64, Vec<TapTrade>>::new();
        for trade in self.trades.iter().flatten().filter(|trade| trade.effect != TradeEffect::None) {
            by_start.entry(trade.ts - trade.ts % interval.micros()).or_default().push(*trade);
        }
        by_start.into_iter().map(|(start, trades)| Figures::of_trades(start, trades)).collect()
    }

    #[track_caller]
    fn assert_exact(&mut self, seed: u64) {
        for interval in Interval::ALL {
            let shown = figures(&self.history(interval));
            let expected = self.expected(interval);
            let difference = shown.iter().zip(&expected).find(|(shown, expected)| shown != expected);
            assert!(shown == expected, "seed {seed}, {interval}: {difference:?}");
        }
    }
}

fn restored_builder(bounds: Bounds) -> BarBuilder<TradeBar> {
    let mut builder = BarBuilder::new(bounds);
    builder.set_restored();
    builder
}

/// The values of a bar that its trades determine.
#[derive(Debug, PartialEq, Eq)]
struct Figures {
    start: i64,
    /// Open, high, low and close. `None` if no trade has set them.
    prices: Option<[Decimal; 4]>,
    volume: Amount,
    turnover: Amount,
    trades: u64,
}

impl Figures {
    fn of_trades(start: i64, mut trades: Vec<TapTrade>) -> Self {
        trades.sort_by_key(|trade| trade.ts);
        let priced = || trades.iter().filter(|trade| trade.effect == TradeEffect::All).map(|trade| trade.price);
        let prices = || Some([priced().next()?, priced().max()?, priced().min()?, priced().next_back()?]);
        Self {
            start,
            prices: prices(),
            volume: trades.iter().fold(Amount::ZERO, |sum, trade| sum + trade.size.into()),
            turnover: trades.iter().fold(Amount::ZERO, |sum, trade| sum + Amount::product(trade.price, trade.size)),
            trades: trades.len() as u64,
        }
    }
}

/// Leaves out the bars whose trades were all cancelled.
fn figures(bars: &[TradeBar]) -> Vec<Figures> {
    let of_bar = |TradeBar { bar, totals }: &TradeBar| Figures {
        start: bar.start,
        prices: (bar.count > 0).then_some([bar.open, bar.high, bar.low, bar.close]),
        volume: totals.volume,
        turnover: totals.turnover,
        trades: totals.trades,
    };
    bars.iter().map(of_bar).filter(|it| it.trades > 0 || !it.volume.is_zero()).collect()
}

fn trade(ts: i64, price: &str, size: &str) -> TapTrade {
    TapTrade { ts: BEGIN + ts, price: decimal(price), size: decimal(size), effect: TradeEffect::All }
}

fn random_trade(random: &mut fastrand::Rng, ts: i64) -> TapTrade {
    let effect = match random.u8(..8) {
        0 => TradeEffect::Volume,
        1 => TradeEffect::None,
        _ => TradeEffect::All,
    };
    // Some sizes are too large for the compact form.
    let size = if random.u8(..20) == 0 { random.u128(..10_u128.pow(26)) } else { random.u128(..1_000) };
    let size = Decimal::from_parts(size, random.u8(8..=9)).unwrap();
    TapTrade { ts, price: Decimal::from_parts(random.u128(1..9_999), random.u8(11..=12)).unwrap(), size, effect }
}

#[test]
fn bars_equal_the_sums_of_the_trades_after_all_changes() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        (0..80).for_each(|_| owner.random_change(&mut random));
        owner.assert_exact(seed);
        assert!(Interval::ALL.into_iter().all(|interval| owner.bars(interval).iter().all(|it| !it.bar.gap)));
    }
}

#[test]
fn changes_before_the_bars_of_the_last_owner_arrive_are_exact() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        owner.add(trade(0, "1", "1"));
        for _ in 0..3 {
            (0..20).for_each(|_| owner.random_change(&mut random));
            let state = owner.hand_over();
            (0..random.u8(..12)).for_each(|_| owner.random_change(&mut random));
            owner.receive(state);
        }
        owner.assert_exact(seed);
        assert!(owner.bars(Interval::Day).iter().all(|it| !it.bar.gap), "seed {seed}");
    }
}

#[test]
fn cancellation_follows_its_symbol_until_it_meets_its_trade() {
    let mut owner = Owner::new(BOUNDS);
    owner.add(trade(0, "2", "5"));
    owner.add(trade(1, "2", "7"));
    let first = owner.hand_over();
    owner.replace(0, None);
    let second = owner.hand_over();
    owner.receive(second);
    owner.receive(first);
    owner.assert_exact(0);
}

#[test]
fn store_gets_the_changes_of_old_bars() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        for _ in 0..80 {
            owner.random_change(&mut random);
            owner.save(false);
        }
        owner.restart();
        owner.assert_exact(seed);
    }
}

#[test]
fn saved_version_of_a_continued_bar_does_not_count_twice() {
    let mut owner = Owner::new(BOUNDS);
    for (ts, size) in [(0, "1"), (1, "20"), (2, "300")] {
        owner.add(trade(ts, "2", size));
        owner.restart();
        owner.add(trade(ts, "3", size));
        owner.save(true);
        // In a rolling restart, the next owner gets the same trades from the memory and from the store.
        let state = owner.hand_over();
        owner.add(trade(ts, "4", size));
        owner.load();
        owner.receive(state);
        owner.load();
        owner.assert_exact(0);
    }
    assert_eq!(owner.bars(Interval::Day)[0].totals.volume.to_string(), "963");
}

#[test]
fn change_of_a_trade_from_before_a_restart_counts_once() {
    let volumes = |figures: Vec<Figures>| figures.iter().map(|it| (it.start, it.volume, it.trades)).collect::<Vec<_>>();
    for is_loaded_first in [true, false] {
        let mut owner = Owner::new(BOUNDS);
        [(0, "1"), (MINUTE, "20"), (MINUTE + 1, "300")]
            .into_iter()
            .for_each(|(ts, size)| owner.add(trade(ts, "2", size)));
        owner.save(true);
        owner.hand_over();
        if is_loaded_first {
            owner.load();
        }
        owner.replace(2, Some(trade(MINUTE + 1, "2", "0.5")));
        owner.replace(1, None);
        for _ in 0..2 {
            owner.load();
            let state = owner.hand_over();
            owner.receive(state);
            for interval in Interval::ALL {
                assert_eq!(volumes(figures(&owner.history(interval))), volumes(owner.expected(interval)), "{interval}");
            }
            owner.restart();
        }
    }
}

#[test]
fn cancellation_waits_with_its_prices_while_the_symbol_moves_on() {
    for seed in 0..10 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        (0..20).for_each(|step| owner.add(random_trade(&mut random, BEGIN + step * 7 * SECOND)));
        let first = owner.hand_over();
        (3..8).for_each(|position| owner.replace(position, None));
        let second = owner.hand_over();
        owner.receive(second);
        owner.receive(first);
        owner.assert_exact(seed);
    }
}

#[test]
fn changes_after_a_restart_give_exact_prices() {
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        for step in 0..60 {
            if step == 40 {
                owner.restart();
            }
            owner.add(random_trade(&mut random, BEGIN + step * 7 * SECOND));
            let position = random.usize(..owner.trades.len());
            if let Some(known) = owner.trades[position] {
                owner.replace(position, random.bool().then(|| random_trade(&mut random, known.ts)));
            }
        }
        owner.assert_exact(seed);
        owner.restart();
        owner.assert_exact(seed);
    }
}

/// Three trades in one bar of five seconds, and one in the next minute.
fn add_two_minutes(owner: &mut Owner) {
    for (second, price) in [(1, "100"), (2, "150"), (3, "90"), (61, "101")] {
        owner.add(trade(second * SECOND, price, "1"));
    }
}

#[test]
fn cancellation_keeps_the_open_of_bars_that_were_saved_before_all_stores_were_read() {
    let mut owner = Owner { first_progress: StoreProgress::Partial, ..Owner::new(BOUNDS) };
    add_two_minutes(&mut owner);
    owner.save(false);
    owner.restart();
    owner.replace(1, None);
    owner.assert_exact(0);
}

#[test]
fn first_head_has_all_bars_if_a_crash_follows_it() {
    let mut owner = Owner::new(BOUNDS);
    add_two_minutes(&mut owner);
    owner.save(false);
    owner.store.retain(|key, _| key.starts_with(' '));
    owner.hand_over();
    owner.load();
    owner.assert_exact(0);
}

#[test]
fn lost_bars_of_the_last_owner_show_as_a_gap() {
    let mut owner = Owner::new(BOUNDS);
    owner.add(trade(0, "2", "5"));
    owner.hand_over();
    owner.add(trade(1, "2", "7"));
    owner.add(trade(MINUTE, "2", "1"));
    let gaps = |bars: Vec<TradeBar>| bars.iter().map(|it| it.bar.gap).collect::<Vec<_>>();
    assert_eq!((gaps(owner.bars(Interval::Minute)), gaps(owner.bars(Interval::Day))), (vec![true, false], vec![true]));
}

#[test]
fn change_of_a_minute_that_has_left_the_memory_leaves_a_gap_in_its_day() {
    let mut owner = Owner::new(Bounds { bars: [10; Interval::ALL.len()], ..BOUNDS });
    (0..20).for_each(|minute| owner.add(trade(minute * MINUTE, "2", "1")));
    owner.save(true);
    owner.replace(0, None);
    let minutes = owner.history(Interval::Minute).iter().map(|it| it.totals.trades).sum::<u64>();
    let TradeBar { bar, totals } = owner.bars(Interval::Day)[0];
    assert_eq!((minutes, totals.trades, bar.gap), (20, 20, true));
}

#[test]
fn bar_without_priced_trades_has_the_close_before() {
    let mut owner = Owner::new(BOUNDS);
    owner.add(trade(0, "2", "1"));
    owner.add(TapTrade { effect: TradeEffect::Volume, ..trade(MINUTE, "9", "1") });
    owner.add(trade(2 * MINUTE, "7", "1"));
    owner.replace(2, None);
    let shown =
        |it: &TradeBar| format!("{} {} ×{} r{}", it.bar.high, it.totals.turnover, it.totals.trades, it.bar.revision);
    let minutes: Vec<_> = owner.bars(Interval::Minute).iter().map(shown).collect();
    assert_eq!(minutes, ["2 2 ×1 r0", "2 9 ×1 r0", "2 0 ×0 r1"]);
    assert_eq!(shown(&owner.bars(Interval::Day)[0]), "2 11 ×2 r1");
}

#[test]
fn cancelled_close_leaves_the_following_bars_without_priced_trades() {
    let mut owner = Owner::new(BOUNDS);
    owner.add(trade(0, "2", "1"));
    owner.add(trade(SECOND, "9999", "1"));
    owner.add(TapTrade { effect: TradeEffect::Volume, ..trade(MINUTE, "3", "1") });
    owner.replace(1, None);
    let highs: Vec<_> = owner.bars(Interval::Minute).iter().map(|it| (it.bar.high, it.bar.revision)).collect();
    assert_eq!(highs, [(decimal("2"), 1); 2]);
}

#[test]
fn trade_that_begins_to_count_revises_its_bar() {
    let mut owner = Owner::new(BOUNDS);
    owner.add(TapTrade { effect: TradeEffect::None, ..trade(0, "2", "1") });
    owner.add(trade(9 * MINUTE, "3", "1"));
    owner.replace(0, Some(trade(0, "2", "1")));
    assert_eq!(owner.bars(Interval::Minute)[0].bar.revision, 1);
}

/// `docs/bars.md` has these numbers.
#[test]
fn trade_bars_need_less_than_400_kib_and_30_bytes_in_a_row() {
    let bars = std::array::from_fn(|index| BarsConfig::default().bars[index].max(TRADE_BARS_MIN[index]));
    let mut owner = Owner::new(Bounds { bars, symbols: 1, is_saved: false });
    let mut random = fastrand::Rng::with_seed(1);
    let end = 200 * 86_400;
    let seconds = (0..end).step_by(3_600).chain((end..end + 300_000).step_by(60)).chain(end + 300_000..end + 302_000);
    for second in seconds {
        let price = format!("617{:02}.{:02}000000", random.u8(..20), random.u8(..100));
        owner.add(trade(second * SECOND, &price, &format!("{}.{:05}000", random.u8(..9), random.u32(..100_000))));
    }
    assert_eq!(Interval::ALL.map(|interval| owner.bars(interval).len()), bars);
    assert!(owner.builder.memory() < 400 << 10, "{} bytes", owner.builder.memory());
    let mut row = RowBars::default();
    row[0] = owner.bars(Interval::Second)[..60].to_vec();
    assert!(encode_row(&row).len() < 60 * 30, "{} bytes", encode_row(&row).len());
}

#[test]
fn crash_at_any_time_costs_nothing() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        for _ in 0..120 {
            owner.random_change(&mut random);
            match random.u8(..20) {
                0 => {
                    owner.hand_over();
                    (0..random.u8(..4)).for_each(|_| owner.random_change(&mut random));
                    owner.load();
                }
                1..8 => owner.save(false),
                _ => {}
            }
        }
        owner.save(true);
        owner.assert_exact(seed);
        assert!(Interval::ALL.into_iter().all(|interval| owner.history(interval).iter().all(|it| !it.bar.gap)));
    }
}

#[test]
fn loading_the_store_again_changes_no_bar() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut owner = Owner::new(BOUNDS);
        for _ in 0..80 {
            owner.random_change(&mut random);
            match random.u8(..20) {
                0 => owner.restart(),
                1 => {
                    let state = owner.hand_over();
                    owner.receive(state);
                }
                2..6 => owner.load(),
                6..12 => owner.save(false),
                _ => {}
            }
        }
        owner.save(true);
        owner.assert_exact(seed);
    }
}

#[test]
fn parts_add_up_although_the_second_clock_is_behind() {
    let mut owner = Owner::new(BOUNDS);
    (0..8).for_each(|second| owner.add(trade(second * SECOND, "1", "1")));
    owner.restart();
    owner.now -= SECOND;
    (8..12).for_each(|second| owner.add(trade(second * SECOND, "1", "1")));
    owner.save(true);

    let state = owner.hand_over();
    owner.receive(state);
    owner.load();
    owner.assert_exact(0);
}
