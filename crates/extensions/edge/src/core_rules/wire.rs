//! Converts the settings that an edge node gets from the core cluster to the [`Rules`] that are sent and saved, and back.
//!
//! That format has no fields for roles, delays and some other settings. They travel as channel rules with internal
//! patterns, which match no topic.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tickwire_access::topic_names::INTERNAL_PREFIX;
use tickwire_auth::{Role, Roles};
use tickwire_config::{Access, AnonymousPermissions, topic_words::BOOK_PREFIX};
use tickwire_edge_rules::{Channel, Rules};
use tickwire_market::Delays;
use tickwire_pubsub::Pattern;

use super::{CoreChannel, CoreKind, CoreRules, limit_sessions};
use crate::last_release;

/// The kinds of the internal channel rules.
const TOPIC_TYPE: &str = "family";
const RESERVED_TOPIC_TYPE: &str = "reserved family";

/// The name of the rule that has the claim in `join`.
const ENTITLEMENTS: &str = "entitlements";

/// A claim that no token has. Core clusters of 0.7.0 send it beside roles, so saved rules can have it.
const NO_CLAIM: &str = "\u{1}";

/// The name of the rules that have a [`WireRole`] in `join`.
const ROLE: &str = "role";

/// The name of a rule which says that the session limits of the roles count logins.
const LOGINS: &str = "logins";

/// The name of the rules that have a pattern of symbols in `join`, and its delay in `tick`.
const DELAY: &str = "delay";

/// The same with an exchange in `join`.
const EXCHANGE_DELAY: &str = "exchange delay";

#[derive(Serialize, Deserialize)]
struct WireRole {
    claim: String,
    name: String,
    entitlements: Vec<String>,
    allow: Vec<String>,
    publish: Vec<String>,
    sessions: Option<NonZeroU32>,
}

pub(crate) fn encode(core: &CoreRules) -> Rules {
    let setting = |name, value: &str| internal_entry(setting_pattern(name), TOPIC_TYPE, value);
    let delay = |(symbols, delay): &(Pattern, _)| Channel { tick: *delay, ..setting(DELAY, &symbols.to_string()) };

    let mut channels = Vec::from_iter(core.channels.iter().map(encode_channel));
    channels
        .extend(core.books_join.map(|join| internal_entry(books_pattern(), RESERVED_TOPIC_TYPE, encode_access(join))));
    channels.extend(core.entitlements_claim.as_deref().map(|claim| setting(ENTITLEMENTS, claim)));
    channels.extend(core.roles.iter().map(|role| setting(ROLE, &encode_role(role))));
    channels.extend((limit_sessions(&core.roles) && !core.limits_connections).then(|| setting(LOGINS, "")));
    channels.push(setting(last_release::ADDITIVE, ""));
    channels.extend(core.delays.rules().iter().map(delay));
    let exchanges = core.delays.exchanges().iter();
    channels.extend(exchanges.map(|(name, delay)| Channel { tick: *delay, ..setting(EXCHANGE_DELAY, name) }));

    Rules {
        channels,
        anonymous_read: core.anonymous.read,
        anonymous_write: core.anonymous.write,
        permissions_script: core.permissions_script.as_deref().map(str::to_owned),
        allow: core.allow.clone(),
        publish: core.publish.clone(),
    }
}

pub(crate) fn decode(rules: &Rules) -> CoreRules {
    let is_internal = |entry: &&Channel| matches!(&*entry.kind, TOPIC_TYPE | RESERVED_TOPIC_TYPE);
    let (internal, channels): (Vec<_>, Vec<_>) = rules.channels.iter().partition(is_internal);
    let setting = |name| internal.iter().filter(move |entry| entry.pattern == setting_pattern(name));
    let roles: Roles = setting(ROLE).filter_map(|entry| decode_role(&entry.join)).collect();
    let claim = setting(ENTITLEMENTS).next().map(|entry| entry.join.clone());

    CoreRules {
        channels: channels.into_iter().map(decode_channel).collect(),
        books_join: internal.iter().find(|it| it.pattern == books_pattern()).map(|it| decode_access(&it.join)),
        anonymous: AnonymousPermissions { read: rules.anonymous_read, write: rules.anonymous_write },
        permissions_script: rules.permissions_script.as_deref().map(Arc::from),
        entitlements_claim: claim.filter(|claim| claim != NO_CLAIM || roles.is_empty()),
        limits_connections: limit_sessions(&roles) && setting(LOGINS).next().is_none(),
        roles,
        delays: Delays::new(setting(DELAY).filter_map(|entry| Some((entry.join.parse().ok()?, entry.tick))))
            .with_exchanges(setting(EXCHANGE_DELAY).map(|entry| (entry.join.clone(), entry.tick))),
        allow: rules.allow.clone(),
        publish: rules.publish.clone(),
    }
}

fn encode_channel(channel: &CoreChannel) -> Channel {
    let (kind, tick, offline_messages) = match channel.kind {
        CoreKind::Ticker => ("ticker", Duration::ZERO, 0),
        CoreKind::State { tick } => ("state", tick, 0),
        CoreKind::Topic { offline_messages } => ("topic", Duration::ZERO, offline_messages),
        CoreKind::Room => ("room", Duration::ZERO, 0),
        CoreKind::Doc => ("doc", Duration::ZERO, 0),
        CoreKind::Occupancy => ("occupancy", Duration::ZERO, 0),
        CoreKind::Custom => ("app", Duration::ZERO, 0),
        CoreKind::Unknown => ("", Duration::ZERO, 0),
    };

    Channel {
        pattern: channel.pattern.clone(),
        kind: kind.to_owned(),
        join: encode_access(channel.join).to_owned(),
        write: encode_access(channel.write).to_owned(),
        guard: channel.guard.as_deref().map(str::to_owned),
        tick,
        offline_messages,
    }
}

