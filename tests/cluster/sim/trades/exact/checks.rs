//! Compares the bars, the day, the list and the last price of a symbol with the trades of the exchange.

use std::{collections::BTreeMap, ops::Range};

use serde_json::Value;
use tickwire_bars::{AnyBar, BarPrice, BarsQuery, Interval};
use tickwire_market::{Since, Symbol};

use super::exchange::{Trade, Trades};
use crate::node::Node;

const INTERVALS: [Interval; 4] = [Interval::Day, Interval::Minute, Interval::FiveSeconds, Interval::Second];

/// What a run may have cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// Everything is exact, and nothing has a mark.
    Exact,
    /// Everything is exact. The side that has lacked the trades of the other one can leave marks.
    ExactFigures,
    /// The list, the last price and the day's volume are exact. No store has the bars of lost owners.
    ExactVolume,
    /// Whatever is wrong has a mark.
    Marked,
}

/// Open, high, low, close, volume and the number of trades.
fn figures_of_trades(trades: &[Trade]) -> String {
    let prices = || trades.iter().map(|trade| trade.price);
    let Some((open, close)) = prices().next().zip(prices().next_back()) else { return String::new() };
    let volume: u64 = trades.iter().map(|trade| trade.size).sum();
    format!("{open} {} {} {close} {volume} {}", prices().max().unwrap(), prices().min().unwrap(), trades.len())
}

fn figures_of_bar(AnyBar { bar, totals }: &AnyBar) -> String {
    let totals = totals.filter(|totals| totals.trades > 0 || !totals.volume.is_zero());
    let figures = |it: tickwire_bars::TradeTotals| {
        format!("{} {} {} {} {} {}", bar.open, bar.high, bar.low, bar.close, it.volume, it.trades)
    };
    totals.map(figures).unwrap_or_default()
}

/// The trades of each bar in the order of time.
fn by_start(trades: &Trades, interval: Interval) -> BTreeMap<i64, Vec<Trade>> {
    let mut bars = BTreeMap::<_, Vec<_>>::new();
    for trade in trades.values() {
        bars.entry(trade.ts - trade.ts % interval.micros()).or_default().push(*trade);
    }
    bars.values_mut().for_each(|trades| trades.sort_by_key(|trade| trade.ts));
    bars
}

pub(super) struct Check<'a> {
    pub(super) owner: &'a Node,
    pub(super) symbol: &'a Symbol,
    pub(super) trades: &'a Trades,
    /// The times of the trades whose publisher knows that they may not count.
    pub(super) refused: Vec<i64>,
    pub(super) demand: Demand,
}

impl Check<'_> {
    pub(super) async fn run(&self) {
        if self.demand != Demand::Marked {
            self.check_list().await;
            self.check_last_price().await;
        }

        let intervals = if self.demand == Demand::ExactVolume { &INTERVALS[..1] } else { &INTERVALS };
        for interval in intervals {
            self.check_bars(*interval).await;
        }
        self.check_day();
    }

    async fn check_bars(&self, interval: Interval) {
        let query = BarsQuery { interval, from: Some(0), to: None, limit: 100_000 };
        let chart = self.owner.bars.as_ref().unwrap().chart(self.symbol, BarPrice::Trade, query).await;
        let shown: BTreeMap<_, _> = chart.bars.iter_any().map(|any| (any.bar.start, any)).collect();
        let expected = by_start(self.trades, interval);

        for start in expected.keys().chain(shown.keys()) {
            // A bar that is missing leaves its mark on the next one, which may be still to come.
            let is_marked = shown.range(start..).next().is_none_or(|(_, any)| any.bar.gap);
            let trades = expected.get(start).map_or(&[][..], Vec::as_slice);
            let name = format!("the bar of {interval} at {start}");
            self.compare(&name, shown.get(start), is_marked, trades, *start..start + interval.micros());
        }
    }

    fn check_day(&self) {
        let summary = self.owner.market.summary(self.symbol, &"".parse().unwrap()).unwrap();
        let Some((start, trades)) = by_start(self.trades, Interval::Day).pop_last() else { return };
        let day = summary.days.traded.map(|day| day.daily);
        let is_marked = day.is_none_or(|day| day.bar.gap);
        self.compare("the day", day.as_ref(), is_marked, &trades, start..start + Interval::Day.micros());
    }

    fn compare(&self, name: &str, bar: Option<&AnyBar>, is_marked: bool, trades: &[Trade], time: Range<i64>) {
        let figures = bar.map(figures_of_bar).unwrap_or_default();
        let wanted = figures_of_trades(trades);
        let has_gap = bar.is_some_and(|any| any.bar.gap);
        let facts = format!("{}, {name}: [{figures}] for [{wanted}], gap {has_gap}", self.symbol);

        let sums = |figures: &str| figures.split(' ').skip(4).collect::<Vec<_>>().join(" ");
        match self.demand {
            Demand::Exact => assert!(figures == wanted && !has_gap, "not exact: {facts}"),
            Demand::ExactFigures => assert!(figures == wanted, "not exact: {facts}"),
            Demand::ExactVolume => assert!(sums(&figures) == sums(&wanted), "not exact: {facts}"),
            Demand::Marked => {}
        }
        let has_refusal = self.refused.iter().any(|ts| time.contains(ts));
        assert!(figures == wanted || is_marked || has_refusal, "no mark: {facts}");
    }

    /// A reader applies the records in their order.
    async fn check_list(&self) {
        let Self { owner, symbol, trades, .. } = *self;
        let read = async |since| {
            let page = owner.market.trades(symbol.clone(), since, 100_000).await.unwrap();
            serde_json::from_slice::<Value>(&page.to_json()).unwrap()
        };
        let newest = read(None).await;
        let page = read(Since::new(newest["epoch"].as_str().unwrap(), 0).ok()).await;

        let mut listed = Trades::new();
        for record in page["trades"].as_array().unwrap() {
            let number = |name: &str| record[name].as_str().unwrap().parse().unwrap();
            let trade = Trade { ts: record["ts"].as_i64().unwrap(), price: number("price"), size: number("size") };
            let action = record["action"].as_str().unwrap();
            let known = if action == "cancel" {
                listed.remove(&number("trade"))
            } else {
                listed.insert(number("trade"), trade)
            };
            assert!(action != "new" || known.is_none(), "{record} of {symbol} counts twice");
        }

        // A node that has restarted lists only the trades of its log.
        let is_forgotten = |id: &u64| page["recovered"] == false && !listed.contains_key(id);
        let wrong = trades.keys().chain(listed.keys()).find(|id| trades.get(id) != listed.get(id) && !is_forgotten(id));
        assert!(wrong.is_none(), "the list of {symbol} is wrong about the trade {wrong:?}");
    }

    async fn check_last_price(&self) {
        let Self { owner, symbol, trades, .. } = *self;
        let Some(last) = trades.values().max_by_key(|trade| trade.ts) else { return };
        let shown: Value = serde_json::from_slice(&owner.market.latest(symbol).wait().await.unwrap().quote).unwrap();
        assert_eq!(shown["last"], last.price.to_string(), "the last price of {symbol} is wrong");
    }
}
