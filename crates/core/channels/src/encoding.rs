//! Published messages as WebSocket frames. All sockets with the same format and compression share them.

use std::{borrow::Cow, cell::RefCell, io::Write as _};

use bytes::{Bytes, BytesMut};
use tickwire_pubsub::{Broadcast, FrameSlot, Payload, RARE_FRAME_SLOTS};
use tickwire_workers::{BATCH_ENCODING, ENCODINGS, Encoding};

use crate::{
    deflate::Window,
    serializer::{Wire, WireFormat, broadcast_frame, conflated_frame},
    websocket::{Header, Opcode},
};

/// Per format: one without compression, and one for each window.
const PER_FORMAT: usize = 1 + Window::COUNT;
const COUNT: usize = WireFormat::COUNT * PER_FORMAT;
const _: () = assert!(COUNT <= ENCODINGS && WireFormat::COUNT * Window::COUNT <= RARE_FRAME_SLOTS);

/// The format that most clients use, and that batches have.
const PLAIN_V2: Wire = Wire { format: WireFormat::V2, deflate: None };

/// The size of the buffer for spliced frames. A socket that has accepted only a part of such a frame keeps its buffer alive.
const SPLICED_BYTES: usize = 4_096;

thread_local! {
    static SPLICED: RefCell<BytesMut> = RefCell::default();
}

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
    BATCH_ENCODING.get_or_init(|| encoding(PLAIN_V2));
}

fn wire(number: usize) -> Wire {
    let format = WireFormat::ALL[number / PER_FORMAT];
    Wire { format, deflate: (number % PER_FORMAT).checked_sub(1).map(|index| Window::ALL[index]) }
}

fn frame(number: usize, message: &Broadcast) -> Option<&Bytes> {
    shared_frame(wire(number), message)
}

fn merged_frame(number: usize, message: &Broadcast, n: u64) -> Option<Bytes> {
    let wire = wire(number);
    let Broadcast { topic, event, payload, .. } = message;
    if let Some(payload) = message.merged_payload(n) {
        return broadcast_frame(wire, topic, event, &payload).ok();
    }
    if wire == PLAIN_V2
        && let Some(frame) = spliced_frame(message, n)
    {
        return Some(frame);
    }
    message
        .shared_conflated_frame(number, n, || conflated_frame(wire, topic, event, payload, n).ok())
        .map(Cow::into_owned)
}

/// Copies the [`PLAIN_V2`] frame of an update and inserts `n`, which costs less than keeping the result for other sockets. `None` unless the
/// payload is a short, compact object with members.
fn spliced_frame(message: &Broadcast, n: u64) -> Option<Bytes> {
    let Payload::Json(json) = &message.payload else { return None };
    if n < 2 || json.len() > SPLICED_BYTES / 4 || !json.starts_with(br#"{""#) {
        return None;
    }
    let ([_, 126, _, _, text @ .., b'}', b']'] | [_, 0..126, text @ .., b'}', b']']) =
        &shared_frame(PLAIN_V2, message)?[..]
    else {
        return None;
    };
    let mut end = [0; 32];
    let mut unused = &mut end[..];
    write!(unused, r#","n":{n}}}]"#).ok()?;
    let unused = unused.len();
    let end = &end[..end.len() - unused];
    let header = Header::new(Opcode::Text, text.len() + end.len());
    SPLICED.with_borrow_mut(|buffer| {
        // This reuses the buffer if all its frames have been written.
        if !buffer.try_reclaim(SPLICED_BYTES) && buffer.capacity() < Header::LEN_MAX + text.len() + end.len() {
            *buffer = BytesMut::with_capacity(SPLICED_BYTES);
        }
        for part in [header.as_ref(), text, end] {
            buffer.extend_from_slice(part);
        }
        Some(buffer.split().freeze())
    })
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

    use tickwire_pubsub::{Epoch, Role, Stamp, Topic, batch_of};

    use super::*;

    /// After a partial write, a socket continues in the middle of the serializer's frame.
    #[test]
    fn batch_has_the_frames_of_the_serializer() {
        let updates = (1..=300).map(|len| (Stamp::default(), "1".repeat(len)));
        let batch = batch_of(&Topic::new("ticker:Az9._:/^=&-").unwrap(), updates).unwrap();
        let wire = Wire { format: WireFormat::V2, deflate: None };
        for index in 0..300 {
            let Broadcast { topic, event, payload, .. } = &**batch.broadcast(index);
            assert_eq!(broadcast_frame(wire, topic, event, payload).unwrap(), batch.frame(index));
            assert_eq!(shared_frame(wire, batch.broadcast(index)).unwrap(), batch.frame(index));
        }
    }

    fn update(json: String) -> Broadcast {
        Broadcast::latest(
            Topic::new("a").unwrap(),
            "e".into(),
            Payload::Json(json.into()),
            Role::Update,
            Stamp::default(),
            Instant::now(),
        )
    }

    #[test]
    fn spliced_frames_equal_those_of_the_serializer() {
        let usual = (0..300).map(|len| (format!(r#"{{"a":"{}"}}"#, "a".repeat(len)), true));
        let unusual = ["{}", "{ }", "[{}]", "1", r#" {"a":1}"#, r#"{"a":1} "#].map(|json| (json.to_owned(), false));
        for (json, is_spliced) in usual.chain(unusual) {
            let message = update(json);
            assert_eq!(spliced_frame(&message, 2).is_some(), is_spliced, "{message:?}");
            let counts = [1, 2, 10, u64::MAX];
            let expected = counts.map(|n| conflated_frame(PLAIN_V2, "a", "e", &message.payload, n).ok());
            assert_eq!(counts.map(|n| merged_frame(encoding(PLAIN_V2).number, &message, n)), expected);
        }
    }

    #[test]
    fn update_shares_its_first_sixteen_conflated_frames() {
        let message = update(r#"{"a":1}"#.to_owned());
        for n in 2..20 {
            for wire in WireFormat::ALL.map(|format| Wire { format, deflate: Some(Window::Full) }) {
                let [first, second] = [n, n].map(|n| merged_frame(encoding(wire).number, &message, n).unwrap());
                assert_eq!(first, conflated_frame(wire, "a", "e", &message.payload, n).unwrap());
                assert_eq!(first.as_ptr() == second.as_ptr(), n < 10);
            }
        }
    }

    /// A message is compressed once per window, however many sockets receive it, and not at all for sockets without compression.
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