fn decode_channel(entry: &Channel) -> CoreChannel {
    let kind = match &*entry.kind {
        "ticker" => CoreKind::Ticker,
        "state" => CoreKind::State { tick: entry.tick },
        "topic" => CoreKind::Topic { offline_messages: entry.offline_messages },
        "room" => CoreKind::Room,
        "doc" => CoreKind::Doc,
        "occupancy" => CoreKind::Occupancy,
        "app" => CoreKind::Custom,
        _ => CoreKind::Unknown,
    };

    CoreChannel {
        pattern: entry.pattern.clone(),
        kind,
        join: decode_access(&entry.join),
        write: decode_access(&entry.write),
        guard: entry.guard.as_deref().map(Arc::from),
    }
}

fn encode_role(role: &Role) -> String {
    let texts = |patterns: Vec<Pattern>| patterns.iter().map(ToString::to_string).collect();
    let Role { claim, name, entitlements, allow, publish, sessions } = role.clone();
    let role = WireRole { claim, name, entitlements, allow: texts(allow), publish: texts(publish), sessions };
    serde_json::to_string(&role).expect("texts and numbers are valid JSON")
}

fn decode_role(json: &str) -> Option<Role> {
    let patterns = |texts: Vec<String>| texts.iter().filter_map(|text| text.parse().ok()).collect();
    let WireRole { claim, name, entitlements, allow, publish, sessions } = serde_json::from_str(json).ok()?;
    Some(Role { claim, name, entitlements, allow: patterns(allow), publish: patterns(publish), sessions })
}

/// The rule with this pattern has `books.join`.
fn books_pattern() -> Pattern {
    Pattern::Prefix(format!("{INTERNAL_PREFIX}{BOOK_PREFIX}").into())
}

fn setting_pattern(name: &str) -> Pattern {
    Pattern::Exact(format!("{INTERNAL_PREFIX}setting:{name}").into())
}

fn internal_entry(pattern: Pattern, kind: &str, join: &str) -> Channel {
    Channel {
        pattern,
        kind: kind.to_owned(),
        join: join.to_owned(),
        write: encode_access(Access::Token).to_owned(),
        guard: None,
        tick: Duration::ZERO,
        offline_messages: 0,
    }
}

fn encode_access(access: Access) -> &'static str {
    match access {
        Access::Anyone => "anyone",
        Access::Token => "token",
        Access::Nobody => "nobody",
    }
}

fn decode_access(name: &str) -> Access {
    match name {
        "anyone" => Access::Anyone,
        "token" => Access::Token,
        _ => Access::Nobody,
    }
}

#[test]
fn limits_of_roles_count_connections_unless_the_core_says_otherwise() {
    let role = r#"{"claim": "roles", "name": "pro", "entitlements": [], "allow": [], "publish": [], "sessions": 1}"#;
    let without_logins =
        Rules { channels: vec![internal_entry(setting_pattern(ROLE), TOPIC_TYPE, role)], ..Rules::default() };
    let by_connections = decode(&without_logins);
    assert!(by_connections.limits_connections);

    let by_logins = CoreRules { limits_connections: false, ..by_connections };
    assert_eq!(decode(&encode(&by_logins)), by_logins);
}

#[test]
fn newer_settings_travel_as_the_entries_that_the_last_release_reads() {
    let rules = CoreRules {
        books_join: Some(Access::Anyone),
        entitlements_claim: Some("groups".into()),
        delays: Delays::new([("ES*".parse().unwrap(), Duration::from_secs(600))])
            .with_exchanges([("NYSE".to_owned(), Duration::from_secs(900))]),
        ..decode(&Rules::default())
    };

    let encoded = encode(&rules);
    let describe = |it: &Channel| format!("{}, {}, {}, {}, {:?}", it.pattern, it.kind, it.join, it.write, it.tick);
    assert_eq!(
        Vec::from_iter(encoded.channels.iter().map(describe)),
        [
            "\u{1}book:*, reserved family, anyone, token, 0ns",
            "\u{1}setting:entitlements, family, groups, token, 0ns",
            "\u{1}setting:additive, family, , token, 0ns",
            "\u{1}setting:delay, family, ES*, token, 600s",
            "\u{1}setting:exchange delay, family, NYSE, token, 900s",
        ]
    );
    assert_eq!(decode(&encoded), rules);
}

#[test]
fn roles_are_read_with_and_without_the_placeholder_claim() {
    let role = Role {
        claim: "scope".into(),
        name: "read:nyse".into(),
        entitlements: vec!["NYSE".into()],
        allow: vec!["book:*".parse().unwrap()],
        publish: vec!["room:desk".parse().unwrap()],
        sessions: NonZeroU32::new(3),
    };
    let rules = CoreRules { roles: [role].into_iter().collect(), ..decode(&Rules::default()) };

    let mut encoded = encode(&rules);
    assert_eq!(decode(&encoded), rules);

    encoded.channels.push(internal_entry(setting_pattern(ENTITLEMENTS), TOPIC_TYPE, NO_CLAIM));
    assert_eq!(decode(&encoded), rules);
}
