use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::{ConnectStart, Message, Reason, write};

fn read(version: Version, bytes: &[u8]) -> Result<Packet<'_>, DecodeError> {
    assert_eq!(PacketLength::read(bytes, 1 << 20), Ok(PacketLength::Known(bytes.len())));
    Packet::read(version, bytes)
}

fn error(version: Version, bytes: &[u8]) -> ErrorKind {
    read(version, bytes).map(|packet| panic!("{packet:?}")).unwrap_err().kind
}

#[test]
fn connect_of_version_5_is_read_with_its_will() {
    let mut bytes = vec![0x10, 0];
    bytes.extend(b"\0\x04MQTT\x05\xee\0\x3c"); // user name, password, retained will with QoS 1, clean start
    bytes.extend(b"\x08\x11\0\0\0\x0a\x21\0\x05"); // session expiry 10, receive maximum 5
    bytes.extend(b"\0\x01c");
    bytes.extend(b"\x0a\x18\0\0\0\x02\x02\0\0\0\x07\0\x03w/t\0\x01x"); // will delay 2, message expiry 7
    bytes.extend(b"\0\x01u\0\x02pw");
    bytes[1] = u8::try_from(bytes.len() - 2).unwrap();
    let Ok(Packet::Connect(connect)) = read(Version::V5, &bytes) else { panic!("{:?}", read(Version::V5, &bytes)) };
    assert_eq!((connect.version, connect.client_id, connect.clean_start), (Version::V5, "c", true));
    assert_eq!((connect.session_expiry, connect.keep_alive, connect.receive_maximum), (10, 60, 5));
    assert_eq!((connect.user_name, connect.password), (Some("u"), Some(&b"pw"[..])));
    let will = connect.will.unwrap();
    assert_eq!((&*will.message.topic, will.message.qos, will.message.retain), ("w/t", Qos::AtLeastOnce, true));
    assert_eq!((will.delay, will.expiry, will.message.properties.len()), (2, Some(7), 0));
}

#[test]
fn beginning_of_a_connect_is_known_before_the_rest_arrives() {
    let start = |bytes: &[u8]| ConnectStart::read(bytes);
    // Packets of 128 bytes and more have a longer header.
    let long = b"\x10\xff\x07\0\x04MQTT\x04\xc2";
    assert_eq!(start(long), Some(ConnectStart { level: 4, has_password: true }));
    assert_eq!(start(b"\x10\x0e\0\x06MQIsdp\x03\x02"), Some(ConnectStart { level: 3, has_password: false }));
    assert_eq!((start(&long[..9]), start(b"\x30\x0c\0\x04MQTT\x04\x02")), (None, None));
}

#[test]
fn connect_with_wrong_fields_is_refused() {
    let connect = |name: &[u8], flags: u8, rest: &[u8]| {
        let body = [name, &[flags, 0, 0], rest].concat();
        [&[0x10, u8::try_from(body.len()).unwrap()], &body[..]].concat()
    };
    let kind = |bytes: Vec<u8>| error(Version::V3, &bytes);
    assert!(read(Version::V3, &connect(b"\0\x04MQTT\x04", 2, b"\0\0")).is_ok());
    assert!(read(Version::V3, &connect(b"\0\x06MQIsdp\x03", 2, b"\0\x01a")).is_ok());
    assert_eq!(kind(connect(b"\0\x04MQTT\x06", 2, b"\0\0")), ErrorKind::Version);
    assert_eq!(kind(connect(b"\0\x04HTTP\x04", 2, b"\0\0")), ErrorKind::Malformed);
    for flags in [3, 0x0a, 0x22, 0x42, 0x1e] {
        assert_eq!(kind(connect(b"\0\x04MQTT\x04", flags, b"\0\0\0\0\0\0")), ErrorKind::Malformed, "{flags:#x}");
    }
    assert_eq!(kind(connect(b"\0\x04MQTT\x04", 2, b"\0\0x")), ErrorKind::Malformed);
}

#[test]
fn publish_is_read_and_written() {
    let message = Message::new("a/b".into(), Bytes::from_static(b"hello"), Bytes::new(), Qos::AtLeastOnce, false);
    for version in [Version::V3, Version::V5] {
        let how = write::Publishing {
            acknowledged: Some((Qos::ExactlyOnce, 7)),
            dup: true,
            retain: true,
            ..write::Publishing::default()
        };
        let bytes = write::publish(version, &message, how);
        let Ok(Packet::Publish(read)) = read(version, &bytes) else { panic!("{bytes:?}") };
        assert_eq!((read.topic, read.payload, read.packet_id), ("a/b", &b"hello"[..], Some(7)));
        assert_eq!((read.qos, read.dup, read.retain), (Qos::ExactlyOnce, true, true));
    }
}

