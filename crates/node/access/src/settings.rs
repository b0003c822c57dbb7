//! The settings that a reload can change, with everything derived from them.

mod entitlements;
mod gates;
mod policy;
mod routes;

use std::{net::IpAddr, num::NonZeroU32, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use http::HeaderMap;
use tickwire_auth::{Auth, AuthError, AuthOptions, Identity, Principal, TokenError};
use tickwire_config::{Access, AnonymousPermissions, AuthConfig, ChannelKind, ChannelRule, Config, DevKey};
use tickwire_market::{Delays, Instruments, Symbol};
use tickwire_pubsub::Pattern;
use tokio::sync::watch;

use self::entitlements::Groups;
pub use self::{
    policy::{Policy, Routing, UpstreamRules},
    routes::{Precedence, Route, Routes, TopicTypePattern},
};
use crate::{
    authorizer::{Authorizer, GuardRefusal, GuardedClient},
    gate::Denied,
    mount::{Mount, Transport},
    permissions::Gate,
    revocations::{Revocation, RevocationWatch, Revocations},
};

/// The settings of the room with the events of the cluster. Its history is kept for a week after all nodes have
/// stopped.
pub static EVENTS_ROOM: RoomRule =
    RoomRule { broadcast: Vec::new(), echo: Vec::new(), history: 1_000, history_keep: Duration::from_hours(7 * 24) };

/// The settings in force. A reload replaces them as a whole. Clones share them.
#[derive(Debug, Clone)]
pub struct SettingsHandle {
    current: Arc<ArcSwap<ActiveSettings>>,
    reloads: watch::Sender<()>,
    /// Lock it before you read the settings that you will replace, so that two reloads cannot undo each other.
    pub changing: Arc<tokio::sync::Mutex<()>>,
}

impl SettingsHandle {
    pub fn new(settings: ActiveSettings) -> Self {
        Self {
            current: Arc::new(ArcSwap::from_pointee(settings)),
            reloads: watch::Sender::new(()),
            changing: Arc::default(),
        }
    }

    /// The current settings. Load them once for each request, so that the request sees one consistent state.
    pub fn load(&self) -> Arc<ActiveSettings> {
        self.current.load_full()
    }

    /// Whether these are the current settings. This costs less than loading them.
    pub fn is_current(&self, settings: &Arc<ActiveSettings>) -> bool {
        Arc::ptr_eq(&self.current.load(), settings)
    }

    pub fn replace(&self, settings: Arc<ActiveSettings>) {
        self.current.store(settings);
        self.reloads.send_replace(());
    }

    /// Reports when a client's permissions are revoked, even if that has already happened since its login.
    pub fn watch_revocation(&self, principal: &Principal) -> Option<RevocationWatch> {
        self.load().fixed.revocations.watch(principal, |principal| self.load().end_of(principal))
    }

    /// Changes with each later reload.
    pub fn reloads(&self) -> watch::Receiver<()> {
        self.reloads.subscribe()
    }
}

/// One consistent state of all settings that a reload can change.
#[derive(Debug)]
pub struct ActiveSettings {
    pub config: Config,
    pub auth: Arc<Auth>,
    /// The permissions of clients without a token.
    pub anonymous: AnonymousPermissions,
    /// At an edge node, the rules of the core cluster. They allow nothing until it has sent them.
    pub upstream_rules: Option<Arc<dyn UpstreamRules>>,
    /// `auth.logic`
    pub permissions_script: Option<Arc<str>>,
    pub mounts: Vec<Arc<Mount>>,
    /// All `[[channel]]` rules. [`channel_of`](Self::channel_of) finds the rule of a topic.
    pub channels: Vec<ChannelSetting>,
    /// The rules of custom channels, in their order. Only Phoenix clients can use their topics.
    pub custom_channels: Vec<ChannelRule>,
    pub fixed: FixedParts,
    /// The instruments of the file, and those of their delayed copies.
    pub instruments: Arc<Instruments>,
    /// `market.delay`. An edge node has that of the core cluster.
    pub delays: Delays,
    /// Whether any symbol is delayed, by this cluster or by its vendor.
    pub has_delays: bool,
    /// The groups of instruments to which tokens can be entitled. `None` if entitlements are turned off.
    groups: Option<Groups>,
    /// `books.join`, which the core cluster can restrict further at an edge node.
    pub books_join: Access,
    routes: Routes,
    /// The rule of the room with the events of the cluster.
    events: Arc<RoomRule>,
}

/// The parts of the active settings that no reload changes.
#[derive(Debug, Clone)]
pub struct FixedParts {
    /// The patterns of custom channels.
    pub custom_patterns: Vec<Pattern>,
    pub has_connect_hook: bool,
    pub topic_types: Vec<TopicTypePattern>,
    pub revocations: Arc<Revocations>,
    pub authorizer: Arc<dyn Authorizer>,
}

/// A `[[channel]]` rule, ready for use.
#[derive(Debug)]
pub struct ChannelSetting {
    pub rule: ChannelRule,
    /// Decides which clients may join and send.
    pub gate: Gate,
    /// The settings of the rooms, if the kind is `room`.
    pub room: Option<Arc<RoomRule>>,
    /// The script that must admit a client to its topics, whatever the protocol.
    pub guard: Option<Arc<str>>,
}

/// The settings of a `[[channel]]` rule for its rooms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomRule {
    /// Events that are sent to everyone else in the room.
    pub broadcast: Vec<String>,
    /// Events whose payload is returned in the reply.
    pub echo: Vec<String>,
    /// Number of recent messages that a client gets when it joins.
    pub history: usize,
    /// An empty room is forgotten when its newest message has this age.
    pub history_keep: Duration,
}

