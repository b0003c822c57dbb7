//! Decodes frames from clients.

use bytes::Bytes;

use super::{
    BadClose, COMPRESSED, CONTROL_PAYLOAD_MAX, FIN, Incoming, LEN, Limits, MASKED, Opcode, ProtocolError, RESERVED,
    apply_mask,
};
use crate::deflate;

/// Decodes the data of one client into messages.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The received part of a header.
    header: [u8; ClientHeader::LEN_MAX],
    header_len: usize,
    /// A frame with a complete header and an incomplete payload.
    frame: Option<ClientHeader>,
    /// The received payload of a control frame. Control frames may come between the fragments of a message.
    control: Vec<u8>,
    /// The incomplete data message.
    message: Option<PartialMessage>,
    /// Whether messages may be compressed.
    deflate: bool,
}

/// The header of a client's frame. `remaining` and `mask` change while the payload is read.
#[derive(Debug, Clone, Copy)]
struct ClientHeader {
    opcode: Opcode,
    fin: bool,
    /// Rotated so that its first byte belongs to the next byte of the payload.
    mask: [u8; 4],
    remaining: usize,
}

/// An incomplete data message.
#[derive(Debug)]
struct PartialMessage {
    text: bool,
    compressed: bool,
    data: Vec<u8>,
    /// The length of the text that is known to be valid UTF-8.
    valid_len: usize,
}

impl Decoder {
    /// Creates a decoder for a connection with permessage-deflate.
    #[must_use]
    pub fn with_deflate() -> Self {
        Self { deflate: true, ..Self::default() }
    }

    /// Removes data from the front of `input` up to the end of the next message, and returns the message. `None` if `input` is used up. Call it
    /// again with the next data.
    ///
    /// # Errors
    /// If the client violates the protocol or a limit. The connection must be closed, and the decoder must not be used again.
    pub fn decode(&mut self, input: &mut &[u8], limits: &Limits) -> Result<Option<Incoming>, ProtocolError> {
        loop {
            let frame = match self.frame.take() {
                Some(frame) => frame,
                None => match self.read_header(input, limits)? {
                    Some(frame) => frame,
                    None => return Ok(None),
                },
            };
            let frame = self.read_payload(frame, input)?;
            if frame.remaining > 0 {
                self.frame = Some(frame);
                return Ok(None);
            }
            if let Some(incoming) = self.end_frame(frame, limits)? {
                return Ok(Some(incoming));
            }
        }
    }

    /// Removes and returns the received part of an incomplete message without compression, for protocols whose messages are only pieces of a
    /// stream. [`decode`](Self::decode) later returns the rest.
    pub fn take_partial(&mut self) -> Option<Incoming> {
        let message = self.message.as_mut().filter(|message| !message.compressed)?;
        let len = if message.text { std::mem::take(&mut message.valid_len) } else { message.data.len() };
        let rest = message.data.split_off(len);
        let part = Bytes::from(std::mem::replace(&mut message.data, rest));
        (len > 0).then(|| if message.text { Incoming::Text(part) } else { Incoming::Binary(part) })
    }

    /// Reads a header, which may arrive in several pieces. Each part is checked as soon as it is available.
    fn read_header(&mut self, input: &mut &[u8], limits: &Limits) -> Result<Option<ClientHeader>, ProtocolError> {
        if !self.fill_header(input, 2) {
            return Ok(None);
        }
        let [first, second, ..] = self.header;
        let opcode = self.check_start(first, second)?;
        let fin = first & FIN != 0;
        let len_end = match second & LEN {
            126 => 4,
            127 => 10,
            _ => 2,
        };
        if !self.fill_header(input, len_end) {
            return Ok(None);
        }
        let len = self.header[2..len_end].iter().fold(0, |len: u64, byte| len << 8 | u64::from(*byte));
        let len = if len_end == 2 { u64::from(second & LEN) } else { len };
        if (len_end == 4 && len < 126) || (len_end == 10 && len <= u64::from(u16::MAX)) {
            return Err(ProtocolError::LongLength { len });
        }
        let remaining = self.check_len(opcode, fin, len, limits)?;
        if !self.fill_header(input, len_end + 4) {
            return Ok(None);
        }
        self.header_len = 0;
        let mut mask = [0; 4];
        mask.copy_from_slice(&self.header[len_end..len_end + 4]);
        self.begin_message(opcode, first & COMPRESSED != 0, remaining.min(input.len()));
        Ok(Some(ClientHeader { opcode, fin, mask, remaining }))
    }

