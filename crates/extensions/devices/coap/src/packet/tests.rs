use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::*;

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(5683), failure_persistence: None, ..ProptestConfig::with_cases(500) }
}

/// Lengths and numbers on both sides of each change of their format.
fn options() -> impl Strategy<Value = Vec<(u16, Vec<u8>)>> {
    let number = prop_oneof![0..16_u16, 260..300_u16, any::<u16>()];
    let len = prop_oneof![0..16_usize, 265..272_usize];
    vec((number, len.prop_map(|len| vec![7; len])), 0..6)
}

fn written(header: Option<Header>, token: &[u8], options: &[(u16, Vec<u8>)], payload: &[u8]) -> Vec<u8> {
    let mut message = Outgoing::new(header, Code::POST, Token::new(token).unwrap());
    for (number, value) in options {
        message.bytes(*number, value);
    }
    let mut bytes = Vec::new();
    message.write(payload, &mut bytes);
    bytes
}

fn listed(packet: &Packet<'_>) -> Vec<(u16, Vec<u8>)> {
    packet.options.map(|(number, value)| (number, value.to_vec())).collect()
}

/// Compares a valid datagram with the result of another decoder.
fn assert_same_as_coap_lite(datagram: &[u8], packet: &Packet<'_>) {
    let other = coap_lite::Packet::from_bytes(datagram).unwrap();
    let options = other.options().flat_map(|(number, values)| values.iter().map(|value| (*number, value.clone())));
    assert_eq!(options.collect::<Vec<_>>(), listed(packet));
    assert_eq!(other.header.message_id, packet.header.unwrap().message_id);
    assert_eq!((other.get_token(), &other.payload[..]), (packet.token.as_bytes(), packet.payload));
}

const HEADER: Header = Header { kind: Kind::NonConfirmable, message_id: 0x1234 };

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn written_datagram_is_read_by_both_decoders(token in vec(any::<u8>(), 0..=8), mut options in options(), payload in vec(any::<u8>(), 0..20)) {
        let datagram = written(Some(HEADER), &token, &options, &payload);
        let packet = Packet::read_datagram(&datagram).unwrap();
        options.sort_by_key(|(number, _)| *number);
        assert_eq!((packet.header, packet.token.as_bytes(), packet.payload), (Some(HEADER), &token[..], &payload[..]));
        assert_eq!(listed(&packet), options);
        // The other decoder adds the extended deltas from 256 to 268 in one byte.
        if options.iter().all(|(number, _)| *number < 256) {
            assert_same_as_coap_lite(&datagram, &packet);
        }
    }

    #[test]
    fn written_frame_is_read(options in options(), len in prop_oneof![0..300_usize, 65_000..66_000_usize]) {
        let frame = written(None, b"ab", &options, &vec![1; len]);
        assert_eq!(Packet::frame_len(&frame[..frame.len().min(5)]), Some(frame.len() as u64));
        let packet = Packet::read_frame(&frame).unwrap();
        assert_eq!((packet.code, packet.options.count(), packet.payload.len()), (Code::POST, options.len(), len));
        assert_eq!(Packet::read_frame(&frame[..frame.len() - 1]), Err(TRUNCATED));
    }

    #[test]
    fn accepted_bytes_are_written_the_same_again(rest in vec(prop_oneof![0..0x30_u8, any::<u8>()], 0..12), token_len in 0..3_u8) {
        let datagram = [&[0x50 | token_len, 2, 0x12, 0x34][..], &rest].concat();
        if let Ok(packet) = Packet::read_datagram(&datagram) {
            assert_eq!(written(packet.header, packet.token.as_bytes(), &listed(&packet), packet.payload), datagram);
        }
    }
}

#[test]
fn format_errors_are_named() {
    let cases: [(&[u8], &str); 8] = [
        (b"\x40\x01\0", "no header"),
        (b"\x80\x01\0\0", "no header"),
        (b"\x49\x01\0\x00123456789", "more than 8 bytes"),
        (b"\x42\x01\0\0a", "truncated"),
        (b"\x40\0\0\0\0", "empty message"),
        (b"\x40\x01\0\0\xff", "no payload"),
        (b"\x40\x01\0\0\xf1a", "reserved"),
        (b"\x40\x01\0\0\xe0\xff\xff", "above 65535"),
    ];
    for (datagram, cause) in cases {
        let error = Packet::read_datagram(datagram).unwrap_err();
        assert!(error.0.contains(cause), "{datagram:?}: {error}");
    }
}

#[test]
fn numbers_have_no_leading_zeros() {
    let mut bytes = Vec::new();
    Outgoing::new(None, Code::CONTENT, Token::default()).number(14, 0).number(6, 0x100).write(b"", &mut bytes);
    assert_eq!(bytes, b"\x40\x45\x62\x01\0\x80");
}

#[test]
fn block_has_its_offset() {
    let block = Block::read(&[0x12, 0x3a]).unwrap();
    assert_eq!((block.number, block.has_more, block.size(), block.offset()), (0x123, true, 64, 0x123 * 64));
    assert_eq!(block.bits(), 0x123a);
    assert_eq!(Block::read(&[1, 2, 3, 4]), None);
}
