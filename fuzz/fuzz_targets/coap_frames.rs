//! CoAP frames of a connection: their length does not depend on how much has arrived, decoding needs no memory, and a valid frame is written the same
//! again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_coap::packet::{Outgoing, Packet};
use tickwire_fuzz::peak_of;

/// The first byte and the longest extended length.
const LENGTH_BYTES_MAX: usize = 5;

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    while let Some(len) = Packet::frame_len(rest) {
        for arrived in 0..=rest.len().min(LENGTH_BYTES_MAX) {
            assert!(Packet::frame_len(&rest[..arrived]).is_none_or(|early| early == len));
        }
        let Some((frame, after)) = usize::try_from(len).ok().and_then(|len| rest.split_at_checked(len)) else {
            return assert!(Packet::read_frame(rest).is_err(), "a part of a frame is accepted");
        };
        check(frame);
        rest = after;
    }
    assert!(rest.len() < LENGTH_BYTES_MAX, "{} bytes do not say their length", rest.len());
});

fn check(frame: &[u8]) {
    let (read, peak) = peak_of(|| Packet::read_frame(frame));
    assert_eq!(peak, 0, "a packet must borrow its parts");
    let Ok(packet) = read else { return };
    let mut message = Outgoing::new(packet.header, packet.code, packet.token);
    for (number, value) in packet.options {
        message.bytes(number, value);
    }
    let mut written = Vec::new();
    message.write(packet.payload, &mut written);
    assert_eq!(written, frame);
}
