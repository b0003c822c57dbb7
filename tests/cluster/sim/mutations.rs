//! Proves that the simulator finds bugs: each known mutation is activated, and a scenario must fail with the expected message.

use std::fmt::Debug;

use tickwire_faults::{Mutation, MutationKind, mutate};
use tickwire_market::OwnerMutation;
use tickwire_pubsub::BatchMutation;

use crate::{
    attraction::{faults_while_symbols_move, room_for_one},
    gaps::{status_lost_before_a_handover, status_lost_with_its_update},
    scenarios::{
        Scenario, cold_start, failure, faults_before_the_close, faults_with_saved_values,
        goodbye_with_a_quote_in_flight, interrupted_handover, last_handover, lost_handover, lost_relays, random_faults,
        removed_symbols, rolling_restart, simultaneous_start, successive_losses,
    },
    seeds::runs,
    shared_state, zones,
};

/// The number of seeds that are tried for each mutation.
const SEEDS: u64 = 32;

/// A mutation, the scenario that finds it, the first seed to try, and a part of the message. Choose a quick seed: with a mutation, some keep the nodes
/// busy for minutes.
pub(crate) type Found<M> = (M, Scenario, u64, &'static str);

const FOUND: &[Found<Mutation>] = &[
    (Mutation::SeqAgain, rolling_restart, 0, "used for two quotes"),
    (Mutation::NoRing, rolling_restart, 7, "lost updates"),
    (Mutation::NoIds, rolling_restart, 0, "was accepted twice"),
    (Mutation::NoMarks, rolling_restart, 0, "was accepted twice"),
    (Mutation::NoCopies, successive_losses, 0, "is owned by []"),
    (Mutation::OneHeir, zones::successive_losses, 0, "is owned by []"),
    (Mutation::FirstCopyStays, successive_losses, 0, "the last accepted quote was"),
    (Mutation::ReplicasRemovedEarly, successive_losses, 502_891, "is owned by []"),
    (Mutation::SavedValuesKept, cold_start, 14, "is owned by []"),
    (Mutation::ForgottenOnce, removed_symbols, 0, "still has removed symbols"),
    (Mutation::NoDetour, rolling_restart, 33, "out_of_order"),
    (Mutation::RefusedQuotesOvertaken, faults_before_the_close, 623, "out_of_order"),
    (Mutation::UnclaimedQuotesOvertaken, lost_relays, 1_567, "out_of_order"),
    (Mutation::QuotesOfGoneOwnersOvertaken, goodbye_with_a_quote_in_flight, 1 << 32, "out_of_order"),
    (Mutation::JoinedWithoutOwnerForgotten, faults_before_the_close, 1_211, "shows the wrong state"),
    (Mutation::SnapshotForgotten, faults_before_the_close, 57, "has seen"),
    (Mutation::RelayedUnconfirmed, lost_relays, 37, "shows an old value"),
    (Mutation::SilenceIsRefusal, interrupted_handover, 139, "shows the wrong state"),
    (Mutation::LastClaimHolds, faults_before_the_close, 83, "wrong owner"),
    (Mutation::OwnClaimForgotten, lost_handover, 3, "no quote is accepted"),
    (Mutation::NoDoubt, faults_before_the_close, 257, "shows an old value"),
    (Mutation::TakenOverInSilence, faults_before_the_close, 1_211, "shows the wrong state"),
    (Mutation::DimmedForGood, faults_before_the_close, 114, "shows the wrong state"),
    (Mutation::ClockAlone, faults_before_the_close, 10, "has unfinished work"),
    (Mutation::InterestLost, rolling_restart, 0, "wrong interest"),
    (Mutation::NewOwnerUntold, random_faults, 0, "wrong interest"),
    (Mutation::NewFollowerUnconfirmed, last_handover, 283, "shows an old value"),
    (Mutation::DeadPeerInterestKept, random_faults, 0, "wrong interest"),
    (Mutation::EarlyShown, rolling_restart, 7, "lost updates"),
    (Mutation::CountedTwice, faults_before_the_close, 0, "is too high"),
    (Mutation::FormerLife, random_faults, 4, "wrong members"),
    (Mutation::NoMemory, rolling_restart, 0, "considers a dead node alive"),
    (Mutation::GoodbyeUnheard, rolling_restart, 0, "considers a dead node alive"),
    (Mutation::LostLinksStay, random_faults, 3, "considers a dead node alive"),
    (Mutation::PresenceGhosts, random_faults, 0, "wrong presence entries"),
    (Mutation::PresenceReplacedStays, faults_before_the_close, 0, "wrong presence entries"),
    (Mutation::ConfirmedEarly, shared_state::single_failures, 0, "lost confirmed changes"),
    (Mutation::CopiesUnread, shared_state::single_failures, 0, "lost confirmed changes"),
    (Mutation::ChangeRepeated, shared_state::single_failures, 0, "applied twice"),
    (Mutation::SplitUnmerged, shared_state::splits, 0, "differs from"),
    (Mutation::DroppedKept, shared_state::long_absence, 0, "differs from"),
];

/// Mutations without a visible effect, because presence digests repair the damage, or the claims of other nodes.
const REPAIRED: &[(Mutation, Scenario)] = &[
    (Mutation::SavedEpochsIgnored, cold_start),
    (Mutation::PresenceGapIgnored, faults_before_the_close),
    (Mutation::PresenceRemovalForgotten, faults_before_the_close),
];

/// Mutations of code that this simulator replaces. `tests/cluster/turmoil` finds them.
const IN_TURMOIL: &[Mutation] = &[Mutation::EndedLinkHeard, Mutation::IndirectLinkStays];

/// Asserts that a seed finds each of the mutations. After a change of the code, `make sim RUNS=5000 ONLY=finds_each VERBOSE=1` prints the new seeds.
pub(crate) fn check_found<M: MutationKind + Debug + PartialEq>(table: &[Found<M>], mutations: &[M]) {
    let seeds = runs().unwrap_or(0).max(SEEDS);
    let is_found = |(mutation, scenario, first, reason): &Found<M>| {
        let _active = mutate(*mutation);
        let mut failures = (*first..first + seeds).filter_map(|seed| Some((seed, failure(*scenario, seed)?)));
        let found = failures.find(|(_, failure)| failure.contains(reason));
        found.inspect(|(seed, failure)| println!("{mutation:?}, seed {seed}: {failure}")).is_some()
    };
    let is_missed = |mutation: &&M| !table.iter().filter(|(listed, ..)| listed == *mutation).any(is_found);
    let missed: Vec<_> = mutations.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "no seed finds {missed:?}");
}

