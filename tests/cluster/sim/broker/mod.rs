//! The real brokers of three nodes with clients that move, under slowness, restarts, freezes, partitions and crashes, with and without a store.
//!
//! [`checks`] has the invariants, [`scenarios`] the random runs, and [`cases`] the direct ones. `TICKWIRE_SIM_STORY=1` prints the events of a run.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their run")]

mod any_seed;
mod cases;
mod checks;
mod client;
mod gateway;
pub(crate) mod ledger;
pub(crate) mod links;
pub(crate) mod node;
pub(crate) mod scenarios;
mod waiting;
pub(crate) mod world;

use tickwire_broker::BrokerMutation;
use tickwire_faults::mutate;

use crate::{
    scenarios::{Scenario, failure},
    seeds::{mutate_named, try_seeds},
};

/// How many seeds may be tried until a mutation is found.
const SEEDS_PER_MUTATION: u64 = 150;

/// A node begins a session before it has deleted the row of the one before, whose clock is later.
const EARLIER_CLOCK_SEED: u64 = 7_210_471;

/// A slow node looks for a session that moves between the two other nodes and back.
const MOVING_SESSION_SEED: u64 = 7_101_021;

/// A former holder forgets a session while a forwarded message is on its way to a node that the session has left too.
const ENDED_FORWARDER_SEED: u64 = 8_403_204;

/// Runs a scenario with each seed and lists the seeds that fail. With `TICKWIRE_SIM_MUTATION`, these are the seeds that find the mutation.
fn try_all(scenario: Scenario) {
    let _active = mutate_named(BrokerMutation::ALL);
    try_seeds(|seed| failure(scenario, seed));
}

/// The scenario that must find a mutation, and a part of the message of the invariant that fails.
fn finder(mutation: BrokerMutation) -> (Scenario, &'static str) {
    use BrokerMutation::*;
    match mutation {
        LateMessageAcknowledged | KeyWithdrawnEarly => (cases::move_behind_a_slow_publisher, "has not got"),
        MissedForgotten => (scenarios::faults, "has not got"),
        SnapshotBeforeClose => (cases::move_with_a_backlog, "got"),
        FinishedForgotten => (cases::move_behind_a_slow_publisher, "times with QoS 2"),
        ReleasedRevived => (cases::release_at_another_node, "has not got"),
        RepeatedUnderNewId => (cases::repeat_at_another_node, "times with QoS 2"),
        OlderConnectionStays => (cases::will_behind_a_partition, "one holder"),
        WillAfterAccept => (cases::quick_returns_of_a_device, "arrives after"),
        RivalAccepted => (cases::simultaneous_connections, "follows"),
        WillOfLivingSession => (cases::will_behind_a_partition, "has replaced"),
        RetainedByArrival => (scenarios::faults, "different retained messages"),
        BacklogIsNew => (cases::retained_message_in_a_frozen_node, "the older message has returned"),
        TwoMembersServed => (scenarios::slow_nodes, "2 members have got"),
        NoteNeverEnds => (scenarios::moves_and_restarts, "one holder"),
        DirectoryKeyLeaks => (scenarios::slow_nodes, "nothing stays in memory"),
        GroupUnserved => (scenarios::moves_and_restarts, "no member has got"),
        EndedMemberKeepsMessages => (cases::member_ends, "the other member has the jobs"),
        OldestConnectionCommanded => (cases::command_after_restarts, "Timeout"),
        CountLimitsConnected => (cases::burst_to_full_subscribers, "left == right"),
        RepeatsUnlimited => (cases::repeats_within_the_window, "left == right"),
        EndedSessionContinues => (cases::takeover_of_a_clean_session, "left == right"),
        MissedEndUncounted => (cases::drain_with_missed_messages, "left == right"),
        DeletionReplaced => (|_| scenarios::slow_nodes(EARLIER_CLOCK_SEED), "no session stays in a store"),
        MovingSessionMissed => (|_| scenarios::moves_and_restarts(MOVING_SESSION_SEED), "times with QoS 2"),
        EndedForwarderGivesUp => (|_| scenarios::moves_and_restarts(ENDED_FORWARDER_SEED), "no member has got"),
        OwnAbsenceFollowed => (cases::return_to_a_lost_node, "has not got"),
        LinkedNodeGivenUp => (cases::stalls_of_both_nodes, "after Some"),
        FullUserUncounted => (cases::full_session_of_a_user, "left == right"),
        DelayedWillTrusted => (cases::delayed_will_in_a_frozen_node, "has replaced"),
        LostSubscriptionRefuses => (|_| scenarios::faults(LOST_SUBSCRIPTION_SEED), "no member has got"),
        BranchEndsSubscriptions => (|_| scenarios::faults(EMPTY_BRANCH_SEEDS[0]), "has not got"),
        UnconfirmedForwardDropped => (|_| scenarios::faults(UNCONFIRMED_FORWARD_SEED), "has not got"),
        StoppingNodeBeginsSession => (|_| scenarios::moves_and_restarts(STOPPING_NODE_SEED), "times with QoS 2"),
        SlowClientOverrun => (waiting::slow_reader, "has lost messages"),
        StalledClientAwaited => (waiting::slow_reader, "stops its publisher"),
        ExpiredCommandRepeated | DeadlineRestarted => (waiting::late_commands, "an expired command"),
        RemovalForgotten | ExpiryForgotten => (waiting::old_folder, "is back"),
        EdgeMessageIsNew => (waiting::retained_at_sites, "an older message"),
    }
}

