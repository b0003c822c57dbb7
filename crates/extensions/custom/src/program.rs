//! The type-erased list of the functions that a program adds to its nodes. `tickwire::App` builds it.

use std::{any::Any, collections::BTreeSet, fmt, pin::Pin, sync::Arc};

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tickwire_access::{
    mount::Mount,
    topic_names::{CLUSTER_EVENTS, CUSTOM_STATE_PREFIX, DEVICE_EVENTS, INTERNAL_PREFIX},
};
use tickwire_config::{ChannelRule, Config, ConfigErrors, Extension, Host, Origin, Problem, Sources};
use tickwire_market::TICKER_PREFIX;
use tickwire_presence::OCCUPANCY_PREFIX;
use tickwire_pubsub::Pattern;
use tickwire_topics::aggregates::DerivedTopic;

use super::{
    CallEntry, Client, Error, Joined, ListenerEntry, Live, Node, Payload, QuotesEntry,
    app_table::{self, ApplySettings, ReadSettings},
    listeners::address_warnings,
    web::{ConnectEntry, RoutesEntry},
};

/// The application value, which a program creates for each node.
pub type AppValue = Arc<dyn Any + Send + Sync>;

/// The result of a custom function.
pub type CustomFuture<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

type Create = Box<dyn FnOnce(Node) -> CustomFuture<AppValue> + Send>;

/// The functions that a program adds to one node. The default adds nothing.
#[derive(Default)]
pub struct Program {
    /// The version of the program.
    pub version: Option<&'static str>,
    /// The first channel whose pattern matches a topic serves it.
    pub channels: Vec<ChannelEntry>,
    /// The tasks and singletons.
    pub tasks: Vec<TaskEntry>,
    /// The functions that other nodes can call.
    pub calls: Vec<CallEntry>,
    /// The functions that follow the updates of symbols.
    pub quotes: Vec<QuotesEntry>,
    /// The custom listeners.
    pub listeners: Vec<ListenerEntry>,
    /// The HTTP routes.
    pub routes: Vec<RoutesEntry>,
    /// The connect hook. Loading fails if there is more than one.
    pub connect_hooks: Vec<ConnectEntry>,
    /// Creates the application value, and is taken out when the node starts. `None` without custom code.
    pub(super) create: Option<Mutex<Option<Create>>>,
    settings: Option<ReadSettings>,
}

/// A kind of channel.
#[derive(Clone)]
pub struct ChannelEntry {
    /// The topics that it serves.
    pub pattern: &'static str,
    /// Decides on a join.
    pub join: Arc<dyn Fn(AppValue, Client, Payload) -> CustomFuture<Joined> + Send + Sync>,
}

/// A supervised task.
#[derive(Clone)]
pub struct TaskEntry {
    /// The name for operators.
    pub name: &'static str,
    /// Whether only one node of the cluster runs it.
    pub is_singleton: bool,
    /// Begins a run.
    pub run: Arc<dyn Fn(AppValue) -> CustomFuture<()> + Send + Sync>,
}

impl TaskEntry {
    pub(super) fn kind(&self) -> &'static str {
        if self.is_singleton { "singleton" } else { "task" }
    }
}

impl Program {
    /// A program whose value this function creates.
    pub fn new(create: impl FnOnce(Node) -> CustomFuture<AppValue> + Send + 'static) -> Self {
        Self { create: Some(Mutex::new(Some(Box::new(create)))), ..Self::default() }
    }

