//! Combines the rules of the core cluster with the settings of an edge node, which can only restrict them further.

use std::{sync::Arc, time::Duration};

use tickwire_auth::Roles;
use tickwire_config::{
    Access, AnonymousPermissions, ChannelKind, ChannelRule, Config, DEFAULT_STATE, StateConfig, default_access,
    edge::{EdgeKey, is_listed, rooms_in},
};
use tickwire_market::Delays;
use tickwire_pubsub::Pattern;

use super::ActiveSettings;

/// The settings that the core cluster sends to an edge node.
#[derive(Debug, PartialEq, Eq)]
pub struct CoreRules {
    /// The channels of custom code, and then the `[[channel]]` rules.
    pub channels: Vec<CoreChannel>,
    /// `books.join`. `None` until the core cluster has sent its rules.
    pub books_join: Option<Access>,
    pub anonymous: AnonymousPermissions,
    /// `auth.logic`
    pub permissions_script: Option<Arc<str>>,
    /// `auth.jwt.entitlements_claim`
    pub entitlements_claim: Option<String>,
    /// `[[auth.role]]`
    pub roles: Roles,
    /// Whether roles limit sessions, and the core cluster counts each connection as a session instead of each login.
    pub limits_connections: bool,
    /// `market.delay`
    pub delays: Delays,
    /// The topics that the edge node may read.
    pub allow: Vec<Pattern>,
    /// The topics that it may send.
    pub publish: Vec<Pattern>,
}

/// A channel rule of the core cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct CoreChannel {
    pub pattern: Pattern,
    pub kind: CoreKind,
    pub join: Access,
    pub write: Access,
    pub guard: Option<Arc<str>>,
}

/// The kind of a channel, with those of its settings that an edge node needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoreKind {
    Ticker,
    State {
        tick: Duration,
    },
    Topic {
        offline_messages: usize,
    },
    Room,
    Doc,
    Occupancy,
    /// A channel of custom code.
    Custom,
    /// A kind of a later version.
    Unknown,
}

impl CoreChannel {
    fn new(rule: &ChannelRule, guard: Option<Arc<str>>) -> Self {
        let kind = match &rule.kind {
            ChannelKind::Ticker => CoreKind::Ticker,
            ChannelKind::State(state) => CoreKind::State { tick: state.tick },
            ChannelKind::Topic { offline_messages } => CoreKind::Topic { offline_messages: *offline_messages },
            ChannelKind::Room { .. } => CoreKind::Room,
            ChannelKind::Doc(_) => CoreKind::Doc,
            ChannelKind::Occupancy => CoreKind::Occupancy,
        };
        Self { pattern: rule.pattern.clone(), kind, join: rule.join, write: rule.write, guard }
    }
}

/// The kind of the rooms that an edge node reads from the core cluster, which applies their real settings.
const CORE_ROOM: ChannelKind =
    ChannelKind::Room { broadcast: Vec::new(), echo: Vec::new(), history: 0, history_keep: Duration::ZERO };

impl ActiveSettings {
    /// Whether this is an edge node whose key may not read a topic.
    pub fn is_closed_to_edge_node(&self, topic: &str) -> bool {
        self.core_rules.as_ref().is_some_and(|core| !is_listed(&core.allow, topic))
    }

    /// At an edge node, restricts the access to a topic to what the core cluster allows. This is for topics that the
    /// edge node has no rule for.
    pub(super) fn narrowed_by_core(&self, join: Access, topic: &str) -> Access {
        let Some(core) = &self.core_rules else { return join };
        let rule = core.channels.iter().find(|channel| channel.pattern.matches(topic));
        stricter(join, rule.map_or(Access::Nobody, |rule| rule.join))
    }

