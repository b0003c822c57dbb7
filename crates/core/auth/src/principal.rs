//! An authenticated client, publisher or operator, and its permissions.

use std::{num::NonZeroU32, sync::Arc};

use tickwire_pubsub::Pattern;

use super::claims::TokenRights;
use super::error::{AuthError, MissingPermission};
use super::licence::Licence;
use super::login::{SAVED_IMPLIED, SavedLogin};
use super::pattern_set::PatternSet;
use super::roles::Role;
use crate::{Access, AnonymousPermissions, Scope};

/// The sender of a request or the owner of a socket, with or without credentials.
#[derive(Clone, Debug)]
pub struct Principal {
    identity: Identity,
    scopes: Vec<Scope>,
    /// `None` without credentials. Then only the settings of the channel apply.
    rights: Option<Rights>,
    anonymous: AnonymousPermissions,
    expires_at: Option<u64>,
    claims: Option<Arc<[u8]>>,
    /// The beginning of the digest of an API key. Several keys can have one name.
    key_print: u32,
    /// Whether it has an API key with scopes.
    is_server: bool,
    limit: Limit,
    /// Whether its token lacks the claim `allow`, so that the script for rights alone decides its topics.
    pub(super) is_allow_implied: bool,
    /// See [`Principal::generation`].
    pub(super) generation: u64,
}

/// The topics that the script of `auth.logic` allows, in addition to all other rules.
#[derive(Clone, Debug)]
enum Limit {
    None,
    /// The script has not been asked. No topic is allowed, so a port that forgets to ask cannot bypass it.
    Unknown,
    To(PatternSet),
}

/// In saved rights, this begins the patterns of the limit. No topic of a client begins with it.
const LIMIT_MARK: &str = "\u{1}";

/// How a principal was authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// It has sent no credentials.
    Anonymous,
    /// By the API key with this name.
    ApiKey(Arc<str>),
    /// By a token for this user.
    User(Option<Arc<str>>),
    /// By a client certificate with this common name.
    Certificate(Arc<str>),
}

impl Identity {
    /// The credential as text. It is the same on every node, and different for each credential with a name.
    pub fn credential(&self) -> String {
        match self {
            Self::Anonymous => String::new(),
            Self::ApiKey(name) => format!("key:{name}"),
            Self::User(user) => format!("user:{}", user.as_deref().unwrap_or_default()),
            Self::Certificate(name) => format!("certificate:{name}"),
        }
    }
}

#[derive(Clone, Debug)]
struct Rights {
    allow: PatternSet,
    publish: PatternSet,
    licence: Option<Arc<Licence>>,
}

/// The rights that another node must know to deliver messages to a client that is offline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedPermissions {
    /// Whether it has the scope `devices`.
    pub may_use_devices: bool,
    /// The topics that it may read, as patterns.
    pub allow: Vec<String>,
}

const TOKEN: &str = "a client token";

impl Principal {
    pub(super) fn anonymous(anonymous: AnonymousPermissions, scopes: Vec<Scope>) -> Self {
        Self {
            identity: Identity::Anonymous,
            scopes,
            rights: None,
            anonymous,
            expires_at: None,
            claims: None,
            key_print: 0,
            is_server: false,
            is_allow_implied: false,
            generation: 0,
            limit: Limit::None,
        }
    }

    /// An API key that reads the topics in `allow`. Its scopes grant further permissions.
    pub(super) fn of_key(
        name: Arc<str>,
        scopes: Vec<Scope>,
        allow: PatternSet,
        expires_at: Option<u64>,
        key_print: u32,
    ) -> Self {
        let publish = scopes.contains(&Scope::Publish).then(Pattern::all).into_iter().collect();
        let rights = Some(Rights { allow, publish, licence: None });
        Self {
            identity: Identity::ApiKey(name),
            scopes,
            rights,
            anonymous: NO_RIGHTS,
            expires_at,
            claims: None,
            key_print,
            is_server: false,
            is_allow_implied: false,
            generation: 0,
            limit: Limit::None,
        }
    }

    /// The key has scopes in the configuration.
    pub(super) fn into_server(self) -> Self {
        Self { is_server: true, ..self }
    }

    /// It may use no topic until it has [its limit](Self::limited_to).
    pub(super) fn awaiting_limit(self) -> Self {
        Self { limit: Limit::Unknown, ..self }
    }

