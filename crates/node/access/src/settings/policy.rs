//! The settings that decide about access. A node takes them from its configuration, or from an upstream cluster.

use std::{any::Any, fmt::Debug, sync::Arc};

use tickwire_auth::LicenceClaims;
use tickwire_config::{Access, AnonymousPermissions, ChannelRule, Config};
use tickwire_market::Delays;

use super::{ChannelSetting, Routes, TopicTypePattern};

/// The rules of the cluster from which a node gets its data. They limit what the node's own settings can grant.
pub trait UpstreamRules: Any + Debug + Send + Sync {
    /// Replaces [`Policy::of`].
    fn policy(&self, config: &Config) -> Policy;

    /// Replaces the node's own channel rules. `custom` has the rules of its custom channels.
    fn routing(&self, config: &Config, topic_types: &[TopicTypePattern], custom: Vec<ChannelRule>) -> Routing;

    /// Whether the node itself may read a topic.
    fn may_read(&self, topic: &str) -> bool;

    /// Restricts who may join a topic that the node has no rule for.
    fn narrow(&self, join: Access, topic: &str) -> Access;
}

/// The permissions that no channel rule states.
pub struct Policy {
    pub anonymous: AnonymousPermissions,
    /// `auth.logic`
    pub permissions_script: Option<Arc<str>>,
    pub licence_claims: LicenceClaims,
    /// `market.delay`
    pub delays: Delays,
    /// `books.join`
    pub books_join: Access,
}

impl Policy {
    /// The policy of a node without an upstream cluster.
    pub fn of(config: &Config) -> Self {
        let reads_logins = config.sessions.counts_logins;
        Self {
            anonymous: config.auth.anonymous,
            permissions_script: config.permissions_script.clone(),
            licence_claims: LicenceClaims { reads_logins, ..config.licence_claims.clone() },
            delays: config.delays.clone(),
            books_join: config.books_join,
        }
    }

    pub(super) fn in_force(config: &Config, upstream: Option<&dyn UpstreamRules>) -> Self {
        upstream.map_or_else(|| Self::of(config), |upstream| upstream.policy(config))
    }
}

/// The channel rules, and the routes that lead to them.
pub struct Routing {
    pub channels: Vec<ChannelSetting>,
    pub custom_channels: Vec<ChannelRule>,
    pub routes: Routes,
}

impl Routing {
    /// The routing of a node without an upstream cluster.
    pub(super) fn of(config: &Config, topic_types: &[TopicTypePattern], custom: Vec<ChannelRule>) -> Self {
        let guard = |rule: &ChannelRule| config.channel_guards.get(&rule.pattern.to_string()).cloned();
        Self {
            channels: config.channels.iter().map(|rule| ChannelSetting::new(rule, guard(rule))).collect(),
            routes: Routes::new(config, topic_types, &custom),
            custom_channels: custom,
        }
    }
}
