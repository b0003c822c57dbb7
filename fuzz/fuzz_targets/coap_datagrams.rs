//! CoAP datagrams: decoding needs no memory, a valid datagram is written the same again, and another decoder reads the same.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_coap::packet::{Block, Header, Outgoing, Packet};
use tickwire_fuzz::peak_of;

fuzz_target!(|data: &[u8]| {
    let (read, peak) = peak_of(|| Packet::read_datagram(data));
    assert_eq!(peak, 0, "a packet must borrow its parts");
    let Ok(packet) = read else { return };
    assert_eq!(packet.header, Header::read(data));
    let mut message = Outgoing::new(packet.header, packet.code, packet.token);
    for (number, value) in packet.options {
        message.bytes(number, value);
        if let Some(block) = Block::read(value) {
            assert_eq!(Block::read(&block.bits().to_be_bytes()[1..]), Some(block));
        }
    }
    let mut written = Vec::new();
    message.write(packet.payload, &mut written);
    assert_eq!(written, data);
    // The other decoder adds the extended deltas from 256 to 268 in one byte.
    if packet.options.into_iter().all(|(number, _)| number < 256) {
        compare(data, &packet);
    }
});

fn compare(data: &[u8], packet: &Packet<'_>) {
    let other = coap_lite::Packet::from_bytes(data).expect("the other decoder must accept a valid datagram");
    let options = other.options().flat_map(|(number, values)| values.iter().map(|value| (*number, value.as_slice())));
    assert_eq!(options.collect::<Vec<_>>(), packet.options.collect::<Vec<_>>());
    assert_eq!(Some(other.header.message_id), packet.header.map(|header| header.message_id));
    assert_eq!((other.get_token(), other.payload.as_slice()), (packet.token.as_bytes(), packet.payload));
}