impl ActiveSettings {
    pub fn new(
        config: Config,
        upstream_rules: Option<Arc<dyn UpstreamRules>>,
        auth: Arc<Auth>,
        fixed: FixedParts,
    ) -> Self {
        let mounts = Mount::all(&config);
        let configured = &config.custom_channels;
        let rule = |pattern| {
            let rule = configured.iter().find(|rule| rule.pattern == pattern);
            rule.cloned().unwrap_or_else(|| ChannelRule::of_custom_channel(pattern))
        };
        let custom = fixed.custom_patterns.iter().cloned().map(rule).collect();
        let Routing { channels, custom_channels, routes } = match &upstream_rules {
            None => Routing::of(&config, &fixed.topic_types, custom),
            Some(upstream) => upstream.routing(&config, &fixed.topic_types, custom),
        };

        let policy = Policy::in_force(&config, upstream_rules.as_deref());
        let delays = policy.delays.for_instruments(&config.instruments);
        Self {
            groups: policy.licence_claims.grants_topics().then(|| Groups::of(&config.instruments)),
            books_join: policy.books_join,
            instruments: config.instruments.with_copies(&delays),
            has_delays: !delays.is_empty() || config.instruments.iter().any(|(_, it)| !it.feed_delay.is_zero()),
            delays,
            anonymous: policy.anonymous,
            permissions_script: policy.permissions_script,
            upstream_rules,
            fixed,
            config,
            auth,
            mounts,
            channels,
            custom_channels,
            routes,
            events: Arc::new(EVENTS_ROOM.clone()),
        }
    }

    /// The seconds by which the prices of a symbol are delayed. `None` if they are live.
    #[inline]
    pub fn delay_of(&self, symbol: &Symbol) -> Option<NonZeroU32> {
        if !self.has_delays {
            return None;
        }
        let of_feed = self.instruments.get(symbol).map(|instrument| instrument.feed_delay).unwrap_or_default();
        NonZeroU32::new((of_feed + self.delays.of_copy(symbol)).as_secs().try_into().ok()?)
    }

    /// Whether this is an edge node.
    pub fn is_edge(&self) -> bool {
        self.upstream_rules.is_some()
    }

