//! Seeds that once found a bug, named after what must hold. With later code, the same seed may lead to other events. The [mutations](crate::mutations)
//! prove that each bug would still be found.

use crate::{
    attraction::{faults_while_symbols_move, small_node},
    homes::spread_quotes,
    recovery::{last_prices_before_the_other_folders, staggered_start},
    scenarios::{
        Scenario, failure, faults_before_the_close, faults_with_saved_values, lost_handover, random_faults,
        removed_symbols, rolling_restart, successive_losses,
    },
    shared_state::{self, conditions},
    takeover::{crash, quick_restart, unreachable_witness},
    zones,
};

fn pass(scenario: Scenario, seeds: &[u64]) {
    let failed: Vec<_> = seeds.iter().filter_map(|seed| Some((seed, failure(scenario, *seed)?))).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Two of three nodes end at once. The third one has the value only because one of its clients got it in the reply to a join.
#[test]
fn value_of_a_join_survives_the_other_nodes() {
    pass(faults_before_the_close, &[57, 60, 96]);
}

#[test]
fn client_that_joined_before_the_first_quote_learns_that_the_symbol_is_live() {
    pass(faults_before_the_close, &[59, 1215]);
}

/// A node refuses quotes, then comes to own their symbol, and gets the later ones first.
#[test]
fn later_quotes_do_not_overtake_refused_ones() {
    pass(faults_before_the_close, &[119, 727, 2083, 2670]);
}

#[test]
fn client_that_joined_while_the_owner_was_unreachable_gets_its_newest_value() {
    pass(faults_before_the_close, &[129, 2719]);
}

/// A handover fails after the clients have followed a later epoch of a third node.
#[test]
fn clients_do_not_return_to_an_earlier_epoch() {
    pass(faults_before_the_close, &[4270]);
}

#[test]
fn node_that_stops_answers_its_buffered_quotes() {
    pass(random_faults, &[70]);
}

/// A link that a node has rejected must not be made again after a fault has cut it.
#[test]
fn simulated_faults_last() {
    pass(random_faults, &[93]);
}

/// A node that had been replaced returns, owns symbols in later epochs, and ends. The remaining owners do not know these epochs.
#[test]
fn owner_that_knows_no_later_epoch_starts_a_new_one() {
    pass(random_faults, &[99, 1181]);
}

/// The same node is cut off while a link that it had rejected is about to be made again.
#[test]
fn node_that_is_cut_off_twice_stays_cut_off() {
    pass(random_faults, &[201_635]);
}

/// A node starts while another one is cut off.
#[test]
fn new_node_does_not_meet_a_node_that_is_cut_off() {
    pass(random_faults, &[801_353]);
}

/// An owner is known to be dead before the link to it ends. Its successor sends no claim.
#[test]
fn value_of_a_dead_owner_does_not_stay_stale() {
    pass(random_faults, &[801_075]);
}

/// The next replica node ends before the owner has learned that it was ready.
#[test]
fn value_survives_a_replica_node_that_hardly_lived() {
    pass(successive_losses, &[500_643]);
}

/// The only node that a client can ask has no value of the symbol either.
#[test]
fn client_without_an_owner_learns_that_the_symbol_is_live_again() {
    pass(faults_before_the_close, &[500_615]);
}

/// The client joined while no owner answered. Another client of the node has the value already.
#[test]
fn client_without_a_value_gets_it_with_the_status() {
    pass(faults_before_the_close, &[104_535]);
}

/// A node comes to own a symbol while it waits for the snapshot of another one.
#[test]
fn client_follows_its_own_node_if_that_is_the_new_owner() {
    pass(faults_before_the_close, &[103_079, 1_005_743]);
}

#[test]
fn various_seeds_that_once_failed() {
    pass(faults_before_the_close, &[114_287, 119_303]);
    pass(random_faults, &[200_126, 201_509, 202_420, 3_695_249_131]);
}

/// All quotes enter at the node that has learned of the lost handover.
#[test]
fn two_nodes_do_not_take_each_other_for_the_owner_after_a_lost_handover() {
    pass(lost_handover, &[19]);
}

/// A node starts from its store and asks to follow. The request for its first client arrives before that one.
#[test]
fn restarted_node_gets_the_changes_of_a_shared_state() {
    pass(conditions::single_failures, &[191_480_037]);
}

/// All symbols become stale five milliseconds before the usual time of the final checks, and their statuses fill a lane.
#[test]
fn final_checks_wait_for_the_status_of_stale_symbols() {
    pass(unreachable_witness, &[191_480_043]);
}

/// Two nodes return with different values of a removed symbol. Because clocks differ, the second value seems later than the removal.
#[test]
fn saved_values_do_not_bring_back_a_removed_symbol() {
    pass(removed_symbols, &[4_078_014_150]);
}

#[test]
fn client_gets_updates_of_a_symbol_that_its_node_has_just_handed_over() {
    pass(rolling_restart, &[10]);
}

#[test]
fn clients_of_a_new_owner_learn_that_the_symbol_is_live() {
    pass(faults_before_the_close, &[26]);
    pass(random_faults, &[26]);
}

#[test]
fn former_home_and_new_home_do_not_both_accept_changes() {
    pass(shared_state::single_failures, &Vec::from_iter(2_135_509_318..2_135_509_326));
}

/// On slow links, the owners got many requests with the same room before their first symbols had arrived.
#[test]
fn symbols_on_their_way_count_towards_the_bound_of_a_node() {
    pass(small_node, &[300_000_027]);
}

/// Two nodes became ready at once, and each opened the same symbol before it knew of the other one.
#[test]
fn rolling_restart_begins_with_a_formed_cluster() {
    pass(rolling_restart, &[300_000_015, 200_000_000_000_003]);
}

/// A node hands symbols to several nodes that have rejected its links.
#[test]
fn unanswered_handovers_end_at_the_same_time() {
    pass(faults_with_saved_values, &[400_000_010]);
}

/// A node took a symbol and died before its preferred owner had the claim. That owner and the former one refused all quotes from then on.
#[test]
fn symbol_finds_an_owner_although_its_last_claim_reached_only_some_nodes() {
    pass(faults_while_symbols_move, &[7_000_011, 7_000_577, 7_000_626, 7_000_638]);
}

/// A quote waited at a restarted node, which then opened its symbol with an empty snapshot.
#[test]
fn restarted_node_knows_that_its_symbols_had_an_owner() {
    pass(quick_restart, &[3, 54, 143, 295, 363, 475]);
}

/// A last quote was accepted so late that the scenario ended its zone before the next replica was due.
#[test]
fn zone_is_lost_only_after_the_last_replicas() {
    pass(zones::successive_losses, &[205_142_252_810_027, 900_000_000_363, 900_000_000_587]);
}

/// The check demanded a value that was lost with its node, because the witness had a newer one from the next owner.
#[test]
fn join_is_not_compared_with_updates_that_overtook_its_reply() {
    pass(crash, &[910_000_000_094]);
}

/// Records came back to their home in the copy of another one. A follower that had missed the first merge never got them.
#[test]
fn follower_gets_the_records_of_two_successive_merges() {
    pass(shared_state::splits, &[205_142_252_810_421]);
}

/// A handover overtook the status that ended the staleness of a symbol. The clients of the new owner saw it as stale for good.
#[test]
fn clients_of_a_new_owner_get_the_status() {
    pass(random_faults, &[20_294_096_577_310]);
}

/// After a split, a node got a symbol from one owner while it had quotes in flight to the other. They came back too late, and were refused.
#[test]
fn quotes_keep_their_order_when_two_owners_meet() {
    pass(faults_while_symbols_move, &[138_387_545_791_067]);
    pass(lost_handover, &[267_945_931_522_887]);
}

/// Two homes applied the same change. One took it back, and the next merge then removed the record of the other.
#[test]
fn withdrawn_record_removes_no_confirmed_one() {
    pass(shared_state::splits_while_changes_gather, &[17_803_999_236_669]);
}

/// A node missed the update that ended the staleness of a symbol, and fetched it without its status.
#[test]
fn fetched_updates_bring_their_status() {
    pass(faults_while_symbols_move, &[119_887_667_285_647]);
}

/// The late answer of a replaced node had an epoch that no living node knew.
#[test]
fn clients_do_not_follow_a_replaced_owner() {
    pass(random_faults, &[5_560_000_002_423]);
}

/// The status of a returning owner arrived during a join, whose snapshot came from a later owner.
#[test]
fn join_is_not_followed_by_the_status_of_an_earlier_epoch() {
    pass(faults_while_symbols_move, &[212_523_316_303_394]);
}

/// A full lane made a draining node replace a link, and its goodbye was lost.
#[test]
fn peer_that_misses_the_goodbye_finds_the_port_closed() {
    pass(rolling_restart, &[188_562_110_244_915]);
}

/// A full lane refused the same handover twice. The check left no time for the owner's pause after each refusal.
#[test]
fn symbols_gather_after_refused_handovers() {
    pass(spread_quotes, &[731_019]);
}

#[test]
fn replica_without_trades_does_not_erase_the_saved_last_price() {
    pass(staggered_start, &[43, 531, 208_630_606_588_939]);
}

#[test]
fn saved_bid_of_a_node_whose_clock_was_ahead_returns() {
    let seeds = [262_912_775_612_487, 262_912_775_612_675, 262_912_775_612_995, 262_912_775_613_263];
    pass(last_prices_before_the_other_folders, &seeds);
}

/// The saved value seems to be from between the start of the first node and its first last price.
#[test]
fn saved_bid_of_a_node_whose_clock_went_back_returns() {
    pass(last_prices_before_the_other_folders, &[88_001_122_334_260]);
}

#[test]
fn saved_bid_of_a_later_epoch_does_not_erase_the_new_last_price() {
    pass(last_prices_before_the_other_folders, &[44_808_353_197_299]);
}
