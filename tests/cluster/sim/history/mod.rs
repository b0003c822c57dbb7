//! Bars through weeks of market time, while symbols move and nodes crash, return and lose their disks.

mod checks;
mod disk;
mod node;
mod retention;

use std::sync::Arc;

use tickwire_bars::{HistoryMutation, Interval};
use tickwire_market::{Quote, QuoteFields, Symbol, TradeTerms};
use tickwire_pubsub::Members as _;

use self::checks::Checks;
pub(crate) use self::{disk::BarDisks, node::NodeBars};
use crate::{
    any_seed::try_all,
    disks::Storage,
    mutations::{Found, check_found},
    node::Node,
    world::World,
};

const FOUND: &[Found<HistoryMutation>] = &[
    (HistoryMutation::OtherStoresUnread, saved_in_folders, 0, "is hidden"),
    (HistoryMutation::UnreadRowReplaced, saved_in_folders, 0, "has left the disk"),
    (HistoryMutation::SavedCopyAdded, saved_in_folders, 0, "counts twice"),
    (HistoryMutation::PartialPastTrusted, saved_in_folders, 14, "no mark"),
    (HistoryMutation::LongBarNotRebuilt, saved_in_folders, 0, "do not add up"),
];

const NAMES: [&str; 3] = ["a", "b", "c"];

const FAULTS: usize = 10;

/// So few that charts need the disks. Only the hours cover a whole run, because days are rebuilt from them.
const FEW_BARS: [usize; 7] = [20, 20, 20, 20, 20, 4_000, 183];

/// A day in 2024, long before the clocks of the nodes.
const FIRST_DAY_US: i64 = 20_000 * Interval::Day.micros();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hardship {
    /// Faults come when all bars are saved, and clocks agree. So charts must be exact once all nodes are back.
    SavedFirst,
    /// Faults come at any time, clocks differ, and disks get lost.
    AnyTime,
}

struct Run<'w> {
    world: &'w mut World,
    disks: Arc<BarDisks>,
    hardship: Hardship,
    checks: Checks,
}

fn symbols() -> impl Iterator<Item = Symbol> {
    (0..4).map(|number| Symbol::new(&format!("H{number}")).unwrap())
}

/// A trade with a bid and an ask, which counts once in both series.
fn record(symbol: Symbol, number: usize, ts: i64) -> Quote {
    let price = (100 + number * number % 31).to_string().parse().ok();
    let fields = QuoteFields { bid: price, ask: price, last: price, ts: Some(ts), ..QuoteFields::new(symbol) };
    Quote::new_trade(fields, Some(number.to_string().into()), TradeTerms::default()).unwrap()
}

impl Run<'_> {
    fn nodes(&self) -> Vec<Arc<Node>> {
        NAMES.iter().filter_map(|name| self.world.node(name)).collect()
    }

    /// Publishes a few records, an hour or two apart, or sometimes days.
    async fn publish(&mut self) {
        for _ in 0..self.world.random.usize(..8) {
            let minutes = match self.world.random.u8(..10) {
                0 => self.world.random.i64(1_440..7_200),
                1..5 if self.hardship == Hardship::AnyTime => self.world.random.i64(0..2),
                _ => self.world.random.i64(60..120),
            };
            let last = self.checks.published.last().unwrap_or(&FIRST_DAY_US);
            let ts = last + minutes * Interval::Minute.micros() + Interval::Second.micros();
            self.checks.published.push(ts);
            self.world.shared.log(&format!("records at {ts}"));

            let records: Vec<_> = symbols().map(|symbol| record(symbol, self.checks.published.len(), ts)).collect();
            let nodes = self.nodes();
            let node = self.world.random.choice(nodes).unwrap();
            while let Some(refused) = node.market.ingest(records.clone().into()).await.rejected.first() {
                assert!(refused.rejection.retryable(), "{refused:?}");
                self.world.advance(50..60).await;
            }
            self.world.advance(1..300).await;
        }
    }

    async fn start(&mut self, name: &str) {
        self.world.start(name);
        self.world.wait_until_ready().await;
    }

    /// Starts the nodes that are down, in any order.
    async fn start_all(&mut self) {
        let mut names = NAMES;
        self.world.random.shuffle(&mut names);
        for name in names {
            if !self.world.is_running(name) {
                self.start(name).await;
                self.world.advance(0..300).await;
            }
        }
    }

    async fn fault(&mut self) {
        let name = self.world.random.choice(NAMES).unwrap();
        let kind = self.world.random.u8(..8);

        if !self.world.is_running(name) {
            if kind == 0 && self.hardship == Hardship::AnyTime && self.disks.storage == Some(Storage::Folders) {
                self.lose_disk(name);
            }
            self.start(name).await;
            if kind >= 5 {
                // Symbols are just moving to it.
                self.world.advance(20..300).await;
                self.world.crash(name);
            }
        } else if kind == 0 || self.nodes().len() == 1 {
            self.world.stop_all();
            self.world.advance(100..1_000).await;
            self.start_all().await;
        } else if kind < 4 {
            self.world.drain(name).await;
        } else {
            self.world.crash(name);
        }
    }

    fn lose_disk(&mut self, name: &str) {
        self.world.shared.log(&format!("{name} loses its disk"));
        self.world.shared.disks().wipe(name);
        self.disks.of(name).rows.lock().clear();
        self.disks.lost.lock().insert(name.to_owned());
        self.checks.saved.remove(name);
    }

    /// Waits until the nodes agree on who is running, and have saved their bars.
    async fn settle(&mut self) {
        let nodes = self.nodes();
        while nodes.iter().any(|node| node.members.view().members().len() != nodes.len()) {
            self.world.advance(100..101).await;
        }
        self.world.advance(1_500..3_000).await;
    }

    async fn check(&mut self) {
        self.checks.check_disks(&self.disks);
        for (node, symbol) in self.nodes().iter().flat_map(|node| symbols().map(move |symbol| (node, symbol))) {
            let bars = node.bars.as_ref().unwrap();
            if node.market.own_event_us(&symbol).is_some() && bars.acquisition.answers_for(&symbol) {
                self.world.shared.log(&format!("{} answers for {symbol}", node.id));
                self.checks.check_charts(bars, &symbol).await;
            }
        }
    }
}

