//! Writes the waiting messages of a session as packets.

use std::sync::Arc;

use tickwire_broker::{Flushed, Outlet, Queued};
use tickwire_mqtt::{Reason, Version, write};
use tickwire_workers::Worker;

use super::{client::MqttClient, protocol::Turn};
use crate::metrics::{COUNTERS, dropped};

/// No more messages are written while the socket's send queue has this many bytes.
const WAITING_BYTES: usize = 64 * 1024;

/// The most topic aliases for one client. The limit is low because they are searched linearly.
const ALIASES_MAX: u16 = 16;

/// The socket of a client.
struct SocketOutlet<'a> {
    worker: &'a mut Worker,
    key: usize,
    client: &'a MqttClient,
    /// The topics for which the client knows an alias. The first one has the alias 1.
    aliases: &'a mut Vec<Arc<str>>,
}

impl Turn<'_> {
    /// Sends messages until the socket has enough, or none is left.
    pub(super) fn flush(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let client = &*socket.client;
        let mut outlet = SocketOutlet { worker: self.worker, key, client, aliases: &mut socket.own_aliases };
        if client.connection.flush(&mut outlet) == Flushed::Full {
            self.worker.report_written(key);
        }
    }
}

impl SocketOutlet<'_> {
    /// The alias for a topic, and whether the client already knows it. Only the first topics of a connection get one.
    fn alias(&self, topic: &str) -> Option<(u16, bool)> {
        let known = self.aliases.iter().position(|known| **known == *topic);
        let number = u16::try_from(known.unwrap_or(self.aliases.len()) + 1).ok()?;
        (number <= self.client.alias_max.min(ALIASES_MAX)).then_some((number, known.is_some()))
    }
}

impl Outlet for SocketOutlet<'_> {
    fn has_room(&mut self) -> bool {
        self.worker.waiting_bytes(self.key) < WAITING_BYTES
    }

    fn send(&mut self, queued: &Queued, packet_id: Option<u16>, is_repeat: bool, now: u64) -> bool {
        let client = self.client;
        let message = &queued.message;
        let alias = self.alias(&message.topic);
        let is_plain = packet_id.is_none()
            && alias.is_none()
            && !queued.retain
            && queued.subscription_ids.is_empty()
            && message.expires_at.is_none();
        let packet = if is_plain {
            message.plain_frame(client.version).clone()
        } else {
            let how = write::Publishing {
                acknowledged: packet_id.map(|packet_id| (queued.qos, packet_id)),
                dup: is_repeat,
                retain: queued.retain,
                expiry: message.expires_at.map(|at| seconds_left(at, now)),
                subscription_ids: if client.version == Version::V5 { &queued.subscription_ids } else { &[] },
                alias,
            };
            write::publish(client.version, message, how)
        };
        // MQTT-3.1.2-25
        if packet.len() > client.packet_max {
            dropped("packet_too_large", 1);
            return false;
        }
        if let Some((_, false)) = alias {
            self.aliases.push(Arc::clone(&message.topic));
        }
        self.worker.push(self.key, client.frame(packet));
        COUNTERS.delivered.increment(1);
        true
    }

    fn release(&mut self, packet_id: u16) {
        let release = write::ack(self.client.version, write::AckKind::PubRel, packet_id, Reason::Success);
        self.worker.push(self.key, self.client.frame(release));
    }
}

/// A message that has not expired has at least one second left.
fn seconds_left(at: u64, now: u64) -> u32 {
    u32::try_from(at.saturating_sub(now).div_ceil(1_000)).unwrap_or(u32::MAX).max(1)
}
