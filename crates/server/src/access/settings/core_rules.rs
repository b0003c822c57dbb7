//! The rules of the core at a site. The settings of an edge node can only narrow them.

use std::{sync::Arc, time::Duration};

use tickwire_market::{TRADES_PREFIX, unstable::Delays};
use tickwire_pubsub::{
    Pattern,
    unstable::{Channel, Rules},
};

use super::ActiveSettings;
use crate::{
    access::topic_names::INTERNAL_PREFIX,
    config::{
        Access, AnonymousRights, ChannelKind, ChannelRule, Config, DEFAULT_STATE, Settings, StateConfig,
        default_access,
        edge::{SiteKey, is_listed, rooms_in},
        prefixes::PrefixRule,
    },
};

/// The kind of the channels of own code.
const OWN: &str = "app";

/// The kinds of the entries that carry a [`PrefixRule`].
const FAMILY: &str = "family";
const RESERVED_FAMILY: &str = "reserved family";

/// The name of the [entry](setting_entry) with `auth.jwt.entitlements_claim`.
const ENTITLEMENTS: &str = "entitlements";

/// The name of the entries with the patterns of `market.delay`. Each has its delay in `tick`.
const DELAY: &str = "delay";

/// The kind of the rooms that a site reads from the core. The core applies their real settings.
const CORE_ROOM: ChannelKind =
    ChannelKind::Room { broadcast: Vec::new(), echo: Vec::new(), history: 0, history_keep: Duration::ZERO };

impl ActiveSettings {
    /// Whether this is an edge node whose key may not read a topic.
    pub(crate) fn is_closed_to_site(&self, topic: &str) -> bool {
        self.core_rules.as_ref().is_some_and(|core| !is_listed(&core.allow, topic))
    }

    /// At an edge node, narrows the access to a topic to that of the core's rule. The rules of the site may leave the topic out.
    pub(super) fn narrowed_by_core(&self, join: Access, topic: &str) -> Access {
        let Some(core) = &self.core_rules else { return join };
        let rule = core.channels.iter().find(|channel| channel.pattern.matches(topic));
        narrower(join, rule.map_or(Access::Nobody, |rule| access(&rule.join)))
    }

    /// The rules that this node of the core gives a site.
    pub(crate) fn rules_for(&self, key: &SiteKey) -> Rules {
        let configured = &self.extra.own_channels;
        let own = self.own_channels.iter().chain(configured).map(|rule| Channel { kind: OWN.into(), ..shown(rule) });
        let entries = self.channels.iter();
        let entries = entries.map(|it| Channel { guard: it.guard.as_deref().map(str::to_owned), ..shown(&it.rule) });
        let claim = self.extra.licence_claims.entitlements.iter().map(|claim| setting_entry(ENTITLEMENTS, claim));
        let delays = self.delays.rules().iter();
        let delays =
            delays.map(|(symbols, delay)| Channel { tick: *delay, ..setting_entry(DELAY, &symbols.to_string()) });
        Rules {
            channels: own
                .chain(entries)
                .chain(self.prefixes.iter().map(prefix_entry))
                .chain(claim)
                .chain(delays)
                .collect(),
            anonymous_read: self.anonymous.read,
            anonymous_write: self.anonymous.write,
            rights_script: self.rights_script.as_deref().map(str::to_owned),
            trade_topics: self.extra.reserves_trade_topics,
            allow: key.allow.to_vec(),
            publish: key.publish.to_vec(),
        }
    }
}

fn shown(rule: &ChannelRule) -> Channel {
    let name = |access| match access {
        Access::Anyone => "anyone".to_owned(),
        Access::Token => "token".to_owned(),
        Access::Nobody => "nobody".to_owned(),
    };
    let (kind, tick, offline_messages) = match &rule.kind {
        ChannelKind::Ticker => ("ticker", Duration::ZERO, 0),
        ChannelKind::State(state) => ("state", state.tick, 0),
        ChannelKind::Topic { offline_messages } => ("topic", Duration::ZERO, *offline_messages),
        ChannelKind::Room { .. } => ("room", Duration::ZERO, 0),
        ChannelKind::Doc(_) => ("doc", Duration::ZERO, 0),
        ChannelKind::Occupancy => ("occupancy", Duration::ZERO, 0),
    };
    let (join, write) = (name(rule.join), name(rule.write));
    Channel { pattern: rule.pattern.clone(), kind: kind.to_owned(), join, write, guard: None, tick, offline_messages }
}

/// Its pattern is an internal one, so sites of version 0.4.0 apply it to no topic.
fn prefix_entry(rule: &PrefixRule) -> Channel {
    let pattern = Pattern::Prefix(format!("{INTERNAL_PREFIX}{}:", rule.word).into());
    let kind = if rule.is_reserved { RESERVED_FAMILY } else { FAMILY };
    Channel { kind: kind.into(), ..shown(&ChannelRule { join: rule.join, ..ChannelRule::of_own_channel(pattern) }) }
}

/// The released [`Rules`] cannot get further fields, so a newer setting travels as an entry that applies to no topic. Its value is in `join`.
fn setting_entry(name: &str, value: &str) -> Channel {
    let pattern = Pattern::Exact(format!("{INTERNAL_PREFIX}setting:{name}").into());
    Channel { kind: FAMILY.into(), join: value.to_owned(), ..shown(&ChannelRule::of_own_channel(pattern)) }
}

fn setting_entries<'a>(core: &'a Rules, name: &str) -> impl Iterator<Item = &'a Channel> {
    let pattern = setting_entry(name, "").pattern;
    core.channels.iter().filter(move |entry| entry.pattern == pattern)
}

