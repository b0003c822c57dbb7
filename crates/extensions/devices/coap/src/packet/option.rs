//! The options of a message, and the numbers of the known options.

use super::{DecodeError, PAYLOAD_MARKER, TRUNCATED};

/// In the settings of a connection: the longest frame that the sender accepts.
pub const MAX_MESSAGE_SIZE: u16 = 2;
/// In the settings of a connection: the sender knows blocks.
pub const BLOCK_WISE_TRANSFER: u16 = 4;
/// The name of the server.
pub const URI_HOST: u16 = 3;
/// Tells the versions of a content apart.
pub const ETAG: u16 = 4;
/// 0 or 1 in a request, and the order of notifications.
pub const OBSERVE: u16 = 6;
/// The port of the server.
pub const URI_PORT: u16 = 7;
/// One level of the topic of a notification.
pub const LOCATION_PATH: u16 = 8;
/// One segment of the path.
pub const URI_PATH: u16 = 11;
/// The format of the payload.
pub const CONTENT_FORMAT: u16 = 12;
/// The seconds for which a response is valid.
pub const MAX_AGE: u16 = 14;
/// One parameter.
pub const URI_QUERY: u16 = 15;
/// The format that the client wants.
pub const ACCEPT: u16 = 17;
/// A block of a response.
pub const BLOCK2: u16 = 23;
/// A block of a request.
pub const BLOCK1: u16 = 27;
/// The size of a response in blocks.
pub const SIZE2: u16 = 28;
/// The resource that a proxy is asked for.
pub(crate) const PROXY_URI: u16 = 35;
/// The scheme of that resource, if other options have its parts.
pub(crate) const PROXY_SCHEME: u16 = 39;
/// The size of a request in blocks, or its limit.
pub const SIZE1: u16 = 60;
/// Data that a client returns to prove its address.
pub const ECHO: u16 = 252;
/// The classes of responses that the client does not want.
pub const NO_RESPONSE: u16 = 258;
/// Tells the uploads of a client to the same path apart.
pub const REQUEST_TAG: u16 = 292;

/// Options whose format is valid. The iterator returns their numbers and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options<'a> {
    bytes: &'a [u8],
    last_number: u16,
}

/// Whether a receiver that does not know the option must reject its message.
#[must_use]
pub fn is_critical(number: u16) -> bool {
    number & 1 == 1
}

/// Reads a value that is a number. `None` if it has more than four bytes.
#[must_use]
pub fn number(value: &[u8]) -> Option<u32> {
    (value.len() <= 4).then(|| value.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
}

impl<'a> Options<'a> {
    /// Checks the options at the beginning of some bytes. Returns them and the payload.
    pub(super) fn read(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        let mut rest = Self { bytes, last_number: 0 };
        while rest.bytes.first().is_some_and(|first| *first != PAYLOAD_MARKER) {
            rest.take_one()?;
        }
        let options = Self { bytes: &bytes[..bytes.len() - rest.bytes.len()], last_number: 0 };
        match rest.bytes {
            [] => Ok((options, &[])),
            [_] => Err(DecodeError("no payload follows the payload marker")),
            [_, payload @ ..] => Ok((options, payload)),
        }
    }

    /// The value of the first option with this number.
    #[must_use]
    pub fn get(mut self, wanted: u16) -> Option<&'a [u8]> {
        self.find(|(number, _)| *number == wanted).map(|(_, value)| value)
    }

    fn take_one(&mut self) -> Result<(u16, &'a [u8]), DecodeError> {
        let first = self.take_bytes(1)?[0];
        let delta = self.take_extended(first >> 4)?;
        let len = self.take_extended(first & 0xf)?;
        let number = u16::try_from(usize::from(self.last_number) + delta);
        self.last_number = number.map_err(|_| DecodeError("the number of an option is above 65535"))?;
        Ok((self.last_number, self.take_bytes(len)?))
    }

    fn take_extended(&mut self, nibble: u8) -> Result<usize, DecodeError> {
        match nibble {
            13 => self.take_bytes(1).map(|more| 13 + usize::from(more[0])),
            14 => self.take_bytes(2).map(|more| 269 + usize::from(u16::from_be_bytes([more[0], more[1]]))),
            15 => Err(DecodeError("an option has the reserved delta or length 15")),
            short => Ok(short.into()),
        }
    }

    fn take_bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.bytes.split_at_checked(len).ok_or(TRUNCATED)?;
        self.bytes = rest;
        Ok(taken)
    }
}

impl<'a> Iterator for Options<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.take_one().ok()
    }
}