    /// The same for a program that reads the table `[app]`.
    pub fn with_settings<S>(create: impl FnOnce(Node, Live<S>) -> CustomFuture<AppValue> + Send + 'static) -> Self
    where
        S: DeserializeOwned + Send + Sync + 'static,
    {
        let (read, live) = app_table::channel::<S>();
        Self { settings: Some(read), ..Self::new(move |node| create(node, live.after_start())) }
    }

    /// Whether the program adds anything.
    #[must_use]
    pub fn has_custom_code(&self) -> bool {
        self.create.is_some()
    }

    /// Reads all sources, and keeps the program's own settings for the start of its node.
    ///
    /// # Errors
    /// All errors in the sources, and in the names of the functions.
    pub fn load(&self, sources: Sources, extensions: &[Extension]) -> Result<Config, ConfigErrors> {
        let (config, apply) = self.prepare(sources, extensions, None)?;
        apply();
        Ok(config)
    }

    /// Reads all sources. The program's settings change when the returned function is called.
    ///
    /// # Errors
    /// Those of [`load`](Self::load).
    pub fn prepare(
        &self,
        sources: Sources,
        extensions: &[Extension],
        running: Option<&Config>,
    ) -> Result<(Config, ApplySettings), ConfigErrors> {
        let host = Host { extensions, has_connect_hook: !self.connect_hooks.is_empty(), running };
        let (config, table) = Config::load_with_app(sources, &host);
        let apply = self.settings.as_ref().map_or_else(|| Ok(Box::new(|| ()) as ApplySettings), |read| read(&table));
        let mounts = config.as_ref().map(Mount::all).unwrap_or_default();
        let errors = self.errors(&mounts);
        match (config, apply) {
            (Ok(mut config), Ok(apply)) if errors.is_empty() => {
                if self.settings.is_none() && table.is_set() {
                    config.warnings.push("[app] has no effect, because this program has no own settings".to_owned());
                }
                config.warnings.extend(self.unused_rules(&config.custom_channels));
                config.warnings.extend(address_warnings(&self.listeners, &config));
                Ok((config, apply))
            }
            (config, apply) => {
                let of_config = config.err().into_iter().flat_map(|errors| errors.0);
                Err(ConfigErrors(of_config.chain(apply.err()).chain(errors).collect()))
            }
        }
    }

    /// The patterns of the channels, in their order.
    pub fn patterns(&self) -> Vec<Pattern> {
        self.channels.iter().map(|entry| entry.pattern.parse().expect("`load` has checked the patterns")).collect()
    }

    /// The kind and the name of each function.
    pub(super) fn names(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let channels = self.channels.iter().map(|entry| ("channel", entry.pattern));
        let tasks = self.tasks.iter().map(|entry| (entry.kind(), entry.name));
        let calls = self.calls.iter().map(|entry| ("call", entry.name));
        let quotes = self.quotes.iter().map(|entry| ("quotes", entry.name));
        let listeners = self.listeners.iter().map(|entry| ("port", entry.name));
        let hooks = self.connect_hooks.iter().map(|_| ConnectEntry::FUNCTION);
        channels.chain(tasks).chain(calls).chain(quotes).chain(listeners).chain(hooks)
    }

    fn errors(&self, mounts: &[Arc<Mount>]) -> Vec<Problem> {
        let mut seen = BTreeSet::new();
        let repeated = self.names().filter(|name| !seen.insert(*name));
        let repeated =
            repeated.map(|(kind, name)| format!("the program has the {kind} {name:?} twice; rename or remove one"));
        let patterns = self.channels.iter().filter_map(|entry| check_pattern(entry.pattern).err());
        let patterns = patterns.chain(self.quotes.iter().filter_map(|entry| entry.pattern().err()));
        let problem = |message| Problem { key: String::new(), origin: Origin::Default, message };
        let routes = self.routes.iter().flat_map(|entry| entry.clashes(mounts));
        repeated.chain(patterns).chain(routes).map(problem).collect()
    }

    fn unused_rules(&self, rules: &[ChannelRule]) -> Vec<String> {
        let patterns = self.patterns();
        let unused = rules.iter().filter(|rule| !patterns.contains(&rule.pattern));
        let warning = |pattern: String| {
            format!(
                "the [[channel]] {pattern:?} has the kind \"app\", but the program has no channel with this pattern"
            )
        };
        unused.map(|rule| warning(rule.pattern.to_string())).collect()
    }
}

/// A custom channel must not overlap the topics that Tickwire serves itself, because other protocols could read those
/// without passing its join function.
fn check_pattern(text: &str) -> Result<(), String> {
    let pattern = Pattern::parse_strict(text).map_err(|error| format!("the program's channel {text:?} {error}"))?;
    let prefixes = [TICKER_PREFIX, OCCUPANCY_PREFIX, INTERNAL_PREFIX, CUSTOM_STATE_PREFIX];
    let prefixes = prefixes.map(|prefix| Pattern::Prefix(prefix.into()));
    let events = [CLUSTER_EVENTS, DEVICE_EVENTS].map(|topic| Pattern::Exact(topic.into()));
    let covers = |one: &Pattern, (Pattern::Exact(other) | Pattern::Prefix(other)): &Pattern| one.matches(other);
    let mut reserved = prefixes.into_iter().chain(events).chain(DerivedTopic::reserved_patterns());
    match reserved.find(|reserved| covers(reserved, &pattern) || covers(&pattern, reserved)) {
        Some(reserved) => Err(format!(
            "the program's channel {text:?} overlaps {:?}, which Tickwire serves itself; choose another pattern",
            reserved.to_string()
        )),
        None => Ok(()),
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl fmt::Debug for ChannelEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.pattern)
    }
}

impl fmt::Debug for TaskEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