#[test]
fn simulator_finds_each_mutation() {
    check_found(FOUND, &Vec::from_iter(FOUND.iter().map(|(mutation, ..)| *mutation)));
}

#[test]
fn every_mutation_is_tried() {
    for (mutation, scenario) in REPAIRED {
        let _active = mutate(*mutation);
        assert_eq!(failure(*scenario, 0), None, "{mutation:?} is not repaired any more; move it to FOUND");
    }
    let is_tried = |mutation: &&Mutation| {
        FOUND.iter().any(|(found, ..)| found == *mutation)
            || REPAIRED.iter().any(|(repaired, _)| repaired == *mutation)
            || IN_TURMOIL.contains(mutation)
    };
    let untried: Vec<_> = Mutation::ALL.iter().filter(|mutation| !is_tried(mutation)).collect();
    assert!(untried.is_empty(), "no scenario tries {untried:?}");
}

#[test]
fn simulator_finds_each_mutation_of_owners() {
    let found: &[Found<_>] = &[
        (OwnerMutation::MovingSymbolsUncounted, room_for_one, 0, "beyond its bound"),
        (OwnerMutation::HandoverTimeoutsAddUp, faults_with_saved_values, 400_000_010, "is owned by"),
        (OwnerMutation::OpenedBeforePeersKnow, simultaneous_start, 0, "was opened twice"),
        (OwnerMutation::ClaimOfDeadOwnerUntold, faults_while_symbols_move, 7_000_011, "no quote is accepted"),
        (OwnerMutation::StatusInFlightLost, status_lost_before_a_handover, 0, "shows the wrong state"),
        (OwnerMutation::NewOwnerOvertakesItsQuotes, faults_while_symbols_move, 13, "OutOfOrder"),
        (OwnerMutation::StatusOfGapLost, status_lost_with_its_update, 0, "shows the wrong state"),
        (OwnerMutation::GoneOwnerFollowed, random_faults, 5_560_000_002_423, "shows an old value"),
    ];
    check_found(found, OwnerMutation::ALL);
}

#[test]
fn simulator_finds_each_mutation_of_batches() {
    let found: &[Found<_>] = &[
        (BatchMutation::OldRecipientsKept, rolling_restart, 0, "shows an old value"),
        (BatchMutation::GapIgnored, rolling_restart, 7, "lost updates"),
    ];
    check_found(found, BatchMutation::ALL);
}
