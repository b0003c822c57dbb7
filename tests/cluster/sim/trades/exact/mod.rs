//! An acknowledged trade counts exactly once after any single fault, and after a partition that the ledgers outlast.
//! After two faults at once or a longer partition, whatever is wrong has a mark.

mod checks;
mod exchange;
mod healing;

use std::{sync::Arc, time::Duration};

use tickwire_bars::Interval;
use tickwire_market::TradesConfig;
use tickwire_pubsub::Members as _;
use tokio::time::Instant;

pub(super) use self::healing::healing_partition;
use self::{
    checks::{Check, Demand},
    exchange::{EventClock, Exchange},
};
use crate::{any_seed::try_all, disks::Storage, history::BarDisks, world::World};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// How long the nodes may take to acknowledge all trades once nothing is broken.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);

/// As many as a real node keeps.
const BARS_IN_MEMORY: [usize; 7] = [300, 360, 1_560, 372, 288, 240, 183];

/// Noon of a day in 2024, long before the clocks of the nodes.
const RECORDED_US: i64 = 20_000 * Interval::Day.micros() + 12 * Interval::Hour.micros();

#[derive(Debug, Clone, Copy)]
struct Setup {
    nodes: usize,
    storage: Option<Storage>,
    /// How many trades of a symbol the nodes remember.
    remembered: usize,
    /// How much faster recorded trades come than live ones.
    speed: i64,
    demand: Demand,
}

impl Setup {
    fn cluster(seed: u64, storage: Storage) -> Self {
        let nodes = 2 + usize::try_from(seed / 8 % 3).unwrap();
        Self { nodes, storage: Some(storage), remembered: 10_000, speed: 5, demand: Demand::Exact }
    }
}

struct Run<'w> {
    world: &'w mut World,
    setup: Setup,
}

