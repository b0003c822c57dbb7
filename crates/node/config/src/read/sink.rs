//! `[[sink]]`: receivers of quotes, trades, latest values, bars and sessions.

use std::{collections::HashSet, path::PathBuf};

use tickwire_connectors::{BrokerKind, ConnectionOptions};
use tickwire_market::{Symbol, bars::Interval};
use tickwire_pubsub::Pattern;
use tickwire_sinks::{
    PointTime, SinkSettings, SinkSource,
    sink::{
        AllRefused, Destination, Format, HttpSettings, SinkConfig, SinkStart, UrlSetting, What, check_headers,
        check_url, has_secret,
    },
};

use super::{
    HOUR,
    connection::{connection, login, only_with, read_destination, tls_files},
    millis, secs,
};
use crate::{
    layers::{BYTE_ORDER_MARK, TreeNode, read_secret},
    reader::Section,
    settings::SessionsConfig,
    values::Setting,
};

const KINDS: &str = "\"http\", \"kafka\", \"nats\" or \"rabbitmq\"";

/// The most rows in a request. A broker must confirm each of them within its timeout.
const HTTP_ROWS_MAX: usize = 50_000;
const BROKER_ROWS_MAX: usize = 10_000;

pub(super) fn sinks(root: &Section<'_>, has_tick_log: bool, sessions: &SessionsConfig) -> Vec<SinkSettings> {
    let mut names = HashSet::new();
    let entries = root.sections("sink", |s| {
        let sink = sink(s, has_tick_log)?;
        if sink.source == SinkSource::Sessions && sessions.log.is_none() {
            s.on_load(|| s.problem("what", "\"sessions\" are read from the session records; set sessions.path"));
        }
        let name = &sink.config.name;
        // On some systems, file names that differ only in case are the same.
        if !names.insert(name.to_ascii_lowercase()) {
            s.problem("name", format!("{} is also the name of an earlier [[sink]]; set a unique name", name.to_toml()));
        }
        Some(sink)
    });
    entries.into_iter().flatten().flatten().collect()
}

fn sink(s: &Section<'_>, has_tick_log: bool) -> Option<SinkSettings> {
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

    let sources = [
        SinkSource::Quotes,
        SinkSource::Trades,
        SinkSource::Latest,
        SinkSource::Bars(Interval::Minute),
        SinkSource::Sessions,
        SinkSource::Fields,
    ];
    let mut source = s.choice("what", SinkSource::Quotes, &sources.map(|it| (it.name(), it)));
    let name = s.value_by("name", source.name().to_owned(), read_name, String::to_toml);
    let symbols = s.value_by("symbols", Vec::new(), read_symbols, Vec::to_toml);
    match &mut source {
        SinkSource::Bars(interval) => {
            *interval = s.value_by("interval", *interval, read_interval, |it| format!("{:?}", it.name()))
        }
        _ => only_with(s, "interval", "what = \"bars\""),
    }
    let start = start(s, source, has_tick_log);
    let (format, time) = format(s, source);
    if source == SinkSource::Sessions && format != Format::Json {
        s.problem("format", "is not possible for sessions; use \"json\"");
    }
    if source == SinkSource::Sessions && !symbols.is_empty() {
        s.problem("symbols", "does not apply to sessions; remove it");
    }
    let every = if broker.is_some() && source.reads_tick_log() { millis(100) } else { secs(1) };
    let every = s.between("every", every, millis(10), HOUR);
    let rows_max = if broker.is_some() { BROKER_ROWS_MAX } else { HTTP_ROWS_MAX };
    let batch_rows = s.between("batch_rows", rows_max, 1, rows_max);
    let all_refused =
        s.choice("all_refused", AllRefused::Wait, &[("wait", AllRefused::Wait), ("skip", AllRefused::Skip)]);
    let (destination, mut connection) = destination(s, broker);
    // Kafka checks the sequence numbers of its producers, and so keeps the order itself.
    connection.sends_in_rounds =
        matches!(broker, Some(BrokerKind::Nats | BrokerKind::RabbitMq)) && s.value("ordered", true);

    // The released field needs a value, although a sink of sessions or fields never reads it.
    let what = source.released().unwrap_or(What::Latest);
    let config = SinkConfig { name, what, symbols, format, every, batch_rows, start, all_refused, destination };
    Some(SinkSettings { config, connection, time, source })
}

fn start(s: &Section<'_>, source: SinkSource, has_tick_log: bool) -> SinkStart {
    if !source.reads_tick_log() {
        return SinkStart::Oldest;
    }
    if !has_tick_log && s.is_valid("what") {
        s.on_load(|| s.problem("what", format!("{:?} are read from the tick log; set tick_log.path", source.name())));
    }
    s.choice("start", SinkStart::Oldest, &[("oldest", SinkStart::Oldest), ("newest", SinkStart::Newest)])
}

fn format(s: &Section<'_>, source: SinkSource) -> (Format, PointTime) {
    let line = Format::Line { table: source.name().to_owned() };
    let formats = [("json", Format::Json), ("line", line), ("protobuf", Format::Protobuf)];
    let mut format = s.choice("format", Format::Json, &formats);
    let mut time = PointTime::Accepted;
    if matches!(format, Format::Line { .. }) && source.reads_tick_log() {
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

fn destination(s: &Section<'_>, broker: Option<BrokerKind>) -> (Destination, ConnectionOptions) {
    let Some(kind) = broker else { return (Destination::Http(http(s)), ConnectionOptions::default()) };
    let topic = s.option_by("topic", |node| read_destination(node, kind), String::to_toml).unwrap_or_default();
    if !s.has("topic") {
        s.problem("topic", "is missing; name the topic, the subject or the queue that gets the rows");
    }
    let (connection, options) = connection(s, kind);
    (Destination::Broker { connection, topic }, options)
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
        tls: s.section("tls", tls_files),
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
    let read = || check(read_secret(&path.to_string_lossy())?.trim_start_matches(BYTE_ORDER_MARK));
    if let Some(Err(problem)) = s.on_load(read) {
        s.problem(key, problem);
    }
    Some(path)
}
