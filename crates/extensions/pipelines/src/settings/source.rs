//! `[[feed]]` entries that read from a message broker.

use std::{collections::HashSet, num::NonZeroU32};

use tickwire_config::{Config, Section, Setting, TreeNode};
use tickwire_connectors::{BrokerKind, ConnectionSettings, Start};
use tickwire_market::{FieldNames, decode_body, parse_ts};
use tickwire_sinks::{
    log::{TickLogConfig, WhenFull},
    sink::{Destination, SinkConfig},
};
use tickwire_sources::{Ack, DeadLetterPlace, Fields, Filter, Format, SourceConfig};
use tickwire_store::{SizeLimit, StoreConfig};

use super::connection::{connection, only_with, read_destination};

/// The size of a file of dead letters beside a tick log of a fixed size. The Helm chart reserves this room.
const DEAD_LETTER_BYTES: u64 = 1 << 30;

/// The parts of the configuration that a feed must fit.
pub(super) struct Surroundings<'a> {
    tick_log: Option<&'a TickLogConfig>,
    field_names: &'a FieldNames,
    /// For the feeds that name no topic for their dead letters.
    dead_letter_place: DeadLetterPlace,
    /// The topics of the sinks.
    written: HashSet<BrokerTopic>,
    /// The topics of the earlier feeds.
    read: HashSet<BrokerTopic>,
}

impl<'a> Surroundings<'a> {
    pub(super) fn new(
        tick_log: Option<&'a TickLogConfig>,
        sinks: &[SinkConfig],
        field_names: &'a FieldNames,
        dead_letter_place: DeadLetterPlace,
    ) -> Self {
        let written = sinks.iter().filter_map(|sink| match &sink.destination {
            Destination::Broker { connection, topic, .. } => Some(BrokerTopic::new(connection, topic)),
            Destination::Http(_) => None,
        });
        Self { tick_log, field_names, dead_letter_place, written: written.collect(), read: HashSet::new() }
    }
}

/// Dead letters go beside the tick log, or else into the data directory. A node that saves nothing logs them.
pub(super) fn dead_letter_place(tick_log: Option<&TickLogConfig>, core: &Config) -> DeadLetterPlace {
    let data_directory = match &core.store.place {
        Some(StoreConfig::Embedded(embedded)) => Some(&embedded.path),
        Some(_) => core.data_directory.as_ref(),
        None => None,
    };
    let Some(directory) = tick_log.map(|log| &log.path).or(data_directory) else { return DeadLetterPlace::Log };

    let limit = match tick_log.map(|log| log.bytes) {
        Some(SizeLimit::Fixed(_)) => SizeLimit::Fixed(DEAD_LETTER_BYTES),
        _ => SizeLimit::WhileRoom(DEAD_LETTER_BYTES),
    };
    DeadLetterPlace::Directory { path: directory.join("dead-letters"), limit }
}

/// A topic with the settings that name its message broker.
#[derive(PartialEq, Eq, Hash)]
struct BrokerTopic {
    name: String,
    servers: Vec<String>,
    virtual_host: Option<String>,
}

impl BrokerTopic {
    fn new(connection: &ConnectionSettings, name: &str) -> Self {
        let virtual_host = (connection.kind == BrokerKind::RabbitMq).then(|| connection.virtual_host.clone());
        Self { name: name.to_owned(), servers: connection.servers.clone(), virtual_host }
    }
}

/// Reads the feeds from message brokers. The core reads the others, and the `kind` and `name` of all.
pub(super) fn sources(root: &Section<'_>, mut surroundings: Surroundings<'_>) -> Vec<SourceConfig> {
    let feeds = root.sections("feed", |s| {
        let text = |key| String::read(s.peek(key)?).ok();
        let kind = BrokerKind::named(&text("kind")?.trim().to_ascii_lowercase())?;
        let name = text("name").unwrap_or_else(|| kind.name().to_owned());
        Some(source(s, kind, name, &mut surroundings))
    });
    feeds.into_iter().flatten().flatten().collect()
}

fn source(s: &Section<'_>, kind: BrokerKind, name: String, surroundings: &mut Surroundings<'_>) -> SourceConfig {
    let topics = s.option_by("topics", read_names, Vec::to_toml).unwrap_or_default();
    if !s.has("topics") {
        s.problem("topics", "is missing; name at least one topic, stream or queue, for example [\"quotes\"]");
    }
    let group = s.value_by("group", SourceConfig::GROUP.to_owned(), read_name, String::to_toml);
    let (format, filter) = format(s, surroundings.field_names);
    let ack = ack(s, surroundings.tick_log);
    let (_, start) = s.value_by("start", ("newest".to_owned(), Start::Newest), read_start, |(text, _)| text.to_toml());
    let dead_letters = s.option_by("dead_letters", |node| read_destination(node, kind), String::to_toml);
    if dead_letters.as_ref().is_some_and(|topic| topics.contains(topic)) {
        s.problem("dead_letters", "is also in topics, so the feed would read its own dead letters; name another topic");
    }
    let rate = s.optional_limit("rate", 1, 100_000_000).and_then(NonZeroU32::new);
    let connection = connection(s, kind);
    check_topics(s, &connection, &topics, surroundings);
    let mut source = SourceConfig::new(name, connection, topics);
    source.group = group;
    source.format = format;
    source.ack = ack;
    source.start = start;
    source.rate = rate;
    source.dead_letters = dead_letters.map_or_else(|| surroundings.dead_letter_place.clone(), DeadLetterPlace::Topic);
    source.filter = filter;
    source
}

