//! Rooms under faults. Each node runs the real rules of rooms and the real publish/subscribe code.

mod checks;
mod ledger;
mod link;
mod node;
mod old_copies;
mod scenarios;
mod world;

use tickwire_faults::mutate;
use tickwire_rooms::RoomMutation;

use self::scenarios::{
    Scenario, broken_links, crash, failure, full_lanes, full_queues, join_during_a_gap, late_answers, long_freeze,
    no_faults, partition, random_faults, rolling_restart, slow_messages_to_a_former_home,
};
use crate::seeds::{mutate_named, try_seeds};

/// The most seeds that are tried for a mutation.
const SEEDS: u64 = 200;

/// The scenario that finds a mutation, the first seed to try, and a part of the message.
const FOUND: &[(RoomMutation, Scenario, u64, &str)] = &[
    (RoomMutation::OrderedDespiteFullLane, full_lanes, 0, "is not the home"),
    (RoomMutation::OrderedDespiteLivingHome, broken_links, 0, "is not the home"),
    (RoomMutation::AcknowledgedAlone, crash, 0, "is not in the history"),
    (RoomMutation::ForwardedMessageNotKept, crash, 8, "is not in the history"),
    (RoomMutation::EpochContinued, long_freeze, 16, "comes before the much older"),
    (RoomMutation::GapIgnored, full_lanes, 0, "without need"),
    (RoomMutation::NoCatchUp, long_freeze, 11, "has missed"),
    (RoomMutation::LateMessageDelivered, partition, 37, "out of order"),
    (RoomMutation::LateMessageSilent, partition, 0, "has missed"),
    (RoomMutation::UnkeptMessageSilent, broken_links, 6, "has missed"),
    (RoomMutation::OwnMessageReturned, broken_links, 17, "its own message"),
    (RoomMutation::HeldMessagesInReply, join_during_a_gap, 0, "has missed"),
    (RoomMutation::CopiesUnread, rolling_restart, 0, "is not in the history"),
    (RoomMutation::OfferIgnored, slow_messages_to_a_former_home, 0, "is not in the history"),
    (RoomMutation::FollowersUninformed, partition, 4, "has missed"),
    (RoomMutation::HistoryLeftBehind, rolling_restart, 0, "is not in the history"),
    (RoomMutation::FormerHomeWaits, random_faults, 100_104, "has missed"),
    (RoomMutation::NoRetry, late_answers, 3, "has missed"),
    (RoomMutation::DropsUnreported, full_lanes, 0, "has missed"),
    (RoomMutation::RelayOverflowIgnored, full_queues, 4, "has missed"),
    (RoomMutation::LostLinkSilent, crash, 0, "has missed"),
    (RoomMutation::NewLinkSilent, partition, 21, "has missed"),
    (RoomMutation::FarewellIgnored, rolling_restart, 0, "without need"),
    (RoomMutation::AcceptedWhileJoining, rolling_restart, 10, "has missed"),
    (RoomMutation::AnswerPinned, no_faults, 0, "are still in memory"),
];

/// Runs a scenario with each seed and lists the seeds that fail. With `TICKWIRE_SIM_MUTATION`, these are the seeds that find the mutation.
fn try_all(scenario: Scenario) {
    let _active = mutate_named(RoomMutation::ALL);
    try_seeds(|seed| failure(scenario, seed));
}

mod any_seed {
    //! Scenarios that must succeed with every seed.

    use super::*;

    #[test]
    fn slow_nodes_and_moving_members_cause_no_errors() {
        try_all(no_faults);
    }

    #[test]
    fn full_lanes_leave_the_order_to_the_home() {
        try_all(full_lanes);
    }

    #[test]
    fn full_queues_and_tables_lose_nothing_in_silence() {
        try_all(full_queues);
    }

    #[test]
    fn members_catch_up_after_broken_links() {
        try_all(broken_links);
    }

    #[test]
    fn members_catch_up_although_answers_are_late() {
        try_all(late_answers);
    }

    #[test]
    fn join_during_a_gap_misses_nothing() {
        try_all(join_during_a_gap);
    }

    #[test]
    fn acknowledged_messages_survive_a_crash() {
        try_all(crash);
    }

    #[test]
    fn messages_to_and_from_a_frozen_node_arrive() {
        try_all(long_freeze);
    }

    #[test]
    fn both_sides_of_a_partition_get_all_messages() {
        try_all(partition);
    }

    #[test]
    fn histories_survive_a_rolling_restart() {
        try_all(rolling_restart);
    }

    #[test]
    fn former_home_passes_late_messages_on() {
        try_all(slow_messages_to_a_former_home);
    }

    #[test]
    fn rooms_converge_after_random_faults() {
        try_all(random_faults);
    }
}

#[test]
fn simulator_finds_each_mutation() {
    let is_found = |mutation: &RoomMutation| {
        let _active = mutate(*mutation);
        let Some((_, scenario, first, reason)) = FOUND.iter().find(|(found, ..)| found == mutation) else {
            return false;
        };
        let mut failures = (*first..first + SEEDS).filter_map(|seed| Some((seed, failure(*scenario, seed)?)));
        let found = failures.find(|(_, failure)| failure.contains(reason));
        found.inspect(|(seed, failure)| println!("{mutation:?}, seed {seed}: {failure}")).is_some()
    };
    let missed: Vec<_> = RoomMutation::ALL.iter().filter(|mutation| !is_found(mutation)).collect();
    assert!(missed.is_empty(), "no seed finds {missed:?}");
}

#[test]
fn former_home_and_new_home_do_not_wait_for_each_other() {
    for seed in [100_104, 100_322] {
        assert_eq!(failure(random_faults, seed), None, "seed {seed}");
    }
}

/// A failure can only be analysed if its seed reproduces it.
#[test]
fn same_seed_gives_the_same_run() {
    for seed in 0..5 {
        assert_eq!(random_faults(seed).log, random_faults(seed).log);
    }
}