    pub(super) fn expiring_at(self, expires_at: Option<u64>) -> Self {
        Self { expires_at, ..self }
    }

    pub(super) fn without_claims(self) -> Self {
        Self { claims: None, ..self }
    }

    pub(super) fn limited_to(self, patterns: PatternSet) -> Self {
        Self { limit: Limit::To(patterns), ..self }
    }

    /// Whether the script for rights must be asked before it can use a topic. See [`Auth::apply_limit`](crate::Auth::apply_limit).
    pub fn awaits_limit(&self) -> bool {
        matches!(self.limit, Limit::Unknown)
    }

    /// Whether the script for rights limits its topics.
    pub fn is_limited(&self) -> bool {
        !matches!(self.limit, Limit::None)
    }

    /// Checks only the limit of the script for rights. It also applies to the topics that belong to the client.
    ///
    /// # Errors
    ///
    /// The script has not allowed the topic.
    pub fn check_limit(&self, topic: &str) -> Result<(), AuthError> {
        match &self.limit {
            Limit::None => Ok(()),
            Limit::To(patterns) if patterns.contains(topic) => Ok(()),
            Limit::To(_) | Limit::Unknown => Err(AuthError::Forbidden(MissingPermission::Join)),
        }
    }

    /// The name and the print of its API key. The rights of an offline client have no print.
    pub(super) fn key(&self) -> Option<(&str, u32)> {
        let Identity::ApiKey(name) = &self.identity else { return None };
        (self.key_print != 0 || self.generation != 0).then_some((name, self.key_print))
    }

    /// Whether a key still has all rights that it had `before`. A script's limit is not compared, because the settings do not have it.
    pub(super) fn has_rights_of(&self, before: &Self) -> bool {
        let covers = |now: &PatternSet, before: &PatternSet| before.iter().all(|it| now.contains(&it.to_string()));
        let has_limit = match (&self.limit, &before.limit) {
            (Limit::To(now), Limit::To(before)) => covers(now, before),
            (Limit::To(_), _) => false,
            (Limit::None | Limit::Unknown, _) => true,
        };
        let both = self.rights.as_ref().zip(before.rights.as_ref());
        let has_topics = has_limit && both.is_none_or(|(now, before)| covers(&now.allow, &before.allow));
        let end = |principal: &Self| principal.expires_at.unwrap_or(u64::MAX);
        has_topics
            && end(self) >= end(before)
            && self.is_server >= before.is_server
            && before.scopes.iter().all(|scope| self.scopes.contains(scope))
    }

    pub(super) fn licence(&self) -> Option<&Licence> {
        self.rights.as_ref()?.licence.as_deref()
    }

    /// Its roles, as they were at its login.
    pub(super) fn roles(&self) -> impl Iterator<Item = &Role> {
        self.licence().into_iter().flat_map(|licence| &licence.roles).map(|role| &**role)
    }

    fn publish_of_roles(&self) -> impl Iterator<Item = &Pattern> {
        self.roles().flat_map(|role| &role.publish)
    }

    /// The patterns of its limit, if it has one.
    pub(super) fn limit_texts(&self) -> Option<Vec<String>> {
        match &self.limit {
            Limit::None => None,
            Limit::Unknown => Some(Vec::new()),
            Limit::To(patterns) => Some(patterns.texts()),
        }
    }

    /// Whether it has an API key with scopes. Such keys belong to the servers of the team, which guards do not check.
    pub fn is_server(&self) -> bool {
        self.is_server
    }

    pub(super) fn of_token(token: TokenRights, scopes: Vec<Scope>, claims: Option<Arc<[u8]>>) -> Self {
        let rights = Some(Rights { allow: token.allow, publish: token.publish, licence: token.licence });
        Self {
            identity: Identity::User(token.user),
            scopes,
            rights,
            anonymous: NO_RIGHTS,
            expires_at: Some(token.expires_at),
            claims,
            key_print: 0,
            is_server: false,
            is_allow_implied: token.is_allow_implied,
            generation: 0,
            limit: Limit::None,
        }
    }

    /// A device with a client certificate. It may only use its own topics, and the public ones.
    pub fn of_certificate(name: Arc<str>) -> Self {
        let rights = Some(Rights { allow: PatternSet::default(), publish: PatternSet::default(), licence: None });
        let identity = Identity::Certificate(name);
        Self {
            identity,
            scopes: Vec::new(),
            rights,
            anonymous: NO_RIGHTS,
            expires_at: None,
            claims: None,
            key_print: 0,
            is_server: false,
            is_allow_implied: false,
            generation: 0,
            limit: Limit::None,
        }
    }

