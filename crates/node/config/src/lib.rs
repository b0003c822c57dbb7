//! The configuration. It is read from a TOML file, environment variables and `--set`; later sources override earlier ones. [`Config::load`] reads
//! all of them, reports all errors at once, and records the source of each value. No other module of this crate reads the environment or the
//! arguments.
//!
//! A new setting needs a field in `Settings`, a line in `read`, and an explanation in `default.toml`.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod app;
mod calendar;
pub mod certificates;
mod coap;
mod data_home;
mod dev_key;
pub mod edge;
mod entries;
mod file;
mod flow;
mod instruments;
mod interfaces;
mod layers;
pub mod logic;
pub mod network;
mod otlp;
mod overrides;
pub mod own_ports;
mod pre_shared_keys;
mod problem;
mod read;
mod reader;
mod render;
mod restart;
mod sections;
mod settings;
pub(crate) mod summary;
pub mod topic_words;
mod units;
mod values;
mod venues;

use std::path::PathBuf;

pub use tickwire_auth::files::read_bounded;
use tickwire_auth::files::{read_file_of, unreadable};

pub use self::{
    app::AppTable,
    coap::CoapConfig,
    dev_key::{DevKey, DevPort},
    otlp::OtlpVariables,
    overrides::inside_quotes,
    problem::{ConfigErrors, Origin, Problem},
    read::{
        DEFAULT_STATE, default_access,
        mounted::{FileRole, MountedFile, reread},
    },
    reader::Entry,
    sections::*,
    settings::{BalanceConfig, Settings},
    units::{parse_duration, parse_size, show_duration, show_size},
};
use self::{
    data_home::DataHome,
    file::parse_file,
    layers::{TreeNode, decode_text, merge},
    overrides::{from_env, from_set},
    read::Host,
    reader::Reader,
};

/// Enough for 60,000 API keys. A larger file is probably a mistake.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The most errors that are listed. Nobody reads more, and a wrong file can have one in each line.
const PROBLEMS_MAX: usize = 100;

/// All settings. Settings that no source contains have their defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name and zone of this node.
    pub node: NodeConfig,
    /// The addresses that the node listens on.
    pub listen: ListenConfig,
    /// How the node finds and trusts its peers.
    pub cluster: ClusterConfig,
    /// Authentication and permissions.
    pub auth: AuthConfig,
    /// Limits for clients.
    pub limits: LimitsConfig,
    /// How the node shuts down.
    pub drain: DrainConfig,
    /// The demo endpoint for conformance tests.
    pub demo: DemoConfig,
    /// The pages with examples.
    pub examples: ExamplesConfig,
    /// The endpoints for Phoenix Channels clients, at least one.
    pub sockets: Vec<SocketMount>,
    /// Which channel serves which topics. The first rule that matches a topic applies.
    pub channels: Vec<ChannelRule>,
    /// Who is listed on a topic, and for how long.
    pub presence: tickwire_presence::PresenceConfig,
    /// Sources of quotes other than publishers.
    pub feeds: Vec<tickwire_feeds::FeedConfig>,
    /// How symbols and their updates are stored.
    pub market: tickwire_market::MarketConfig,
    /// How updates are sent to sockets.
    pub delivery: DeliveryConfig,
    /// `[mqtt]`
    pub mqtt: MqttConfig,
    /// Where last values are kept.
    pub store: StoreSettings,
    /// The default place for the files of this node, even if its store is a database.
    pub data_directory: Option<PathBuf>,
    /// How bars are kept.
    pub bars: BarsSettings,
    /// The number of threads.
    pub runtime: RuntimeConfig,
    /// What is logged.
    pub log: LogConfig,
    /// Traces of single quotes.
    pub otel: OtelConfig,
    /// Messages that the operator should see at startup: insecure settings, and environment variables that are ignored.
    pub warnings: Vec<String>,
    /// Settings that are valid, but with which the other nodes cannot reach this one. `tickwire config check` reports them as errors. A node starts
    /// with them and logs them, because it can still serve its own clients.
    pub defects: Vec<Problem>,
    /// All settings with their values and sources, in the order of the default file.
    pub entries: Vec<Entry>,
}

/// The sources of a configuration.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The TOML file, if there is one.
    pub file: Option<PathBuf>,
    /// The environment variables. Names that begin with `TICKWIRE_` are settings. `STATE_DIRECTORY`, `XDG_DATA_HOME`
    /// and `HOME` decide the default data directory, and without them there is no default store.
    pub env: Vec<(String, String)>,
    /// The values of `--set`, in the form `KEY=VALUE`. Later ones override earlier ones.
    pub sets: Vec<String>,
}

impl Sources {
    /// Returns the tree of all sources, and the syntax errors of the file.
    fn merged(self, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) -> (TreeNode, Vec<Problem>) {
        let mut tree = match &self.file {
            Some(path) => read_file(path, problems),
            None => TreeNode::table(Origin::Default),
        };
        let syntax = problems.clone();
        merge(&mut tree, from_env(self.env, &read::SECTIONS, problems, warnings));
        for set in &self.sets {
            if let Some(node) = from_set(set, problems) {
                merge(&mut tree, node);
            }
        }
        (tree, syntax)
    }
}

