//! `[[channel]]`: which channel serves which topics.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use tickwire_channels::Pattern;
use tickwire_market::{COPY_PREFIX, TICKER_PREFIX};
use tickwire_presence::OCCUPANCY_PREFIX;
use tickwire_rooms::HISTORY_KEEP;

use super::{DAY, built_in::Groups, secs};
use crate::{
    RuleSettings,
    layers::TreeNode,
    reader::Section,
    sections::{Access, AnonymousPermissions, ChannelKind, ChannelRule},
    values::Setting,
};

impl Setting for Pattern {
    fn read(node: &TreeNode) -> Result<Self, String> {
        Self::parse_strict(&String::read(node)?).map_err(|error| error.to_string())
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}

/// The protocols of devices that the node serves.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gateways {
    pub(super) has_mqtt: bool,
    pub(super) has_coap: bool,
    pub(super) has_custom_listeners: bool,
    /// Whether an edge location may send the messages of its devices.
    pub(super) has_edge_messages: bool,
}

/// All channel rules.
#[derive(Default)]
pub(super) struct Channels {
    /// The rules of the kind `app`.
    pub(super) custom: Vec<ChannelRule>,
    /// The other rules, and the built-in ones that apply.
    pub(super) rules: Vec<ChannelRule>,
    /// The scripts, by the pattern of their rule.
    pub(super) guards: BTreeMap<String, Arc<str>>,
    /// The built-in rules that join a list of the operator although no source sets `topics.built_in`.
    pub(super) unrequested: Vec<ChannelRule>,
    /// Whether `rules` has rules of the operator.
    pub(super) has_operator_rules: bool,
}

/// Reads the name of a script in the key `logic` of `[auth]` or of a `[[channel]]`. The extension for scripts checks it.
pub(super) fn guard(s: &Section<'_>) -> Option<Arc<str>> {
    s.option::<String>("logic").map(Arc::from)
}

/// Who may join and who may write, unless a rule says otherwise.
pub fn default_access(anonymous: AnonymousPermissions) -> (Access, Access) {
    let access = |anyone| if anyone { Access::Anyone } else { Access::Token };
    (access(anonymous.read), access(anonymous.write))
}

/// Warns if the key `join` or `write` gives anonymous clients a permission that `auth.anonymous` denies them.
pub(super) fn warn_if_opened(
    s: &Section<'_>,
    anonymous: AnonymousPermissions,
    topics: &str,
    join: Access,
    write: Access,
) {
    // Public copies on a locked server are the purpose of delayed data.
    let are_copies = topics.strip_prefix(TICKER_PREFIX).is_some_and(|symbols| symbols.starts_with(COPY_PREFIX));
    let may_read = anonymous.read || are_copies;

    for (key, access, verb, is_open) in [("join", join, "read", may_read), ("write", write, "write", anonymous.write)] {
        if access == Access::Anyone && !is_open {
            let effect =
                format!("lets clients without a token {verb} {topics}, although auth.anonymous.{verb} is false");
            s.warn(key, format!("\"anyone\" {effect}; remove this setting unless you want that"));
        }
    }
}

pub(super) fn channels(
    root: &Section<'_>,
    anonymous: AnonymousPermissions,
    gateways: Gateways,
    groups: Groups,
) -> Channels {
    let mut channels = Channels::default();
    let mut patterns = HashSet::new();
    root.sections("channel", |s| {
        let pattern = pattern(s);
        let kind = s.kind();
        let is_custom = kind.as_deref() == Some("app");
        let (rule, guard) = if is_custom {
            (custom_channel(s, pattern)?, None)
        } else {
            channel(s, pattern, kind.as_deref(), anonymous)?
        };
        let pattern = rule.pattern.to_string();
        warn_if_opened(s, anonymous, &pattern, rule.join, rule.write);
        if patterns.contains(&pattern) {
            s.problem(
                "pattern",
                format!(
                    "{} is also the pattern of an earlier [[channel]], which applies; remove one of the two",
                    rule.pattern.to_toml()
                ),
            );
        } else if let Some(wider) = wider_patterns(&pattern).find(|wider| !is_custom && patterns.contains(wider)) {
            let cure = "move this rule above that one";
            s.warn(
                "pattern",
                format!("{pattern:?} has no effect, because the earlier {wider:?} matches all its topics; {cure}"),
            );
        }
        channels.guards.extend(guard.map(|script| (pattern.clone(), script)));
        patterns.insert(pattern);
        let list = if is_custom { &mut channels.custom } else { &mut channels.rules };
        list.push(rule);
        Some(())
    });
    channels.has_operator_rules = !channels.rules.is_empty();

    let added = groups.add_to(&mut channels.rules, anonymous, gateways);
    // The rules of custom channels say nothing about other topics, but an empty list does.
    let has_list = channels.has_operator_rules || (root.has("channel") && channels.custom.is_empty());
    if has_list && root.peek_within("topics", "built_in").is_none() {
        channels.unrequested = added;
    }
    channels
}

/// The patterns that match all topics of a pattern: `*`, `a*` and `ab*` for `ab`.
fn wider_patterns(pattern: &str) -> impl Iterator<Item = String> {
    let text = pattern.trim_end_matches('*');
    (0..=text.len()).filter_map(|end| text.get(..end)).map(|prefix| format!("{prefix}*"))
}

const ACCESS: [(&str, Access); 3] = [("anyone", Access::Anyone), ("token", Access::Token), ("nobody", Access::Nobody)];

fn pattern(s: &Section<'_>) -> Option<Pattern> {
    let pattern = s.option::<Pattern>("pattern");
    if !s.has("pattern") {
        s.problem("pattern", "is missing, for example \"room:*\"");
    }
    pattern
}

