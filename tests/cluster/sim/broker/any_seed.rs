//! Runs that must succeed with every seed.

use super::{cases, scenarios, try_all};

#[test]
fn slow_nodes_keep_the_order_and_serve_one_member() {
    try_all(scenarios::slow_nodes);
}

#[test]
fn moves_and_restarts_lose_and_repeat_nothing() {
    try_all(scenarios::moves_and_restarts);
}

#[test]
fn faults_lose_no_acknowledged_message() {
    try_all(scenarios::faults);
}

#[test]
fn late_messages_follow_their_session_once() {
    try_all(cases::move_behind_a_slow_publisher);
}

#[test]
fn former_connection_ends_before_its_session_is_copied() {
    try_all(cases::move_with_a_backlog);
}

#[test]
fn released_packet_identifier_is_free_after_a_move() {
    try_all(cases::release_at_another_node);
}

#[test]
fn repeat_at_another_node_is_the_same_message() {
    try_all(cases::repeat_at_another_node);
}

#[test]
fn will_comes_before_the_next_connection() {
    try_all(cases::quick_returns_of_a_device);
}

#[test]
fn no_will_follows_a_connection_that_began_at_the_same_time() {
    try_all(cases::simultaneous_connections);
}

#[test]
fn end_of_the_session_decides_on_a_delayed_will() {
    try_all(cases::delayed_wills);
}

#[test]
fn will_of_a_cut_off_node_replaces_no_newer_message() {
    try_all(cases::will_behind_a_partition);
}

#[test]
fn delayed_will_of_a_frozen_node_replaces_no_newer_message() {
    try_all(cases::delayed_will_in_a_frozen_node);
}

#[test]
fn backlog_of_a_frozen_node_replaces_no_newer_message() {
    try_all(cases::retained_message_in_a_frozen_node);
}

#[test]
fn command_reaches_the_newest_connection() {
    try_all(cases::command_after_restarts);
}

#[test]
fn session_without_expiry_ends_at_its_takeover() {
    try_all(cases::takeover_of_a_clean_session);
}

#[test]
fn repeats_obey_the_window_of_the_new_connection() {
    try_all(cases::repeats_within_the_window);
}

#[test]
fn full_subscriber_loses_only_its_own_copies() {
    try_all(cases::burst_to_full_subscribers);
}

#[test]
fn full_node_acknowledges_nothing() {
    try_all(cases::full_node);
}

#[test]
fn messages_of_an_ended_member_go_to_another_one() {
    try_all(cases::member_ends);
}

#[test]
fn kept_messages_reach_their_user_once() {
    try_all(cases::absent_user);
    try_all(cases::late_message_for_an_absent_user);
}

#[test]
fn former_holder_returns_no_own_message() {
    try_all(cases::no_echo_after_a_move);
}

#[test]
fn sessions_move_between_restarted_nodes() {
    try_all(cases::two_rolling_restarts);
}

#[test]
fn subscriptions_survive_a_move_during_a_drain() {
    try_all(cases::move_during_a_drain);
}

#[test]
fn stopping_node_counts_the_messages_for_absent_ones() {
    try_all(cases::drain_with_missed_messages);
}

#[test]
fn returning_session_takes_no_missed_messages_from_the_others() {
    try_all(cases::return_to_a_lost_node);
}

#[test]
fn publisher_waits_while_both_nodes_stall_in_turn() {
    try_all(cases::stalls_of_both_nodes);
}

#[test]
fn copy_that_a_full_session_of_a_user_loses_is_counted() {
    try_all(cases::full_session_of_a_user);
}
