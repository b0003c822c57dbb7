//! Scenarios that must succeed with every seed. The test suite runs a few seeds, `make sim` many, and `make sim-long` new ones for hours.

use tickwire_bars::{HistoryMutation, TradeMutation};
use tickwire_faults::{AttractionMutation, Mutation};
use tickwire_feeds::FeedBookMutation;
use tickwire_market::{
    BookMutation, HaltMutation, OwnerMutation, PartitionMutation, RecencyMutation, RecoveryMutation, SummaryMutation,
    TakeoverMutation,
};
use tickwire_sources::SourceMutation;
use tickwire_state::StateMutation;

use crate::{
    scenarios::{
        Scenario, cold_start, failure, faults_before_the_close, faults_with_saved_values,
        goodbye_with_a_quote_in_flight, interrupted_handover, last_handover, lost_handover, lost_relays, random_faults,
        removed_symbols, rolling_restart, simultaneous_start, successive_losses,
    },
    seeds::{mutate_named, mutation_name, try_seeds},
};

/// Runs a scenario with each seed, and with the named mutation of the market, the cluster or shared states.
pub(crate) fn try_all(scenario: Scenario) {
    let name = mutation_name().unwrap_or_default();
    let active = mutate_named(Mutation::ALL)
        .or_else(|| mutate_named(AttractionMutation::ALL))
        .or_else(|| mutate_named(BookMutation::ALL))
        .or_else(|| mutate_named(FeedBookMutation::ALL))
        .or_else(|| mutate_named(HaltMutation::ALL))
        .or_else(|| mutate_named(HistoryMutation::ALL))
        .or_else(|| mutate_named(OwnerMutation::ALL))
        .or_else(|| mutate_named(PartitionMutation::ALL))
        .or_else(|| mutate_named(RecencyMutation::ALL))
        .or_else(|| mutate_named(RecoveryMutation::ALL))
        .or_else(|| mutate_named(SourceMutation::ALL))
        .or_else(|| mutate_named(StateMutation::ALL))
        .or_else(|| mutate_named(SummaryMutation::ALL))
        .or_else(|| mutate_named(TakeoverMutation::ALL))
        .or_else(|| mutate_named(TradeMutation::ALL));
    assert!(name.is_empty() || active.is_some(), "TICKWIRE_SIM_MUTATION={name} is not a known mutation");
    try_seeds(|seed| failure(scenario, seed));
}

#[test]
fn rolling_restarts_lose_no_updates() {
    try_all(rolling_restart);
}

#[test]
fn nodes_converge_after_random_faults() {
    try_all(random_faults);
}

#[test]
fn last_quotes_before_the_close_reach_every_client() {
    try_all(faults_before_the_close);
}

#[test]
fn last_quotes_reach_every_client_without_their_relays() {
    try_all(lost_relays);
}

#[test]
fn last_quotes_reach_every_client_from_a_new_owner() {
    try_all(last_handover);
}

#[test]
fn removed_symbols_stay_away() {
    try_all(removed_symbols);
}

#[test]
fn all_nodes_together_continue_from_the_newest_saved_values() {
    try_all(cold_start);
}

#[test]
fn saved_values_never_replace_newer_ones() {
    try_all(faults_with_saved_values);
}

#[test]
fn interrupted_handover_leaves_one_owner() {
    try_all(interrupted_handover);
}

#[test]
fn quotes_keep_their_order_when_the_owner_leaves() {
    try_all(goodbye_with_a_quote_in_flight);
}

#[test]
fn lost_handover_leaves_one_owner() {
    try_all(lost_handover);
}

#[test]
fn value_survives_successive_crashes() {
    try_all(successive_losses);
}

#[test]
fn simultaneous_start_gives_each_symbol_one_owner() {
    try_all(simultaneous_start);
}
