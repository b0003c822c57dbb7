use tickwire_proto::mesh::v1::{Notice, Packet};

use super::*;

fn bytes(hex: &str) -> Bytes {
    let digits: Vec<_> = hex.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect::<Vec<_>>().into()
}

/// The hello of a newer version: protocol versions 1 to 2, a capability, and an unknown field 99.
const HELLO: &str = "
    0a04 74657374 10 01 18 02 22 08 7a73746421323334 2a 01 62 30 07 3a 0c 302e302e302e303a34313030
    42 02 7a31 4a 05 322e302e30 50 02 5a 10 000102030405060708090a0b0c0d0e0f 9a06 03 616263";

/// A packet of a newer version: one run on the publish lane, one on an unknown lane 9, and an unknown field 99.
const PACKET: &str = "
    32 0a 08 04 10 02 1a 01 61 1a 01 62 32 07 08 09 10 02 1a 01 63 38 05 9a06 03 616263";

/// A notice of a newer version: an unknown state 9 and an unknown field 99.
const NOTICE: &str = "08 09 1a 05 0a 01 63 10 01 9a06 03 616263";

#[test]
fn messages_of_a_newer_version_are_decoded() {
    let hello = bytes(HELLO);
    let info = read_hello(&hello, "test", "10.0.0.7:9".parse().unwrap()).unwrap();
    let expected = NodeInfo {
        node: NodeId::new("b", 7),
        address: "10.0.0.7:4100".parse().unwrap(),
        zone: "z1".into(),
        version: "2.0.0".to_owned(),
        state: MemberState::Ready,
    };
    assert_eq!(info, expected);
    let packet = Packet::decode(bytes(PACKET)).unwrap();
    assert_eq!(packet.runs[0].messages, ["a", "b"]);
    assert_eq!((lane(packet.runs[0].lane), part(packet.runs[0].part)), (Some(Lane::Publish), Some(Part::PubSub)));
    assert_eq!((lane(packet.runs[1].lane), packet.ping), (None, 5));
    let notice = Notice::decode(bytes(NOTICE)).unwrap();
    assert_eq!((read_state(notice.state), read_node(&notice.linked[0])), (MemberState::Joining, NodeId::new("c", 1)));
}

/// Released nodes use these numbers. Nodes with other numbers could not talk to them.
#[test]
fn numbers_on_the_wire_never_change() {
    assert_eq!(Lane::ALL.map(lane_number), [1, 2, 3, 4, 5]);
    assert_eq!([Part::PubSub, Part::Market, Part::Presence, Part::Server].map(part_number), [2, 3, 4, 5]);
    for known in Lane::ALL {
        assert_eq!(lane(lane_number(known)), Some(known));
    }
    for known in [Part::PubSub, Part::Market, Part::Presence, Part::Server] {
        assert_eq!(part(part_number(known)), Some(known));
    }
    for state in [MemberState::Joining, MemberState::Ready, MemberState::Draining] {
        assert_eq!(read_state(write_state(state).into()), state);
    }
}

#[test]
fn invalid_hello_is_rejected_with_the_reason() {
    let info = NodeInfo {
        node: NodeId::new("a", 3),
        address: "10.0.0.1:4100".parse().unwrap(),
        zone: "z".into(),
        version: "1.0.0".to_owned(),
        state: MemberState::Draining,
    };
    let from = "10.0.0.7:9".parse().unwrap();
    let hello = write_hello("test", &info, Some([2; 16]), &[1; 32]);
    assert_eq!(read_hello(&hello, "test", from), Ok(info));
    assert_eq!(read_session_id(&hello), Some([2; 16]));
    assert_eq!(
        Hello::decode(hello.clone()).unwrap().capabilities.join(" "),
        "relay rest forward confirm state open symbols attract sessions trades logic batch books notices compact \
         history days signed",
        "nodes of the last release look for these names"
    );
    assert_eq!(read_hello(&hello, "other", from), Err(Refusal::Cluster));
    assert_eq!(read_hello(&Bytes::from_static(b"GET / HTTP/1.1"), "test", from), Err(Refusal::Nonsense));
    assert_eq!(read_hello(&Bytes::new(), "test", from), Err(Refusal::Cluster));
    let changed = |change: fn(&mut Hello)| {
        let mut hello = Hello::decode(hello.clone()).unwrap();
        change(&mut hello);
        read_hello(&hello.encode_to_vec().into(), "test", from).unwrap_err()
    };
    assert_eq!(changed(|hello| (hello.version_min, hello.version_max) = (2, 3)), Refusal::Version);
    assert_eq!(changed(|hello| hello.name.clear()), Refusal::Nonsense);
    assert_eq!(changed(|hello| hello.address = "nowhere".to_owned()), Refusal::Nonsense);
    assert_eq!(changed(|hello| hello.nonce.clear()), Refusal::Nonsense);
}
