//! Maps MQTT topics to the names of the other protocols, and checks the permissions of devices for them.

use std::{borrow::Cow, fmt, sync::Arc};

use tickwire_access::{
    permissions::{Action, Actor, TopicOwner},
    settings,
    settings::{ActiveSettings, ChannelSetting, RoomRule},
};
use tickwire_auth::Principal;
use tickwire_broker::{Filter, LEVELS_MAX, Route, has_too_many_levels};
use tickwire_config::ChannelKind;
use tickwire_market::{Symbol, TICKER_PREFIX};
use tickwire_mqtt::Reason;
use tickwire_topics::reading::{Catalog, ReadError, ReadPermit};

use super::routes::{device_route, mqtt_channel_of};

/// The refusal while the node has not loaded a room's guard. Of the codes that SUBACK and PUBACK allow, only this one
/// asks the client to try again.
pub const GUARD_MISSING: Reason = Reason::QuotaExceeded;

/// The kinds of topics that devices can use without the prefix `$`.
#[derive(Debug, Clone)]
pub enum TopicKind {
    /// The quotes of a symbol.
    Ticker,
    /// A room, whose messages have events.
    Room(Arc<RoomRule>),
    /// Messages of any form.
    Messages,
}

/// The name that the other protocols use for an MQTT topic, with a colon for the first slash. `None` if the first level
/// has a colon, because that name would belong to another MQTT topic.
pub fn name_of(topic: &str) -> Option<Cow<'_, str>> {
    let Some(end) = topic.bytes().position(|byte| matches!(byte, b':' | b'/')) else {
        return Some(Cow::Borrowed(topic));
    };
    let (first, rest) = topic.split_at(end);
    Some(Cow::Owned([first, ":", rest.strip_prefix('/')?].concat()))
}

/// Whether a name has no slash before its first colon. Otherwise, `device/7` would map to the same MQTT topic as
/// `device:7`, but escape the check of its owner.
pub(super) fn is_name(text: &str) -> bool {
    text.find([':', '/']).is_none_or(|first| text[first..].starts_with(':'))
}

/// The MQTT topic of a name.
pub fn topic_of(name: &str) -> String {
    name.replacen(':', "/", 1)
}

/// Formats a refused topic or filter for the log. It shortens a long one, and names the limit if it has too many
/// levels.
pub struct ShownTopic<'a>(pub &'a str);

impl fmt::Display for ShownTopic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BYTES_MAX: usize = 200;
        let Self(topic) = *self;
        let beginning = &topic[..topic.floor_char_boundary(BYTES_MAX)];
        write!(f, "{beginning:?}{}", if beginning.len() < topic.len() { "…" } else { "" })?;
        if has_too_many_levels(topic) {
            write!(f, " (it has {} levels, but at most {LEVELS_MAX} are allowed)", topic.split('/').count())?;
        }
        Ok(())
    }
}

/// Decides what devices may do with topics, under one version of the settings.
#[derive(Debug, Clone, Copy)]
pub struct TopicRules<'a>(pub &'a ActiveSettings);