impl Config {
    /// Whether `[auth.jwt]` has a key that verifies tokens.
    pub fn has_token_keys(&self) -> bool {
        read::has_token_keys(&self.auth.jwt)
    }

    /// Whether MQTT clients can connect.
    pub fn has_mqtt(&self) -> bool {
        self.listen.mqtt.or(self.listen.mqtts).is_some() || self.mqtt.websocket
    }

    /// Reads all sources.
    ///
    /// # Errors
    ///
    /// All errors of all sources. Each one names the key, what was found, what was expected and what to change.
    pub fn load(sources: Sources) -> Result<Self, ConfigErrors> {
        Self::load_with_app(sources, false).0.map(|(config, _)| config)
    }

    /// Reads all sources, and also returns the [`Settings`] and the table of a program's own settings.
    pub fn load_with_app(
        sources: Sources,
        has_connect_hook: bool,
    ) -> (Result<(Self, Settings), ConfigErrors>, AppTable) {
        let mut problems = Vec::new();
        let mut warnings = Vec::new();
        let host = Host { data_home: DataHome::of(&sources.env), has_connect_hook };
        let (mut tree, syntax) = sources.merged(&mut problems, &mut warnings);
        let app = AppTable::take(&mut tree);
        (Self::read(&tree, &app, problems, &syntax, warnings, &host), app)
    }

    /// Reads the text of one file, without other sources. Error messages call the file `name`.
    ///
    /// # Errors
    ///
    /// All errors, like [`load`](Self::load).
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigErrors> {
        let mut problems = Vec::new();
        let mut tree = parse_file(name, text, &mut problems);
        let app = AppTable::take(&mut tree);
        let syntax = problems.clone();
        Self::read(&tree, &app, problems, &syntax, Vec::new(), &Host::default()).map(|(config, _)| config)
    }

    fn read(
        tree: &TreeNode,
        app: &AppTable,
        mut problems: Vec<Problem>,
        syntax: &[Problem],
        warnings: Vec<String>,
        host: &Host,
    ) -> Result<(Self, Settings), ConfigErrors> {
        let reader = Reader::default();
        let (mut config, settings) = reader.root(tree, |root| read::config(root, warnings, host));
        let findings = reader.finish();
        problems.extend(findings.problems.into_iter().filter(|problem| !follows_from(syntax, problem)));
        if !problems.is_empty() {
            // In the order of the file. The sort is stable, so errors of other sources keep their order.
            problems.sort_by_key(|problem| match problem.origin {
                Origin::File { line, column, .. } => (line, column),
                _ => (usize::MAX, 0),
            });
            if problems.len() > PROBLEMS_MAX {
                problems.truncate(PROBLEMS_MAX);
                let message =
                    format!("only the first {PROBLEMS_MAX} errors are listed; check that this is the right file");
                problems.push(Problem { key: String::new(), origin: Origin::Default, message });
            }
            return Err(ConfigErrors(problems));
        }
        config.entries = findings.entries;
        config.entries.extend(app.entries());
        config.warnings.extend(findings.warnings.iter().map(ToString::to_string));
        config.defects = findings.defects;
        let place =
            |entry: &Entry| read::SECTIONS.iter().position(|name| entry.key.split(['.', '[']).next() == Some(name));
        config.entries.sort_by_cached_key(place);
        Ok((config, settings))
    }
}

impl Default for Config {
    /// The configuration without any source.
    fn default() -> Self {
        Self::load(Sources::default()).expect("the defaults are valid; a test checks that")
    }
}

/// The default file with its comments, for `tickwire config default`.
pub fn default_text() -> &'static str {
    include_str!("default.toml")
}

/// Whether a problem is only a consequence of a syntax error. A line with a syntax error leaves a partial setting. After an invalid `[section]`
/// line, all keys seem to belong to the previous section. Only the syntax error itself is reported.
fn follows_from(syntax: &[Problem], problem: &Problem) -> bool {
    let line_of = |problem: &Problem| match problem.origin {
        Origin::File { line, .. } => Some(line),
        _ => None,
    };
    let Some(line) = line_of(problem) else { return false };
    let broken_header = |error: &Problem| error.message.contains(file::HEADER_HINT);
    syntax.iter().any(|error| line_of(error).is_some_and(|at| at == line || (at < line && broken_header(error))))
}

fn read_file(path: &std::path::Path, problems: &mut Vec<Problem>) -> TreeNode {
    let bytes = read_file_of(path, FILE_BYTES_MAX, "a configuration file");
    match bytes.and_then(|bytes| decode_text(bytes).map_err(|error| unreadable(path, &error))) {
        Ok(text) => parse_file(&path.display().to_string(), &text, problems),
        Err(message) => {
            problems.push(Problem { key: String::new(), origin: Origin::Default, message });
            TreeNode::table(Origin::Default)
        }
    }
}

#[cfg(test)]
mod tests;
