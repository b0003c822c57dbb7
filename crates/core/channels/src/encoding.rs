//! Published messages as WebSocket frames. All sockets with the same format and compression share them.

use bytes::Bytes;
use tickwire_pubsub::{Broadcast, FrameSlot, RARE_FRAME_SLOTS};
use tickwire_workers::{ENCODINGS, Encoding, unstable::BATCH_ENCODING};

use crate::{
    deflate::Window,
    serializer::{Wire, WireFormat, broadcast_frame, conflated_frame},
};

/// Per format: one without compression, and one for each window.
const PER_FORMAT: usize = 1 + Window::COUNT;
const COUNT: usize = WireFormat::COUNT * PER_FORMAT;
const _: () = assert!(COUNT <= ENCODINGS && WireFormat::COUNT * Window::COUNT <= RARE_FRAME_SLOTS);

static ALL: [Encoding; COUNT] = {
    const FIRST: Encoding = Encoding { number: 0, frame, merged_frame };
    let mut all = [FIRST; COUNT];
    let mut number = 1;
    while number < COUNT {
        all[number].number = number;
        number += 1;
    }
    all
};

/// The encoding of sockets with this format and compression.
pub(crate) fn encoding(wire: Wire) -> &'static Encoding {
    &ALL[wire.format.index() * PER_FORMAT + wire.deflate.map_or(0, |window| 1 + window.index())]
}

/// Tells the workers which sockets can be written the frames of a batch.
pub(crate) fn register_batch_encoding() {
    BATCH_ENCODING.get_or_init(|| encoding(Wire { format: WireFormat::V2, deflate: None }));
}

fn wire(number: usize) -> Wire {
    let format = WireFormat::ALL[number / PER_FORMAT];
    Wire { format, deflate: (number % PER_FORMAT).checked_sub(1).map(|index| Window::ALL[index]) }
}

fn frame(number: usize, message: &Broadcast) -> Option<&Bytes> {
    shared_frame(wire(number), message)
}

fn merged_frame(number: usize, message: &Broadcast, n: u64) -> Option<Bytes> {
    match message.merged_payload(n) {
        Some(payload) => broadcast_frame(wire(number), &message.topic, &message.event, &payload).ok(),
        None => conflated_frame(wire(number), &message.topic, &message.event, &message.payload, n).ok(),
    }
}

const fn frame_slot(format: WireFormat) -> FrameSlot {
    match format {
        WireFormat::V1 => FrameSlot::PhoenixV1,
        WireFormat::V2 => FrameSlot::PhoenixV2,
    }
}

/// The frame of a message. `None`: this format cannot represent the message, and its sockets do not receive it.
pub(crate) fn shared_frame(wire: Wire, message: &Broadcast) -> Option<&Bytes> {
    let build = || broadcast_frame(wire, &message.topic, &message.event, &message.payload).ok();
    match wire.deflate {
        None => message.frame(frame_slot(wire.format).index(), build),
        Some(window) => message.rare_frame(wire.format.index() * Window::COUNT + window.index(), build),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, time::Instant};

    use tickwire_pubsub::{Epoch, Payload, Role, Stamp, Topic, unstable::batch_of};

    use super::*;

    /// After a partial write, a socket continues in the middle of the serializer's frame.
    #[test]
    fn batch_has_the_frames_of_the_serializer() {
        let updates = (1..=300).map(|len| (Stamp::default(), "1".repeat(len)));
        let batch = batch_of(&Topic::new("ticker:Az9._:/^=&-").unwrap(), updates).unwrap();
        let wire = Wire { format: WireFormat::V2, deflate: None };
        for index in 0..300 {
            assert_eq!(shared_frame(wire, batch.broadcast(index)).unwrap(), batch.frame(index));
        }
    }

    /// A message is compressed once per window, however many sockets receive it, and not at all for sockets without compression. A merged update
    /// belongs to one socket.
    #[test]
    fn frames_are_shared_by_sockets_with_the_same_format_and_window() {
        let windows = [None, Some(Window::Full), Some(Window::Small)];
        let wires = WireFormat::ALL.map(|format| windows.map(|deflate| Wire { format, deflate })).concat();
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq: 1 };
        let payload = Payload::Json(Bytes::from_static(br#"{"a":"aaaaaaaaaaaaaaaa"}"#));
        let topic = Topic::new("a").unwrap();
        let message = Broadcast::latest(topic, "e".into(), payload, Role::Update, stamp, Instant::now());
        let mut frames = HashSet::new();
        for (number, wire_of) in wires.iter().enumerate() {
            let encoding = encoding(*wire_of);
            assert_eq!((encoding.number, wire(number)), (number, *wire_of));
            let first = (encoding.frame)(number, &message).unwrap();
            assert_eq!(first.as_ptr(), (encoding.frame)(number, &message).unwrap().as_ptr());
            assert!(frames.insert(first.as_ptr()));
        }
        let merged = merged_frame(encoding(wires[4]).number, &message, 3).unwrap();
        assert_eq!(merged[0], 0xc1, "compressed");
        let text = crate::deflate::inflate(&merged[2..], 1_000).unwrap();
        assert_eq!(text, br#"[null,null,"a","e",{"a":"aaaaaaaaaaaaaaaa","n":3}]"#);
    }
}
