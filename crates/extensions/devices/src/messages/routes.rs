//! Finds the channel rule or the topic type behind a name that a device uses.

use tickwire_access::{
    settings::{ActiveSettings, ChannelSetting, Precedence, Route},
    topic_names::DEVICE_PREFIX,
};
use tickwire_config::ChannelKind;
use tickwire_pubsub::Pattern;

/// The `[[channel]]` rule of a topic for MQTT clients.
///
/// Devices use names such as `stats/cpu` for their messages. So a catch-all of the kind `topic`
/// covers these names here. Their messages must stay among MQTT clients.
pub fn mqtt_channel_of<'s>(settings: &'s ActiveSettings, topic: &str) -> Option<&'s ChannelSetting> {
    match settings.route_of(topic)? {
        Route::Channel(index) => Some(&settings.channels[index]),
        Route::TopicType(_) | Route::Watchlist | Route::Occupancy => {
            let catch_all = settings.channels.iter().find(|setting| setting.rule.pattern.matches(topic));
            catch_all.filter(|setting| setting.rule.kind == ChannelKind::Topic)
        }
        Route::Custom(_) | Route::Operators | Route::Internal | Route::CoreRoom(_) | Route::NotAtEdge => None,
    }
}

/// The route and the plain name of a topic that a device names as `$PREFIX:REST`. `None` if a channel rule gives
/// that name another meaning.
pub(super) fn device_route<'n>(settings: &ActiveSettings, name: &'n str) -> Option<(Route, &'n str)> {
    let plain = name.strip_prefix(DEVICE_PREFIX)?;
    let channel = settings.channel_of(name);
    let is_spelled_out = channel.is_some_and(|channel| channel.rule.pattern != Pattern::all());
    let route = match settings.fixed.topic_types.iter().find(|names| names.pattern.matches(plain)) {
        Some(names) if is_spelled_out && names.precedence != Precedence::Reserved => return None,
        Some(names) => Route::TopicType(names.topic_type),
        None if is_spelled_out || channel.is_some_and(|channel| channel.room.is_some()) => return None,
        None if settings.channel_of(plain).is_some_and(|it| it.rule.kind == ChannelKind::Topic) => {
            return None;
        }
        None => settings.route_of(plain)?,
    };
    Some((route, plain))
}