/// A rule of the kind `app`. Custom code defines its topics, so it only adds permissions, and has a list of its own.
fn custom_channel(s: &Section<'_>, pattern: Option<Pattern>) -> Option<ChannelRule> {
    let join = s.choice("join", Access::Token, &ACCESS[..2]);
    let write = s.choice("write", Access::Token, &ACCESS);
    let presence = s.value("presence", false);
    Some(ChannelRule { join, write, presence, ..ChannelRule::of_custom_channel(pattern?) })
}

impl ChannelRule {
    /// Whether one of the earlier rules matches all its topics.
    pub(crate) fn is_hidden_by(&self, earlier: &[Self]) -> bool {
        let names = self.pattern.to_string();
        earlier.iter().any(|rule| rule.pattern.matches(&names))
    }

    /// The rule of a custom channel that the file does not name. Its broadcasts follow the rules of a room without a history.
    pub fn of_custom_channel(pattern: Pattern) -> Self {
        let kind =
            ChannelKind::Room { broadcast: Vec::new(), echo: Vec::new(), history: 0, history_keep: HISTORY_KEEP };
        Self {
            pattern,
            kind,
            join: Access::Token,
            write: Access::Token,
            presence: false,
            settings: RuleSettings::default(),
        }
    }
}

/// Returns the rule and its guard.
fn channel(
    s: &Section<'_>,
    pattern: Option<Pattern>,
    kind: Option<&str>,
    anonymous: AnonymousPermissions,
) -> Option<(ChannelRule, Option<Arc<str>>)> {
    let (join, write) = default_access(anonymous);
    // Occupancy reveals the names of topics, so it needs a token by default.
    let join = if kind == Some("occupancy") { Access::Token } else { join };
    // A state can belong to servers and scripts alone.
    let join = s.choice("join", join, if kind == Some("state") { &ACCESS } else { &ACCESS[..2] });
    let kind = match kind {
        Some("ticker") => {
            let is_unrelated = |it: &&Pattern| !it.matches(TICKER_PREFIX) && !it.to_string().starts_with(TICKER_PREFIX);
            if let Some(pattern) = pattern.as_ref().filter(is_unrelated) {
                s.warn("pattern", format!("matches no ticker; did you mean \"{TICKER_PREFIX}{pattern}\"?"));
            }
            ChannelKind::Ticker
        }
        Some("occupancy") => {
            if pattern.as_ref().is_some_and(|pattern| !pattern.to_string().starts_with(OCCUPANCY_PREFIX)) {
                s.problem(
                    "pattern",
                    format!("must begin with {OCCUPANCY_PREFIX:?}, because the kind is \"occupancy\""),
                );
            }
            ChannelKind::Occupancy
        }
        Some("room") => room(s),
        Some("state") => ChannelKind::State,
        Some("doc") => ChannelKind::Doc,
        Some("topic") => ChannelKind::Topic,
        Some(built_in @ ("bars" | "stats" | "top" | "movers")) => {
            let cure =
                "bars:, stats: and top:movers are built in, with the permissions of their ticker; remove this rule";
            s.problem("kind", format!("{built_in:?} needs no [[channel]]: {cure}"));
            return s.without_kind();
        }
        Some(other) => {
            s.problem(
                "kind",
                format!("{other:?} is not one of \"ticker\", \"room\", \"state\", \"doc\", \"topic\", \"occupancy\", \"app\""),
            );
            return s.without_kind();
        }
        None => {
            if !s.has("kind") {
                s.problem(
                    "kind",
                    "is missing; set it to \"ticker\", \"room\", \"state\", \"doc\", \"topic\" or \"occupancy\"",
                );
            }
            return s.without_kind();
        }
    };
    let can_send =
        matches!(kind, ChannelKind::Room { .. } | ChannelKind::State | ChannelKind::Doc | ChannelKind::Topic);
    let write = if can_send { s.choice("write", write, &ACCESS) } else { Access::Nobody };
    let presence = kind != ChannelKind::Occupancy && s.value("presence", false);
    let mut guard = None;
    if s.has("logic") && matches!(kind, ChannelKind::Room { .. } | ChannelKind::State) {
        guard = self::guard(s);
    } else if s.has("logic") {
        s.option::<String>("logic");
        s.problem(
            "logic",
            "only rooms and states can have a guard; the script of auth.logic can protect all other topics",
        );
    }
    Some((ChannelRule { pattern: pattern?, kind, join, write, presence, settings: RuleSettings::of_entry(s) }, guard))
}

fn room(s: &Section<'_>) -> ChannelKind {
    let broadcast = events(s, "broadcast");
    let echo = events(s, "echo");
    let history = s.between("history", 0, 0, 1_000);
    let history_keep = s.between("history_keep", HISTORY_KEEP, secs(1), 366 * DAY);
    if history == 0 && s.is_valid("history") && history_keep != HISTORY_KEEP {
        let message = "is not used while {} is 0; set that to the number of messages to keep, or remove this setting";
        s.problem("history_keep", message.replace("{}", &s.key("history")));
    }
    ChannelKind::Room { broadcast, echo, history, history_keep }
}

/// Reads names of client events. Names of protocol events are reserved.
fn events(s: &Section<'_>, key: &str) -> Vec<String> {
    let read = |node: &TreeNode| {
        let names = Vec::<String>::read(node)?;
        match names.iter().find(|name| {
            name.is_empty() || name.starts_with("phx_") || name.starts_with("presence_") || name.len() > 64
        }) {
            Some(wrong) => Err(format!(
                "contains {wrong:?}, which is not a valid event name: expected 1 to 64 bytes that do not begin with \"phx_\" or \"presence_\""
            )),
            None => Ok(names),
        }
    };
    s.value_by(key, Vec::new(), read, Vec::to_toml)
}
