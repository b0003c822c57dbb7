//! Encodes the messages of tickers, rooms and similar topics as MQTT packets. All sockets with the same version and
//! transport share one packet.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_market::TICKER_PREFIX;
use tickwire_mqtt::{Message, Packet, Qos, Version, write};
use tickwire_pubsub::{Broadcast, Class, RARE_FRAME_SLOTS, Role};
use tickwire_workers::{ENCODINGS, Encoding};

use super::websocket;
use crate::messages::{content, merged_content, topic_of};

/// The lower numbers of encodings and frame slots belong to the Phoenix protocol.
const FIRST: usize = 6;
const FIRST_SLOT: usize = 4;
const COUNT: usize = 4;
const _: () = assert!(FIRST + COUNT <= ENCODINGS && FIRST_SLOT + COUNT <= RARE_FRAME_SLOTS);

static ALL: [Encoding; COUNT] = {
    const fn encoding(number: usize) -> Encoding {
        Encoding { number, frame, merged_frame }
    }
    [encoding(FIRST), encoding(FIRST + 1), encoding(FIRST + 2), encoding(FIRST + 3)]
};

/// The encoding of sockets of this version.
pub(super) fn of(version: Version, is_websocket: bool) -> &'static Encoding {
    &ALL[usize::from(version == Version::V5) + 2 * usize::from(is_websocket)]
}

fn frame(number: usize, message: &Broadcast) -> Option<&Bytes> {
    message.rare_frame(number - FIRST + FIRST_SLOT, || encode(number, message, content(message)?))
}

fn merged_frame(number: usize, message: &Broadcast, n: u64) -> Option<Bytes> {
    encode(number, message, merged_content(message, n)?)
}

fn encode(number: usize, message: &Broadcast, payload: Bytes) -> Option<Bytes> {
    let (version, is_websocket) = (number - FIRST, number - FIRST >= 2);
    let version = if version % 2 == 1 { Version::V5 } else { Version::V3 };
    let properties = match message.class {
        Class::Latest(role) if role == Role::Update || message.topic.starts_with(TICKER_PREFIX) => Bytes::new(),
        _ => event_property(&message.event),
    };
    let topic = Arc::from(topic_of(message.topic.trim_start_matches(tickwire_access::topic_names::INTERNAL_PREFIX)));
    let message = Message::new(topic, payload, properties, Qos::AtMostOnce, false);
    let packet = message.plain_frame(version);
    Some(if is_websocket { websocket::frame(packet) } else { packet.clone() })
}

/// Copies a shared frame, with the topic name and the subscription identifiers that one client expects.
pub(super) fn rewritten(frame: &[u8], version: Version, is_websocket: bool, topic: &str, numbers: &[u32]) -> Bytes {
    let packet = if is_websocket { websocket::content(frame) } else { frame };
    let Ok(Packet::Publish(publish)) = Packet::read(version, packet) else { return Bytes::copy_from_slice(frame) };
    let payload = Bytes::copy_from_slice(publish.payload);
    let message = Message::new(topic.into(), payload, publish.forwarded().unwrap_or_default(), Qos::AtMostOnce, false);
    let packet =
        write::publish(version, &message, write::Publishing { subscription_ids: numbers, ..Default::default() });
    if is_websocket { websocket::frame(&packet) } else { packet }
}

/// The name of an event as the user property `event`.
pub(super) fn event_property(event: &str) -> Bytes {
    let Ok(len) = u16::try_from(event.len()) else { return Bytes::new() };
    [&b"\x26\0\x05event"[..], &len.to_be_bytes(), event.as_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tickwire_pubsub::{Epoch, Payload, Stamp, Topic};

    use super::*;

    fn packet(event: &str, role: Option<Role>, payload: &'static str, n: u64) -> Option<String> {
        let (topic, payload) = (Topic::new("ticker:BTC/USD").unwrap(), Payload::Json(payload.into()));
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq: 1 };
        let message = match role {
            Some(role) => Broadcast::latest(topic, event.into(), payload, role, stamp, Instant::now()),
            None => Broadcast::lossless(topic, event.into(), payload, Instant::now()),
        };
        let number = of(Version::V3, false).number;
        assert_eq!(frame(number, &message).cloned(), merged_frame(number, &message, 1));
        let packet = merged_frame(number, &message, n)?;
        assert_eq!(&packet[2..18], b"\0\x0eticker/BTC/USD");
        Some(String::from_utf8(packet[18..].to_vec()).unwrap())
    }

    #[test]
    fn clients_of_a_ticker_get_values_only() {
        assert_eq!(packet("update", Some(Role::Update), r#"{"bid":"1"}"#, 1).as_deref(), Some(r#"{"bid":"1"}"#));
        assert_eq!(packet("update", Some(Role::Update), r#"{"bid":"1"}"#, 3).as_deref(), Some(r#"{"bid":"1","n":3}"#));
        let snapshot = r#"{"quote": {"bid":"2"}, "seq": 4}"#;
        assert_eq!(packet("snapshot", Some(Role::Snapshot), snapshot, 1).as_deref(), Some(r#"{"bid":"2"}"#));
        assert_eq!(packet("snapshot", Some(Role::Snapshot), r#"{"quote":null}"#, 1), None);
        assert_eq!(packet("status", Some(Role::Status), r#"{"state":"ok"}"#, 1), None);
    }

    #[test]
    fn subscription_identifiers_are_added_to_frames_of_any_length() {
        for bytes in [1, 200, 70_000] {
            let message = Message::new("a".into(), vec![7; bytes].into(), event_property("e"), Qos::AtMostOnce, false);
            let shared = message.plain_frame(Version::V5);
            let own = write::publish(
                Version::V5,
                &message,
                write::Publishing { subscription_ids: &[300], ..Default::default() },
            );
            assert_eq!(rewritten(shared, Version::V5, false, "a", &[300]), own);
            assert_eq!(rewritten(&websocket::frame(shared), Version::V5, true, "a", &[300]), websocket::frame(&own));
        }
    }

    #[test]
    fn clients_of_a_room_get_its_messages_with_their_event() {
        assert_eq!(packet("new_msg", None, r#"{"text":"hi"}"#, 1).as_deref(), Some(r#"{"text":"hi"}"#));
        assert_eq!(packet("presence_diff", None, "{}", 1), None);
        assert_eq!(&event_property("new_msg")[..], b"\x26\0\x05event\0\x07new_msg");
    }
}