#[test]
fn properties_reach_subscribers_without_those_of_the_connection() {
    let properties = b"\x26\0\x01a\0\x01b\x23\0\x04\x02\0\0\0\x09\x08\0\x01r\x26\0\x01a\0\x01c";
    let body = [b"\0\0", &[u8::try_from(properties.len()).unwrap()][..], properties, b"x"].concat();
    let bytes = [&[0x30, u8::try_from(body.len()).unwrap()], &body[..]].concat();
    let Ok(Packet::Publish(publish)) = read(Version::V5, &bytes) else { panic!("{bytes:?}") };
    assert_eq!((publish.alias, publish.expiry, publish.topic), (Some(4), Some(9), ""));
    assert_eq!(publish.properties.user().collect::<Vec<_>>(), [("a", "b"), ("a", "c")]);
    let message = Message::new(Arc::from("t"), Bytes::new(), publish.forwarded().unwrap(), Qos::AtMostOnce, false);
    let how = write::Publishing { expiry: Some(8), subscription_ids: &[300], ..write::Publishing::default() };
    let bytes = write::publish(Version::V5, &message, how);
    assert_eq!(
        &bytes[..],
        b"\x30\x1e\0\x01t\x1a\x02\0\0\0\x08\x0b\xac\x02\x26\0\x01a\0\x01b\x08\0\x01r\x26\0\x01a\0\x01c"
    );
}

#[test]
fn violations_are_named_by_their_kind() {
    use ErrorKind::{Malformed, Protocol};
    for (bytes, kind) in [
        (&b"\x36\x05\0\x01t\0\x01"[..], Malformed),         // QoS 3
        (b"\x38\x03\0\x01t", Malformed),                    // QoS 0 and sent before
        (b"\x30\x04\0\x01+\0", Protocol),                   // a wildcard in the topic
        (b"\x30\x03\0\0\0", Protocol),                      // no topic and no alias
        (b"\x32\x06\0\x01t\0\0\0", Protocol),               // packet identifier 0
        (b"\x30\x06\0\x01t\x02\x0b\x01", Protocol),         // a subscription identifier from a client
        (b"\x30\x08\0\x01t\x04\x01\x01\x01\x01", Protocol), // the same property twice
        (b"\x30\x06\0\x01t\x02\x01\x02", Protocol),         // payload format 2
        (b"\x30\x05\0\x01t\x01\x7f", Malformed),            // an unknown property
        (b"\x30\x04\0\x01\0\0", Malformed),                 // U+0000
        (b"\x30\x04\0\x01\xff\0", Malformed),               // not UTF-8
        (b"\x82\x03\0\x01\0", Protocol),                    // no filter
        (b"\x82\x07\0\x01\0\0\x01a\xc0", Malformed),        // reserved options
        (b"\x82\x07\0\x01\0\0\x01a\x30", Protocol),         // retain handling 3
        (b"\x80\x07\0\x01\0\0\x01a\0", Malformed),          // wrong flags
        (b"\xc0\x01\0", Malformed),                         // too long
        (b"\x90\x02\0\x01", Protocol),                      // a packet of servers
        (b"\0\0", Malformed),
        (b"\x40\x03\0\x01\x42", Protocol), // a reason code that does not exist
    ] {
        assert_eq!(error(Version::V5, bytes), kind, "{bytes:x?}");
    }
    assert_eq!(error(Version::V3, b"\xf0\0"), Malformed);
}

#[test]
fn length_is_known_as_soon_as_possible() {
    use PacketLength::{Known, Unknown};
    for (bytes, length) in [
        (&b""[..], Ok(Unknown)),
        (b"\x30", Ok(Unknown)),
        (b"\x30\x80", Ok(Unknown)),
        (b"\x30\x05", Ok(Known(7))),
        (b"\x30\x80\x01", Ok(Known(131))),
    ] {
        assert_eq!(PacketLength::read(bytes, 1_000), length, "{bytes:x?}");
    }
    let kind = |bytes| PacketLength::read(bytes, 1_000).unwrap_err().reason();
    assert_eq!(kind(b"\x30\xff\x7f"), Reason::PacketTooLarge);
    assert_eq!(kind(b"\x30\xff\xff\xff\xff\x01"), Reason::MalformedPacket);
}

