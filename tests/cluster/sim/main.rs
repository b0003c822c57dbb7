//! Tests the cluster under faults in virtual time. Each node runs the real market, presence, membership and publish/subscribe code. A seed decides
//! the delays, broken links and splits of the network.
//!
//! `make sim` runs many seeds. `make sim SEED=7` repeats one of them exactly and prints its log. To keep a bug out that was found this way, add a
//! [mutation](tickwire_faults::Mutation) that brings it back: the scenarios must find it. A seed alone is not enough, because its events change with
//! the code.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and prints its log"
)]

mod any_seed;
mod attraction;
mod balance;
mod books;
mod broker;
mod calls;
mod coap;
mod copies;
mod delays;
mod detector;
mod disconnects;
mod disks;
mod edge;
mod final_checks;
mod folders;
mod gaps;
mod history;
mod homes;
mod imports;
mod known_seeds;
mod ledger;
mod mutations;
mod node;
mod publisher;
mod recency;
mod recovery;
mod rooms;
mod scenarios;
mod scripts;
mod seeds;
mod sessions;
mod shared_state;
mod singletons;
mod sinks;
mod site_queue;
mod sources;
mod storm;
mod takeover;
mod trades;
mod watcher;
mod world;
mod zones;

/// A failure can only be analysed if its seed reproduces it.
#[test]
fn same_seed_gives_the_same_run() {
    for scenario in [scenarios::rolling_restart, scenarios::random_faults] {
        assert_eq!(scenario(7), scenario(7));
    }
    for seed in 2..4 {
        assert_eq!(scenarios::cold_start(seed), scenarios::cold_start(seed));
    }
}