    /// The rules that this node of the core cluster gives an edge node.
    pub fn rules_for(&self, key: &EdgeKey) -> CoreRules {
        let own = self.custom_channels.iter().chain(&self.config.custom_channels);
        let own = own.map(|rule| CoreChannel { kind: CoreKind::Custom, ..CoreChannel::new(rule, None) });
        let configured = self.channels.iter().map(|it| CoreChannel::new(&it.rule, it.guard.clone()));

        CoreRules {
            channels: own.chain(configured).collect(),
            books_join: Some(self.books_join),
            anonymous: self.anonymous,
            permissions_script: self.permissions_script.clone(),
            entitlements_claim: self.config.licence_claims.entitlements.clone(),
            roles: self.config.licence_claims.roles.clone(),
            limits_connections: limit_sessions(&self.config.licence_claims.roles)
                && !self.config.sessions.counts_logins,
            delays: self.delays.clone(),
            allow: key.allow.to_vec(),
            publish: key.publish.to_vec(),
        }
    }
}

/// Who may read order books at an edge node.
pub(super) fn books_join(config: &Config, core: &CoreRules) -> Access {
    stricter(config.books_join, core.books_join.unwrap_or(Access::Token))
}

/// Whether any role has a limit of sessions.
pub fn limit_sessions(roles: &Roles) -> bool {
    roles.iter().any(|role| role.sessions.is_some())
}

/// Whether the core cluster has sent its rules, which are never empty. Until then, an edge node serves nothing.
fn are_known(core: &CoreRules) -> bool {
    !core.channels.is_empty() || core.books_join.is_some()
}

fn stricter(one: Access, other: Access) -> Access {
    match (one, other) {
        (Access::Nobody, _) | (_, Access::Nobody) => Access::Nobody,
        (Access::Token, _) | (_, Access::Token) => Access::Token,
        (Access::Anyone, Access::Anyone) => Access::Anyone,
    }
}

/// The topics that both patterns match.
fn common(one: &Pattern, other: &Pattern) -> Option<Pattern> {
    let covers = |wide: &Pattern, narrow: &Pattern| match narrow {
        Pattern::Exact(topic) => wide.matches(topic),
        Pattern::Prefix(prefix) => matches!(wide, Pattern::Prefix(_)) && wide.matches(prefix),
    };
    [(one, other), (other, one)].into_iter().find(|(wide, narrow)| covers(wide, narrow)).map(|(_, it)| it.clone())
}

/// The permissions of clients without a token.
pub(super) fn anonymous(config: &Config, core: &CoreRules) -> AnonymousPermissions {
    let own = anonymous_at_edge(config);
    AnonymousPermissions { read: core.anonymous.read && own.read, write: core.anonymous.write && own.write }
}

/// The most that the edge node's own settings permit. `write` restricts clients only if it is set explicitly.
fn anonymous_at_edge(config: &Config) -> AnonymousPermissions {
    let own = config.auth.anonymous;
    AnonymousPermissions { write: own.write || !config.is_anonymous_write_set, ..own }
}

/// The channel rules of an edge node, each with its guard. A topic gets its kind from the core cluster's rule, and the
/// stricter permissions of both rules.
pub(super) fn channels(config: &Config, core: &CoreRules) -> Vec<(ChannelRule, Option<Arc<str>>)> {
    if !are_known(core) {
        return Vec::new();
    }

    let (join, write) = default_access(anonymous_at_edge(config));
    let any = [ChannelRule { join, write, ..ChannelRule::of_custom_channel(Pattern::all()) }];
    let own = if config.has_channel_rules { &config.channels[..] } else { &any };
    let mut combined = Vec::new();
    for channel in &core.channels {
        let kind = match channel.kind {
            CoreKind::Custom => continue,
            CoreKind::Ticker => ChannelKind::Ticker,
            CoreKind::State { tick } => ChannelKind::State(StateConfig { tick, ..DEFAULT_STATE }),
            CoreKind::Topic { offline_messages } => ChannelKind::Topic { offline_messages },
            CoreKind::Room | CoreKind::Doc | CoreKind::Occupancy | CoreKind::Unknown => ChannelKind::Occupancy,
        };

        let guard = &channel.guard;
        for (pattern, own) in own.iter().filter_map(|own| Some((common(&channel.pattern, &own.pattern)?, own))) {
            let join = stricter(channel.join, own.join);
            let write = stricter(channel.write, own.write);
            let mut rule = ChannelRule { pattern, kind: kind.clone(), join, write, presence: false };
            if matches!(kind, ChannelKind::Ticker | ChannelKind::State(_)) {
                let allowed = core.allow.iter().filter_map(|allowed| common(&rule.pattern, allowed));
                combined.extend(allowed.map(|pattern| (ChannelRule { pattern, ..rule.clone() }, guard.clone())));
                rule.join = Access::Nobody;
            }
            if matches!(channel.kind, CoreKind::Room | CoreKind::Occupancy) && guard.is_none() {
                let named = rooms_in(&core.allow).filter_map(|allowed| common(&rule.pattern, allowed));
                combined.extend(named.map(|pattern| (ChannelRule { pattern, kind: CORE_ROOM, ..rule.clone() }, None)));
            }
            combined.push((rule, guard.clone()));
        }
    }
    // The core cluster has no rule for the rest of these topics, so their messages stay at the edge location.
    let local = config.channels.iter().filter(|rule| matches!(rule.kind, ChannelKind::Topic { .. }));
    combined.extend(local.map(|rule| (ChannelRule { presence: false, ..rule.clone() }, None)));
    combined
}