impl Run<'_> {
    fn names(&self) -> &'static [&'static str] {
        &NAMES[..self.setup.nodes]
    }

    fn any_name(&mut self) -> &'static str {
        let names = self.names();
        self.world.random.choice(names).unwrap()
    }

    fn two_names(&mut self) -> [&'static str; 2] {
        let mut names = self.names().to_vec();
        self.world.random.shuffle(&mut names);
        [names[0], names[1]]
    }

    fn start(&mut self, name: &str) {
        let Setup { remembered, .. } = self.setup;
        let config = TradesConfig { remembered_min: remembered, remembered_max: remembered, ..TradesConfig::default() };
        let awaits_folders = self.setup.nodes > 1 && self.setup.storage == Some(Storage::Folders);
        self.world.start_prepared(name, |market| {
            market.remember_trades(config);
            market.await_folders(awaits_folders);
        });
    }

    /// Starts the nodes that are down, repairs all links, and waits until the cluster is whole again.
    async fn recover(&mut self) {
        for name in self.names() {
            if !self.world.is_running(name) {
                self.start(name);
            }
        }
        self.world.heal_all();
        self.world.wait_until_ready().await;

        let nodes: Vec<_> = self.names().iter().filter_map(|name| self.world.node(name)).collect();
        let is_running = |member: &tickwire_pubsub::Member| nodes.iter().any(|node| node.id == member.node);
        while nodes
            .iter()
            .any(|node| node.members.view().members().iter().filter(|it| is_running(it)).count() < nodes.len())
        {
            self.world.advance(20..21).await;
        }
        nodes.iter().for_each(|node| node.market.await_folders(false));
        self.world.advance(2_500..3_500).await;
    }

    /// The disks take up to a second for a commit until the next call.
    fn slow_down_disks(&mut self) {
        let delay = match self.world.random.u8(..4) {
            0 => Duration::from_millis(self.world.random.u64(..1_000)),
            _ => Duration::ZERO,
        };
        self.world.shared.log(&format!("commits take {delay:?} longer"));
        self.world.shared.disks().set_delay(delay);
        self.world.bar_disks.iter().for_each(|disks| disks.set_delay(delay));
    }

    /// The last messages of the node may not get out. It is down for a moment, or until the others have noticed it.
    async fn crash(&mut self, name: &str) {
        if self.world.random.bool() {
            self.names().iter().filter(|other| **other != name).for_each(|other| self.world.blackhole(name, other));
            self.world.advance(0..400).await;
        }
        self.world.crash(name);
        let down = if self.world.random.bool() { 0..2_000 } else { 2_000..10_000 };
        self.world.advance(down).await;
    }

    async fn single_fault(&mut self) {
        let name = self.any_name();
        match self.world.random.u8(..8) {
            _ if self.setup.nodes == 1 => self.crash(name).await,
            0..4 => self.crash(name).await,
            4..6 => {
                self.world.drain(name).await;
                self.world.advance(0..2_000).await;
            }
            6 => {
                self.world.cut_random_link();
                self.world.advance(0..2_000).await;
            }
            _ => {
                self.world.slow_random_node();
                self.world.advance(0..2_000).await;
            }
        }
    }

    async fn double_fault(&mut self) {
        let [one, other] = self.two_names();
        match self.world.random.u8(..4) {
            0 => self.world.stop_all(),
            1 => {
                let node = self.world.node(one).unwrap();
                node.announce(tickwire_pubsub::MemberState::Draining);
                self.world.tasks.spawn(async move { node.market.hand_over().await });
                self.world.advance(0..100).await;
                self.world.crash(other);
                self.world.advance(0..1_000).await;
                self.world.crash(one);
            }
            _ => {
                self.world.crash(one);
                self.world.advance(0..300).await;
                self.world.crash(other);
            }
        }
        self.world.advance(0..10_000).await;
    }

    /// In half of the runs, the messages get lost in only one direction.
    async fn partition(&mut self) {
        let name = self.any_name();
        if self.world.random.bool() {
            self.world.partition(&[name]);
        } else {
            let is_deaf = self.world.random.bool();
            for other in self.names().iter().filter(|other| **other != name) {
                let (from, to) = if is_deaf { (*other, name) } else { (name, *other) };
                self.world.blackhole(from, to);
            }
        }
        self.world.advance(1_000..30_000).await;
    }

    async fn check(&mut self, exchange: &Exchange) {
        exchange.close();
        let closed = Instant::now();
        while exchange.has_waiting() {
            assert!(closed.elapsed() < CATCH_UP_MAX, "some trades are never acknowledged");
            self.world.advance(100..101).await;
        }
        self.world.advance(6_000..6_001).await;

        let refused = exchange.refused.borrow().clone();
        assert!(refused.is_empty() || self.setup.demand == Demand::Marked, "trades are refused: {refused:?}");

        let all_trades = exchange.trades.borrow().clone();
        for (symbol, trades) in all_trades.iter().filter(|(_, trades)| !trades.is_empty()) {
            let mut nodes = self.names().iter().filter_map(|name| self.world.node(name));
            let owner = nodes.find(|node| node.market.own_event_us(symbol).is_some());
            let owner = owner.unwrap_or_else(|| panic!("{symbol} has no owner"));
            self.world.shared.log(&format!("{} answers for {symbol}", owner.id));
            let refused = refused.iter().filter(|((other, _), _)| other == symbol).map(|(_, (ts, _))| *ts).collect();
            Check { owner: &owner, symbol, trades, refused, demand: self.setup.demand }.run().await;
        }
    }
}