impl<'a> TopicRules<'a> {
    /// The name against which the permissions for an MQTT topic are checked.
    ///
    /// A topic with a colon in its first level, such as a MAC address, has no name in the other protocols, so the colon
    /// becomes `%3A`. The result is `None` if such a topic matches a rule of its own, because `ticker:EURUSD` is surely
    /// a mistake for `ticker/EURUSD`.
    pub(crate) fn name_for_permissions(self, topic: &str) -> Option<Cow<'_, str>> {
        if let Some(name) = name_of(topic) {
            return Some(name);
        }
        let (first, rest) = topic.split_at(topic.find('/').unwrap_or(topic.len()));
        let name = first.replace(':', "%3A") + &rest.replacen('/', ":", 1);
        let is_ordinary = TopicOwner::of(topic).is_none()
            && std::ptr::eq(mqtt_channel_of(self.0, topic)?, mqtt_channel_of(self.0, &name)?)
            && matches!(self.find(&name), Ok((TopicKind::Messages, _)));
        is_ordinary.then_some(Cow::Owned(name))
    }

    /// Checks whether a device may read a topic, by its name. There is no permit if the messages come from the broker.
    ///
    /// # Errors
    /// If it may not, or if the topic does not exist.
    pub(crate) fn may_read(
        self,
        catalog: &Catalog,
        principal: &Principal,
        name: &str,
    ) -> Result<Option<ReadPermit>, Reason> {
        let (route, name) = match device_route(self.0, name) {
            Some(found) => found,
            None if let Some(route @ settings::Route::CoreRoom(_)) = self.0.route_of(name) => (route, name),
            None if matches!(self.find(name)?.0, TopicKind::Messages) => {
                return self.may_receive(principal, name).map(|()| None);
            }
            None => (self.0.route_of(name).ok_or(Reason::NotAuthorized)?, name),
        };
        let permit = catalog.permit_device(self.0, route, principal, name).map_err(|error| match error {
            ReadError::WrongName { .. } => Reason::InvalidTopic,
            _ => Reason::NotAuthorized,
        })?;
        self.check_guard(principal, permit.topic()).map(|()| Some(permit))
    }

    /// Checks whether a device may get a message from the broker.
    ///
    /// # Errors
    /// If it may not.
    pub(super) fn may_receive(self, principal: &Principal, name: &str) -> Result<(), Reason> {
        self.may_use(principal, Action::Read, name).map(drop)
    }

    /// Checks whether a client may send on a topic.
    ///
    /// # Errors
    /// If it may not, or if the topic does not exist.
    pub fn may_send(self, principal: &Principal, name: &str) -> Result<TopicKind, Reason> {
        self.may_use(principal, Action::Send, name)
    }

    fn may_use(self, principal: &Principal, action: Action, name: &str) -> Result<TopicKind, Reason> {
        let (place, entry) = self.find(name)?;
        let gate = self.0.channel_gate(entry, name);
        self.0.authorize_at(gate, Actor::Client(principal), action, name).map_err(|_| Reason::NotAuthorized)?;
        self.check_guard(principal, name).map(|()| place)
    }

    /// Checks whether a device may publish on an MQTT topic. Returns the topic's name, and its rule if it is a room.
    ///
    /// # Errors
    /// If it may not, or if the topic does not exist. No device may publish on a ticker.
    pub fn may_publish<'t>(
        self,
        principal: &Principal,
        topic: &'t str,
    ) -> Result<(Cow<'t, str>, Option<Arc<RoomRule>>), Reason> {
        let name = self.name_for_permissions(topic).filter(|_| !topic.starts_with('$') && !has_too_many_levels(topic));
        let name = name.ok_or(Reason::InvalidTopic)?;
        match self.may_send(principal, &name)? {
            TopicKind::Ticker => Err(Reason::NotAuthorized),
            TopicKind::Room(rule) => Ok((name, Some(rule))),
            TopicKind::Messages => Ok((name, None)),
        }
    }

    /// Checks whether a client may subscribe to a filter. With a wildcard, its messages are checked one by one later.
    ///
    /// # Errors
    /// If it may not, or if the filter does not name a topic.
    pub fn may_subscribe(
        self,
        catalog: &Catalog,
        principal: &Principal,
        filter: &Filter,
    ) -> Result<Option<ReadPermit>, Reason> {
        if filter.has_wildcard() {
            let owned_by_another = owned_below(filter.prefix(), |owner| !owner.admits(principal));
            return if owned_by_another { Err(Reason::NotAuthorized) } else { Ok(None) };
        }
        self.may_read(catalog, principal, &self.name_for_permissions(filter.levels()).ok_or(Reason::InvalidFilter)?)
    }

    /// Whether a filter has a wildcard below a prefix with `$`, such as `$trades/#`. Such a filter selects nothing.
    pub fn is_topic_type_wildcard(self, filter: &Filter) -> bool {
        filter.has_wildcard() && name_of(filter.levels()).is_some_and(|name| device_route(self.0, &name).is_some())
    }

    /// Refuses a topic whose guard has the hook `join`. A device's subscription cannot wait for that hook, and a device
    /// can publish without subscribing, so it would bypass the hook.
    ///
    /// # Errors
    /// If the guard has that hook, or [`GUARD_MISSING`] if the guard is not loaded.
    pub(crate) fn check_guard(self, principal: &Principal, name: &str) -> Result<(), Reason> {
        let Some(guard) = mqtt_channel_of(self.0, name).and_then(|setting| setting.guard.as_ref()) else {
            return Ok(());
        };
        let admits = self.0.fixed.authorizer.admits_without_join(guard, principal).ok_or(GUARD_MISSING)?;
        if admits { Ok(()) } else { Err(Reason::NotAuthorized) }
    }

    /// Finds the kind of a topic and its channel rule.
    fn find(self, name: &str) -> Result<(TopicKind, &'a ChannelSetting), Reason> {
        if !is_name(name) {
            return Err(Reason::InvalidTopic);
        }
        let setting = mqtt_channel_of(self.0, name).ok_or(Reason::NotAuthorized)?;
        let place = match (&setting.room, &setting.rule.kind) {
            (Some(rule), _) => TopicKind::Room(Arc::clone(rule)),
            (None, ChannelKind::Topic) => TopicKind::Messages,
            (None, ChannelKind::Ticker) => {
                let symbol = name.strip_prefix(TICKER_PREFIX).and_then(|symbol| Symbol::new(symbol).ok());
                symbol.map(|_| TopicKind::Ticker).ok_or(Reason::InvalidTopic)?
            }
            (None, _) => return Err(Reason::NotAuthorized),
        };
        Ok((place, setting))
    }
}

/// How the messages of an authorized subscription reach its client.
pub fn route_of(principal: &Principal, filter: &Filter, permit: Option<&ReadPermit>) -> Route {
    let has_all = |owner: TopicOwner<'_>| owner.admits(principal) && !principal.is_limited();
    match permit {
        Some(_) => Route::Gateway,
        None if filter.has_wildcard() && !owned_below(filter.prefix(), has_all) => Route::Checked,
        None => Route::Session,
    }
}

/// Whether all topics below `prefix` belong to one device or user, and that owner satisfies `is_such`.
fn owned_below(prefix: &str, is_such: impl Fn(TopicOwner<'_>) -> bool) -> bool {
    name_of(prefix).is_some_and(|name| TopicOwner::of(&name).is_some_and(is_such))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_slash_is_a_colon_elsewhere() {
        for (topic, name) in
            [("ticker/BTC/USD", "ticker:BTC/USD"), ("alone", "alone"), ("/a", ":a"), ("a/b:c", "a:b:c")]
        {
            assert_eq!(name_of(topic).as_deref(), Some(name));
            assert_eq!(topic_of(name), topic);
            assert!(is_name(name));
        }
        for text in ["device/7/commands/1", "user/ann", "device/7:x"] {
            assert!(!is_name(text), "{text}");
        }
        assert_eq!(name_of("ticker:EURUSD"), None, "it would be the same as ticker/EURUSD");
    }
}
