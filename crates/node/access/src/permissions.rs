//! Decides whether an identity may read or write a name, for every protocol and route.
//!
//! The settings give each name exactly one [`Gate`], even a name that no `[[channel]]` rule covers, and
//! [`Gate::authorize`] compares it with the credentials. No other module reads the topics of a token. Scripts are asked
//! afterwards, and can only refuse more.
//!
//! Publishing quotes, administration and commands to devices do not depend on a topic. They need only a scope, which
//! [`Principal`] checks.

use tickwire_auth::{AuthError, Identity, MissingPermission, Principal};
use tickwire_channels::SocketInfo;
use tickwire_config::{
    Access, ChannelKind, ChannelRule,
    edge::{EdgeKey, is_listed, rooms_in},
};
use tickwire_market::TICKER_PREFIX;

use super::{gate::owner, topic_names::CLUSTER_EVENTS};

pub const FORBIDDEN: AuthError = AuthError::Forbidden(MissingPermission::Join);

/// The identity that wants to use a name.
#[derive(Debug, Clone, Copy)]
pub enum Actor<'a> {
    Client(&'a Principal),
    /// An edge node, with its key. A reload may have removed the key.
    EdgeNode(Option<&'a EdgeKey>),
    /// A part of this node, or an operator on the admin port.
    Server,
}

/// What an [`Actor`] wants to do with a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Subscribe to it, or read it once.
    Read,
    /// Copy a state to an edge node because a script or custom code there uses it, even if clients may not read it.
    ReadForCode,
    /// Write to it as a client or a device.
    Send,
    /// Write to it through the HTTP or gRPC API, which calls no guard.
    Publish,
}

/// Everything that the settings say about the use of a name. A joined channel keeps the gate of its join.
#[derive(Debug, Clone, Copy)]
pub struct Gate {
    pub(super) content: Content,
    pub(super) join: Access,
    pub(super) write: Access,
    /// Whether a script guards the topic or relies on its content.
    pub(super) has_script: bool,
    /// Whether a script or custom code decides who gets in. It may refuse anonymous clients, so the topic does not
    /// count as public, and a token must allow it explicitly.
    pub(super) is_screened: bool,
    /// Whether the entitlements or roles of the present reader cover the name.
    pub(super) is_granted: bool,
}

/// The kinds of content whose permissions differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    MarketData,
    State,
    /// Rooms and their occupancy.
    Room,
    /// Messages of devices and users. Some of these topics have a [`TopicOwner`].
    Messages,
    /// Content that edge nodes never get, such as documents and the channels of custom code.
    Local,
    /// The events of the cluster and of devices, which need a scope.
    Events,
    /// The name does not exist for clients and edge nodes.
    Closed,
}

impl Gate {
    pub(super) const CLOSED: Self = Self::read_only(Content::Closed, Access::Nobody);

    /// The gate of a `[[channel]]` rule. `ActiveSettings::channel_gate` adds what applies only to some of its names.
    pub(super) fn of_rule(rule: &ChannelRule, has_guard: bool) -> Self {
        let content = match rule.kind {
            ChannelKind::Ticker => Content::MarketData,
            ChannelKind::State => Content::State,
            ChannelKind::Room { .. } | ChannelKind::Occupancy => Content::Room,
            ChannelKind::Topic => Content::Messages,
            ChannelKind::Doc => Content::Local,
        };
        Self {
            content,
            join: rule.join,
            write: rule.write,
            has_script: has_guard,
            is_screened: has_guard,
            is_granted: false,
        }
    }

    pub fn of_custom_channel(rule: &ChannelRule) -> Self {
        Self { content: Content::Local, is_screened: true, ..Self::of_rule(rule, false) }
    }

    pub(super) const fn read_only(content: Content, join: Access) -> Self {
        Self { content, join, write: Access::Nobody, has_script: false, is_screened: false, is_granted: false }
    }

    /// Decides whether the actor may use the name in this way.
    ///
    /// # Errors
    /// The credential or the permission that is missing.
    pub fn authorize(self, actor: Actor<'_>, action: Action, name: &str) -> Result<(), AuthError> {
        match (actor, action) {
            (Actor::Server, _) => Ok(()),
            _ if self.content == Content::Closed => Err(FORBIDDEN),
            (Actor::Client(client), Action::Read | Action::ReadForCode) => self.client_reads(client, name),
            (Actor::Client(client), Action::Send) => self.client_sends(client, name),
            (Actor::Client(client), Action::Publish) => self.client_publishes(client, name),
            (Actor::EdgeNode(Some(key)), _) if self.admits_edge_node(key, action, name) => Ok(()),
            (Actor::EdgeNode(_), _) => Err(FORBIDDEN),
        }
    }

