//! The rules of the core at a site. The settings of an edge node can only narrow them.

mod wire;

use std::{sync::Arc, time::Duration};

use tickwire_auth::Roles;
use tickwire_config::{
    Access, AnonymousRights, ChannelKind, ChannelRule, Config, DEFAULT_STATE, Settings, StateConfig, default_access,
    edge::{SiteKey, is_listed, rooms_in},
};
use tickwire_market::Delays;
use tickwire_pubsub::Pattern;

use super::ActiveSettings;

/// The settings that the core cluster sends to an edge node.
#[derive(Debug, PartialEq, Eq)]
pub struct CoreRules {
    /// The channels of custom code, and then the `[[channel]]` entries.
    channels: Vec<CoreChannel>,
    /// `books.join`. `None` until the core has sent its rules.
    books_join: Option<Access>,
    anonymous: AnonymousRights,
    /// `auth.logic`
    pub(super) rights_script: Option<Arc<str>>,
    /// `auth.jwt.entitlements_claim`
    pub(super) entitlements_claim: Option<String>,
    /// `[[auth.role]]`
    pub(super) roles: Roles,
    /// Whether roles limit sessions, and the core has not said that it counts logins.
    pub(super) limits_connections: bool,
    /// `market.delay`
    pub(super) delays: Delays,
    /// The topics that the site may read.
    pub(super) allow: Vec<Pattern>,
    /// The topics that it may send.
    publish: Vec<Pattern>,
}

#[derive(Debug, PartialEq, Eq)]
struct CoreChannel {
    pattern: Pattern,
    kind: CoreKind,
    join: Access,
    write: Access,
    guard: Option<Arc<str>>,
}

/// The kind of a channel, with those of its settings that a site needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CoreKind {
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
    Own,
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

/// The kind of the rooms that a site reads from the core. The core applies their real settings.
const CORE_ROOM: ChannelKind =
    ChannelKind::Room { broadcast: Vec::new(), echo: Vec::new(), history: 0, history_keep: Duration::ZERO };

impl ActiveSettings {
    /// Whether this is an edge node whose key may not read a topic.
    pub fn is_closed_to_site(&self, topic: &str) -> bool {
        self.core_rules.as_ref().is_some_and(|core| !is_listed(&core.allow, topic))
    }

    /// At an edge node, narrows the access to a topic to that of the core's rule. The rules of the site may leave the topic out.
    pub(super) fn narrowed_by_core(&self, join: Access, topic: &str) -> Access {
        let Some(core) = &self.core_rules else { return join };
        let rule = core.channels.iter().find(|channel| channel.pattern.matches(topic));
        narrower(join, rule.map_or(Access::Nobody, |rule| rule.join))
    }

    /// The rules that this node of the core gives a site.
    pub fn rules_for(&self, key: &SiteKey) -> CoreRules {
        let own = self.own_channels.iter().chain(&self.extra.own_channels);
        let own = own.map(|rule| CoreChannel { kind: CoreKind::Own, ..CoreChannel::new(rule, None) });
        let entries = self.channels.iter().map(|it| CoreChannel::new(&it.rule, it.guard.clone()));

        CoreRules {
            channels: own.chain(entries).collect(),
            books_join: Some(self.books_join),
            anonymous: self.anonymous,
            rights_script: self.rights_script.clone(),
            entitlements_claim: self.extra.licence_claims.entitlements.clone(),
            roles: self.extra.licence_claims.roles.clone(),
            limits_connections: limit_sessions(&self.extra.licence_claims.roles) && !self.extra.sessions.counts_logins,
            delays: self.delays.clone(),
            allow: key.allow.to_vec(),
            publish: key.publish.to_vec(),
        }
    }
}

/// Who may read order books at a site.
pub(super) fn books_join(settings: &Settings, core: &CoreRules) -> Access {
    narrower(settings.books_join, core.books_join.unwrap_or(Access::Token))
}

fn limit_sessions(roles: &Roles) -> bool {
    roles.iter().any(|role| role.sessions.is_some())
}

/// A core always has entries. A node that has never heard from it has none, and serves nothing.
fn are_known(core: &CoreRules) -> bool {
    !core.channels.is_empty() || core.books_join.is_some()
}