    /// Copies data until the header has `len` bytes. Returns whether it has.
    fn fill_header(&mut self, input: &mut &[u8], len: usize) -> bool {
        let missing = len.saturating_sub(self.header_len).min(input.len());
        let (taken, rest) = input.split_at(missing);
        self.header[self.header_len..self.header_len + missing].copy_from_slice(taken);
        self.header_len += missing;
        *input = rest;
        self.header_len >= len
    }

    /// Checks the first two bytes of a header.
    fn check_start(&self, first: u8, second: u8) -> Result<Opcode, ProtocolError> {
        let opcode = Opcode::new(first & 0x0f).ok_or(ProtocolError::ReservedOpcode { opcode: first & 0x0f })?;
        // The bit may be set only in the first frame of a data message.
        let allowed = if self.deflate && matches!(opcode, Opcode::Text | Opcode::Binary) { COMPRESSED } else { 0 };
        if first & RESERVED & !allowed != 0 {
            return Err(ProtocolError::ReservedBits { first });
        }
        if second & MASKED == 0 {
            return Err(ProtocolError::Unmasked);
        }
        let fin = first & FIN != 0;
        match opcode {
            Opcode::Close | Opcode::Ping | Opcode::Pong if !fin => Err(ProtocolError::FragmentedControl),
            Opcode::Close | Opcode::Ping | Opcode::Pong if usize::from(second & LEN) > CONTROL_PAYLOAD_MAX => {
                Err(ProtocolError::LongControl)
            }
            Opcode::Continuation if self.message.is_none() => Err(ProtocolError::StrayContinuation),
            Opcode::Continuation if !fin && second & LEN == 0 => Err(ProtocolError::EmptyFragment),
            Opcode::Text | Opcode::Binary if self.message.is_some() => Err(ProtocolError::Interleaved),
            _ => Ok(opcode),
        }
    }

    /// Checks the length of a payload before any of it is read. Lengths with the highest bit set are invalid, and exceed the limit anyway.
    fn check_len(&self, opcode: Opcode, fin: bool, len: u64, limits: &Limits) -> Result<usize, ProtocolError> {
        let max = limits.frame_max;
        let payload = usize::try_from(len).ok().filter(|len| *len <= max || opcode.is_control());
        let payload = payload.ok_or(ProtocolError::FrameTooBig { len, max })?;
        let fragment = match opcode {
            Opcode::Continuation => true,
            Opcode::Text | Opcode::Binary => !fin,
            Opcode::Close | Opcode::Ping | Opcode::Pong => false,
        };
        if fragment {
            let before = self.message.as_ref().map_or(0, |message| message.data.len());
            let (len, max) = (before.saturating_add(payload), limits.message_max);
            if len > max {
                return Err(ProtocolError::MessageTooBig { len, max });
            }
        }
        Ok(payload)
    }

    /// Allocates memory for the available part of the payload, not for its announced length. Clients must send data before the server allocates
    /// memory for it.
    fn begin_message(&mut self, opcode: Opcode, compressed: bool, available: usize) {
        if matches!(opcode, Opcode::Text | Opcode::Binary) {
            let data = Vec::with_capacity(available);
            self.message = Some(PartialMessage { text: opcode == Opcode::Text, compressed, data, valid_len: 0 });
        }
    }