    /// Whether the user of a socket may send on a topic, with the newest token of that socket.
    pub fn may_write(self, socket: &SocketInfo, topic: &str) -> bool {
        owner(socket).is_some_and(|it| self.authorize(Actor::Client(&it.principal()), Action::Send, topic).is_ok())
    }

    fn client_reads(self, client: &Principal, name: &str) -> Result<(), AuthError> {
        match self.owner_of(name) {
            Some(owner) if owner.admits(client) => client.check_limit(name),
            Some(_) => Err(FORBIDDEN),
            None if self.content == Content::Events && name == CLUSTER_EVENTS => client.may_administer(),
            None if self.content == Content::Events => client.may_use_devices(),
            None if self.join == Access::Nobody && client.is_server() => Ok(()),
            None if self.is_granted && self.join != Access::Nobody && client.check_limit(name).is_ok() => Ok(()),
            None => client.may_join(name, self.access_for(client, self.join)),
        }
    }

    fn client_sends(self, client: &Principal, name: &str) -> Result<(), AuthError> {
        match self.owner_of(name) {
            Some(owner) if owner.admits(client) || client.may_send_to_user(name) => client.check_limit(name),
            Some(_) => Err(AuthError::Forbidden(MissingPermission::Send)),
            None => client.may_send(name, self.access_for(client, self.write)),
        }
    }

    /// In a topic that is not public, a client with credentials may do only what they allow, even if the rule says
    /// `anyone`.
    fn access_for(self, client: &Principal, access: Access) -> Access {
        let is_public = self.join == Access::Anyone && !self.is_screened;
        if access == Access::Anyone && !is_public && *client.identity() != Identity::Anonymous {
            Access::Token
        } else {
            access
        }
    }

    /// `auth.publish = "open"` gives everyone the scope, but must not bypass a script.
    fn client_publishes(self, client: &Principal, name: &str) -> Result<(), AuthError> {
        client.may_publish()?;
        if self.has_script && !client.is_server() {
            let needed = "an API key with the scope \"publish\", because a script guards or uses the topic";
            return Err(AuthError::Unauthorized { needed });
        }
        client.check_limit(name)
    }

    fn admits_edge_node(self, key: &EdgeKey, action: Action, name: &str) -> bool {
        match (self.content, action) {
            (Content::MarketData, Action::Read) => is_listed(&key.allow, name),
            // A catch-all of another kind can own the name of a ticker, but an edge node would not apply it to quotes.
            (_, Action::Read) if name.starts_with(TICKER_PREFIX) || self.join == Access::Nobody => false,
            (Content::State, Action::Read | Action::ReadForCode) => is_listed(&key.allow, name),
            (Content::Room, Action::Read) => !self.has_script && rooms_in(&key.allow).any(|room| room.matches(name)),
            (Content::Messages, Action::Send) if is_listed(&key.publish, name) => match TopicOwner::of(name) {
                Some(TopicOwner::Device(device)) => is_listed(&key.devices, device),
                Some(TopicOwner::User(_)) => false,
                None => self.write != Access::Nobody,
            },
            _ => false,
        }
    }

    fn owner_of(self, name: &str) -> Option<TopicOwner<'_>> {
        if self.content == Content::Messages { TopicOwner::of(name) } else { None }
    }
}

/// The only client that may use a topic, apart from API keys with the scope `devices`. Patterns in a token do not grant
/// such a topic, and neither do API keys that can read everything. The exception is that a token can allow sending to
/// users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicOwner<'a> {
    /// `device:ID/…` belongs to the device with this name.
    Device(&'a str),
    /// `user:NAME` belongs to the user in the token.
    User(&'a str),
}

impl<'a> TopicOwner<'a> {
    /// The owner of a topic. `None` if it belongs to nobody.
    pub fn of(topic: &'a str) -> Option<Self> {
        let (kind, rest) = topic.split_once(':')?;
        let owner = rest.split('/').next().unwrap_or_default();
        match kind {
            "device" => Some(Self::Device(owner)),
            "user" => Some(Self::User(owner)),
            _ => None,
        }
    }

    /// Whether this client may read and send on the topic.
    pub fn admits(self, principal: &Principal) -> bool {
        let (owner, name) = match self {
            Self::Device(_) if principal.may_use_devices().is_ok() => return true,
            Self::Device(id) => (id, principal.name()),
            Self::User(user) => (user, principal.user()),
        };
        !owner.is_empty() && name.is_some_and(|name| **name == *owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_of_devices_and_users_have_one_owner() {
        assert_eq!(TopicOwner::of("device:7/state"), Some(TopicOwner::Device("7")));
        assert_eq!(TopicOwner::of("user:ann"), Some(TopicOwner::User("ann")));
        for other in ["devices:7", "room:user:ann", "device"] {
            assert_eq!(TopicOwner::of(other), None, "{other}");
        }
    }
}
