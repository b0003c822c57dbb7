//! Messages of devices and users. This module connects the broker with rights, Phoenix clients, rooms, metrics and the store.
//!
//! `ticker/EURUSD` is the topic `ticker:EURUSD` of all other protocols. Its `[[channel]]` sets its kind. Only topics of the kind `topic` have sessions and
//! retained messages. All other topics send their messages to the socket directly, as they do to Phoenix clients.

mod channel;
mod devices;
mod followed;
mod host;
pub mod metrics;
mod payload;
mod rights;
mod rooms;
mod rows;
mod topic_type;
mod users;

pub(crate) use self::{
    channel::MessagesKind,
    host::principal_of,
    payload::{content, merged_content},
    rights::Place,
    rooms::{RoomSender, room_event},
    rows::BrokerRows,
};
pub use self::{
    devices::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, Devices, MessageTap},
    followed::FollowedTopic,
    host::{fingerprint_of_symbols, session_id},
    payload::with_n,
    rights::{GUARD_MISSING, ShownTopic, Topics, name_of, route_of, topic_of},
    topic_type::MessagesTopicType,
    users::{is_to_user, with_sender},
};
