//! Connects the broker with the rest of the node: permissions, Phoenix clients, rooms and the store.
//!
//! The MQTT topic `ticker/EURUSD` is the one that all other protocols call `ticker:EURUSD`, and its channel rule sets
//! its kind. Only topics of the kind `topic` go through the broker, with its sessions and retained messages. All others
//! are delivered directly to the socket, as they are to Phoenix clients.

mod channel;
mod devices;
mod followed;
mod host;
mod payload;
mod permissions;
mod rooms;
mod routes;
mod rows;
mod topic_type;
mod users;

pub(crate) use self::{
    channel::MessagesKind,
    host::principal_of,
    payload::{content, merged_content},
    permissions::TopicKind,
    rooms::{RoomSender, room_event},
    rows::BrokerRows,
};
pub use self::{
    devices::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, Devices, MessageTap},
    followed::FollowedTopic,
    host::{fingerprint_of_symbols, session_id},
    payload::with_n,
    permissions::{GUARD_MISSING, ShownTopic, TopicRules, name_of, route_of, topic_of},
    routes::mqtt_channel_of,
    topic_type::MessagesTopicType,
    users::{is_to_user, with_sender},
};
