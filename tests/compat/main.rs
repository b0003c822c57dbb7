//! Whatever the last release offered, this version offers too.
//!
//! The files in `released/` list these items, one a line. Each test derives the same kind of list from the present
//! sources, and fails if a released line is missing. New items need no entry until `make compat` adds them at a release.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod chart;
mod codes;
mod commands;
mod formats;
mod markdown;
mod metrics;
mod protobuf;
mod release;
mod routes;
mod settings;
mod sources;
mod tick_log;

use crate::release::{check, check_with_hidden};

#[test]
fn released_commands_and_flags_are_accepted() {
    check_with_hidden("commands.txt", &commands::list(), commands::is_accepted);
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
