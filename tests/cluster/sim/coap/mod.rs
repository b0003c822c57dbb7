//! The real CoAP gateways on the brokers of three nodes, with clients whose datagrams are lost, repeated and late, and which change their addresses and
//! nodes.
//!
//! [`scenarios`] has the random runs, [`cases`] and [`devices`] the direct ones, and [`noise`] sends requests without sense. In all of them, [`paths`] checks the
//! bytes that an address gets, [`host`] that no node publishes a message twice, and [`cluster`] that nothing is left at the end.
//! `TICKWIRE_SIM_STORY=1` prints the events of a run.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their run")]

mod cases;
mod client;
mod cluster;
mod devices;
mod gateway;
mod host;
mod messages;
mod noise;
mod paths;
mod scenarios;

use std::fmt::Debug;

use tickwire_broker::GatewayMutation;
use tickwire_coap::CoapMutation;
use tickwire_faults::{MutationKind, mutate};

use crate::{
    scenarios::{Scenario, failure},
    seeds::{mutate_named, try_seeds},
};

/// The scenario that must find a mutation, and a part of the message of the check that fails.
type Finder = (Scenario, &'static str);

/// Runs a scenario with each seed and lists the seeds that fail. With `TICKWIRE_SIM_MUTATION`, these are the seeds that find the mutation.
fn try_all(scenario: Scenario) {
    let _active = mutate_named(CoapMutation::ALL).or_else(|| mutate_named(GatewayMutation::ALL));
    try_seeds(|seed| failure(scenario, seed));
}

fn assert_found<M: MutationKind + Debug>(mutations: &[M], finder: fn(M) -> Finder) {
    for mutation in mutations {
        let (scenario, check) = finder(*mutation);
        let _active = mutate(*mutation);
        let failure = failure(scenario, 0);
        assert!(failure.as_ref().is_some_and(|it| it.contains(check)), "{mutation:?} ends with {failure:?}");
    }
}

#[test]
fn each_mutation_of_the_gateway_is_found() {
    use CoapMutation::*;
    assert_found(CoapMutation::ALL, |mutation| match mutation {
        RepeatPublished => (cases::repeated_request, "is published twice"),
        UnacknowledgedDropped => (cases::lost_observer, "reader has"),
        FirstBlockFinishes => (cases::blocks, "reader has"),
        AddressTrusted => (cases::address_without_answers, "has answered nothing"),
        NewAddressIgnored => (cases::new_address, "reader has"),
        RequestMovesSession => (cases::publisher_at_other_nodes, "the session stays"),
        LostHolderTrusted => (cases::crash_of_the_holder, "the command arrives"),
        HeardElsewhereIgnored => (cases::silence, "the session stays"),
        LoginOutlivesLogout => (cases::logout, "the token has ended"),
        UploadsShared => (devices::uploads_of_two_programs, "both uploads continue"),
        UploadReplaced => (devices::uploads_of_one_endpoint, "the second upload waits"),
        NumbersFollowClock => (devices::quiet_observation, "reader has"),
        NumbersNotSkipped => (devices::numbers_after_crashes, "reader has"),
        SupersededRetainedSent => (devices::renewals, "no older value"),
        RenewalEndsOthers => (devices::renewal_of_one_filter, "reader has"),
        WakingIgnored => (devices::waking_at_the_holder, "reader has"),
        OverdueSessionHeld => (devices::waking_at_other_nodes, "reader has"),
        UsedIdsNotSaved => (devices::ids_after_losses, "the ids are new"),
    });
}

#[test]
fn each_mutation_of_the_broker_is_found() {
    assert_found(GatewayMutation::ALL, |mutation| match mutation {
        GatewayMutation::UnwantedDelivered => (cases::one_of_two_filters, "reader has"),
        GatewayMutation::ReplyOnlyAtHolder => (cases::replies, "the reply counts"),
    });
}

/// The last logouts came 6 ms after the start of a node, which had not read the logins yet.
#[test]
fn final_checks_wait_for_the_logins_of_a_new_node() {
    cases::drain_of_the_holder(2_937_677_643);
}

/// The reader waited for a block from the former holder. It ignored all repeats of a notification, and was lost just after its last request.
#[test]
fn final_checks_wait_for_a_download_that_has_broken_off() {
    scenarios::crashes(300_000_146);
}

/// The reader repeated a registration that a drain had ended, took a notification for its response, and dropped the message.
#[test]
fn end_of_an_observation_also_ends_its_registration() {
    scenarios::drains(43_099_523_165_447);
}

/// A node read a record that lacked its newest range of ids. The older ranges then displaced that one.
#[test]
fn older_record_does_not_displace_the_newest_message_ids() {
    devices::ids_after_losses(500_144);
    devices::ids_after_losses(900_191);
}

#[test]
fn ids_of_an_earlier_visit_do_not_displace_the_saved_ones() {
    devices::ids_after_losses(102_668_726_320_786);
    devices::ids_after_losses(102_668_726_320_941);
}

#[test]
fn client_that_returns_just_as_its_observation_times_out_loses_nothing() {
    scenarios::drains(135_344_934_073_888);
}

/// A failure can only be analysed if its seed reproduces it.
#[test]
fn same_seed_gives_the_same_run() {
    assert_eq!(scenarios::crashes(1), scenarios::crashes(1));
}

mod any_seed {
    use super::{cases, devices, noise, scenarios, try_all};

    #[test]
    fn repeat_to_the_same_node_is_published_once() {
        try_all(cases::repeated_request);
    }

    #[test]
    fn lost_observer_continues_after_one_request() {
        try_all(cases::lost_observer);
    }

    #[test]
    fn messages_wait_for_the_observer_of_their_filter() {
        try_all(cases::one_of_two_filters);
    }

    #[test]
    fn large_messages_travel_in_blocks() {
        try_all(cases::blocks);
    }

    #[test]
    fn late_request_for_a_block_ends_no_other_message() {
        try_all(cases::late_block_request);
    }

    #[test]
    fn connection_gets_no_datagram() {
        try_all(cases::block_request_over_another_transport);
    }

    #[test]
    fn address_that_answers_nothing_gets_three_times_its_bytes_at_most() {
        try_all(cases::address_without_answers);
    }

    #[test]
    fn observation_follows_its_client_to_a_new_address() {
        try_all(cases::new_address);
    }

    #[test]
    fn publishing_at_another_node_moves_no_session() {
        try_all(cases::publisher_at_other_nodes);
    }

    #[test]
    fn commands_arrive_after_a_crash_and_one_request() {
        try_all(cases::crash_of_the_holder);
    }

    #[test]
    fn draining_node_tells_its_observers_and_keeps_their_messages() {
        try_all(cases::drain_of_the_holder);
    }

    #[test]
    fn reply_counts_at_any_node() {
        try_all(cases::replies);
    }

    #[test]
    fn only_a_client_that_no_node_hears_leaves_the_list() {
        try_all(cases::silence);
    }

    #[test]
    fn token_is_valid_at_all_nodes_until_its_logout() {
        try_all(cases::logout);
    }

    #[test]
    fn renewal_at_another_node_undoes_no_logout() {
        try_all(cases::logout_during_a_renewal);
    }

    #[test]
    fn renewal_at_another_node_undoes_no_login() {
        try_all(cases::login_during_a_renewal);
    }

    #[test]
    fn programs_with_one_login_have_their_own_uploads() {
        try_all(devices::uploads_of_two_programs);
    }

    #[test]
    fn second_upload_of_an_endpoint_waits_for_the_first() {
        try_all(devices::uploads_of_one_endpoint);
    }

    #[test]
    fn notification_is_newer_after_five_quiet_minutes() {
        try_all(devices::quiet_observation);
    }

    #[test]
    fn notification_is_newer_after_a_crash() {
        try_all(devices::numbers_after_crashes);
    }

    #[test]
    fn renewal_brings_no_older_retained_message() {
        try_all(devices::renewals);
    }

    #[test]
    fn renewal_of_one_observation_continues_the_others() {
        try_all(devices::renewal_of_one_filter);
    }

    #[test]
    fn woken_device_gets_its_message_from_its_holder() {
        try_all(devices::waking_at_the_holder);
    }

    #[test]
    fn woken_device_gets_its_message_from_any_node() {
        try_all(devices::waking_at_other_nodes);
    }

    #[test]
    fn observations_survive_a_second_sleep() {
        try_all(devices::short_waking);
    }

    #[test]
    fn next_holder_avoids_the_used_message_ids() {
        try_all(devices::ids_after_losses);
    }

    #[test]
    fn bad_paths_and_drains_keep_messages_and_their_order() {
        try_all(scenarios::drains);
    }

    #[test]
    fn crashes_lose_no_saved_message_and_no_login() {
        try_all(scenarios::crashes);
    }

    #[test]
    fn random_requests_cause_no_panic_and_leave_nothing() {
        try_all(noise::random_requests);
    }
}
