//! `[[feed]]`: sources of quotes other than publishers.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tickwire_feeds::{
    BookOptions, FeedConfig, FeedKind, LiveOptions, RestartPolicy, Scaled, Speed, Venue, WebSocketFeed,
    binance::BinanceConfig,
    replay::{ReplayConfig, SymbolMap},
    simulated::SimulatedConfig,
};
use tickwire_market::{
    FieldNames, Symbol,
    table::{Columns, TableError},
};

use super::{DAY, HOUR, client_tls::client_tls, secs};
use crate::{
    Extension,
    layers::{Item, TreeNode},
    reader::Section,
    values::Setting,
    venues::{LiveSettings, VenueSettings},
};

const KINDS: [&str; 4] = ["replay", "binance", "websocket", "simulated"];

/// The feeds of the core, by the way in which a cluster runs them.
#[derive(Default)]
pub(super) struct FeedEntries {
    /// Each node runs these for itself.
    pub(super) local: Vec<FeedConfig>,
    /// Those of them that publish order books, by name.
    pub(super) books: BTreeMap<String, BookOptions>,
    /// One node runs each of these.
    pub(super) venues: BTreeMap<String, Arc<Venue>>,
}

/// Of a feed whose kind an extension reads, only the name is read here.
pub(super) fn feeds(root: &Section<'_>, field_names: &FieldNames, extensions: &[Extension]) -> FeedEntries {
    let of_extensions = Vec::from_iter(extensions.iter().flat_map(|extension| extension.feed_kinds).copied());
    let all_kinds = [&KINDS[..], &of_extensions].concat();

    let mut names = HashSet::new();
    let mut feeds = FeedEntries::default();
    let mut venues = Vec::new();
    let mut writers = Writers::default();

    root.sections("feed", |s| {
        let kind = s.kind();
        let is_venue = kind.as_deref() == Some(WebSocketFeed::KIND);
        let profile = is_venue.then(|| profile(s));
        let name = s.value("name", profile.as_deref().and_then(file_stem).or(kind.clone()).unwrap_or_default());
        check_kind(s, kind.as_deref(), &all_kinds);

        if let Some(profile) = profile {
            let settings = venue(s, name.clone(), profile, field_names);
            let venue = load_venue(s, &settings, &venues, &mut writers);
            feeds.venues.extend(venue.map(|venue| (name.clone(), Arc::new(venue))));
            venues.push(settings);
        } else if !kind.as_deref().is_some_and(|kind| of_extensions.contains(&kind)) {
            feeds.add_local(s, kind, &name, &mut writers)?;
        }

        if !names.insert(name.clone()) {
            s.problem("name", format!("{} is also the name of an earlier [[feed]]; set a unique name", name.to_toml()));
        }
        Some(())
    });
    feeds
}

fn check_kind(s: &Section<'_>, kind: Option<&str>, known: &[&str]) {
    let names = || Vec::from_iter(known.iter().map(|name| format!("{name:?}"))).join(", ");
    match kind {
        Some(kind) if !known.contains(&kind) => s.problem("kind", format!("{kind:?} is not one of {}", names())),
        None if !s.has("kind") => s.problem("kind", format!("is missing; set it to one of {}", names())),
        _ => {}
    }
}

impl FeedEntries {
    fn add_local(&mut self, s: &Section<'_>, kind: Option<String>, name: &str, writers: &mut Writers) -> Option<()> {
        self.books.extend(books(s, kind.as_deref()).map(|options| (name.to_owned(), options)));
        let feed = feed(s, kind, name.to_owned())?;
        if let FeedKind::Binance(binance) = &feed.kind {
            writers.add(s, name, binance.symbols.values());
            if let Some(Err(problem)) = self.books.get(name).map(|options| binance.snapshot_url(options)) {
                s.problem("books", problem);
            }
        }
        self.local.push(feed);
        Some(())
    }
}

/// The last live feed that publishes each symbol.
#[derive(Default)]
struct Writers(HashMap<Symbol, String>);

