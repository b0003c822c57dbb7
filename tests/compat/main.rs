//! Compatibility with released versions: whatever a release offered, this version offers too.
//!
//! The folder of a release (`0.3.0/`) lists its public surface, one item a line. Each test derives the same list from the present sources
//! and fails if a released line is missing, unless `withdrawn/` lists it. Released lists are never edited.
//!
//! A new item is a new promise, so it fails until `make compat` has listed it in `next/`. `make compat RELEASE=1.2.3` writes the folder of a release.
//!
//! `0.2.0/program.rs` is a program that was written for the libraries of 0.2.0. It is compiled with the present ones, and runs.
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

use crate::release::{check, differences, released, report};

#[test]
fn released_commands_and_flags_are_accepted() {
    report(&differences("commands.txt", &commands::list(), commands::is_accepted));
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
    let surfaces = &*libraries::SURFACES;
    let differences = surfaces.iter().flat_map(|(library, surface)| {
        differences(&format!("{library}.txt"), &surface.items, |line| surface.has_renamed(line))
    });
    report(&differences.collect::<Vec<_>>());
}

#[test]
fn new_types_of_the_libraries_can_grow() {
    let surfaces = &*libraries::SURFACES;
    let released = surfaces.keys().flat_map(|library| released(&format!("{library}.txt"))).collect();
    let closed: Vec<_> = surfaces.values().flat_map(|surface| surface.new_closed_types(&released)).collect();
    assert!(closed.is_empty(), "mark these new types #[non_exhaustive]: {closed:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_0_2_0_works() {
    let outcome = tokio::time::timeout(Duration::from_secs(60), program_0_2_0::run()).await;
    outcome.expect("it ends").unwrap();
}