fn run(seed: u64, storage: Storage, hardship: Hardship) -> u64 {
    World::run(seed, async |world| {
        let disks = Arc::new(BarDisks::new(Some(storage), FEW_BARS));
        world.save_values(storage);
        world.bar_disks = Some(Arc::clone(&disks));
        world.has_exact_clocks = hardship == Hardship::SavedFirst;
        let checks = Checks { may_lack_parts: hardship == Hardship::AnyTime, ..Checks::default() };
        let mut run = Run { world, disks, hardship, checks };

        run.start_all().await;
        while run.checks.published.is_empty() {
            run.publish().await;
        }
        run.settle().await;

        for _ in 0..FAULTS {
            run.fault().await;
            run.publish().await;
            run.settle().await;
            run.check().await;
            if hardship == Hardship::AnyTime {
                run.publish().await;
            }
        }

        run.start_all().await;
        run.settle().await;
        run.settle().await;
        run.check().await;
        assert_eq!(run.nodes().iter().map(|node| node.market.symbols()).sum::<usize>(), symbols().count());
        assert!(run.nodes().iter().flat_map(|node| &node.bars).all(|bars| bars.acquisition.backlog() == 0));
    })
}

fn saved_in_folders(seed: u64) -> u64 {
    run(seed, Storage::Folders, Hardship::SavedFirst)
}

#[test]
fn any_seed_saved_bars_return_whole_from_folders() {
    try_all(saved_in_folders);
}

#[test]
fn any_seed_saved_bars_return_whole_from_a_database() {
    try_all(|seed| run(seed, Storage::Shared, Hardship::SavedFirst));
}

#[test]
fn any_seed_losses_are_marked_with_folders() {
    try_all(|seed| run(seed, Storage::Folders, Hardship::AnyTime));
}

#[test]
fn any_seed_losses_are_marked_with_a_database() {
    try_all(|seed| run(seed, Storage::Shared, Hardship::AnyTime));
}

#[test]
fn later_part_of_a_recorded_bar_counts_or_leaves_a_mark() {
    for seed in [1_056, 82_000_081, 83_000_357] {
        run(seed, Storage::Folders, Hardship::AnyTime);
    }
}

#[test]
fn part_of_a_rebuilt_day_is_not_added_again() {
    saved_in_folders(82_000_188);
    saved_in_folders(82_000_190);
}

#[test]
fn part_that_was_saved_before_the_earlier_one_arrived_counts_once() {
    run(85_000_431, Storage::Folders, Hardship::AnyTime);
    run(85_000_810, Storage::Folders, Hardship::AnyTime);
    saved_in_folders(85_000_774);
}

#[test]
fn symbol_that_seemed_new_continues_its_saved_day() {
    saved_in_folders(86_000_259);
}

#[test]
fn newest_version_of_a_part_is_added_to_the_earlier_part() {
    run(88_000_111, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn bars_of_another_history_do_not_fit_before_the_first_record() {
    saved_in_folders(7_022);
}

#[test]
fn ledger_with_a_loss_continues_with_a_later_save() {
    saved_in_folders(220_037);
}

#[test]
fn outdated_ledger_does_not_shrink_a_saved_bar() {
    run(7_064, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn rebuilt_bar_keeps_the_mark_of_the_missing_ones() {
    run(7_126, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn outdated_ledger_gives_way_to_a_longer_one_in_a_later_folder() {
    saved_in_folders(210_059);
}

#[test]
fn ledger_does_not_give_way_to_its_own_past() {
    saved_in_folders(320_069);
    run(6_122, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn revision_of_a_mark_does_not_replace_further_trades() {
    run(7_048, Storage::Folders, Hardship::AnyTime);
    run(300_060, Storage::Folders, Hardship::AnyTime);
    run(340_020, Storage::Folders, Hardship::AnyTime);
    run(10_121, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn united_bars_do_not_get_their_later_trades_again() {
    saved_in_folders(300_072);
    saved_in_folders(340_119);
    run(2_152, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn bars_stay_saved_if_their_symbol_returns_at_once() {
    run(3_107, Storage::Folders, Hardship::AnyTime);
}

#[test]
fn simulator_finds_each_mutation_of_history() {
    check_found(FOUND, HistoryMutation::ALL);
}
