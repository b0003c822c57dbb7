//! The configuration. It is read from a TOML file, environment variables and `--set`; later sources override earlier
//! ones. [`Config::load`] reads all of them, reports all errors at once, and records the source of each value.
//!
//! A setting of the core needs a field in [`Config`], a line in `read`, and an explanation in `default.toml`. An
//! extension reads its own settings, as [`ExtensionSettings`] describes.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod app;
mod calendar;
pub mod certificates;
mod config;
pub mod custom_listeners;
mod data_home;
mod dev_key;
pub mod edge;
mod extension;
mod file;
mod flow;
mod instruments;
mod interfaces;
mod layers;
mod load;
pub mod network;
mod otlp;
mod overrides;
mod pre_shared_keys;
mod problem;
mod read;
mod reader;
mod render;
mod restart;
mod rule_settings;
mod sections;
mod summary;
pub mod topic_words;
mod units;
mod values;
mod venues;

pub use self::{
    app::AppTable,
    config::Config,
    dev_key::{DevKey, DevPort},
    extension::{Extension, ExtensionSettings},
    layers::{Item, TreeNode, read_secret},
    load::{Host, Sources, default_text, keys_and_problems},
    otlp::OtlpVariables,
    overrides::inside_quotes,
    problem::{ConfigErrors, Origin, Problem},
    read::{
        DAY, HOUR,
        client_tls::{both_or_neither, client_tls, for_https},
        default_access,
        edge_key::topics as read_topic_patterns,
        millis,
        mounted::{FileRole, MountedFile, reread},
        secs,
        store::size_limit,
    },
    reader::{Entry, Section, nearest},
    rule_settings::{RuleSettings, RulesOfKind},
    sections::*,
    units::{parse_duration, parse_size, show_duration, show_size},
    values::{Setting, Size},
};

/// The most errors that are listed. Nobody reads more, and a wrong file can have one in each line.
const PROBLEMS_MAX: usize = 100;
