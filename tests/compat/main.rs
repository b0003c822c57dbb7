//! Compatibility with released versions: whatever a release offered, this version offers too.
//!
//! The folder of a release (`0.3.0/`) lists its public surface, one item a line. Each test derives the same list from the present sources
//! and fails if a released line is missing. New items are always allowed. Released lists are never edited.
//!
//! `0.2.0/program.rs` is a program that was written for the libraries of 0.2.0. It is compiled with the present ones, and runs.
//!
//! A new release gets a folder of its own. This command writes it:
//!
//! ```sh
//! cargo build --bin tickwire && TICKWIRE_COMPAT_WRITE=1.2.3 cargo test -p tickwire-tests --test compat
//! ```
//!
//! `TICKWIRE_COMPAT_ROOT` names another work tree to read, and `TICKWIRE_BIN` its binary, to list a version that was released before.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod chart;
mod codes;
mod commands;
mod formats;
mod libraries;
mod markdown;
mod metrics;
#[path = "0.2.0/program.rs"]
mod program_0_2_0;
mod protobuf;
mod release;
mod routes;
mod settings;
mod sources;
mod tick_log;

use std::time::Duration;

use crate::release::{check, missing, report};

#[test]
fn released_commands_and_flags_are_accepted() {
    report(&missing("commands.txt", &commands::list(), commands::is_accepted));
}

#[test]
fn released_settings_exist() {
    check("settings.txt", &settings::list());
}

#[test]
fn released_routes_and_parameters_exist() {
    check("routes.txt", &routes::list());
}

#[test]
fn released_json_fields_exist() {
    check("json.txt", &routes::json_fields());
}

#[test]
fn released_codes_are_in_use() {
    check("codes.txt", &codes::list());
}

#[test]
fn released_metrics_exist() {
    check("metrics.txt", &metrics::list());
}

#[test]
fn released_protobuf_messages_and_services_exist() {
    check("protobuf.txt", &protobuf::list());
}

#[test]
fn released_chart_values_exist() {
    check("chart.txt", &chart::list());
}

#[test]
fn released_items_of_the_libraries_exist() {
    let surfaces = libraries::surfaces();
    let missing = surfaces.iter().flat_map(|(library, surface)| {
        missing(&format!("{library}.txt"), &surface.items, |line| surface.has_renamed(line))
    });
    report(&missing.collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_0_2_0_works() {
    let outcome = tokio::time::timeout(Duration::from_secs(60), program_0_2_0::run()).await;
    outcome.expect("it ends").unwrap();
}
