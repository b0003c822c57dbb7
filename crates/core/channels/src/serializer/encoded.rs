//! Encoded messages with their WebSocket headers.

use std::fmt;

use bytes::{Buf as _, Bytes};

use super::Wire;
use crate::{
    deflate::compressed_frame,
    websocket::{Header, Opcode},
};

/// An encoded message, with a prepared WebSocket header.
#[derive(Clone, PartialEq, Eq)]
pub struct Encoded {
    opcode: Opcode,
    /// The position of the header in `bytes`.
    frame_at: u8,
    /// [`Header::LEN_MAX`] reserved bytes that end with the header, followed by the message.
    bytes: Bytes,
}

impl Encoded {
    /// Lets `write` append the message after the reserved bytes, then writes the header in front of it.
    pub(super) fn build(opcode: Opcode, len_hint: usize, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut out = Vec::with_capacity(Header::LEN_MAX + len_hint);
        out.resize(Header::LEN_MAX, 0);
        write(&mut out);
        let header = Header::new(opcode, out.len() - Header::LEN_MAX);
        let frame_at = Header::LEN_MAX - header.as_ref().len();
        out[frame_at..Header::LEN_MAX].copy_from_slice(header.as_ref());
        Self {
            opcode,
            frame_at: u8::try_from(frame_at).expect("a header has at most ten bytes"),
            bytes: Bytes::from(out),
        }
    }

    /// Whether the message is text or binary.
    #[must_use]
    pub fn opcode(&self) -> Opcode {
        self.opcode
    }

    /// The message without a header.
    #[must_use]
    pub fn into_message(mut self) -> Bytes {
        self.bytes.advance(Header::LEN_MAX);
        self.bytes
    }

    /// The message as a complete unmasked WebSocket frame.
    #[must_use]
    pub fn into_frame(mut self) -> Bytes {
        self.bytes.advance(self.frame_at.into());
        self.bytes
    }

    /// The message as a complete frame, compressed if the connection uses compression.
    #[must_use]
    pub fn into_frame_for(self, wire: Wire) -> Bytes {
        match wire.deflate {
            None => self.into_frame(),
            Some(window) => compressed_frame(self.opcode, &self.bytes[Header::LEN_MAX..], window),
        }
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({})", self.opcode, self.bytes[Header::LEN_MAX..].escape_ascii())
    }
}
