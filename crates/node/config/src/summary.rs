//! Describes in a few lines who can read, publish and administer, for `tickwire config check`.

use tickwire_auth::Role;
use tickwire_market::{COPY_PREFIX, TICKER_PREFIX};

use super::{
    Access, ChannelKind, ChannelRule, Config, DevKey, PublishMode, Scope, default_access, units::show_duration,
};

/// A fleet of devices can have thousands of keys.
const NAMES_MAX: usize = 5;

impl Config {
    /// Pairs of an activity, such as `read prices`, and those who may do it.
    pub fn access_summary(&self) -> Vec<(String, String)> {
        let effective =
            self.channels.iter().enumerate().filter(|(index, it)| !it.is_hidden_by(&self.channels[..*index]));
        let rules: Vec<_> = effective.map(|(_, rule)| rule).collect();
        let mut lines = market_data(&rules, self);
        let others = rules.into_iter().filter(|rule| rule.kind != ChannelKind::Ticker);
        lines.extend(self.custom_channels.iter().chain(others).map(|rule| other_topics(rule, self)));
        let mut add = |what: &str, who: String| lines.push((what.to_owned(), who));
        let publishers = match self.auth.publish {
            _ if self.is_edge => "nobody, because this is an edge node".to_owned(),
            PublishMode::Open => audience(Access::Anyone).to_owned(),
            PublishMode::Key => keys_with(self, Scope::Publish),
        };
        add("publish prices", publishers);
        if self.auth.publish == PublishMode::Open {
            add("write rooms and states", "anyone over HTTP and gRPC, whatever their rules say".to_owned());
        }
        add("administer", keys_with(self, Scope::Admin));
        if self.auth.keys.iter().any(|key| key.scopes.contains(&Scope::Devices)) {
            add("command devices", keys_with(self, Scope::Devices));
        }
        if !self.edge_keys.is_empty() {
            add("connect edge nodes", key_names(self.edge_keys.keys().map(String::as_str).collect()));
        }
        if self.demo.enabled {
            add("broadcast on any topic", "anyone, because demo.enabled is set".to_owned());
        }
        for (name, allow) in self.reader_keys.iter().take(NAMES_MAX) {
            let topics: Vec<_> = allow.iter().map(ToString::to_string).collect();
            add(&format!("key {name}"), format!("reads {}", topics.join(", ")));
        }
        add("tokens", tokens(self));
        for role in self.licence_claims.roles.iter() {
            add(&format!("role {}", role.name), grants_of(role));
        }
        if self.is_edge {
            add("core cluster", "its rules and this node's key can narrow all of the above".to_owned());
        }
        lines
    }
}

/// A rule of any kind decides about the prices of the tickers that it matches.
fn market_data(rules: &[&ChannelRule], config: &Config) -> Vec<(String, String)> {
    let all_tickers = format!("{TICKER_PREFIX}*");
    let general = rules.iter().find(|rule| rule.pattern.matches(&all_tickers));
    let (without_rule, _) = default_access(config.auth.anonymous);
    let usual = general.map_or(without_rule, |rule| rule.join);
    let has_topics = general.is_some_and(|rule| rule.kind == ChannelKind::Ticker);
    let remark = if has_topics { "" } else { " (by single requests; ticker:* has no rule of the kind \"ticker\")" };
    let mut lines = vec![("read prices".to_owned(), format!("{}{remark}", audience(usual)))];

    let earlier = rules.iter().take_while(|rule| !rule.pattern.matches(&all_tickers));
    let exceptions = earlier.filter(|rule| rule.pattern.to_string().starts_with(TICKER_PREFIX));
    lines.extend(exceptions.clone().map(|rule| (format!("read {}", rule.pattern), audience(rule.join).to_owned())));

    let delays = config.delays.rules().iter().filter(|(_, delay)| !delay.is_zero());
    lines.extend(delays.map(|(symbols, delay)| {
        (
            format!("delay {symbols}"),
            format!("{COPY_PREFIX}{symbols} repeats {symbols} after {}", show_duration(*delay)),
        )
    }));
    let exchanges = config.delays.exchanges().iter().filter(|(_, delay)| !delay.is_zero());
    lines.extend(exchanges.map(|(name, delay)| {
        (format!("delay {name}"), format!("the symbols of this exchange have copies after {}", show_duration(*delay)))
    }));

    let has_public_prices = exceptions.map(|rule| rule.join).chain([usual]).any(|join| join == Access::Anyone);
    let has_public_books = has_public_prices && config.books_join == Access::Anyone;
    let readers = match has_public_books {
        true => "anyone, for symbols whose prices are public",
        false => "tokens and API keys that also grant book:SYMBOL",
    };
    lines.push(("read order books".to_owned(), readers.to_owned()));
    lines
}

