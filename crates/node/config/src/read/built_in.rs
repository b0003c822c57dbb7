//! The `[[channel]]` rules that a node has although its configuration does not list them.

use std::mem::discriminant;

use tickwire_pubsub::Pattern;

use super::channel::{Gateways, default_access};
use crate::{
    Access, AnonymousPermissions, ChannelKind, ChannelRule, RuleSettings, reader::Section,
    topic_words::is_catch_all_for,
};

/// `topics.built_in`: the groups of rules that apply in addition to those of the operator.
#[derive(Debug, Clone, Copy)]
pub(super) struct Groups {
    has_market: bool,
    has_devices: bool,
}

pub(super) fn groups(s: &Section<'_>) -> Groups {
    const KEY: &str = "built_in";
    const NAMES: [&str; 2] = ["market", "devices"];
    let listed: Vec<String> = s.value(KEY, NAMES.map(str::to_owned).into());
    if let Some(unknown) = listed.iter().find(|word| !NAMES.iter().any(|name| word.eq_ignore_ascii_case(name))) {
        s.problem(KEY, format!("contains {unknown:?}; expected only words of {NAMES:?}"));
    }
    let [has_market, has_devices] = NAMES.map(|name| listed.iter().any(|word| word.eq_ignore_ascii_case(name)));
    Groups { has_market, has_devices }
}

impl Groups {
    /// Adds the rules for all names that the operator's rules leave out, and returns them. A catch-all of another kind
    /// takes neither the tickers nor the private topics of devices and users.
    pub(super) fn add_to(
        self,
        rules: &mut Vec<ChannelRule>,
        anonymous: AnonymousPermissions,
        gateways: Gateways,
    ) -> Vec<ChannelRule> {
        let mut all_added = Vec::new();
        let market = self.has_market.then(|| tickers(anonymous));
        for added in market.into_iter().chain(messages(gateways).filter(|_| self.has_devices)) {
            let hides = |rule: &ChannelRule| {
                discriminant(&rule.kind) != discriminant(&added.kind) && is_catch_all_for(&rule.pattern, &added.pattern)
            };
            let place = rules.iter().position(hides).unwrap_or(rules.len());
            if !added.is_hidden_by(&rules[..place]) {
                rules.insert(place, added.clone());
                all_added.push(added);
            }
        }
        all_added
    }
}

fn tickers(anonymous: AnonymousPermissions) -> ChannelRule {
    let (join, _) = default_access(anonymous);
    prefix_rule("ticker:", ChannelKind::Ticker, (join, Access::Nobody))
}

/// On a node with devices, topics of any other name are messages for clients with a token.
fn messages(gateways: Gateways) -> impl Iterator<Item = ChannelRule> {
    let is_needed =
        (gateways.has_mqtt || gateways.has_coap || gateways.has_custom_listeners) || gateways.has_edge_messages;
    let rule = |prefix| prefix_rule(prefix, ChannelKind::Topic, (Access::Token, Access::Token));
    ["device:", "user:", ""].into_iter().filter(move |_| is_needed).map(rule)
}

fn prefix_rule(prefix: &str, kind: ChannelKind, (join, write): (Access, Access)) -> ChannelRule {
    ChannelRule {
        pattern: Pattern::Prefix(prefix.into()),
        kind,
        join,
        write,
        presence: false,
        settings: RuleSettings::default(),
    }
}