fn ack(s: &Section<'_>, tick_log: Option<&TickLogConfig>) -> Ack {
    let ack = s.choice("ack", Ack::Stamped, &[("stamped", Ack::Stamped), ("logged", Ack::Logged)]);
    if ack == Ack::Logged && tick_log.is_none_or(|log| log.when_full != WhenFull::Wait) {
        let message = "\"logged\" needs a log that drops nothing; set tick_log.path, and tick_log.when_full = \"wait\"";
        s.problem("ack", message);
    }
    ack
}

fn check_topics(
    s: &Section<'_>,
    connection: &ConnectionSettings,
    topics: &[String],
    surroundings: &mut Surroundings<'_>,
) {
    let kind = connection.kind;
    if let Some(subject) = topics.iter().find(|topic| kind == BrokerKind::Nats && topic.contains(['.', '*', '>'])) {
        s.problem("topics", format!("{subject:?} is a subject; name the stream that stores it"));
    }
    // A sink of NATS names a subject, and a feed names a stream.
    let is_written = |topic: &&String| {
        kind != BrokerKind::Nats && surroundings.written.contains(&BrokerTopic::new(connection, topic))
    };
    if let Some(topic) = topics.iter().find(is_written) {
        s.problem(
            "topics",
            format!("{topic:?} is also the topic of a [[sink]], so each quote would return for ever; use two topics"),
        );
    }
    if let Some(topic) = topics.iter().find(|topic| !surroundings.read.insert(BrokerTopic::new(connection, topic))) {
        s.problem("topics", format!("{topic:?} is read twice, so its quotes would count as duplicates; name it once"));
    }
}

fn format(s: &Section<'_>, names: &FieldNames) -> (Format, Filter) {
    let formats = [
        ("json", Format::Json(Fields::default())),
        ("ndjson", Format::Ndjson(Fields::default())),
        ("csv", Format::Csv { columns: None }),
        ("protobuf", Format::Protobuf),
    ];
    let mut format = s.choice("format", Format::Json(Fields::default()), &formats);
    match &mut format {
        Format::Csv { columns } => *columns = s.option_by("columns", |node| read_columns(node, names), String::to_toml),
        _ => only_with(s, "columns", "format = \"csv\""),
    }
    let (Format::Json(paths) | Format::Ndjson(paths)) = &mut format else {
        only_with(s, "filter", "format = \"json\" or \"ndjson\"");
        only_with(s, "each", "format = \"json\" or \"ndjson\"");
        if s.has("fields") && fields(s, names).is_some() {
            s.problem("fields", "only applies to JSON and NDJSON; remove it");
        }
        return (format, Filter::default());
    };
    let filter = Filter::new(s.string_map("filter")).map_err(|error| s.problem("filter", error.to_string()));
    let fields = fields(s, names).unwrap_or_default().with_each(s.option_by("each", read_name, String::to_toml));
    *paths = fields.map_err(|error| s.problem("each", error.to_string())).unwrap_or_default();
    (format, filter.unwrap_or_default())
}

fn fields(s: &Section<'_>, names: &FieldNames) -> Option<Fields> {
    Fields::with_named(s.string_map("fields"), names).map_err(|error| s.problem("fields", error.to_string())).ok()
}

fn read_name(node: &TreeNode) -> Result<String, String> {
    Some(String::read(node)?).filter(|name| !name.is_empty()).ok_or_else(|| "is empty; set a name".to_owned())
}

fn read_names(node: &TreeNode) -> Result<Vec<String>, String> {
    let names = Vec::<String>::read(node)?;
    let is_complete = !names.is_empty() && names.iter().all(|name| !name.is_empty());
    if is_complete { Ok(names) } else { Err("is not a list of names, for example [\"quotes\"]".to_owned()) }
}

fn read_columns(node: &TreeNode, names: &FieldNames) -> Result<String, String> {
    let columns = String::read(node).map_err(|_| "is not a text such as \"symbol,bid,ask\"".to_owned())?;
    decode_body(columns.as_bytes(), 1, names)
        .map_err(|error| format!("is not a header such as \"symbol,bid,ask\": {error}"))?;
    Ok(columns)
}