fn other_topics(rule: &ChannelRule, config: &Config) -> (String, String) {
    let pattern = rule.pattern.to_string();
    let has_owners =
        rule.kind == ChannelKind::Topic && ["device:", "user:"].iter().any(|prefix| pattern.starts_with(prefix));
    let guard = config.channel_guards.get(&pattern).map(|script| format!("; guarded by the script {script}"));
    let who = match has_owners {
        true => "each topic is private to its owner".to_owned(),
        false => format!("read: {}; write: {}{}", audience(rule.join), audience(rule.write), guard.unwrap_or_default()),
    };
    let is_for_devices = rule.kind == ChannelKind::Topic && pattern == "*";
    (format!("use {}", if is_for_devices { "other device topics" } else { &pattern }), who)
}

fn grants_of(role: &Role) -> String {
    let mut grants = role.entitlements.clone();
    grants.extend(role.allow.iter().map(|topics| format!("read {topics}")));
    grants.extend(role.publish.iter().map(|topics| format!("write {topics}")));
    grants.extend(role.sessions.map(|limit| format!("a session limit of {limit}")));

    let grants = if grants.is_empty() { "nothing".to_owned() } else { grants.join(", ") };
    format!("in the claim {:?}, grants {grants}", role.claim)
}

fn audience(access: Access) -> &'static str {
    match access {
        Access::Anyone => "anyone, without a token",
        Access::Token => "tokens and API keys that grant it",
        Access::Nobody => "no client",
    }
}

fn keys_with(config: &Config, scope: Scope) -> String {
    if DevKey::is_wanted(config) {
        return "the development key of the local user".to_owned();
    }
    key_names(config.auth.keys.iter().filter(|key| key.scopes.contains(&scope)).map(|key| key.name.as_str()).collect())
}

fn key_names(names: Vec<&str>) -> String {
    match names.len() {
        0 => "nobody, because no API key has the scope".to_owned(),
        1 => format!("the API key {}", names[0]),
        2..=NAMES_MAX => format!("the API keys {}", names.join(", ")),
        count => format!("the API keys {} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX),
    }
}

fn tokens(config: &Config) -> String {
    if !config.has_token_keys() && DevKey::is_wanted(config) {
        return "only those from `tickwire token` on this machine are accepted".to_owned();
    }
    if !config.has_token_keys() {
        return "are refused, because [auth.jwt] has no key".to_owned();
    }

    let licence = &config.licence_claims;
    let claim = licence.entitlements.as_ref().map(|claim| format!(" and the instruments in {claim:?}"));
    let roles = if licence.roles.is_empty() { "" } else { " and what their roles grant" };
    let script = match &config.permissions_script {
        Some(script) if licence.grants_topics() => format!("; the script {script} narrows that"),
        Some(script) => format!("; the script {script} narrows that, and decides alone without the claim"),
        None => String::new(),
    };
    let claim = claim.unwrap_or_default();
    format!("grant only the topics in their claim \"allow\"{claim}{roles}, besides what is public{script}")
}
