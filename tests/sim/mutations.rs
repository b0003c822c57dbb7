//! Proves that the simulator finds bugs: each known mutation is activated, and a scenario must fail with the expected message.

use tickwire_faults::{Mutation, mutate};
use tickwire_market::unstable::OwnerMutation;

use crate::{
    attraction::small_node,
    scenarios::{
        Scenario, cold_start, failure, faults_before_the_close, faults_with_saved_values,
        goodbye_with_a_quote_in_flight, interrupted_handover, last_handover, lost_handover, lost_relays, random_faults,
        removed_symbols, rolling_restart, successive_losses,
    },
    shared_state, zones,
};

/// The number of seeds that are tried for each mutation.
const SEEDS: u64 = 32;

/// The scenario that finds a mutation, the first seed to try, and a part of the message. If a change of the code makes these seeds miss it, `make sim
/// MUTATION=NoRing` lists the seeds that find it. Choose a quick one: with a mutation, some seeds keep the nodes busy for minutes.
const FOUND: &[(Mutation, Scenario, u64, &str)] = &[
    (Mutation::SeqAgain, rolling_restart, 0, "used for two quotes"),
    (Mutation::NoRing, rolling_restart, 3, "lost updates"),
    (Mutation::NoIds, rolling_restart, 0, "was accepted twice"),
    (Mutation::NoMarks, rolling_restart, 0, "was accepted twice"),
    (Mutation::NoCopies, successive_losses, 0, "is owned by []"),
    (Mutation::OneHeir, zones::successive_losses, 0, "is owned by []"),
    (Mutation::FirstCopyStays, successive_losses, 0, "the last accepted quote was"),
    (Mutation::ReplicasRemovedEarly, successive_losses, 500_643, "is owned by []"),
    (Mutation::SavedValuesKept, cold_start, 14, "is owned by []"),
    (Mutation::ForgottenOnce, removed_symbols, 0, "still has removed symbols"),
    (Mutation::NoDetour, rolling_restart, 33, "out_of_order"),
    (Mutation::RefusedQuotesOvertaken, faults_before_the_close, 418, "out_of_order"),
    (Mutation::UnclaimedQuotesOvertaken, lost_relays, 71, "out_of_order"),
    (Mutation::QuotesOfGoneOwnersOvertaken, goodbye_with_a_quote_in_flight, 0, "out_of_order"),
    (Mutation::JoinedWithoutOwnerForgotten, faults_before_the_close, 15, "shows the wrong state"),
    (Mutation::SnapshotForgotten, faults_before_the_close, 57, "has seen"),
    (Mutation::RelayedUnconfirmed, lost_relays, 37, "shows an old value"),
    (Mutation::SilenceIsRefusal, interrupted_handover, 139, "shows the wrong state"),
    (Mutation::LastClaimHolds, faults_before_the_close, 111, "wrong owner"),
    (Mutation::OwnClaimForgotten, lost_handover, 3, "no quote is accepted"),
    (Mutation::NoDoubt, faults_before_the_close, 20, "shows an old value"),
    (Mutation::TakenOverInSilence, faults_before_the_close, 15, "shows the wrong state"),
    (Mutation::DimmedForGood, faults_before_the_close, 27, "shows the wrong state"),
    (Mutation::ClockAlone, faults_before_the_close, 10, "has unfinished work"),
    (Mutation::InterestLost, rolling_restart, 0, "wrong interest"),
    (Mutation::NewOwnerUntold, random_faults, 0, "wrong interest"),
    (Mutation::NewFollowerUnconfirmed, last_handover, 167, "shows an old value"),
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

/// Mutations of code that this simulator replaces. `tests/turmoil` finds them.
const IN_TURMOIL: &[Mutation] = &[Mutation::EndedLinkHeard, Mutation::IndirectLinkStays];

#[test]
fn simulator_finds_each_mutation() {
    let is_found = |(mutation, scenario, first, reason): &&(Mutation, Scenario, u64, &str)| {
        let _active = mutate(*mutation);
        (*first..first + SEEDS).filter_map(|seed| Some((seed, failure(*scenario, seed)?))).any(|(seed, failure)| {
            println!("{mutation:?}, seed {seed}: {failure}");
            failure.contains(reason)
        })
    };
    let missed: Vec<_> = FOUND.iter().filter(|found| !is_found(found)).map(|(mutation, ..)| mutation).collect();
    assert!(missed.is_empty(), "no seed finds {missed:?}");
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
    let found: [(_, Scenario, _, _); 2] = [
        (OwnerMutation::MovingSymbolsUncounted, small_node, 300_000_027, "beyond its bound"),
        (OwnerMutation::HandoverTimeoutsAddUp, faults_with_saved_values, 400_000_010, "is owned by"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), OwnerMutation::ALL);
    for (mutation, scenario, first, reason) in found {
        let _active = mutate(mutation);
        let mut failures = (first..first + SEEDS).filter_map(|seed| failure(scenario, seed));
        assert!(failures.any(|failure| failure.contains(reason)), "no seed finds {mutation:?}");
    }
}