/// Also returns the text to show. A time can be written with or without quotes.
fn read_start(node: &TreeNode) -> Result<(String, Start), String> {
    let words = [("newest", Start::Newest), ("oldest", Start::Oldest)];
    if let Some((word, start)) = words.into_iter().find(|(word, _)| node.is_word(word)) {
        return Ok((word.to_owned(), start));
    }
    let time = node.describe().trim_matches('"').to_owned();
    // A number could be meant as an offset.
    if let Some(unix_us) = parse_ts(time.as_bytes()).ok().filter(|_| time.contains(':')) {
        return Ok((time, Start::Time(unix_us)));
    }
    Err("is not \"newest\", \"oldest\", or a time with a time zone such as 2027-01-01T00:00:00Z".to_owned())
}

#[cfg(all(test, feature = "kafka"))]
mod tests {
    use std::path::Path;

    use tickwire_config::{Extension, Sources};

    use super::*;
    use crate::settings::PipelineSettings;

    const EXTENSIONS: &[Extension] = &[Extension::of::<PipelineSettings>()];

    fn load(sets: &[&str]) -> Result<Config, String> {
        let sets = sets.iter().map(|set| (*set).to_owned()).collect();
        Config::load(Sources { sets, ..Sources::default() }, EXTENSIONS).map_err(|errors| errors.to_string())
    }

    fn feeds(keys: &str) -> String {
        format!("feed=[{{kind='simulated'}}, {{kind='kafka', servers=['k:9092'], topics=['q'], {keys}}}]")
    }

    #[test]
    fn feed_from_a_broker_has_its_settings() {
        let keys = "name='in', group='g', fields={bid='data.b'}, ack='logged', start=2027-01-01T00:00:00Z, rate=5";
        let config = load(&[&feeds(keys), "tick_log={path='ticks', when_full='wait'}"]).unwrap();
        let sources = &config.extension::<PipelineSettings>().sources;
        let [source] = &sources[..] else { panic!("{sources:?}") };
        assert_eq!((config.feeds.len(), &*source.name, &*source.group), (1, "in", "g"));
        assert_eq!(source.format, Format::Json(Fields::new([("bid".into(), "data.b".into())]).unwrap()));
        assert_eq!((source.ack, source.start), (Ack::Logged, Start::Time(1_798_761_600_000_000)));
        assert_eq!(source.rate.map(u32::from), Some(5));
        let config = load(&[&feeds("format='csv', columns='symbol;bid'")]).unwrap();
        let source = config.extension::<PipelineSettings>().sources[0].clone();
        assert_eq!(source.format, Format::Csv { columns: Some("symbol;bid".into()) });
        assert_eq!((source.start, source.dead_letters, source.rate), (Start::Newest, DeadLetterPlace::Log, None));
    }

    #[test]
    fn dead_letters_are_kept_without_a_setting() {
        let directory =
            |path: &str, limit| DeadLetterPlace::Directory { path: Path::new(path).join("dead-letters"), limit };
        let while_room = SizeLimit::WhileRoom(DEAD_LETTER_BYTES);

        for (set, expected) in [
            ("store={}", directory("/state", while_room)),
            ("store.path='data'", directory("data", while_room)),
            ("store={kind='redis', url='redis://127.0.0.1'}", directory("/state", while_room)),
            ("tick_log.path='ticks'", directory("ticks", while_room)),
            ("tick_log={path='ticks', bytes='1GiB'}", directory("ticks", SizeLimit::Fixed(DEAD_LETTER_BYTES))),
            ("store.kind='none'", DeadLetterPlace::Log),
        ] {
            let env = vec![("STATE_DIRECTORY".to_owned(), "/state".to_owned())];
            let sets = vec![feeds("group='g'"), set.to_owned()];
            let config = Config::load(Sources { env, sets, ..Sources::default() }, EXTENSIONS).unwrap();
            assert_eq!(config.extension::<PipelineSettings>().sources[0].dead_letters, expected, "{set}");
        }
    }

    #[test]
    fn settings_that_would_lose_records_are_refused() {
        for (keys, expected) in [
            ("ack='logged'", "feed[1].ack: \"logged\" needs a log that drops nothing"),
            ("start=100", "feed[1].start: 100 is not \"newest\""),
            ("fields={b='bid'}", "feed[1].fields: \"b\" is not a field"),
            ("format='protobuf', fields={bid='b'}", "feed[1].fields: only applies to JSON"),
            ("format='csv', columns='bid,ask'", "feed[1].columns: \"bid,ask\" is not a header"),
            ("dead_letters='q'", "feed[1].dead_letters: is also in topics"),
            ("name='simulated'", "feed[1].name: \"simulated\" is also the name"),
            ("name='a'}, {kind='kafka', servers=['k:9092'], topics=['q']", "feed[2].topics: \"q\" is read twice"),
        ] {
            let problems = load(&[&feeds(keys), "tick_log.path=ticks"]).unwrap_err();
            assert!(problems.contains(expected), "{problems}");
        }
    }
}
