//! `[[feed]]` entries that read from a message broker.

use std::collections::HashSet;

use tickwire_connectors::BrokerKind;
use tickwire_market::{decode::decode_csv, parse_ts};
use tickwire_sinks::log::WhenFull;
use tickwire_sources::{Fields, SourceConfig, unstable::Filter};

use super::connection::{BrokerTopic, connection, only_with, read_destination};
use crate::config::layers::TreeNode;
use crate::config::reader::Section;
use crate::config::values::Setting;

/// The parts of the configuration that a feed must fit.
pub(super) struct Surroundings {
    tick_log: Option<WhenFull>,
    /// The topics of the sinks.
    written: HashSet<BrokerTopic>,
    /// The topics of the earlier feeds.
    read: HashSet<BrokerTopic>,
}

impl Surroundings {
    pub(super) fn new(tick_log: Option<WhenFull>, written: HashSet<BrokerTopic>) -> Self {
        Self { tick_log, written, read: HashSet::new() }
    }
}

/// Checks and records the settings. [`Config::sources`](crate::config::Config::sources) returns them.
pub(super) fn source(s: &Section<'_>, kind: BrokerKind, surroundings: &mut Surroundings) {
    let topics = s.option_by("topics", read_names, Vec::to_toml).unwrap_or_default();
    if !s.has("topics") {
        s.problem("topics", "is missing; name at least one topic, stream or queue, for example [\"quotes\"]");
    }
    s.value_by("group", SourceConfig::GROUP.to_owned(), read_name, String::to_toml);
    format(s);
    if s.choice("ack", false, &[("stamped", false), ("logged", true)]) && surroundings.tick_log != Some(WhenFull::Wait)
    {
        s.problem(
            "ack",
            "\"logged\" needs a log that drops nothing; set tick_log.path, and tick_log.when_full = \"wait\"",
        );
    }
    s.value_by("start", "newest".to_owned(), read_start, String::to_toml);
    let dead_letters = s.option_by("dead_letters", |node| read_destination(node, kind), String::to_toml);
    if dead_letters.is_some_and(|topic| topics.contains(&topic)) {
        s.problem("dead_letters", "is also in topics, so the feed would read its own dead letters; name another topic");
    }
    s.optional_limit("rate", 1_u32, 100_000_000);
    connection(s, kind);
    if let Some(subject) = topics.iter().find(|topic| kind == BrokerKind::Nats && topic.contains(['.', '*', '>'])) {
        s.problem("topics", format!("{subject:?} is a subject; name the stream that stores it"));
    }
    // A sink of NATS names a subject, and a feed names a stream.
    let is_written =
        |topic: &&String| kind != BrokerKind::Nats && surroundings.written.contains(&BrokerTopic::new(s, topic));
    if let Some(topic) = topics.iter().find(is_written) {
        s.problem(
            "topics",
            format!("{topic:?} is also the topic of a [[sink]], so each quote would return for ever; use two topics"),
        );
    }
    if let Some(topic) = topics.iter().find(|topic| !surroundings.read.insert(BrokerTopic::new(s, topic))) {
        s.problem("topics", format!("{topic:?} is read twice, so its quotes would count as duplicates; name it once"));
    }
}

fn format(s: &Section<'_>) {
    let formats = ["json", "ndjson", "csv", "protobuf"].map(|name| (name, name));
    let format = s.choice("format", "json", &formats);
    if format == "csv" {
        s.option_by("columns", read_columns, String::to_toml);
    } else {
        only_with(s, "columns", "format = \"csv\"");
    }
    if !format.ends_with("json") {
        only_with(s, "filter", "format = \"json\" or \"ndjson\"");
    } else if let Err(error) = Filter::new(s.string_map("filter")) {
        s.problem("filter", error.to_string());
    }
    if format.ends_with("json") || s.has("fields") {
        match Fields::new(s.string_map("fields")) {
            Err(error) => s.problem("fields", error.to_string()),
            Ok(_) if !format.ends_with("json") => s.problem("fields", "only applies to JSON and NDJSON; remove it"),
            Ok(_) => {}
        }
    }
}

fn read_name(node: &TreeNode) -> Result<String, String> {
    Some(String::read(node)?).filter(|name| !name.is_empty()).ok_or_else(|| "is empty; set a name".to_owned())
}

fn read_names(node: &TreeNode) -> Result<Vec<String>, String> {
    let names = Vec::<String>::read(node)?;
    let is_complete = !names.is_empty() && names.iter().all(|name| !name.is_empty());
    if is_complete { Ok(names) } else { Err("is not a list of names, for example [\"quotes\"]".to_owned()) }
}

fn read_columns(node: &TreeNode) -> Result<String, String> {
    let columns = String::read(node).map_err(|_| "is not a text such as \"symbol,bid,ask\"".to_owned())?;
    decode_csv(columns.as_bytes(), 1)
        .map_err(|error| format!("is not a header such as \"symbol,bid,ask\": {error}"))?;
    Ok(columns)
}

/// A time can be written with or without quotes.
fn read_start(node: &TreeNode) -> Result<String, String> {
    if let Some(word) = ["newest", "oldest"].into_iter().find(|word| node.is_word(word)) {
        return Ok(word.to_owned());
    }
    let time = node.describe().trim_matches('"').to_owned();
    // A number could be meant as an offset.
    if time.contains(':') && parse_ts(time.as_bytes()).is_ok() {
        return Ok(time);
    }
    Err("is not \"newest\", \"oldest\", or a time with a time zone such as 2027-01-01T00:00:00Z".to_owned())
}