#[test]
fn length_with_more_bytes_than_necessary_is_refused_only_in_version_5() {
    let ping = b"\xc0\x80\x80\0";
    assert!(matches!(read(Version::V3, ping), Ok(Packet::PingReq)));
    assert_eq!(error(Version::V5, ping), ErrorKind::Malformed);
    let connect = b"\x10\x8c\0\0\x04MQTT\x04\x02\0\0\0\0";
    assert!(matches!(read(Version::V5, connect), Ok(Packet::Connect(_))));
    assert_eq!(error(Version::V3, b"\x10\x8d\0\0\x04MQTT\x05\x02\0\0\0\0\0"), ErrorKind::Malformed);
    assert_eq!(error(Version::V5, b"\x30\x05\0\x01t\x80\0"), ErrorKind::Malformed, "the length of the properties");
}

#[test]
fn bits_that_version_3_1_leaves_unused_are_checked_only_in_later_versions() {
    for packet in [
        &b"\x8a\x06\0\x01\0\x01a\x01"[..], // a repeated SUBSCRIBE
        b"\xaa\x05\0\x01\0\x01a",          // a repeated UNSUBSCRIBE
        b"\x6a\x02\0\x01",                 // a repeated PUBREL
        b"\x60\x02\0\x01",                 // a PUBREL without a QoS
        b"\x42\x02\0\x01",                 // a PUBACK with a QoS
        b"\x38\x03\0\x01t",                // a repeated message with QoS 0
        b"\x82\x06\0\x01\0\x01a\x41",      // more bits than those of the QoS
        b"\xc8\0",
        b"\xe2\0",
    ] {
        assert!(Packet::read_dialect(Dialect::of_level(3), packet).is_ok(), "{packet:x?}");
        assert_eq!(error(Version::V3, packet), ErrorKind::Malformed, "{packet:x?}");
    }
}

#[test]
fn connect_of_version_3_1_may_have_unused_flags_and_leave_out_credentials() {
    for (header, flags, rest, user_name) in [
        (0x18, 0x02, &b""[..], None),
        (0x10, 0x03, b"", None),
        (0x10, 0x2a, b"", None),
        (0x10, 0xc2, b"", None),
        (0x10, 0xc2, b"\0\x01u", Some("u")),
    ] {
        let connect = |name: &[u8]| {
            let body = [name, &[flags], b"\0\0\0\x01c", rest].concat();
            [&[header, u8::try_from(body.len()).unwrap()], &body[..]].concat()
        };
        let old = connect(b"\0\x06MQIsdp\x03");
        let Ok(Packet::Connect(read)) = read(Version::V3, &old) else { panic!("{old:x?}") };
        assert_eq!((read.user_name, read.password, read.will.is_some()), (user_name, None, false));
        assert_eq!(error(Version::V3, &connect(b"\0\x04MQTT\x04")), ErrorKind::Malformed, "{flags:#x}");
    }
}

#[test]
fn bridge_gets_no_echo_and_keeps_retain_flags() {
    for connect in [&b"\x10\x0d\0\x04MQTT\x84\x02\0\0\0\x01b"[..], b"\x10\x0f\0\x06MQIsdp\x83\x02\0\0\0\x01b"] {
        let dialect = Dialect::of_connect(connect);
        assert!(matches!(Packet::read_dialect(dialect, connect), Ok(Packet::Connect(_))));
        assert_eq!(dialect.version(), Version::V3);
        let packet = Packet::read_dialect(dialect, b"\x82\x13\0\x01\0\x01a\x01\0\x0a$share/g/a\x01");
        let Ok(Packet::Subscribe(subscribe)) = packet else { panic!("{packet:?}") };
        let options = subscribe.filters.iter().map(|(_, options)| (options.no_local, options.retain_as_published));
        assert_eq!(options.collect::<Vec<_>>(), [(true, true), (false, true)]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Any bytes are read or refused. Nothing panics.
    #[test]
    fn any_bytes_are_handled(kind in 0_u8..=255, body in prop::collection::vec(prop_oneof![Just(0_u8), Just(1), any::<u8>()], 0..60)) {
        let bytes = [&[kind, u8::try_from(body.len()).unwrap()], &body[..]].concat();
        for version in [Version::V3, Version::V5] {
            if let Ok(Packet::Publish(publish)) = Packet::read(version, &bytes) {
                let _ = publish.forwarded();
            }
        }
    }
}
