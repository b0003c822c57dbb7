//! Writes messages.

use super::{Code, Header, PAYLOAD_MARKER, Token};

/// A message to write. Options can be added in any order.
#[derive(Debug, Clone)]
pub struct Outgoing<'a> {
    header: Option<Header>,
    code: Code,
    token: Token,
    options: Vec<(u16, OptionValue<'a>)>,
}

#[derive(Debug, Clone, Copy)]
enum OptionValue<'a> {
    Number(u32),
    Bytes(&'a [u8]),
}

impl<'a> Outgoing<'a> {
    /// A datagram, or without a header a frame.
    #[must_use]
    pub fn new(header: Option<Header>, code: Code, token: Token) -> Self {
        Self { header, code, token, options: Vec::new() }
    }

    /// Adds an option whose value is a number.
    pub fn number(&mut self, option: u16, value: u32) -> &mut Self {
        self.add(option, OptionValue::Number(value))
    }

    /// Adds an option whose value is text or bytes, of less than 64 KiB.
    pub fn bytes(&mut self, option: u16, value: &'a [u8]) -> &mut Self {
        self.add(option, OptionValue::Bytes(value))
    }

    fn add(&mut self, option: u16, value: OptionValue<'a>) -> &mut Self {
        let position = self.options.partition_point(|(earlier, _)| *earlier <= option);
        self.options.insert(position, (option, value));
        self
    }

    /// Replaces the content of `out` by the message.
    pub fn write(&self, payload: &[u8], out: &mut Vec<u8>) {
        out.clear();
        if let Some(Header { kind, message_id }) = self.header {
            out.extend([0x40 | (kind as u8) << 4 | self.token.len, self.code.0]);
            out.extend(message_id.to_be_bytes());
            out.extend_from_slice(self.token.as_bytes());
        }
        self.write_options(out);
        if !payload.is_empty() {
            out.push(PAYLOAD_MARKER);
        }
        if self.header.is_none() {
            let (nibble, more) = extended(out.len() + payload.len());
            let head = [nibble << 4 | self.token.len].into_iter().chain(more).chain([self.code.0]);
            out.splice(..0, head.chain(self.token.as_bytes().iter().copied()));
        }
        out.extend_from_slice(payload);
    }

    fn write_options(&self, out: &mut Vec<u8>) {
        let mut last = 0;
        for (option, value) in &self.options {
            let digits;
            let value = match *value {
                OptionValue::Bytes(bytes) => bytes,
                OptionValue::Number(number) => {
                    digits = number.to_be_bytes();
                    &digits[number.leading_zeros() as usize / 8..]
                }
            };
            let (delta, more_delta) = extended((option - last).into());
            let (len, more_len) = extended(value.len());
            out.push(delta << 4 | len);
            out.extend(more_delta.chain(more_len));
            out.extend_from_slice(value);
            last = *option;
        }
    }
}

/// A length or a delta: its four bits, and the bytes that follow them.
fn extended(number: usize) -> (u8, impl Iterator<Item = u8>) {
    let (nibble, rest, bytes) = match number {
        0..13 => (number.to_le_bytes()[0], 0, 0),
        13..269 => (13, number - 13, 1),
        269..65_805 => (14, number - 269, 2),
        _ => (15, number - 65_805, 4),
    };
    (nibble, (0..bytes).rev().map(move |byte: usize| rest.to_le_bytes()[byte]))
}