    /// The rights to read, for another node.
    pub fn save_permissions(&self) -> SavedPermissions {
        let allow = self.rights.iter().flat_map(|rights| rights.allow.texts());
        let allow = allow.chain(self.roles().flat_map(|role| &role.allow).map(ToString::to_string));
        // The mark alone stands for a limit without patterns.
        let limit = self.limit_texts().into_iter().flat_map(|texts| texts.into_iter().chain([String::new()]));
        SavedPermissions {
            may_use_devices: self.may_use_devices().is_ok(),
            allow: allow.chain(limit.map(|text| format!("{LIMIT_MARK}{text}"))).collect(),
        }
    }

    /// Everything from which another node can [restore](crate::Auth::restore_login) it.
    pub(super) fn to_saved(&self) -> SavedLogin {
        match (&self.identity, &self.rights) {
            (Identity::ApiKey(name), _) => SavedLogin::Key(name.clone(), self.key_print),
            (Identity::Certificate(name), _) => SavedLogin::Certificate(name.clone()),
            (Identity::User(user), Some(Rights { allow, publish, licence })) => {
                let mut allow = allow.texts();
                allow.extend(licence.iter().flat_map(|it| it.to_saved()));
                allow.extend(self.is_allow_implied.then(|| SAVED_IMPLIED.to_owned()));
                SavedLogin::Token(user.clone(), self.expires_at.unwrap_or(0), allow, publish.texts())
            }
            (Identity::User(_) | Identity::Anonymous, _) => SavedLogin::Anonymous,
        }
    }

    /// A client that is offline. It has no right to send.
    pub fn restore(identity: Identity, saved: SavedPermissions) -> Self {
        let scopes = if saved.may_use_devices { vec![Scope::Devices] } else { Vec::new() };
        let (limit, allow): (Vec<_>, Vec<_>) = saved.allow.iter().partition(|text| text.starts_with(LIMIT_MARK));
        let allow = allow.iter().filter_map(|pattern| pattern.parse().ok()).collect();
        let limit = match limit.is_empty() {
            true => Limit::None,
            false => Limit::To(
                limit.iter().filter_map(|text| Pattern::parse_strict(&text[LIMIT_MARK.len()..]).ok()).collect(),
            ),
        };
        let rights =
            (identity != Identity::Anonymous).then(|| Rights { allow, publish: PatternSet::default(), licence: None });
        Self {
            identity,
            scopes,
            rights,
            anonymous: NO_RIGHTS,
            expires_at: None,
            claims: None,
            key_print: 0,
            is_server: false,
            is_allow_implied: false,
            generation: 0,
            limit,
        }
    }

    /// How the principal was authenticated.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The name of the API key or the certificate, or the user in the token.
    pub fn name(&self) -> Option<&Arc<str>> {
        match &self.identity {
            Identity::ApiKey(name) | Identity::Certificate(name) => Some(name),
            Identity::User(user) => user.as_ref(),
            Identity::Anonymous => None,
        }
    }

    /// The user in the token.
    pub fn user(&self) -> Option<&Arc<str>> {
        match &self.identity {
            Identity::User(user) => user.as_ref(),
            Identity::Anonymous | Identity::ApiKey(_) | Identity::Certificate(_) => None,
        }
    }

    /// The claims of the token as JSON, if they are [kept](crate::Auth::keeping_claims).
    pub fn claims(&self) -> Option<&[u8]> {
        self.claims.as_deref()
    }

    /// The time at which the credentials expire, in Unix seconds. Open sockets are closed then.
    pub fn expires_at(&self) -> Option<u64> {
        self.expires_at
    }

    /// Whether it may join a topic of a channel with this setting, or read the topic in another way.
    ///
    /// Credentials never take away what is public.
    ///
    /// # Errors
    ///
    /// A token is required, or the token does not contain the topic.
    pub fn may_join(&self, topic: &str, access: Access) -> Result<(), AuthError> {
        match (&self.rights, access) {
            (_, Access::Anyone) => Ok(()),
            (None, Access::Token) => Err(AuthError::Unauthorized { needed: TOKEN }),
            (Some(rights), Access::Token) if rights.allow.contains(topic) => self.check_limit(topic),
            (Some(_), Access::Token) | (_, Access::Nobody) => Err(AuthError::Forbidden(MissingPermission::Join)),
        }
    }

