//! Divides the received bytes into WebSocket frames, without copying complete frames.

pub(crate) use tickwire_channels::websocket::Opcode;

/// The kind of a frame, as far as the bench distinguishes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A complete text or binary message.
    Message,
    Close,
    Ping,
    Pong,
    /// A fragment, a masked frame, or a frame with a reserved bit. None of the measured servers sends them.
    Unexpected,
}

/// A frame at the start of the received bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: Kind,
    pub(crate) payload: &'a [u8],
    /// The length of the whole frame.
    pub(crate) len: usize,
}

/// Largest head of a response.
pub(crate) const HEAD_MAX: usize = 8 << 10;

/// The length of the response head. 0 if it is incomplete. An error if the server refused the socket.
pub(crate) fn head(bytes: &[u8]) -> Result<usize, String> {
    let Some(end) = memchr::memmem::find(bytes, b"\r\n\r\n") else {
        let too_long = bytes.len() > HEAD_MAX;
        return if too_long { Err("the response to the upgrade is too long".to_owned()) } else { Ok(0) };
    };
    let head = String::from_utf8_lossy(&bytes[..end]);
    let status = head.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) == Some("101") { Ok(end + 4) } else { Err(status.to_owned()) }
}

/// The first frame, if it is complete.
#[inline]
pub(crate) fn split(bytes: &[u8]) -> Option<Frame<'_>> {
    let (&first, &second) = (bytes.first()?, bytes.get(1)?);
    let (header, payload) = match second & 0x7f {
        126 => (4usize, usize::from(u16::from_be_bytes([*bytes.get(2)?, *bytes.get(3)?]))),
        127 => {
            let len: [u8; 8] = bytes.get(2..10)?.try_into().ok()?;
            (10, usize::try_from(u64::from_be_bytes(len)).ok()?)
        }
        len => (2, usize::from(len)),
    };
    let kind = match first {
        _ if second & 0x80 != 0 => Kind::Unexpected,
        0x81 | 0x82 => Kind::Message,
        0x88 => Kind::Close,
        0x89 => Kind::Ping,
        0x8a => Kind::Pong,
        _ => Kind::Unexpected,
    };
    let len = header.checked_add(payload)?;
    Some(Frame { kind, payload: bytes.get(header..len)?, len })
}

#[cfg(test)]
mod tests {
    use tickwire_channels::websocket::Header;

    use super::*;

    #[test]
    fn frames_of_all_lengths_are_separated() {
        for len in [0, 1, 125, 126, 65_535, 65_536] {
            let mut bytes = Header::new(Opcode::Text, len).as_ref().to_vec();
            bytes.resize(bytes.len() + len, b'x');
            let whole = bytes.len();
            bytes.extend_from_slice(b"next");
            let frame = split(&bytes).unwrap();
            assert_eq!((frame.kind, frame.payload.len(), frame.len), (Kind::Message, len, whole));
            assert_eq!(split(&bytes[..whole - 1]).filter(|_| len > 0), None);
        }
        assert_eq!(split(&[]), None);
        assert_eq!(split(&[0x88, 2, 3]), None);
        // A first fragment, a later fragment, a compressed message and a masked one.
        for first in [[0x01, 0], [0x00, 0], [0xc1, 0], [0x81, 0x80]] {
            assert_eq!(split(&first).unwrap().kind, Kind::Unexpected);
        }
    }
}