pub(super) fn entitlements_claim(core: &Rules) -> Option<String> {
    setting_entries(core, ENTITLEMENTS).next().map(|entry| entry.join.clone())
}

pub(super) fn delays(core: &Rules) -> Delays {
    Delays::new(setting_entries(core, DELAY).filter_map(|entry| Some((entry.join.parse().ok()?, entry.tick))))
}

/// The rules of prefixes at a site. The core or the site can reserve one.
pub(super) fn prefixes(settings: &Settings, core: &Rules) -> Vec<PrefixRule> {
    let narrowed = |own: &PrefixRule| {
        let pattern = prefix_entry(own).pattern;
        let entry = core.channels.iter().find(|entry| entry.pattern == pattern);
        PrefixRule {
            word: own.word,
            is_reserved: own.is_reserved || entry.is_some_and(|entry| entry.kind == RESERVED_FAMILY),
            join: narrower(own.join, entry.map_or(Access::Token, |entry| access(&entry.join))),
        }
    };
    settings.prefixes.iter().map(narrowed).collect()
}

/// A core always has entries. A node that has never heard from it has none, and serves nothing.
fn are_known(core: &Rules) -> bool {
    !core.channels.is_empty()
}

fn access(name: &str) -> Access {
    match name {
        "anyone" => Access::Anyone,
        "token" => Access::Token,
        _ => Access::Nobody,
    }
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

/// The rights of clients without a token. The default of `write` is no wish of the site.
pub(super) fn anonymous(config: &Config, settings: &Settings, core: &Rules) -> AnonymousRights {
    let own = config.auth.anonymous;
    let may_write = own.write || !settings.is_anonymous_write_set;
    AnonymousRights { read: core.anonymous_read && own.read, write: core.anonymous_write && may_write }
}

/// The entries of an edge node, each with its guard. A topic gets the kind of the core's entry, and the narrower rights of both entries.
pub(super) fn channels(config: &Config, settings: &Settings, core: &Rules) -> Vec<(ChannelRule, Option<Arc<str>>)> {
    if !are_known(core) {
        return Vec::new();
    }
    let open = Rules { anonymous_read: true, anonymous_write: true, ..Rules::default() };
    let (join, write) = default_access(anonymous(config, settings, &open));
    let any = [ChannelRule { join, write, ..ChannelRule::of_own_channel(Pattern::all()) }];
    let own = if settings.has_channel_entries { &config.channels[..] } else { &any };
    let mut entries = Vec::new();
    for channel in core.channels.iter().filter(|channel| !matches!(&*channel.kind, OWN | FAMILY | RESERVED_FAMILY)) {
        let kind = match &*channel.kind {
            "ticker" => ChannelKind::Ticker,
            "state" => ChannelKind::State(StateConfig { tick: channel.tick, ..DEFAULT_STATE }),
            "topic" => ChannelKind::Topic { offline_messages: channel.offline_messages },
            _ => ChannelKind::Occupancy,
        };
        let guard: Option<Arc<str>> = channel.guard.as_deref().map(Arc::from);
        for (pattern, own) in own.iter().filter_map(|own| Some((common(&channel.pattern, &own.pattern)?, own))) {
            let join = narrower(access(&channel.join), own.join);
            let write = narrower(access(&channel.write), own.write);
            let mut rule = ChannelRule { pattern, kind: kind.clone(), join, write, presence: false };
            if matches!(kind, ChannelKind::Ticker | ChannelKind::State(_)) {
                let allowed = core.allow.iter().filter_map(|allowed| common(&rule.pattern, allowed));
                entries.extend(allowed.map(|pattern| (ChannelRule { pattern, ..rule.clone() }, guard.clone())));
                rule.join = Access::Nobody;
            }
            if matches!(&*channel.kind, "room" | "occupancy") && guard.is_none() {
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

/// Whether the core serves trades on their topics. Then no entry of the site takes these names.
pub(super) fn has_trade_topics(core: &Rules) -> bool {
    let trades = Pattern::Prefix(TRADES_PREFIX.into());
    core.trade_topics || core.channels.iter().all(|channel| common(&channel.pattern, &trades).is_none())
}

/// Narrows the rights to the program's own channels. Returns the patterns of those that only the core has.
pub(super) fn narrow_own_channels(own: &mut [ChannelRule], core: &Rules) -> Vec<Pattern> {
    for rule in own.iter_mut().filter(|_| !are_known(core)) {
        (rule.join, rule.write) = (Access::Nobody, Access::Nobody);
    }
    let mut absent = Vec::new();
    for channel in core.channels.iter().filter(|channel| channel.kind == OWN) {
        match own.iter_mut().find(|rule| rule.pattern == channel.pattern) {
            Some(rule) => {
                rule.join = narrower(rule.join, access(&channel.join));
                rule.write = narrower(rule.write, access(&channel.write));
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
        let rules = Rules {
            channels: Config::parse("core", core).unwrap().channels.iter().map(shown).collect(),
            allow: vec!["ticker:EUR*".parse().unwrap(), "ticker:VIP".parse().unwrap()],
            ..Rules::default()
        };
        let config = Config::parse("site", site).unwrap();
        let entries = channels(&config, &Settings::of(&config).unwrap(), &rules);
        entries.iter().find(|(rule, _)| rule.pattern.matches(topic)).map(|(rule, _)| rule.join)
    }

    #[test]
    fn site_can_only_narrow_the_rules_of_the_core() {
        let open = "channel = [{pattern='*', kind='topic', join='anyone'}]";
        let one = "channel = [{pattern='ticker:EURUSD', kind='ticker', join='token'}]";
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
