//! Combines the rules of the core cluster with the settings of an edge node, which can only restrict them further.

use std::{sync::Arc, time::Duration};

use tickwire_access::settings::{ChannelSetting, Policy, Route, Routes, Routing, TopicTypePattern, UpstreamRules};
use tickwire_auth::LicenceClaims;
use tickwire_config::{
    Access, AnonymousPermissions, ChannelKind, ChannelRule, Config, RuleSettings, default_access,
    edge::{is_listed, rooms_in},
};
use tickwire_devices::settings::TopicConfig;
use tickwire_pubsub::Pattern;
use tickwire_shared::settings::StateConfig;

use super::{CoreKind, CoreRules};

/// The kind of the rooms that an edge node reads from the core cluster, which applies their real settings.
const CORE_ROOM: ChannelKind =
    ChannelKind::Room { broadcast: Vec::new(), echo: Vec::new(), history: 0, history_keep: Duration::ZERO };

impl UpstreamRules for CoreRules {
    fn policy(&self, config: &Config) -> Policy {
        let own = Policy::of(config);
        let visitors = anonymous_at_edge(config);

        Policy {
            anonymous: AnonymousPermissions {
                read: self.anonymous.read && visitors.read,
                write: self.anonymous.write && visitors.write,
            },
            permissions_script: self.permissions_script.clone(),
            licence_claims: LicenceClaims {
                entitlements: self.entitlements_claim.clone(),
                roles: self.roles.clone(),
                // Several connections count as one session only if they do so at the core cluster too.
                reads_logins: own.licence_claims.reads_logins && !self.limits_connections,
                ..own.licence_claims
            },
            delays: self.delays.clone(),
            books_join: stricter(own.books_join, self.books_join.unwrap_or(Access::Token)),
        }
    }

    fn routing(&self, config: &Config, topic_types: &[TopicTypePattern], mut custom: Vec<ChannelRule>) -> Routing {
        let (rules, guards): (Vec<_>, Vec<_>) = channels(config, self).into_iter().unzip();
        let absent = narrow_custom_channels(&mut custom, self);

        Routing {
            routes: routes_at_edge(&Routes::of(&rules, topic_types, &custom, absent), &rules),
            channels: rules.iter().zip(guards).map(|(rule, guard)| ChannelSetting::new(rule, guard)).collect(),
            custom_channels: custom,
        }
    }

    fn may_read(&self, topic: &str) -> bool {
        is_listed(&self.allow, topic)
    }

    fn narrow(&self, join: Access, topic: &str) -> Access {
        let rule = self.channels.iter().find(|channel| channel.pattern.matches(topic));
        stricter(join, rule.map_or(Access::Nobody, |rule| rule.join))
    }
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

/// The most that the edge node's own settings permit. `write` restricts clients only if it is set explicitly.
fn anonymous_at_edge(config: &Config) -> AnonymousPermissions {
    let own = config.auth.anonymous;
    AnonymousPermissions { write: own.write || !config.is_anonymous_write_set, ..own }
}

/// The channel rules of an edge node, each with its guard. A topic gets its kind from the core cluster's rule, and the
/// stricter permissions of both rules.
fn channels(config: &Config, core: &CoreRules) -> Vec<(ChannelRule, Option<Arc<str>>)> {
    if !are_known(core) {
        return Vec::new();
    }

    let (join, write) = default_access(anonymous_at_edge(config));
    let any = [ChannelRule { join, write, ..ChannelRule::of_custom_channel(Pattern::all()) }];
    let own = if config.has_channel_rules { &config.channels[..] } else { &any };
    let mut combined = Vec::new();
    for channel in &core.channels {
        let (kind, settings) = match channel.kind {
            CoreKind::Custom => continue,
            CoreKind::Ticker => (ChannelKind::Ticker, RuleSettings::default()),
            CoreKind::State { tick } => {
                (ChannelKind::State, RuleSettings::new(StateConfig { tick, ..StateConfig::DEFAULT }))
            }
            CoreKind::Topic { offline_messages } => {
                (ChannelKind::Topic, RuleSettings::new(TopicConfig { offline_messages }))
            }
            CoreKind::Room | CoreKind::Doc | CoreKind::Occupancy | CoreKind::Unknown => {
                (ChannelKind::Occupancy, RuleSettings::default())
            }
        };

        let guard = &channel.guard;
        for (pattern, own) in own.iter().filter_map(|own| Some((common(&channel.pattern, &own.pattern)?, own))) {
            let join = stricter(channel.join, own.join);
            let write = stricter(channel.write, own.write);
            let mut rule =
                ChannelRule { pattern, kind: kind.clone(), join, write, presence: false, settings: settings.clone() };
            if matches!(kind, ChannelKind::Ticker | ChannelKind::State) {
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
    let local = config.channels.iter().filter(|rule| rule.kind == ChannelKind::Topic);
    combined.extend(local.map(|rule| (ChannelRule { presence: false, ..rule.clone() }, None)));
    combined
}

/// Restricts the permissions on custom channels. Returns the patterns of those that only the core cluster has.
fn narrow_custom_channels(custom: &mut [ChannelRule], core: &CoreRules) -> Vec<Pattern> {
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

/// Marks the routes of rooms, which an edge node reads from the core cluster, and those that it cannot serve.
fn routes_at_edge(routes: &Routes, channels: &[ChannelRule]) -> Routes {
    let mut marked = Vec::new();
    // The rule of a readable room is cut out of the rule that follows it. If that one is a catch-all, built-in
    // names must match before both, so the room waits here.
    let mut rooms = Vec::new();
    for (pattern, route) in routes.iter() {
        let Route::Channel(index) = route else {
            marked.push((pattern, route));
            continue;
        };
        match channels[index].kind {
            ChannelKind::Ticker | ChannelKind::State | ChannelKind::Topic => marked.push((pattern, route)),
            ChannelKind::Room { .. } => rooms.push((pattern, Route::CoreRoom(index))),
            ChannelKind::Doc | ChannelKind::Occupancy => {
                marked.append(&mut rooms);
                marked.push((pattern, Route::NotAtEdge));
            }
        }
    }
    marked.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use tickwire_access::settings::Precedence;
    use tickwire_auth::Roles;
    use tickwire_market::Delays;

    use super::*;
    use crate::core_rules::CoreChannel;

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

    #[test]
    fn room_of_a_catch_all_takes_no_built_in_name() {
        let rules =
            "topics.built_in = []\nchannel = [{pattern = 'bars*', kind = 'room'}, {pattern = '*', kind = 'doc'}]";
        let channels = Config::parse("t.toml", rules, &[]).unwrap().channels;
        let pattern = "bars:*".parse().unwrap();
        let bars = TopicTypePattern { pattern, precedence: Precedence::BeforeCatchAll, topic_type: 1 };

        let routes = routes_at_edge(&Routes::of(&channels, &[bars], &[], Vec::new()), &channels);

        let found = ["bars:A:1m", "barstool", "other"].map(|topic| routes.find(topic).unwrap());
        assert_eq!(found, [Route::TopicType(1), Route::CoreRoom(0), Route::NotAtEdge]);
    }
}
