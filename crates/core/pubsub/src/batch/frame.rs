//! The frame of an update: a WebSocket header and `[null,null,"TOPIC","update",PAYLOAD]`.

use std::ops::Range;

/// The first byte of a WebSocket frame with a whole text.
const TEXT: u8 = 0x81;
/// The second byte if the length is at least this high. The length then follows in 16 bits.
const LONG: u8 = 126;

const BEFORE_TOPIC: &[u8; 12] = br#"[null,null,""#;
const BEFORE_PAYLOAD: &[u8; 11] = br#"","update","#;

/// The place of a frame in a buffer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FramePosition {
    /// The start of the text behind the header.
    text: usize,
    text_len: u16,
    header_len: u8,
    topic_len: u8,
}

impl FramePosition {
    /// The place of the frame in a buffer that begins with it.
    pub(crate) fn at_start(self) -> Self {
        Self { text: self.header_len.into(), ..self }
    }

    #[inline]
    pub(crate) fn whole(self) -> Range<usize> {
        self.text - usize::from(self.header_len)..self.text + usize::from(self.text_len)
    }

    #[inline]
    pub(crate) fn topic(self) -> Range<usize> {
        let start = self.text + BEFORE_TOPIC.len();
        start..start + usize::from(self.topic_len)
    }

    #[inline]
    pub(crate) fn payload(self) -> Range<usize> {
        self.topic().end + BEFORE_PAYLOAD.len()..self.whole().end - 1
    }
}

/// Appends a frame. A short one leaves two unused bytes in front of it.
#[inline]
pub(crate) fn write(out: &mut Vec<u8>, topic: &str, payload: impl FnOnce(&mut Vec<u8>)) -> FramePosition {
    debug_assert!(topic.bytes().all(|byte| IS_PLAIN[usize::from(byte)]), "JSON needs an escape for {topic:?}");
    out.extend_from_slice(&[TEXT, LONG, 0, 0]);
    let text = out.len();
    out.extend_from_slice(BEFORE_TOPIC);
    out.extend_from_slice(topic.as_bytes());
    out.extend_from_slice(BEFORE_PAYLOAD);
    payload(out);
    out.push(b']');
    let topic_len = u8::try_from(topic.len()).expect("the topic of an update has at most 255 bytes");
    let text_len = u16::try_from(out.len() - text).expect("an update has less than 64 KiB");
    let (header_len, header_end) = match text_len.to_be_bytes() {
        [0, short] if short < LONG => (2, [TEXT, short]),
        long => (4, long),
    };
    out[text - 2..text].copy_from_slice(&header_end);
    FramePosition { text, text_len, header_len, topic_len }
}

/// Finds the frame that begins at `start`. `None` if it is cut, or has another form. The payload is not checked.
#[inline]
pub(crate) fn read(bytes: &[u8], start: usize) -> Option<FramePosition> {
    let (header_len, text_len) = match *bytes.get(start..)? {
        [TEXT, short, ..] if short < LONG => (2, u16::from(short)),
        [TEXT, LONG, high, low, ..] if high > 0 || low >= LONG => (4, u16::from_be_bytes([high, low])),
        _ => return None,
    };
    let text = start + usize::from(header_len);
    let rest = bytes.get(text..text + usize::from(text_len))?.strip_prefix(BEFORE_TOPIC)?;
    let topic_len = rest.iter().position(|&byte| !IS_PLAIN[usize::from(byte)])?;
    rest[topic_len..].strip_prefix(BEFORE_PAYLOAD)?.strip_suffix(b"]")?;
    Some(FramePosition { text, text_len, header_len, topic_len: topic_len.try_into().ok()? })
}

/// The bytes that a topic may have.
const IS_PLAIN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = b'#';
    while byte <= b'~' {
        table[byte as usize] = byte != b'\\';
        byte += 1;
    }
    table
};