    /// Whether it may send on a topic of a channel with this setting. Permission to send does not include permission to join.
    ///
    /// # Errors
    ///
    /// A token is required, the token does not contain the topic, or no client may send there.
    pub fn may_send(&self, topic: &str, access: Access) -> Result<(), AuthError> {
        let is_granted = |rights: &Rights| {
            rights.publish.contains(topic) || self.publish_of_roles().any(|pattern| pattern.matches(topic))
        };
        match (&self.rights, access) {
            (_, Access::Anyone) => Ok(()),
            (_, Access::Nobody) => Err(AuthError::Forbidden(MissingPermission::Closed)),
            (None, Access::Token) => Err(AuthError::Unauthorized { needed: TOKEN }),
            (Some(rights), Access::Token) if is_granted(rights) => self.check_limit(topic),
            (Some(_), Access::Token) => Err(AuthError::Forbidden(MissingPermission::Send)),
        }
    }

    /// Whether its token names topics of users. A general right such as `*` is not enough.
    pub fn may_send_to_user(&self, topic: &str) -> bool {
        let names_users = |pattern: &Pattern| {
            let (Pattern::Exact(text) | Pattern::Prefix(text)) = pattern;
            text.starts_with("user:") && pattern.matches(topic)
        };
        self.rights.as_ref().is_some_and(|rights| rights.publish.iter().chain(self.publish_of_roles()).any(names_users))
    }

    /// Whether it may read data that belongs to no channel, such as the list of all quotes.
    ///
    /// # Errors
    ///
    /// Clients without credentials may not read.
    pub fn may_read(&self) -> Result<(), AuthError> {
        match &self.rights {
            None if !self.anonymous.read => Err(AuthError::Unauthorized { needed: "a client token or an API key" }),
            _ => Ok(()),
        }
    }

    /// Whether it may publish quotes and broadcast over the API.
    ///
    /// # Errors
    ///
    /// It has no API key with the scope `publish`.
    pub fn may_publish(&self) -> Result<(), AuthError> {
        self.needs(Scope::Publish, "an API key with the scope \"publish\"")
    }

    /// Whether it may change or debug the server.
    ///
    /// # Errors
    ///
    /// It has no API key with the scope `admin`.
    pub fn may_administer(&self) -> Result<(), AuthError> {
        self.needs(Scope::Admin, "an API key with the scope \"admin\"")
    }

    /// Whether it may send commands to devices and follow their events.
    ///
    /// # Errors
    ///
    /// It has no API key with the scope `devices`.
    pub fn may_use_devices(&self) -> Result<(), AuthError> {
        self.needs(Scope::Devices, "an API key with the scope \"devices\"")
    }

    fn needs(&self, scope: Scope, needed: &'static str) -> Result<(), AuthError> {
        match &self.identity {
            _ if self.scopes.contains(&scope) => Ok(()),
            Identity::ApiKey(_) => Err(AuthError::Forbidden(MissingPermission::Scope(scope))),
            Identity::Anonymous | Identity::User(_) | Identity::Certificate(_) => {
                Err(AuthError::Unauthorized { needed })
            }
        }
    }

    /// The groups of instruments that a client's token and its roles granted at its login.
    #[inline]
    pub fn entitlements(&self) -> &[Box<str>] {
        self.licence().map_or(&[], |licence| &licence.entitlements)
    }

    /// Those of them that the token names itself.
    #[inline]
    pub fn claimed_entitlements(&self) -> &[Box<str>] {
        self.licence().map_or(&[], |licence| licence.claimed())
    }

    /// Whether a client has entitlements or roles.
    #[inline]
    pub fn has_licence(&self) -> bool {
        self.licence().is_some()
    }

    /// The number of simultaneous sessions that a client's token allows, if it sets one.
    pub fn session_limit(&self) -> Option<NonZeroU32> {
        self.licence()?.session_limit()
    }

    /// A digest of the login that a client's token comes from, if logins are counted.
    pub fn login(&self) -> Option<u64> {
        self.licence()?.login
    }

    /// A number with which the server notes when it has identified a client. 0 if it has set none.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Sets [that number](Principal::generation).
    pub fn with_generation(mut self, generation: u64) -> Self {
        self.generation = generation;
        self
    }
}

const NO_RIGHTS: AnonymousPermissions = AnonymousPermissions { read: false, write: false };