/// Restricts the permissions on custom channels. Returns the patterns of those that only the core cluster has.
pub(super) fn narrow_custom_channels(custom: &mut [ChannelRule], core: &CoreRules) -> Vec<Pattern> {
    for rule in custom.iter_mut().filter(|_| !are_known(core)) {
        (rule.join, rule.write) = (Access::Nobody, Access::Nobody);
    }
    let mut absent = Vec::new();
    for channel in core.channels.iter().filter(|channel| channel.kind == CoreKind::Custom) {
        match custom.iter_mut().find(|rule| rule.pattern == channel.pattern) {
            Some(rule) => {
                rule.join = stricter(rule.join, channel.join);
                rule.write = stricter(rule.write, channel.write);
            }
            None => absent.push(channel.pattern.clone()),
        }
    }
    absent
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who may join a topic at an edge node with these settings. It may read `ticker:EUR*` and `ticker:VIP`.
    fn join(edge: &str, topic: &str) -> Option<Access> {
        let core =
            "channel = [{pattern='ticker:VIP', kind='ticker', join='token'}, {pattern='ticker:*', kind='ticker'}]";
        let rules = CoreRules {
            channels: Config::parse("core", core, &[])
                .unwrap()
                .channels
                .iter()
                .map(|it| CoreChannel::new(it, None))
                .collect(),
            allow: vec!["ticker:EUR*".parse().unwrap(), "ticker:VIP".parse().unwrap()],
            books_join: None,
            anonymous: AnonymousPermissions { read: false, write: false },
            permissions_script: None,
            entitlements_claim: None,
            roles: Roles::default(),
            limits_connections: false,
            delays: Delays::default(),
            publish: Vec::new(),
        };
        let config = Config::parse("edge", edge, &[]).unwrap();
        let combined = channels(&config, &rules);
        combined.iter().find(|(rule, _)| rule.pattern.matches(topic)).map(|(rule, _)| rule.join)
    }

    #[test]
    fn edge_node_can_only_restrict_the_rules_of_the_core_cluster() {
        let open = "topics.built_in = []\nchannel = [{pattern='*', kind='topic', join='anyone'}]";
        let one = "topics.built_in = []\nchannel = [{pattern='ticker:EURUSD', kind='ticker', join='token'}]";
        for (edge, topic, expected) in [
            ("", "ticker:EURUSD", Some(Access::Anyone)),
            ("", "ticker:VIP", Some(Access::Token)),
            ("", "ticker:GBPUSD", Some(Access::Nobody)),
            ("", "state:a", None),
            ("auth.anonymous.read = false", "ticker:EURUSD", Some(Access::Token)),
            (open, "ticker:VIP", Some(Access::Token)),
            (open, "ticker:GBPUSD", Some(Access::Nobody)),
            (open, "plant:1", Some(Access::Anyone)),
            (one, "ticker:EURUSD", Some(Access::Token)),
            (one, "ticker:EURGBP", None),
        ] {
            assert_eq!(join(edge, topic), expected, "{topic} with {edge}");
        }
    }
}