    /// Whether this is an edge node whose key may not read a topic.
    pub fn is_closed_to_edge_node(&self, topic: &str) -> bool {
        self.upstream_rules.as_ref().is_some_and(|upstream| !upstream.may_read(topic))
    }

    /// The channel rule or the part of the server that serves a topic.
    pub fn route_of(&self, topic: &str) -> Option<Route> {
        self.routes.find(topic)
    }

    /// The topic type that knows a name, even if a channel rule has taken it.
    pub fn topic_type_route(&self, name: &str) -> Option<Route> {
        self.fixed
            .topic_types
            .iter()
            .find(|names| names.pattern.matches(name))
            .map(|names| Route::TopicType(names.topic_type))
    }

    /// The `[[channel]]` rule of a topic. Topics that the server or custom code serves have none.
    pub fn channel_of(&self, topic: &str) -> Option<&ChannelSetting> {
        self.channel_on(self.routes.find(topic)?)
    }

    /// The `[[channel]]` rule of a route.
    pub fn channel_on(&self, route: Route) -> Option<&ChannelSetting> {
        match route {
            Route::Channel(index) => Some(&self.channels[index]),
            Route::Custom(_)
            | Route::TopicType(_)
            | Route::Watchlist
            | Route::Occupancy
            | Route::Operators
            | Route::Internal
            | Route::CoreRoom(_)
            | Route::NotAtEdge => None,
        }
    }

    /// Whether `limits.max_connection_age` applies to the sockets of the workers. It does not with rebalancing, which
    /// spreads the load by closing fewer sockets.
    pub fn sockets_have_max_age(&self) -> bool {
        self.config.balance.is_none()
    }

    /// The settings of a room. `None` if the topic is not a room.
    pub fn room_rule(&self, topic: &str) -> Option<&Arc<RoomRule>> {
        match self.routes.find(topic)? {
            Route::Channel(index) => self.channels[index].room.as_ref(),
            Route::Operators => Some(&self.events),
            Route::Custom(_)
            | Route::TopicType(_)
            | Route::Watchlist
            | Route::Occupancy
            | Route::Internal
            | Route::CoreRoom(_)
            | Route::NotAtEdge => None,
        }
    }

    /// The mount and transport of a path.
    pub fn transport(&self, path: &str) -> Option<(Arc<Mount>, Transport)> {
        Mount::find(&self.mounts, path)
    }

    /// The routes of all topics. The first one that matches a topic applies.
    pub fn routes(&self) -> impl Iterator<Item = (Pattern, Route)> {
        self.routes.iter()
    }

    /// Identifies the user of a socket by a token or API key.
    pub async fn identify_token(&self, token: &str, address: IpAddr) -> Result<Principal, Denied> {
        match self.auth.identify_bearer(token).await {
            // The demo endpoint accepts any text as a token. A text that is not a credential gives the permissions of
            // an anonymous client.
            Err(error) if self.config.demo.enabled && self.is_not_a_credential(&error) => Ok(self.auth.anonymous()),
            outcome => self.apply_permissions(outcome?, Some(address)).await,
        }
    }

    /// Whether a device may be connected at all.
    pub fn admits_device(&self, device: &Principal) -> bool {
        *device.identity() != Identity::Anonymous || self.anonymous.read || self.anonymous.write
    }

    /// Identifies the sender of a request that reads or joins topics.
    pub async fn identify_request(&self, headers: &HeaderMap, address: Option<IpAddr>) -> Result<Principal, Denied> {
        self.apply_permissions(self.auth.identify_request(headers).await?, address).await
    }

    /// Asks the script of `auth.logic` for the topics of a client. Until then, the client may use none.
    pub async fn apply_permissions(&self, principal: Principal, address: Option<IpAddr>) -> Result<Principal, Denied> {
        self.report_unknown_groups(&principal);
        let principal = self.fixed.revocations.identified(principal);
        let Some(script) = self.permissions_script.as_ref().filter(|_| principal.awaits_limit()) else {
            return Ok(principal);
        };
        let patterns = self.fixed.authorizer.rights(script, &principal, address).await?;
        if self.fixed.revocations.is_disconnected(&principal) {
            // The script may have read permissions that have just been revoked. The client tries again.
            return Err(GuardRefusal::Busy.into());
        }
        Ok(self.auth.apply_limit(principal, patterns))
    }

