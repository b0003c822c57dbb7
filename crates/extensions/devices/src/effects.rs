//! Checks and builds what custom code and scripts send: broadcasts, messages to users and commands.

use bytes::Bytes;
use tickwire_access::{
    permissions::TopicOwner,
    settings::{ActiveSettings, Route},
};
use tickwire_broker::{CommandOutcome, Message, Qos, Refusal, UserDelivery, is_device_name, is_valid_topic};
use tickwire_config::ChannelKind;
use tickwire_pubsub::Payload;
use tickwire_runtime::telemetry::truncated;
use tickwire_topics::room::RoomMessage;

use crate::messages::{Devices, name_of, topic_of};

/// The size limit of a broadcast. A far larger message would break the links to other nodes.
const BROADCAST_BYTES_MAX: usize = 8 << 20;

/// Binary messages of Phoenix have one byte for the length of an event.
const EVENT_BYTES_MAX: usize = 255;

const NAME_BYTES_MAX: usize = 1_024;

/// Why an effect has not happened. The caller counts and logs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectError {
    /// A stable code of `docs/codes.md`.
    pub code: &'static str,
    pub message: String,
}

impl EffectError {
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<Refusal> for EffectError {
    fn from(refusal: Refusal) -> Self {
        Self::new(if refusal == Refusal::NoRoom { "queue_full" } else { "busy" }, refusal.to_string())
    }
}

/// Checks the name of an event. Clients would mistake one with the prefix `phx_` for an event of the protocol, such as
/// the end of their channel.
pub fn check_event(event: &str) -> Result<(), EffectError> {
    if event.starts_with("phx_") || event.len() > EVENT_BYTES_MAX {
        let message = format!("the event {:?} begins with phx_, or exceeds {EVENT_BYTES_MAX} bytes", truncated(event));
        return Err(EffectError::new("invalid_event", message));
    }
    Ok(())
}

/// A message for all members of a room.
pub fn room_message(settings: &ActiveSettings, event: &str, payload: Payload) -> Result<RoomMessage, EffectError> {
    check_event(event)?;
    // A message that exceeds the send queue of a socket would disconnect all members of the room.
    let bytes_max = BROADCAST_BYTES_MAX.min(settings.config.limits.outbox_bytes);
    if payload.bytes().len() > bytes_max {
        return Err(EffectError::new("message_too_big", format!("a broadcast exceeds {bytes_max} bytes")));
    }
    Ok(RoomMessage { event: event.into(), payload })
}

/// A message on an MQTT topic.
pub fn message(topic: &str, payload: Bytes) -> Message {
    Message::new(topic.into(), payload, Bytes::new(), Qos::AtLeastOnce, false)
}

/// A message on a topic of the kind `topic`. The topics of devices and users are refused, because a message on a
/// device's topic would call the hook `device` again.
pub fn topic_message(devices: &Devices, name: &str, payload: &[u8]) -> Result<Message, EffectError> {
    let settings = devices.settings();
    let name = name_of(name).unwrap_or(name.into());
    let topic = topic_of(&name);
    let is_for_devices = settings.channel_of(&name).is_some_and(|it| it.rule.kind == ChannelKind::Topic);
    if !is_for_devices || TopicOwner::of(&name).is_some() || topic.starts_with('$') || !is_valid_topic(&topic) {
        return Err(unmatched(&settings, &name));
    }
    Ok(message(&topic, within(payload, devices.limits.packet_bytes)?))
}

/// The error for a topic on which the server cannot broadcast.
pub fn unmatched(settings: &ActiveSettings, name: &str) -> EffectError {
    let name_shown = truncated(name);
    if matches!(settings.route_of(name), Some(Route::CoreRoom(_) | Route::NotAtEdge)) {
        return EffectError::new("not_at_edge", format!("{name_shown:?} is not served by an edge node"));
    }
    let expected = "expected a room, or a topic of MQTT outside of user: and device:";
    EffectError::new("unmatched_topic", format!("{name_shown:?} takes no broadcasts; {expected}"))
}

/// A message from the server to a user.
pub fn user_message(devices: &Devices, user: &str, json: &[u8]) -> Result<Message, EffectError> {
    // With a slash, the topic would belong to another user.
    if !(1..=NAME_BYTES_MAX).contains(&user.len()) || user.contains(['\0', '/']) {
        let detail = format!("the name of a user has 1 to {NAME_BYTES_MAX} bytes, without /");
        return Err(EffectError::new("invalid_topic", detail));
    }
    let payload = [&br#"{"from":null,"payload":"#[..], json, b"}"].concat();
    Ok(message(&format!("user/{user}"), within(&payload, devices.limits.packet_bytes)?))
}

/// Succeeds if a message to a user was delivered or queued.
pub fn delivered(delivery: UserDelivery) -> Result<(), EffectError> {
    match delivery {
        UserDelivery::Delivered | UserDelivery::Kept => Ok(()),
        UserDelivery::Offline => Err(EffectError::new("offline", "the user has no connection")),
    }
}

/// The payload of a command to a device.
pub fn command_payload(devices: &Devices, device: &str, payload: &[u8]) -> Result<Bytes, EffectError> {
    check_name(device)?;
    within(payload, devices.command_bytes())
}

/// Why a command has no reply.
pub fn command_error(device: &str, outcome: &CommandOutcome) -> EffectError {
    let (code, detail) = match outcome {
        CommandOutcome::Offline => ("device_offline", "is not connected"),
        CommandOutcome::QueueFull => ("queue_full", "has too many waiting messages"),
        CommandOutcome::Unreachable => ("device_unreachable", "may be at a node that cannot be reached"),
        _ => ("timeout", "has not replied in time, but may have the command"),
    };
    EffectError::new(code, format!("the device {device:?} {detail}"))
}

/// Copies a payload unless it is too long.
pub fn within(payload: &[u8], bytes_max: usize) -> Result<Bytes, EffectError> {
    let bytes = payload.len();
    if bytes > bytes_max {
        let detail =
            format!("the payload has {bytes} bytes, but at most {bytes_max} are allowed; see mqtt.packet_bytes");
        return Err(EffectError::new("message_too_big", detail));
    }
    Ok(Bytes::copy_from_slice(payload))
}

/// The name of a device is one level of a topic.
fn check_name(name: &str) -> Result<(), EffectError> {
    if name.len() > NAME_BYTES_MAX || name.contains('\0') || !is_device_name(name) {
        let detail = format!("the name of a device has 1 to {NAME_BYTES_MAX} bytes, without /, + and #");
        return Err(EffectError::new("invalid_topic", detail));
    }
    Ok(())
}
