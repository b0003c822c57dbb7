//! `[[sink]]`: receivers of quotes, trades, latest values, bars and sessions.

use std::{collections::HashSet, path::PathBuf};

use tickwire_bars::Interval;
use tickwire_config::{HOUR, Section, Setting, TreeNode, client_tls, millis, read_secret, secs};
use tickwire_connectors::BrokerKind;
use tickwire_market::Symbol;
use tickwire_pubsub::Pattern;
use tickwire_sinks::sink::{
    AllRefused, Destination, Format, HttpSettings, PointTime, SinkConfig, SinkStart, UrlSetting, What, check_headers,
    check_url, has_secret,
};

use super::connection::{connection, login, only_with, read_destination};

const KINDS: &str = "\"http\", \"kafka\", \"nats\" or \"rabbitmq\"";

/// The most rows in a request. A message broker must confirm each of them within its timeout.
const HTTP_ROWS_MAX: usize = 50_000;
const BROKER_ROWS_MAX: usize = 10_000;

pub(super) fn sinks(root: &Section<'_>, has_tick_log: bool, has_session_log: bool) -> Vec<SinkConfig> {
    let mut names = HashSet::new();
    let entries = root.sections("sink", |s| {
        let sink = sink(s, has_tick_log)?;
        if sink.what == What::Sessions && !has_session_log {
            s.problem("what", "\"sessions\" are read from the session records; set sessions.path");
        }
        let name = &sink.name;
        // On some systems, file names that differ only in case are the same.
        if !names.insert(name.to_ascii_lowercase()) {
            s.problem("name", format!("{} is also the name of an earlier [[sink]]; set a unique name", name.to_toml()));
        }
        Some(sink)
    });
    entries.into_iter().flatten().flatten().collect()
}

fn sink(s: &Section<'_>, has_tick_log: bool) -> Option<SinkConfig> {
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

    let kinds = [What::Quotes, What::Trades, What::Latest, What::Bars(Interval::Minute), What::Sessions, What::Fields];
    let mut what = s.choice("what", What::Quotes, &kinds.map(|it| (it.name(), it)));
    let name = s.value_by("name", what.name().to_owned(), read_name, String::to_toml);
    let symbols = s.value_by("symbols", Vec::new(), read_symbols, Vec::to_toml);
    match &mut what {
        What::Bars(interval) => {
            *interval = s.value_by("interval", *interval, read_interval, |it| format!("{:?}", it.name()))
        }
        _ => only_with(s, "interval", "what = \"bars\""),
    }
    let start = start(s, what, has_tick_log);
    let (format, time) = format(s, what);
    if what == What::Sessions && format != Format::Json {
        s.problem("format", "is not possible for sessions; use \"json\"");
    }
    if what == What::Sessions && !symbols.is_empty() {
        s.problem("symbols", "does not apply to sessions; remove it");
    }
    let every = if broker.is_some() && what.reads_tick_log() { millis(100) } else { secs(1) };
    let every = s.between("every", every, millis(10), HOUR);
    let rows_max = if broker.is_some() { BROKER_ROWS_MAX } else { HTTP_ROWS_MAX };
    let batch_rows = s.between("batch_rows", rows_max, 1, rows_max);
    let all_refused =
        s.choice("all_refused", AllRefused::Wait, &[("wait", AllRefused::Wait), ("skip", AllRefused::Skip)]);
    let destination = destination(s, broker);
    Some(SinkConfig { name, what, symbols, format, time, every, batch_rows, start, all_refused, destination })
}

fn start(s: &Section<'_>, what: What, has_tick_log: bool) -> SinkStart {
    if !what.reads_tick_log() {
        return SinkStart::Oldest;
    }
    if !has_tick_log && s.is_valid("what") {
        s.problem("what", format!("{:?} are read from the tick log; set tick_log.path", what.name()));
    }
    s.choice("start", SinkStart::Oldest, &[("oldest", SinkStart::Oldest), ("newest", SinkStart::Newest)])
}

fn format(s: &Section<'_>, what: What) -> (Format, PointTime) {
    let line = Format::Line { table: what.name().to_owned() };
    let formats = [("json", Format::Json), ("line", line), ("protobuf", Format::Protobuf)];
    let mut format = s.choice("format", Format::Json, &formats);
    let mut time = PointTime::Accepted;
    if matches!(format, Format::Line { .. }) && what.reads_tick_log() {
        time =
            s.choice("time", PointTime::Published, &[("accepted", PointTime::Accepted), ("ts", PointTime::Published)]);
    } else {
        only_with(s, "time", "format = \"line\" for quotes or trades");
    }
    match &mut format {
        Format::Line { table } => *table = s.value_by("table", table.clone(), read_name, String::to_toml),
        _ => only_with(s, "table", "format = \"line\""),
    }
    (format, time)
}

fn destination(s: &Section<'_>, broker: Option<BrokerKind>) -> Destination {
    let Some(kind) = broker else { return Destination::Http(http(s)) };
    let topic = s.option_by("topic", |node| read_destination(node, kind), String::to_toml).unwrap_or_default();
    if !s.has("topic") {
        s.problem("topic", "is missing; name the topic, the subject or the queue that gets the rows");
    }
    let connection = connection(s, kind);
    // Kafka checks the sequence numbers of its producers, and so keeps the order itself.
    let sends_in_rounds = kind != BrokerKind::Kafka && s.value("ordered", true);
    Destination::Broker { connection, topic, sends_in_rounds }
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

fn read_symbols(node: &TreeNode) -> Result<Vec<Pattern>, String> {
    let read = |text: &String| {
        let is_valid = text == "*" || Symbol::new(text.strip_suffix('*').unwrap_or(text)).is_ok();
        let pattern = text.parse().ok().filter(|_| is_valid);
        pattern.ok_or_else(|| format!("contains {text:?}, which is neither a symbol nor a prefix such as \"EUR*\""))
    };
    Vec::<String>::read(node)?.iter().map(read).collect()
}

fn http(s: &Section<'_>) -> HttpSettings {
    HttpSettings {
        url: url(s),
        headers_file: checked_file(s, "headers_file", check_headers),
        login: login(s),
        timeout: s.between("timeout", secs(30), millis(100), HOUR),
        tls: s.section("tls", client_tls),
    }
}

/// Settings are shown and logged, so secrets must be in files. No message repeats the URL.
fn url(s: &Section<'_>) -> UrlSetting {
    let text = s.option::<String>("url");
    if let Some(url) = &text {
        if let Err(problem) = check_url(url) {
            s.problem("url", problem);
        } else if has_secret(url) {
            let cure = format!("write it into a file, and name that in {}", s.key("url_file"));
            s.problem(
                "url",
                format!("contains a user, a password, a key or a random token, and settings are not secret; {cure}"),
            );
        }
    }
    let file = checked_file(s, "url_file", |text| check_url(text.trim()));
    match (s.has("url"), s.has("url_file")) {
        (false, false) => s.problem("url", format!("is missing; set it, or {}", s.key("url_file"))),
        (true, true) => s.problem("url_file", format!("{} is also set; remove one of the two", s.key("url"))),
        _ => {}
    }
    file.map_or_else(|| UrlSetting::Text(text.unwrap_or_default()), UrlSetting::File)
}

fn checked_file(s: &Section<'_>, key: &str, check: impl FnOnce(&str) -> Result<(), String>) -> Option<PathBuf> {
    let path = s.option::<PathBuf>(key)?;
    if let Err(problem) = read_secret(&path.to_string_lossy()).and_then(|text| check(&text)) {
        s.problem(key, problem);
    }
    Some(path)
}
