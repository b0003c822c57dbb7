//! `[[sink]]`: receivers of quotes, trades, latest values and bars.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use tickwire_connectors::BrokerKind;
use tickwire_market::Symbol;
use tickwire_market::bars::Interval;
use tickwire_sinks::sink::{check_headers, check_url, has_secret};

use super::connection::{BrokerTopic, connection, login, only_with, read_destination, tls_files};
use super::{HOUR, millis, secs};
use crate::config::layers::{TreeNode, read_secret};
use crate::config::reader::Section;
use crate::config::values::Setting;

const KINDS: &str = "\"http\", \"kafka\", \"nats\" or \"rabbitmq\"";

/// The most rows in a request. A broker must confirm each of them within its timeout.
const HTTP_ROWS_MAX: usize = 50_000;
const BROKER_ROWS_MAX: usize = 10_000;

/// Checks and records the settings. [`Config::sinks`](crate::config::Config::sinks) returns them. The result has the topics at brokers.
pub(super) fn sinks(root: &Section<'_>, has_tick_log: bool) -> HashSet<BrokerTopic> {
    let mut names = HashSet::new();
    let mut topics = HashSet::new();
    root.sections("sink", |s| {
        // On some systems, file names that differ only in case are the same.
        if let Some(name) = sink(s, has_tick_log, &mut topics).filter(|name| !names.insert(name.to_ascii_lowercase())) {
            s.problem("name", format!("{} is also the name of an earlier [[sink]]; set a unique name", name.to_toml()));
        }
    });
    topics
}

/// Returns the name.
fn sink(s: &Section<'_>, has_tick_log: bool, topics: &mut HashSet<BrokerTopic>) -> Option<String> {
    let kind = s.kind();
    let broker = kind.as_deref().and_then(BrokerKind::named);
    if broker.is_none() && kind.as_deref() != Some("http") {
        match kind {
            Some(other) => s.problem("kind", format!("{other:?} is not one of {KINDS}")),
            None if !s.has("kind") => s.problem("kind", format!("is missing; set it to {KINDS}")),
            None => {}
        }
        return s.without_kind();
    }
    let what = word(s, "what", &["quotes", "trades", "latest", "bars"]);
    let name = s.value_by("name", what.to_owned(), read_name, String::to_toml);
    rows(s, what, has_tick_log);
    let reads_log = matches!(what, "quotes" | "trades");
    let every = if broker.is_some() && reads_log { millis(100) } else { secs(1) };
    s.between("every", every, millis(10), HOUR);
    let rows_max = if broker.is_some() { BROKER_ROWS_MAX } else { HTTP_ROWS_MAX };
    s.between("batch_rows", rows_max, 1, rows_max);
    word(s, "all_refused", &["wait", "skip"]);
    match broker {
        Some(kind) => {
            let topic = s.option_by("topic", |node| read_destination(node, kind), String::to_toml);
            if !s.has("topic") {
                s.problem("topic", "is missing; name the topic, the subject or the queue that gets the rows");
            }
            connection(s, kind);
            topics.extend(topic.map(|topic| BrokerTopic::new(s, &topic)));
        }
        None => http(s),
    }
    Some(name)
}

/// Reads one of a few words. The first one is the default.
fn word(s: &Section<'_>, key: &str, words: &[&'static str]) -> &'static str {
    s.choice(key, words[0], &words.iter().map(|word| (*word, *word)).collect::<Vec<_>>())
}

/// The settings that choose the rows and their format.
fn rows(s: &Section<'_>, what: &'static str, has_tick_log: bool) {
    s.value_by("symbols", Vec::new(), read_symbols, Vec::to_toml);
    if what == "bars" {
        s.value_by("interval", Interval::Minute, read_interval, |interval| format!("{:?}", interval.name()));
    } else {
        only_with(s, "interval", "what = \"bars\"");
    }
    if matches!(what, "quotes" | "trades") {
        word(s, "start", &["oldest", "newest"]);
        if !has_tick_log && s.is_valid("what") {
            s.problem("what", format!("{what:?} are read from the tick log; set tick_log.path"));
        }
    }
    let is_line = word(s, "format", &["json", "line", "protobuf"]) == "line";
    if is_line && matches!(what, "quotes" | "trades") {
        word(s, "time", &["accepted", "ts"]);
    } else {
        only_with(s, "time", "format = \"line\" for quotes or trades");
    }
    if is_line {
        s.value_by("table", what.to_owned(), read_name, String::to_toml);
    } else {
        only_with(s, "table", "format = \"line\"");
    }
}

/// Many programs write a month as `1M`, so that is not a minute.
fn read_interval(node: &TreeNode) -> Result<Interval, String> {
    let is_month = String::read(node)?.trim().ends_with('M');
    let interval = Interval::ALL.into_iter().find(|interval| node.is_word(interval.name()) && !is_month);
    interval.ok_or_else(|| format!("is not one of {}", Interval::ALL.map(|it| format!("{:?}", it.name())).join(", ")))
}

/// A name becomes a part of file names, URLs and rows, so it has no character that needs an escape.
fn read_name(node: &TreeNode) -> Result<String, String> {
    let name = String::read(node)?;
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_plain && (1..=64).contains(&name.len()) {
        return Ok(name);
    }
    Err("is not a valid name: expected 1 to 64 letters, digits, _ and -".to_owned())
}

fn read_symbols(node: &TreeNode) -> Result<Vec<String>, String> {
    let patterns = Vec::<String>::read(node)?;
    let is_valid = |text: &&String| *text == "*" || Symbol::new(text.strip_suffix('*').unwrap_or(text)).is_ok();
    match patterns.iter().find(|text| !is_valid(text)) {
        Some(text) => Err(format!("contains {text:?}, which is neither a symbol nor a prefix such as \"EUR*\"")),
        None => Ok(patterns),
    }
}

/// Settings are shown and logged, so secrets must be in files. No message repeats the URL.
fn http(s: &Section<'_>) {
    if let Some(url) = s.option::<String>("url") {
        if let Err(problem) = check_url(&url) {
            s.problem("url", problem);
        } else if has_secret(&url) {
            let cure = format!("write it into a file, and name that in {}", s.key("url_file"));
            s.problem(
                "url",
                format!("contains a user, a password, a key or a random token, and settings are not secret; {cure}"),
            );
        }
    }
    check_file(s, "url_file", |text| check_url(text.trim()));
    match (s.has("url"), s.has("url_file")) {
        (false, false) => s.problem("url", format!("is missing; set it, or {}", s.key("url_file"))),
        (true, true) => s.problem("url_file", format!("{} is also set; remove one of the two", s.key("url"))),
        _ => {}
    }
    check_file(s, "headers_file", check_headers);
    login(s);
    s.between("timeout", secs(30), Duration::from_millis(100), HOUR);
    s.section("tls", tls_files);
}

fn check_file(s: &Section<'_>, key: &str, check: impl FnOnce(&str) -> Result<(), String>) {
    let Some(path) = s.option::<PathBuf>(key) else { return };
    if let Err(problem) =
        read_secret(&path.to_string_lossy()).and_then(|text| check(text.trim_start_matches('\u{feff}')))
    {
        s.problem(key, problem);
    }
}
