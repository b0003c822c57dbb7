//! Encodes and decodes the rows of sessions, their messages and retained messages.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::NodeId;

use super::rows::{MESSAGES, RETAINED, SESSIONS};
use crate::{
    Host, Message, Queued,
    clients::SessionCopy,
    cluster::wire::{from_kept, from_message, from_node, from_queued, to_copy, to_message, to_node, to_queued},
};

/// The current time on both clocks: milliseconds since the node started, and microseconds since the Unix epoch. The
/// first is meaningless after a restart, so a stored expiry counts from the message's publication.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    pub(super) ms: u64,
    pub(super) unix_us: i64,
}

/// A session from the store.
#[derive(Debug)]
pub(super) struct SavedClient {
    pub(super) copy: SessionCopy,
    /// The node that had it.
    pub(super) node: NodeId,
}

/// The content of a readable row with a message.
#[derive(Debug)]
pub(super) enum SavedMessage<T> {
    Valid(T),
    Expired,
}

impl Now {
    pub(super) fn of(host: &dyn Host) -> Self {
        Self { ms: host.now_ms(), unix_us: host.unix_us() }
    }

    /// The time since another one, in milliseconds.
    fn ms_since(self, unix_us: i64) -> u64 {
        u64::try_from(self.unix_us.saturating_sub(unix_us) / 1_000).unwrap_or(0)
    }

    fn save(self, message: &mut pb::ServerMqttMessage) {
        if message.expires_in_ms > 0 {
            let left = message.expires_in_ms.saturating_sub(self.ms).max(1);
            message.expires_in_ms = left.saturating_add(self.ms_since(message.published_us));
        }
    }

    /// Returns whether the message is still valid.
    fn restore(self, message: &mut pb::ServerMqttMessage) -> bool {
        if message.expires_in_ms == 0 {
            return true;
        }
        let left = message.expires_in_ms.saturating_sub(self.ms_since(message.published_us));
        message.expires_in_ms = self.ms.saturating_add(left);
        left > 0
    }
}

/// The row of a session. Its messages have their own rows. `disconnected_us` is 0 while its client is connected.
pub(super) fn encode_session(mut copy: SessionCopy, disconnected_us: i64, node: &NodeId) -> Bytes {
    copy.messages.waiting.clear();
    copy.messages.sent.retain(|(_, queued)| queued.is_none());
    let mut kept = pb::ServerMqttKeep { expires_in_ms: 1_000 * u64::from(copy.expiry), ..to_copy(&copy) };
    let will = kept.will.take();
    pb::ServerMqttSavedSession { session: Some(kept), disconnected_us, node: Some(to_node(node)), will }
        .encode_to_vec()
        .into()
}

pub(super) fn decode_session(value: &Bytes, now: Now) -> Option<SavedClient> {
    let row = pb::ServerMqttSavedSession::decode(value.clone()).ok()?;
    let offline_ms = if row.disconnected_us > 0 { now.ms_since(row.disconnected_us) } else { 0 };
    let copy = from_kept(pb::ServerMqttKeep { will: row.will, ..row.session? }, offline_ms)?;
    let copy = SessionCopy { is_restored: true, is_unread: false, is_saved: true, ..copy };
    Some(SavedClient { copy, node: from_node(&row.node?) })
}

/// The row of a message in a session, with its packet identifier if it was sent.
pub(super) fn encode_message(queued: &Queued, packet_id: Option<u16>, now: Now) -> Bytes {
    let mut row = to_queued(packet_id.unwrap_or(0), queued);
    row.message.iter_mut().for_each(|message| now.save(message));
    row.encode_to_vec().into()
}

/// The message of a row, with its packet identifier or 0.
pub(super) fn decode_message(value: &Bytes, now: Now) -> Option<SavedMessage<(u16, Queued)>> {
    let mut row = pb::server_mqtt_session::Queued::decode(value.clone()).ok()?;
    if !now.restore(row.message.as_mut()?) {
        return Some(SavedMessage::Expired);
    }
    let (packet_id, queued) = from_queued(row)?;
    Some(SavedMessage::Valid((packet_id, queued?)))
}

pub(super) fn encode_retained(message: &Message, now: Now) -> Bytes {
    let mut row = to_message(message);
    now.save(&mut row);
    row.encode_to_vec().into()
}

pub(super) fn decode_retained(value: &Bytes, now: Now) -> Option<SavedMessage<Arc<Message>>> {
    let mut row = pb::ServerMqttMessage::decode(value.clone()).ok()?;
    if !now.restore(&mut row) {
        return Some(SavedMessage::Expired);
    }
    Some(SavedMessage::Valid(Arc::new(from_message(row)?)))
}

/// Whether a broker can read a row. Rows that are not its own count as readable.
#[must_use]
pub fn is_readable_row(key: &[u8], value: &Bytes) -> bool {
    let now = Now { ms: 0, unix_us: 0 };
    if key.starts_with(SESSIONS) {
        decode_session(value, now).is_some()
    } else if key.starts_with(MESSAGES) {
        decode_message(value, now).is_some()
    } else if key.starts_with(RETAINED) {
        decode_retained(value, now).is_some()
    } else {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Qos;

    /// A node that starts later has another clock, and the time in between counts.
    #[test]
    fn expiry_counts_while_a_message_is_in_the_store() {
        let row = |expires_at| {
            let message = Message::new("a/b".into(), Bytes::from_static(b"x"), Bytes::new(), Qos::AtLeastOnce, true);
            encode_retained(
                &message.published_at(8_000_000).expiring(expires_at),
                Now { ms: 5_000, unix_us: 10_000_000 },
            )
        };
        let read = |row: &Bytes, unix_us| match decode_retained(row, Now { ms: 100, unix_us }).unwrap() {
            SavedMessage::Valid(message) => Some(message.expires_at),
            SavedMessage::Expired => None,
        };
        assert_eq!(read(&row(Some(6_000)), 10_400_000), Some(Some(700)));
        assert_eq!(read(&row(Some(6_000)), 11_000_000), None);
        assert_eq!(read(&row(None), i64::MAX / 2), Some(None));
    }
}