fn narrower(one: Access, other: Access) -> Access {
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

/// The rights of clients without a token.
pub(super) fn anonymous(config: &Config, settings: &Settings, core: &CoreRules) -> AnonymousRights {
    let own = anonymous_at_site(config, settings);
    AnonymousRights { read: core.anonymous.read && own.read, write: core.anonymous.write && own.write }
}

/// The most that the site permits. The default of `write` is no wish of the site.
fn anonymous_at_site(config: &Config, settings: &Settings) -> AnonymousRights {
    let own = config.auth.anonymous;
    AnonymousRights { write: own.write || !settings.is_anonymous_write_set, ..own }
}

/// The entries of an edge node, each with its guard. A topic gets the kind of the core's entry, and the narrower rights of both entries.
pub(super) fn channels(config: &Config, settings: &Settings, core: &CoreRules) -> Vec<(ChannelRule, Option<Arc<str>>)> {
    if !are_known(core) {
        return Vec::new();
    }

    let (join, write) = default_access(anonymous_at_site(config, settings));
    let any = [ChannelRule { join, write, ..ChannelRule::of_own_channel(Pattern::all()) }];
    let own = if settings.has_channel_entries { &config.channels[..] } else { &any };
    let mut entries = Vec::new();
    for channel in &core.channels {
        let kind = match channel.kind {
            CoreKind::Own => continue,
            CoreKind::Ticker => ChannelKind::Ticker,
            CoreKind::State { tick } => ChannelKind::State(StateConfig { tick, ..DEFAULT_STATE }),
            CoreKind::Topic { offline_messages } => ChannelKind::Topic { offline_messages },
            CoreKind::Room | CoreKind::Doc | CoreKind::Occupancy | CoreKind::Unknown => ChannelKind::Occupancy,
        };

        let guard = &channel.guard;
        for (pattern, own) in own.iter().filter_map(|own| Some((common(&channel.pattern, &own.pattern)?, own))) {
            let join = narrower(channel.join, own.join);
            let write = narrower(channel.write, own.write);
            let mut rule = ChannelRule { pattern, kind: kind.clone(), join, write, presence: false };
            if matches!(kind, ChannelKind::Ticker | ChannelKind::State(_)) {
                let allowed = core.allow.iter().filter_map(|allowed| common(&rule.pattern, allowed));
                entries.extend(allowed.map(|pattern| (ChannelRule { pattern, ..rule.clone() }, guard.clone())));
                rule.join = Access::Nobody;
            }
            if matches!(channel.kind, CoreKind::Room | CoreKind::Occupancy) && guard.is_none() {
                let named = rooms_in(&core.allow).filter_map(|allowed| common(&rule.pattern, allowed));
                entries.extend(named.map(|pattern| (ChannelRule { pattern, kind: CORE_ROOM, ..rule.clone() }, None)));
            }
            entries.push((rule, guard.clone()));
        }
    }
    // The core has no entry for what is left of these topics, so their messages stay at the site.
    let local = config.channels.iter().filter(|rule| matches!(rule.kind, ChannelKind::Topic { .. }));
    entries.extend(local.map(|rule| (ChannelRule { presence: false, ..rule.clone() }, None)));
    entries
}

/// Narrows the rights to the program's own channels. Returns the patterns of those that only the core has.
pub(super) fn narrow_own_channels(own: &mut [ChannelRule], core: &CoreRules) -> Vec<Pattern> {
    for rule in own.iter_mut().filter(|_| !are_known(core)) {
        (rule.join, rule.write) = (Access::Nobody, Access::Nobody);
    }
    let mut absent = Vec::new();
    for channel in core.channels.iter().filter(|channel| channel.kind == CoreKind::Own) {
        match own.iter_mut().find(|rule| rule.pattern == channel.pattern) {
            Some(rule) => {
                rule.join = narrower(rule.join, channel.join);
                rule.write = narrower(rule.write, channel.write);
            }
            None => absent.push(channel.pattern.clone()),
        }
    }
    absent
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who may join a topic at a site with these settings. The site may read `ticker:EUR*` and `ticker:VIP`.
    fn join(site: &str, topic: &str) -> Option<Access> {
        let core =
            "channel = [{pattern='ticker:VIP', kind='ticker', join='token'}, {pattern='ticker:*', kind='ticker'}]";
        let rules = CoreRules {
            channels: Config::parse("core", core)
                .unwrap()
                .channels
                .iter()
                .map(|it| CoreChannel::new(it, None))
                .collect(),
            allow: vec!["ticker:EUR*".parse().unwrap(), "ticker:VIP".parse().unwrap()],
            ..CoreRules::decode(&Default::default())
        };
        let config = Config::parse("site", site).unwrap();
        let entries = channels(&config, &Settings::of(&config).unwrap(), &rules);
        entries.iter().find(|(rule, _)| rule.pattern.matches(topic)).map(|(rule, _)| rule.join)
    }

    #[test]
    fn site_can_only_narrow_the_rules_of_the_core() {
        let open = "topics.built_in = []\nchannel = [{pattern='*', kind='topic', join='anyone'}]";
        let one = "topics.built_in = []\nchannel = [{pattern='ticker:EURUSD', kind='ticker', join='token'}]";
        for (site, topic, expected) in [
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
            assert_eq!(join(site, topic), expected, "{topic} with {site}");
        }
    }
}
