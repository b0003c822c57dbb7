//! The `[[channel]]` rules that a node has although its configuration does not list them.

use std::mem::discriminant;

use tickwire_pubsub::Pattern;
use tickwire_rooms::HISTORY_KEEP;

use super::{
    channel::{DOC, Gateways, STATE, default_access},
    millis, secs,
};
use crate::config::{
    Access, AnonymousRights, ChannelKind, ChannelRule, KeyAccess, KeyConfig, StateConfig, prefixes::is_catch_all_for,
    reader::Section,
};

/// `topics.built_in`: the groups of rules that apply in addition to those of the operator.
#[derive(Debug, Clone, Copy)]
pub(super) struct Groups {
    has_market: bool,
    has_devices: bool,
}

pub(super) fn groups(s: &Section<'_>) -> Option<Groups> {
    const KEY: &str = "built_in";
    const NAMES: [&str; 2] = ["market", "devices"];
    let listed: Vec<String> = s.if_present(KEY, || s.option(KEY))?;
    if let Some(unknown) = listed.iter().find(|word| !NAMES.iter().any(|name| word.eq_ignore_ascii_case(name))) {
        s.problem(KEY, format!("contains {unknown:?}; expected only words of {NAMES:?}"));
    }
    let [has_market, has_devices] = NAMES.map(|name| listed.iter().any(|word| word.eq_ignore_ascii_case(name)));
    Some(Groups { has_market, has_devices })
}

impl Groups {
    /// Adds the rules for all names that the operator's rules leave out. A catch-all of another kind takes neither the tickers nor the private topics
    /// of devices and users.
    pub(super) fn add_to(self, rules: &mut Vec<ChannelRule>, rights: AnonymousRights, gateways: Gateways) {
        let market = self.has_market.then(|| tickers(rights));
        for added in market.into_iter().chain(messages(gateways).filter(|_| self.has_devices)) {
            let hides = |rule: &ChannelRule| {
                discriminant(&rule.kind) != discriminant(&added.kind) && is_catch_all_for(&rule.pattern, &added.pattern)
            };
            let place = rules.iter().position(hides).unwrap_or(rules.len());
            if !added.is_hidden_by(&rules[..place]) {
                rules.insert(place, added);
            }
        }
    }
}

/// The rules of a configuration that has neither `topics.built_in` nor a `[[channel]]`. Its rooms have the events that the generators of Phoenix use.
pub(super) fn without_entries(rights: AnonymousRights, gateways: Gateways) -> Vec<ChannelRule> {
    let access = default_access(rights);
    let broadcast = vec!["shout".to_owned(), "new_msg".to_owned()];
    let room = ChannelKind::Room { broadcast, echo: vec!["ping".to_owned()], history: 0, history_keep: HISTORY_KEEP };
    let mut rules = vec![tickers(rights), prefix_rule("room:", room, access)];
    // MQTT clients have always been able to use names such as `state/kitchen` for messages.
    if !gateways.has_mqtt {
        rules.push(prefix_rule("state:", ChannelKind::State(STATE), access));
        rules.push(prefix_rule("doc:", ChannelKind::Doc(DOC), access));
    }
    rules.extend(messages(gateways));
    rules
}

fn tickers(rights: AnonymousRights) -> ChannelRule {
    let (join, _) = default_access(rights);
    prefix_rule("ticker:", ChannelKind::Ticker, (join, Access::Nobody))
}

/// On a node with devices, topics of any other name are messages for clients with a token.
fn messages(gateways: Gateways) -> impl Iterator<Item = ChannelRule> {
    let is_needed = gateways.has_devices() || gateways.has_site_messages;
    let rule = |prefix| prefix_rule(prefix, ChannelKind::Topic { offline_messages: 0 }, (Access::Token, Access::Token));
    ["device:", "user:", ""].into_iter().filter(move |_| is_needed).map(rule)
}

fn prefix_rule(prefix: &str, kind: ChannelKind, (join, write): (Access, Access)) -> ChannelRule {
    ChannelRule { pattern: Pattern::Prefix(prefix.into()), kind, join, write, presence: false }
}

/// The topics of the example pages. Everybody may use them, and other entries do not apply to them.
pub(super) fn example_channels() -> Vec<ChannelRule> {
    let key = |pattern: &str, write, ttl| KeyConfig {
        pattern: pattern.parse().expect("a prefix with a `*` at its end is a valid pattern"),
        write,
        ends_with_client: true,
        ttl,
    };
    let state = |keys| ChannelKind::State(StateConfig { tick: millis(50), keys, ..STATE.clone() });
    let room = ChannelKind::Room {
        broadcast: vec!["vote".to_owned()],
        echo: Vec::new(),
        history: 0,
        history_keep: HISTORY_KEEP,
    };
    let rule = |(topic, kind, write): (&str, ChannelKind, Access)| ChannelRule {
        pattern: topic.parse().expect("a name is a valid pattern"),
        kind,
        join: Access::Anyone,
        write,
        presence: false,
    };
    let rules = [
        ("state:example-board", state(vec![key("pointer:*", KeyAccess::Anyone, Some(secs(10)))]), Access::Anyone),
        ("state:example-game", state(vec![key("player:*", KeyAccess::Owner, None)]), Access::Anyone),
        ("state:example-poll", state(Vec::new()), Access::Nobody),
        ("room:example-poll", room, Access::Anyone),
        ("doc:example-editor", ChannelKind::Doc(DOC), Access::Anyone),
    ];
    rules.into_iter().map(rule).collect()
}