impl Writers {
    fn add<'a>(&mut self, s: &Section<'_>, feed: &str, symbols: impl Iterator<Item = &'a Symbol>) {
        let mut shared = None;
        for symbol in symbols {
            if let Some(first) = self.0.insert(symbol.clone(), feed.to_owned()).filter(|_| shared.is_none()) {
                shared = Some(format!("the feed {first:?} also publishes {symbol}"));
            }
        }
        if let Some(shared) = shared {
            s.problem(
                "symbols",
                format!("{shared}, so their prices would mix; rename it: {{ \"NAME\" = \"VENUE:NAME\" }}"),
            );
        }
    }
}

fn feed(s: &Section<'_>, kind: Option<String>, name: String) -> Option<FeedConfig> {
    let kind = match kind.as_deref() {
        Some("replay") => FeedKind::Replay(replay(s)?),
        Some("binance") => FeedKind::Binance(binance(s)),
        Some("simulated") => FeedKind::Simulated(SimulatedConfig {
            seed: s.value("seed", SimulatedConfig::default().seed),
            rate: s.between("rate", SimulatedConfig::default().rate, 0.1, 1_000_000.0),
            count: s.between("count", SimulatedConfig::default().count, 1, 100_000),
        }),
        _ => return s.without_kind(),
    };
    Some(FeedConfig { name, kind, restart: RestartPolicy::default() })
}

fn books(s: &Section<'_>, kind: Option<&str>) -> Option<BookOptions> {
    let has_books = s.value("books", false);
    let mut options = BookOptions::default();
    if kind == Some("binance") {
        options.snapshot_url = s.option("snapshot_url");
        let per_minute = s.between("snapshots_per_minute", options.snapshots_per_minute.get(), 1, 100_000);
        options.snapshots_per_minute = NonZeroU32::new(per_minute)?;
    }
    has_books.then_some(options)
}

fn replay(s: &Section<'_>) -> Option<ReplayConfig> {
    // Either one path or a list of paths.
    let read_paths = |node: &TreeNode| match &node.item {
        Item::Text(_) | Item::Raw(_) => PathBuf::read(node).map(|path| vec![path]),
        _ => match Vec::read(node)? {
            paths if paths.is_empty() => Err("is empty; name at least one file".to_owned()),
            paths => Ok(paths),
        },
    };
    let paths = s.option_by("path", read_paths, Vec::to_toml);
    if !s.has("path") {
        s.problem("path", "is missing; name a recorded file, a directory, or a list of them");
    }
    let symbols = SymbolMap::new(symbols_by_name(s));
    let read_columns = |node: &TreeNode| {
        let text = String::read(node)?;
        // The message begins with the name of the option of the command line.
        let columns: Columns = text.parse().map_err(|error: TableError| {
            let problem = error.to_string();
            format!("cannot be read: {}", problem.strip_prefix("--columns: ").unwrap_or(&problem))
        })?;
        Ok((text, columns))
    };
    let columns = s.option_by("columns", read_columns, |(text, _)| text.to_toml()).map(|(_, columns)| columns);
    let only = s.value("only", Vec::new());
    let speed = s.value("speed", Speed::RECORDED);
    let keep_times = s.value("keep_times", false);
    let repeat = s.value("loop", !keep_times);
    if keep_times && repeat {
        s.problem(
            "loop",
            "is not possible with keep_times, because the second round is older than the end of the first",
        );
    }
    let csv_start = s.value("csv_start", CsvStart((!keep_times).then_some(ReplayConfig::BUSY_HOUR))).0;
    Some(ReplayConfig { paths: paths?, symbols, columns, only, speed, repeat, csv_start, keep_times })
}

fn binance(s: &Section<'_>) -> BinanceConfig {
    let options = live(s).load().map_err(|(key, problem)| s.problem(key, problem)).unwrap_or_default();
    let read_url = |node: &TreeNode| match String::read(node)? {
        url if url.starts_with("wss://") || url.starts_with("ws://") => Ok(url),
        _ => Err(format!("is not a WebSocket URL, for example {:?}", BinanceConfig::URL)),
    };
    let url = s.value_by("url", BinanceConfig::URL.to_owned(), read_url, String::to_toml);
    let silence = s.between("silence", BinanceConfig::default().silence, secs(1), HOUR);
    let symbols = live_symbols(s, Some(BinanceConfig::default().symbols.into_values().collect()));
    BinanceConfig { silence, symbols, options, ..BinanceConfig::of(&url, []) }
}

