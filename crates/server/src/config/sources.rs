//! Returns the `[[feed]]` entries of message brokers from the recorded settings, as `added` does for other settings.

use std::collections::BTreeMap;

use tickwire_connectors::Start;
use tickwire_market::parse_ts;
use tickwire_sources::{
    Ack, DeadLetterPlace, Fields, Format, SourceConfig,
    unstable::{Filter, SourceOptions},
};

use super::Config;

impl Config {
    /// All feeds from message brokers, in the order of the file.
    pub(crate) fn sources(&self) -> Vec<SourceConfig> {
        let entries = (0..).map(|index| format!("feed[{index}]"));
        let entries = entries.take_while(|entry| self.added::<String>(&format!("{entry}.kind")).is_some());
        entries.filter_map(|entry| self.source(&entry)).collect()
    }

    fn source(&self, entry: &str) -> Option<SourceConfig> {
        let key = |key: &str| format!("{entry}.{key}");
        let text = |name: &str| self.added::<String>(&key(name));
        let mut source = SourceConfig::new(text("name")?, self.connection(entry)?, self.added(&key("topics"))?);
        source.group = text("group")?;
        let fields = Fields::new(self.added::<BTreeMap<_, _>>(&key("fields")).unwrap_or_default()).ok()?;
        source.format = match &*text("format")? {
            "json" => Format::Json(fields),
            "ndjson" => Format::Ndjson(fields),
            "csv" => Format::Csv { columns: text("columns") },
            _ => Format::Protobuf,
        };
        source.ack = if text("ack")? == "logged" { Ack::Logged } else { Ack::Stamped };
        source.start = match &*text("start")? {
            "newest" => Start::Newest,
            "oldest" => Start::Oldest,
            time => Start::Time(parse_ts(time.as_bytes()).ok()?),
        };
        let folder = || Some(DeadLetterPlace::Folder(self.tick_log()?.path.join("dead-letters")));
        source.dead_letters =
            text("dead_letters").map(DeadLetterPlace::Topic).or_else(folder).unwrap_or(DeadLetterPlace::Log);
        source.rate = self.added(&key("rate"));
        let filter = Filter::new(self.added::<BTreeMap<_, _>>(&key("filter")).unwrap_or_default()).ok()?;
        Some(SourceOptions { connection: self.connection_options(entry), filter }.add_to(source))
    }
}

#[cfg(all(test, feature = "kafka"))]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn load(sets: &[&str]) -> Result<Config, String> {
        let sets = sets.iter().map(|set| (*set).to_owned()).collect();
        Config::load(Sources { sets, ..Sources::default() }).map_err(|errors| errors.to_string())
    }

    fn feeds(keys: &str) -> String {
        format!("feed=[{{kind='simulated'}}, {{kind='kafka', servers=['k:9092'], topics=['q'], {keys}}}]")
    }

    #[test]
    fn feed_from_a_broker_has_its_settings() {
        let keys = "name='in', group='g', fields={bid='data.b'}, ack='logged', start=2027-01-01T00:00:00Z, rate=5";
        let config = load(&[&feeds(keys), "tick_log={path='ticks', when_full='wait'}"]).unwrap();
        let [source] = &config.sources()[..] else { panic!("{:?}", config.sources()) };
        assert_eq!((config.feeds.len(), &*source.name, &*source.group), (1, "in", "g"));
        assert_eq!(source.format, Format::Json(Fields::new([("bid".into(), "data.b".into())]).unwrap()));
        assert_eq!((source.ack, source.start), (Ack::Logged, Start::Time(1_798_761_600_000_000)));
        assert_eq!(source.dead_letters, DeadLetterPlace::Folder("ticks/dead-letters".into()));
        assert_eq!(source.rate.map(u32::from), Some(5));
        let source = load(&[&feeds("format='csv', columns='symbol;bid'")]).unwrap().sources().remove(0);
        assert_eq!(source.format, Format::Csv { columns: Some("symbol;bid".into()) });
        assert_eq!((source.start, source.dead_letters, source.rate), (Start::Newest, DeadLetterPlace::Log, None));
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