/// Half of the runs have live trades. The others have recorded ones, and clocks that differ.
fn run(seed: u64, setup: Setup, faults: usize, fault: impl AsyncFn(&mut Run<'_>)) -> u64 {
    World::run(seed, async |world| {
        let is_live = seed % 8 < 4;
        world.has_exact_clocks = is_live;
        world.bar_disks = Some(Arc::new(BarDisks::new(setup.storage, BARS_IN_MEMORY)));
        setup.storage.into_iter().for_each(|storage| world.save_values(storage));
        // Late trades must not be from the day before.
        world.advance(10_000..10_001).await;

        let mut run = Run { world, setup };
        run.recover().await;
        // The loss of a change to an older trade marks only its day.
        let reach_us = if setup.demand == Demand::Marked { 45_000_000 } else { i64::MAX };
        let (first_us, speed) = if is_live { (run.world.now_us(), 1) } else { (RECORDED_US, setup.speed) };
        let exchange = Exchange::new(run.world, EventClock { first_us, speed, reach_us });

        let scenario = async {
            // No node can tell whether it has lost the very first trade of a symbol.
            while !exchange.has_traded_all() {
                run.world.advance(20..21).await;
            }
            run.world.advance(500..2_000).await;
            for _ in 0..faults {
                run.slow_down_disks();
                fault(&mut run).await;
                run.recover().await;
            }
            run.check(&exchange).await;
        };
        tokio::select! {
            biased;
            () = exchange.run() => {}
            () = scenario => {}
        }
    })
}

fn single_faults(seed: u64, setup: Setup) -> u64 {
    // Bars of seconds then leave the memory during a run.
    run(seed, Setup { speed: 20, ..setup }, 4, async |run| run.single_fault().await)
}

pub(super) fn single_faults_with_folders(seed: u64) -> u64 {
    single_faults(seed, Setup::cluster(seed, Storage::Folders))
}

pub(super) fn single_faults_with_a_database(seed: u64) -> u64 {
    single_faults(seed, Setup::cluster(seed, Storage::Shared))
}

fn crashes_of_a_lone_node(seed: u64) -> u64 {
    single_faults(seed, Setup { nodes: 1, ..Setup::cluster(seed, Storage::Folders) })
}

fn any_storage(seed: u64) -> Storage {
    if (seed / 24).is_multiple_of(2) { Storage::Folders } else { Storage::Shared }
}

pub(super) fn freezes(seed: u64) -> u64 {
    run(seed, Setup::cluster(seed, any_storage(seed)), 2, async |run| {
        let name = run.any_name();
        run.world.freeze(name, 1_000..20_000).await;
    })
}

pub(super) fn partitions(seed: u64) -> u64 {
    let setup = Setup { demand: Demand::ExactFigures, ..Setup::cluster(seed, Storage::Folders) };
    run(seed, setup, 2, async |run| run.partition().await)
}

fn partition_with_one_database(seed: u64) -> u64 {
    let setup = Setup { demand: Demand::Marked, ..Setup::cluster(seed, Storage::Shared) };
    run(seed, setup, 1, async |run| run.partition().await)
}

/// Only the saves of a node that is cut off tell of its trades, so it crashes when both sides have saved some.
fn crash_behind_a_partition(seed: u64) -> u64 {
    let setup = Setup { demand: Demand::Marked, ..Setup::cluster(seed, Storage::Shared) };
    run(seed, setup, 1, async |run| {
        let name = run.any_name();
        run.world.partition(&[name]);
        run.world.advance(7_000..12_000).await;
        run.world.crash(name);
        run.world.advance(45_000..46_000).await;
    })
}

fn partition_beyond_the_ledgers(seed: u64) -> u64 {
    let setup = Setup { remembered: 60, demand: Demand::Marked, ..Setup::cluster(seed, any_storage(seed)) };
    run(seed, setup, 1, async |run| run.partition().await)
}

fn double_faults(seed: u64) -> u64 {
    let setup = Setup { demand: Demand::Marked, ..Setup::cluster(seed, any_storage(seed)) };
    run(seed, setup, 2, async |run| run.double_fault().await)
}

#[test]
fn any_seed_single_faults_cost_nothing_with_folders() {
    try_all(single_faults_with_folders);
}

#[test]
fn any_seed_single_faults_cost_nothing_with_a_database() {
    try_all(single_faults_with_a_database);
}

#[test]
fn any_seed_single_faults_leave_the_day_exact_without_a_store() {
    try_all(|seed| {
        single_faults(
            seed,
            Setup { storage: None, demand: Demand::ExactVolume, ..Setup::cluster(seed, Storage::Shared) },
        )
    });
}

#[test]
fn any_seed_crashes_of_a_lone_node_cost_nothing() {
    try_all(crashes_of_a_lone_node);
}

#[test]
fn any_seed_freezes_cost_nothing() {
    try_all(freezes);
}

#[test]
fn any_seed_trades_of_both_sides_of_a_partition_count_once() {
    try_all(partitions);
}

/// A side without a copy of the trades continues from the saved value, and refuses late ones.
#[test]
fn any_seed_partition_with_one_database_is_exact_or_marked() {
    try_all(partition_with_one_database);
}

#[test]
fn any_seed_partition_beyond_the_ledgers_is_marked() {
    try_all(partition_beyond_the_ledgers);
}

#[test]
fn any_seed_losses_by_two_faults_at_once_are_marked() {
    try_all(double_faults);
}

#[test]
fn bars_ahead_of_the_ledger_are_not_added_before_their_records() {
    partitions(7_145);
}

#[test]
fn cancellation_counts_although_a_bar_of_the_other_side_has_had_it() {
    partitions(6_005);
}

#[test]
fn ledgers_that_agree_in_one_record_are_still_two_histories() {
    partitions(200_042);
}

#[test]
fn bar_with_doubtful_prices_prevails_over_that_of_the_other_side() {
    partitions(200_046);
}

#[test]
fn owner_does_not_continue_from_the_saves_of_the_other_side() {
    partition_with_one_database(6_023);
    partition_with_one_database(100_038);
    partition_beyond_the_ledgers(100_019);
    partition_beyond_the_ledgers(210_083);
}

#[test]
fn bars_of_a_whole_fork_are_not_added_after_a_later_loss() {
    partitions(210_045);
}

#[test]
fn trades_of_a_refused_handover_reach_the_owner() {
    partition_with_one_database(210_011);
}

#[test]
fn crash_before_the_first_head_after_a_loss_is_marked() {
    double_faults(300_067);
    double_faults(310_048);
}

#[test]
fn unacknowledged_trades_of_a_restarted_owner_cause_no_gap() {
    single_faults_with_folders(320_075);
    single_faults_with_a_database(2_049);
    single_faults_with_folders(8_155);
}

#[test]
fn bars_that_the_ledger_cannot_check_after_a_loss_are_marked() {
    partition_beyond_the_ledgers(320_167);
    double_faults(320_182);
}

#[test]
fn loss_is_marked_although_the_clock_of_the_lost_owner_was_behind() {
    double_faults(340_012);
}

#[test]
fn day_gets_the_mark_of_its_bars() {
    double_faults(100_029);
}

#[test]
fn fork_is_found_although_both_sides_have_raised_their_epochs() {
    partition_beyond_the_ledgers(1_033);
    partition_beyond_the_ledgers(1_054);
    partition_beyond_the_ledgers(3_105);
    partition_beyond_the_ledgers(6_042);
    partition_beyond_the_ledgers(9_166);
}

#[test]
fn save_of_another_owner_is_marked_if_its_ledger_never_comes() {
    for seed in [26, 32, 45] {
        crash_behind_a_partition(seed);
    }
}

#[test]
fn replayed_bar_prevails_over_its_repaired_version() {
    freezes(2_069);
}

#[test]
fn old_copy_is_not_intact_after_the_crash_of_a_keeper_that_has_taken_over() {
    double_faults(2_194);
}

#[test]
fn bar_takes_the_gap_of_a_shorter_one_with_its_price() {
    partition_beyond_the_ledgers(2_077);
}

#[test]
fn save_with_only_a_correction_is_a_fork() {
    double_faults(3_129);
}

#[test]
fn bar_prevails_over_the_last_save_of_the_other_side() {
    partition_with_one_database(3_107);
}

#[test]
fn day_waits_for_its_doubtful_minutes() {
    partitions(3_044);
}

#[test]
fn copy_from_the_log_is_not_intact_once_its_owner_has_gone_on() {
    double_faults(4_017);
}

#[test]
fn old_copy_is_not_intact_after_the_crash_of_a_draining_node() {
    double_faults(8_060);
    double_faults(8_399);
}

#[test]
fn prices_of_the_day_follow_the_corrections_of_a_fork() {
    partitions(9_338);
}

#[test]
fn time_after_the_last_save_of_a_fork_is_marked() {
    double_faults(340_190);
}

#[test]
fn saves_of_the_next_owner_cost_a_frozen_one_nothing() {
    freezes(25);
    freezes(27);
    freezes(2_093);
    freezes(5_094);
}