#[test]
fn each_mutation_breaks_its_invariant() {
    let is_missed = |mutation: &&BrokerMutation| {
        let (scenario, invariant) = finder(**mutation);
        let _active = mutate(**mutation);
        let finds = |seed: &u64| failure(scenario, *seed).is_some_and(|failure| failure.contains(invariant));
        let seed = (0..SEEDS_PER_MUTATION).find(finds);
        println!("{mutation:?}: {invariant:?} with the seed {seed:?}");
        seed.is_none()
    };
    let missed: Vec<_> = BrokerMutation::ALL.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "these mutations are not found: {missed:?}");
}

/// A session began empty while its holder was frozen. The old copy then met it on a node that it was just leaving.
#[test]
fn subscriptions_survive_a_merge_of_three_copies() {
    scenarios::faults(50_023);
}

#[test]
fn row_of_an_ended_session_goes_although_the_next_one_has_an_earlier_clock() {
    scenarios::slow_nodes(EARLIER_CLOCK_SEED);
}

#[test]
fn slow_node_finds_a_session_that_keeps_moving() {
    scenarios::moves_and_restarts(MOVING_SESSION_SEED);
}

#[test]
fn forwarded_message_follows_a_session_that_has_moved_again() {
    scenarios::moves_and_restarts(ENDED_FORWARDER_SEED);
}

/// A session came back to a node that had been frozen, just when that node began to read its missed messages.
#[test]
fn node_that_was_frozen_gets_all_missed_messages() {
    scenarios::faults(9_300_979);
}

/// Three stalls of two nodes added up to over 5 s.
#[test]
fn successive_stalls_keep_the_order() {
    scenarios::slow_nodes(9_509_138);
}

/// The timer of a delayed will ran before the node read that its links had broken.
#[test]
fn will_that_is_due_after_a_freeze_replaces_no_newer_message() {
    scenarios::faults(11_001_035);
}

/// The node with all members of a group crashed. A former holder forwarded a message to a member that had just begun a new session.
const LOST_SUBSCRIPTION_SEED: u64 = 13_000_273;

#[test]
fn forwarded_message_reaches_a_session_that_has_lost_its_subscriptions() {
    scenarios::faults(LOST_SUBSCRIPTION_SEED);
}

/// A session began empty behind a partition. It then moved to a former holder that was about to read its missed messages.
const EMPTY_BRANCH_SEEDS: [u64; 2] = [14_002_144, 14_002_732];

#[test]
fn former_holder_keeps_its_subscriptions_for_a_session_that_began_empty() {
    for seed in EMPTY_BRANCH_SEEDS {
        scenarios::faults(seed);
    }
}

/// A holder got a message twice, acknowledged the repeat and crashed. The former holder that had forwarded it had just forgotten the session.
const UNCONFIRMED_FORWARD_SEED: u64 = 14_002_946;

#[test]
fn forwarded_message_outlasts_the_crash_of_its_receiver() {
    scenarios::faults(UNCONFIRMED_FORWARD_SEED);
}

/// A client still waited for its session when its node stopped. The node saved an empty one, and continued it after its restart.
const STOPPING_NODE_SEED: u64 = 14_101_996;

#[test]
fn node_that_stops_begins_no_session() {
    scenarios::moves_and_restarts(STOPPING_NODE_SEED);
}

/// A failure can only be analysed if its seed reproduces it.
#[test]
fn same_seed_gives_the_same_run() {
    for seed in 0..3 {
        assert_eq!(scenarios::faults(seed), scenarios::faults(seed));
    }
}
