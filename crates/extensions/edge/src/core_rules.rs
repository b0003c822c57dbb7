//! The settings that the core cluster sends to an edge node. They limit what its clients may do.

mod restrictions;
mod wire;

use std::{sync::Arc, time::Duration};

use tickwire_access::settings::ActiveSettings;
use tickwire_auth::Roles;
use tickwire_config::{Access, AnonymousPermissions, ChannelKind, ChannelRule, edge::EdgeKey};
use tickwire_devices::settings::TopicConfig;
use tickwire_market::Delays;
use tickwire_pubsub::Pattern;
use tickwire_shared::settings::StateConfig;

pub(crate) use self::wire::{decode, encode};

/// The settings that the core cluster sends to an edge node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CoreRules {
    /// The channels of custom code, and then the `[[channel]]` rules.
    channels: Vec<CoreChannel>,
    /// `books.join`. `None` until the core cluster has sent its rules.
    books_join: Option<Access>,
    anonymous: AnonymousPermissions,
    /// `auth.logic`
    permissions_script: Option<Arc<str>>,
    /// `auth.jwt.entitlements_claim`
    entitlements_claim: Option<String>,
    /// `[[auth.role]]`
    roles: Roles,
    /// Whether roles limit sessions, and the core cluster counts each connection as a session instead of each login.
    limits_connections: bool,
    /// `market.delay`
    delays: Delays,
    /// The topics that the edge node may read.
    allow: Vec<Pattern>,
    /// The topics that it may send.
    publish: Vec<Pattern>,
}

/// A channel rule of the core cluster.
#[derive(Debug, PartialEq, Eq)]
struct CoreChannel {
    pattern: Pattern,
    kind: CoreKind,
    join: Access,
    write: Access,
    guard: Option<Arc<str>>,
}

/// The kind of a channel, with those of its settings that an edge node needs.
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
    Custom,
    /// A kind of a later version.
    Unknown,
}

impl CoreChannel {
    fn new(rule: &ChannelRule, guard: Option<Arc<str>>) -> Self {
        let kind = match &rule.kind {
            ChannelKind::Ticker => CoreKind::Ticker,
            ChannelKind::State => CoreKind::State {
                tick: rule.settings.get::<StateConfig>().map_or(StateConfig::DEFAULT.tick, |state| state.tick),
            },
            ChannelKind::Topic => CoreKind::Topic { offline_messages: TopicConfig::of(rule).offline_messages },
            ChannelKind::Room { .. } => CoreKind::Room,
            ChannelKind::Doc => CoreKind::Doc,
            ChannelKind::Occupancy => CoreKind::Occupancy,
        };
        Self { pattern: rule.pattern.clone(), kind, join: rule.join, write: rule.write, guard }
    }
}

impl CoreRules {
    /// The rules that a node of the core cluster gives the edge node with this key.
    pub(crate) fn for_key(settings: &ActiveSettings, key: &EdgeKey) -> Self {
        let config = &settings.config;
        let custom = settings.custom_channels.iter().chain(&config.custom_channels);
        let custom = custom.map(|rule| CoreChannel { kind: CoreKind::Custom, ..CoreChannel::new(rule, None) });
        let configured = settings.channels.iter().map(|it| CoreChannel::new(&it.rule, it.guard.clone()));

        Self {
            channels: custom.chain(configured).collect(),
            books_join: Some(settings.books_join),
            anonymous: settings.anonymous,
            permissions_script: settings.permissions_script.clone(),
            entitlements_claim: config.licence_claims.entitlements.clone(),
            roles: config.licence_claims.roles.clone(),
            limits_connections: limit_sessions(&config.licence_claims.roles) && !config.sessions.counts_logins,
            delays: settings.delays.clone(),
            allow: key.allow.to_vec(),
            publish: key.publish.to_vec(),
        }
    }
}

/// Whether any role has a limit of sessions.
fn limit_sessions(roles: &Roles) -> bool {
    roles.iter().any(|role| role.sessions.is_some())
}