    /// Why the permissions of a client have been revoked since its login, if they have.
    pub fn end_of(&self, principal: &Principal) -> Option<Revocation> {
        if self.auth.is_key_revoked(principal) {
            return Some(Revocation::KeyRevoked);
        }
        if self.auth.is_token_outdated(principal) {
            return Some(Revocation::TokenOutdated);
        }
        self.fixed.revocations.is_disconnected(principal).then_some(Revocation::Disconnected)
    }

    /// The guard of a topic.
    pub fn guard_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.channel_of(topic)?.guard.as_ref()
    }

    /// Asks the guard of a topic whether a client of the HTTP API may read it once. To the script, the client joins and
    /// leaves.
    pub async fn pass_guard(
        &self,
        principal: &Principal,
        address: Option<IpAddr>,
        topic: &str,
    ) -> Result<(), GuardRefusal> {
        let Some(guard) = self.guard_of(topic).filter(|_| !principal.is_server()) else { return Ok(()) };
        Arc::clone(&self.fixed.authorizer).pass(guard, &GuardedClient::new(principal, address), topic).await
    }

    /// Whether a refused token cannot be a credential of this node. If keys for tokens are configured, everything with
    /// the form of a token counts as a credential.
    fn is_not_a_credential(&self, error: &AuthError) -> bool {
        match error {
            AuthError::KeyUnknown
            | AuthError::TokensOff
            | AuthError::TokenInvalid(TokenError::Malformed | TokenError::TooLong { .. }) => true,
            AuthError::TokenInvalid(_) => !self.config.has_token_keys(),
            _ => false,
        }
    }
}

impl ChannelSetting {
    pub fn new(rule: &ChannelRule, guard: Option<Arc<str>>) -> Self {
        let room = match &rule.kind {
            ChannelKind::Ticker
            | ChannelKind::Occupancy
            | ChannelKind::State
            | ChannelKind::Doc
            | ChannelKind::Topic => None,
            ChannelKind::Room { broadcast, echo, history, history_keep } => Some(Arc::new(RoomRule {
                broadcast: broadcast.clone(),
                echo: echo.clone(),
                history: *history,
                history_keep: *history_keep,
            })),
        };
        Self { gate: Gate::of_rule(rule, guard.is_some()), rule: rule.clone(), room, guard }
    }
}

/// Whether a limit or a record applies to every user.
pub fn counts_users(config: &Config) -> bool {
    let limits = &config.limits;
    config.sessions.limit.is_some()
        || config.sessions.has_records
        || limits.connections_per_user.is_some()
        || limits.joins_per_second_per_user.is_some()
}

/// Verifies the credentials that the node accepts. If no API key is configured, the development key is one of them.
pub fn new_auth(
    config: &Config,
    upstream_rules: Option<&dyn UpstreamRules>,
    development_key: Option<&DevKey>,
    before: Option<&Auth>,
) -> Auth {
    let policy = Policy::in_force(config, upstream_rules);
    let mut accepted = AuthConfig { anonymous: policy.anonymous, ..config.auth.clone() };
    if let Some(key) = development_key.filter(|_| DevKey::is_wanted(config)) {
        key.allow(&mut accepted);
    }

    let options = AuthOptions {
        licence_claims: policy.licence_claims,
        counts_users: counts_users(config),
        has_limits: policy.permissions_script.is_some(),
        reader_keys: config.reader_keys.clone(),
        edge_keys: config.edge_keys.iter().map(|(name, key)| (name.clone(), Arc::clone(&key.allow))).collect(),
        rsa_algorithms: config.rsa_algorithms.clone(),
    };
    match before {
        Some(before) => before.reloaded(&accepted, options),
        None => Auth::new(&accepted, options),
    }
}
