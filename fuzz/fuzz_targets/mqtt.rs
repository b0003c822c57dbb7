//! Packets of MQTT clients: decoding needs no more memory than the packet allows, and messages stay the same on their way through the server. The tree of filters
//! finds the topics that each filter selects.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tickwire_broker::{Filter, FilterTree, is_valid_topic};
use tickwire_fuzz::peak_of;
use tickwire_mqtt::{Dialect, Message, Packet, PacketLength, Publish, Qos, Version, write};

fuzz_target!(|data: &[u8]| {
    let bridge_of_3_1 = Dialect::of_connect(b"\x10\x0c\0\x06MQIsdp\x83\x02");
    for dialect in [bridge_of_3_1, Version::V3.into(), Version::V5.into()] {
        if let Ok(PacketLength::Known(len)) = PacketLength::read(data, 1 << 20)
            && let Some(packet) = data.get(..len)
        {
            let (read, peak) = peak_of(|| Packet::read_dialect(dialect, packet));
            assert!(peak <= 1024 + 64 * len, "{peak} bytes for a packet of {len} bytes");
            match read {
                Ok(Packet::Publish(publish)) => check_forwarded(dialect.version(), &publish),
                Ok(Packet::Subscribe(subscribe)) => check_filters(subscribe.filters.iter().map(|(filter, _)| *filter)),
                Ok(Packet::Unsubscribe { filters, .. }) => check_filters(filters.iter().copied()),
                _ => {}
            }
        }
    }
});

/// Sends a message as a subscriber gets it, and reads it again.
fn check_forwarded(version: Version, publish: &Publish<'_>) {
    let Ok(properties) = publish.forwarded() else { return };
    if !is_valid_topic(publish.topic) {
        return;
    }
    let payload = Bytes::copy_from_slice(publish.payload);
    let message = Message::new(publish.topic.into(), payload, properties.clone(), Qos::AtMostOnce, publish.retain);
    let how = write::Publishing { retain: publish.retain, ..write::Publishing::default() };
    let sent = write::publish(version, &message, how);
    assert_eq!(PacketLength::read(&sent, usize::MAX).ok(), Some(PacketLength::Known(sent.len())));
    let Ok(Packet::Publish(received)) = Packet::read(version, &sent) else { panic!("{sent:?} cannot be read") };
    assert_eq!((received.topic, received.payload, received.retain), (publish.topic, publish.payload, publish.retain));
    if version == Version::V5 {
        assert_eq!(received.forwarded().ok(), Some(properties));
    }
}

/// Each text is taken as a filter and as a topic.
fn check_filters<'a>(texts: impl Iterator<Item = &'a str> + Clone) {
    let filters: Vec<Filter> = texts.clone().filter_map(|text| Filter::new(text).ok()).collect();
    let mut tree = FilterTree::<usize>::default();
    for (index, filter) in filters.iter().enumerate() {
        tree.insert(filter, index);
    }
    for topic in texts.filter(|text| is_valid_topic(text)) {
        let mut found = Vec::new();
        tree.find(topic, |indexes| found.extend_from_slice(indexes));
        found.sort_unstable();
        let expected: Vec<usize> =
            filters.iter().enumerate().filter(|(_, filter)| filter.matches(topic)).map(|(index, _)| index).collect();
        assert_eq!(found, expected, "{topic:?} in {filters:?}");
    }
}