fn live(s: &Section<'_>) -> LiveSettings {
    /// Enough for a mock that plays a recording of any age.
    const OFFSET_DAYS_MAX: u32 = 36_500;
    let without_credentials = |key| {
        let text: String = s.option(key)?;
        if text.contains('@') && (key == "proxy" || text.contains(':')) {
            s.problem(key, "must not contain credentials; write the URL into a file, and name that in proxy_file");
            return None;
        }
        Some(text)
    };
    let usual_offset = LiveOptions::default().clock_offset_max;
    LiveSettings {
        proxy: without_credentials("proxy"),
        proxy_file: without_credentials("proxy_file"),
        tls: s.section("tls", client_tls),
        clock_offset_max: s.between("clock_offset_max", usual_offset, secs(1), DAY * OFFSET_DAYS_MAX),
    }
}

fn profile(s: &Section<'_>) -> String {
    if !s.has("profile") {
        s.problem("profile", "is missing; name a built-in profile such as \"kraken\", or a file");
    }
    s.option("profile").unwrap_or_default()
}

fn file_stem(path: &str) -> Option<String> {
    Some(Path::new(path).file_stem()?.to_str()?.to_owned())
}

fn venue(s: &Section<'_>, name: String, profile: String, field_names: &FieldNames) -> VenueSettings {
    VenueSettings {
        name,
        profile,
        url: s.option("url"),
        symbols: live_symbols(s, None),
        secret_files: s.string_map("secret_files").into_iter().map(|(name, path)| (name, path.into())).collect(),
        silence: s.between("silence", Venue::SILENCE, secs(1), HOUR),
        mute_after: s.between("mute_after", Venue::MUTE_AFTER, secs(1), DAY),
        books: s.value("books", false),
        scales: Scaled::ALL.map(|scaled| (scaled, s.string_map(scaled.key()))),
        live: live(s),
        field_names: field_names.clone(),
    }
}

fn load_venue(
    s: &Section<'_>,
    settings: &VenueSettings,
    earlier: &[VenueSettings],
    writers: &mut Writers,
) -> Option<Venue> {
    if let Some(VenueSettings { name, .. }) = earlier.iter().find(|other| other.has_same_account(settings)) {
        s.warn(
            "profile",
            format!("the feed {name:?} reads the same venue, and both together can exceed its limits; use one feed"),
        );
    }

    let loaded = settings.load().map_err(|(key, problem)| s.is_valid(key).then(|| s.problem(key, problem)));
    let venue = loaded.ok()?;

    writers.add(s, &settings.name, venue.symbols());
    check_scales(s, settings, &venue);
    if let Some(warning) = venue.status_warning() {
        s.warn("profile", warning);
    }
    Some(venue)
}

fn check_scales(s: &Section<'_>, settings: &VenueSettings, venue: &Venue) {
    venue.missing_factors().for_each(|problem| s.problem("symbols", problem));

    for (scaled, factors) in &settings.scales {
        for (pattern, _) in factors.iter().filter(|(pattern, _)| !venue.has_name_like(pattern)) {
            let message = format!("{pattern:?} matches none of the feed's symbols; use the venue's name, or remove it");
            // A wildcard may be meant for symbols that are added later. A misspelt name leaves its numbers unscaled.
            if pattern.contains('*') { s.warn(scaled.key(), message) } else { s.problem(scaled.key(), message) }
        }
    }
}