    /// Reads the available part of a frame's payload. Returns the frame with its remaining length.
    fn read_payload(&mut self, mut frame: ClientHeader, input: &mut &[u8]) -> Result<ClientHeader, ProtocolError> {
        let (taken, rest) = input.split_at(frame.remaining.min(input.len()));
        *input = rest;
        let data = match &mut self.message {
            Some(message) if !frame.opcode.is_control() => &mut message.data,
            _ => &mut self.control,
        };
        let start = data.len();
        data.extend_from_slice(taken);
        apply_mask(&mut data[start..], frame.mask);
        frame.mask.rotate_left(taken.len() % 4);
        frame.remaining -= taken.len();
        match &mut self.message {
            Some(message) if !frame.opcode.is_control() => message.check(frame.fin && frame.remaining == 0)?,
            _ => {}
        }
        Ok(frame)
    }

    /// Ends a frame whose payload is complete. Returns `None` for a fragment if more fragments follow.
    fn end_frame(&mut self, frame: ClientHeader, limits: &Limits) -> Result<Option<Incoming>, ProtocolError> {
        if !frame.opcode.is_control() {
            let message = if frame.fin { self.message.take() } else { None };
            return message.map(|message| message.finish(limits)).transpose();
        }
        let payload = Bytes::from(std::mem::take(&mut self.control));
        match frame.opcode {
            Opcode::Ping => Ok(Some(Incoming::Ping(payload))),
            Opcode::Close => parse_close(&payload).map(Some),
            _ => Ok(Some(Incoming::Pong(payload))),
        }
    }
}

#[cfg(test)]
impl Decoder {
    /// The allocated memory in bytes.
    pub(super) fn allocated(&self) -> usize {
        self.control.capacity() + self.message.as_ref().map_or(0, |message| message.data.capacity())
    }
}

impl ClientHeader {
    /// Two bytes, eight bytes of length, and four bytes of mask.
    const LEN_MAX: usize = 14;
}

impl PartialMessage {
    /// Validates the new part of a text, so that invalid UTF-8 is refused before the end of the message. An incomplete text may end within a
    /// character.
    fn check(&mut self, complete: bool) -> Result<(), ProtocolError> {
        // Compressed messages are checked when they are complete. Checking earlier would need a decompressor per socket, or decompress the data
        // twice.
        if !self.text || self.compressed {
            return Ok(());
        }
        match simdutf8::compat::from_utf8(&self.data[self.valid_len..]) {
            Ok(text) => self.valid_len += text.len(),
            Err(error) if error.error_len().is_none() && !complete => self.valid_len += error.valid_up_to(),
            Err(_) => return Err(ProtocolError::InvalidUtf8),
        }
        Ok(())
    }

    /// Returns the complete message.
    fn finish(mut self, limits: &Limits) -> Result<Incoming, ProtocolError> {
        if self.compressed {
            self.data = deflate::inflate(&self.data, limits.message_max)?;
            self.compressed = false;
            self.check(true)?;
        }
        let data = Bytes::from(self.data);
        Ok(if self.text { Incoming::Text(data) } else { Incoming::Binary(data) })
    }
}

/// Parses a close frame. Valid codes are the ones that RFC 6455 §7.4 allows in frames. As in the RFC and in Phoenix, codes from 1012 to 2999 are
/// reserved. Codes from 3000 belong to applications.
fn parse_close(payload: &[u8]) -> Result<Incoming, ProtocolError> {
    let (code, reason) = match payload {
        [] => return Ok(Incoming::Close(None)),
        [_] => return Err(ProtocolError::BadClose { payload: BadClose::OneByte }),
        [high, low, reason @ ..] => (u16::from_be_bytes([*high, *low]), reason),
    };
    if matches!(code, 0..=999 | 1004..=1006 | 1012..=2999) {
        return Err(ProtocolError::BadClose { payload: BadClose::Code(code) });
    }
    let Ok(reason) = std::str::from_utf8(reason) else {
        return Err(ProtocolError::BadClose { payload: BadClose::Reason });
    };
    Ok(Incoming::Close(Some((code, reason.to_owned()))))
}
