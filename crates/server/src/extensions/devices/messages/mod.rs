//! Messages of devices and users. This module connects the broker with rights, Phoenix clients, rooms, metrics and the store.
//!
//! `ticker/EURUSD` is the topic `ticker:EURUSD` of all other protocols. Its `[[channel]]` sets its kind. Only topics of the kind `topic` have sessions and
//! retained messages. All other topics send their messages to the socket directly, as they do to Phoenix clients.

mod channel;
mod devices;
mod family;
mod followed;
mod host;
pub(crate) mod metrics;
mod payload;
mod rights;
mod rooms;
mod rows;
mod users;

pub(crate) use self::{
    channel::MessagesKind,
    devices::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, Devices, MessageTap},
    family::MessagesFamily,
    followed::FollowedTopic,
    host::{fingerprint_of_symbols, principal_of, session_id},
    payload::{content, merged_content, with_n},
    rights::{GUARD_MISSING, Place, ShownTopic, Topics, name_of, route_of, topic_of},
    rooms::{RoomSender, room_event},
    rows::BrokerRows,
    users::{is_to_user, with_sender},
};