/// A list keeps the names of the exchange, a table renames them.
fn live_symbols(s: &Section<'_>, default: Option<Vec<Symbol>>) -> BTreeMap<String, Symbol> {
    let by_name = s.is_table("symbols").then(|| symbols_by_name(s));
    let symbols: BTreeMap<String, Symbol> = match by_name {
        Some(pairs) => pairs.into_iter().collect(),
        None => {
            let read = |node: &TreeNode| {
                let cure = "; an instrument with another name needs a table: { \"NAME\" = \"SYMBOL\" }";
                Vec::<Symbol>::read(node).map_err(|expected| format!("{expected}{cure}"))
            };
            let symbols = match default {
                Some(default) => s.value_by("symbols", default, read, Vec::to_toml),
                None => s.option_by("symbols", read, Vec::to_toml).unwrap_or_default(),
            };
            symbols.into_iter().map(|symbol| (symbol.to_string(), symbol)).collect()
        }
    };
    if symbols.is_empty() && s.has("symbols") && s.is_valid("symbols") {
        s.problem(
            "symbols",
            "is empty; name at least one symbol, for example [\"BTCUSDT\"] or { BTCUSDT = \"BTC-USDT\" }",
        );
    }
    symbols
}

/// Reads a table that maps names of recordings or of the exchange to symbols.
fn symbols_by_name(s: &Section<'_>) -> Vec<(String, Symbol)> {
    let read = |(name, text): (String, String)| match Symbol::new(&text) {
        Ok(symbol) => Some((name, symbol)),
        Err(error) => {
            s.problem("symbols", format!("{name} = {text:?}: {error}"));
            None
        }
    };
    s.string_map("symbols").into_iter().filter_map(read).collect()
}

/// The UTC time of day at which to start in a CSV file of a whole day. `None` means at its first tick.
#[derive(Clone, Copy)]
struct CsvStart(Option<Duration>);

impl Setting for CsvStart {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let text = String::read(node)?;
        let number = |text: &str| text.parse::<u64>().ok().filter(|_| text.len() == 2);
        match text.split_once(':').map(|(hours, minutes)| (number(hours), number(minutes))) {
            None if node.is_word("first") => Ok(Self(None)),
            Some((Some(hours @ 0..24), Some(minutes @ 0..60))) => Ok(Self(Some(secs(hours * 3600 + minutes * 60)))),
            _ => Err("is neither a time of day such as \"12:30\" nor \"first\"".to_owned()),
        }
    }

    fn to_toml(&self) -> String {
        self.0.map_or_else(
            || "\"first\"".to_owned(),
            |start| format!("\"{:02}:{:02}\"", start.as_secs() / 3600, start.as_secs() / 60 % 60),
        )
    }
}

impl Setting for Symbol {
    fn read(node: &TreeNode) -> Result<Self, String> {
        Self::new(&String::read(node)?).map_err(|error| format!("is not valid: {error}"))
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}

impl Setting for Speed {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let speed = match &node.item {
            Item::Text(text) | Item::Raw(text) => text.parse().ok(),
            _ => f64::read(node).ok().and_then(|times| Self::times(times).ok()),
        };
        speed.ok_or_else(|| "is neither a number such as 1 or 10 nor \"max\"".to_owned())
    }

    fn to_toml(&self) -> String {
        self.factor().map_or_else(|| "\"max\"".to_owned(), |times| times.to_toml())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Sources};

    fn load(columns: &str) -> Result<Config, String> {
        let feed = format!("feed=[{{kind = 'replay', path = 'ticks', columns = '{columns}'}}]");
        let sources = Sources { file: None, env: Vec::new(), sets: vec![feed] };
        Config::load(sources, &[]).map_err(|errors| errors.to_string())
    }

    #[test]
    fn replay_feed_has_the_columns_of_its_tables() {
        let config = load("time,ask,bid").unwrap();
        let FeedKind::Replay(replay) = &config.feeds[0].kind else { panic!("{:?}", config.feeds) };
        assert_eq!(replay.columns, Some("time,ask,bid".parse().unwrap()));
        let rendered = config.to_toml();
        assert!(rendered.contains("columns = \"time,ask,bid\""), "{rendered}");
        let problem = load("time,colour").unwrap_err();
        assert!(problem.contains("\"colour\" is not a column") && !problem.contains("--columns"), "{problem}");
    }
}
