//! The messages of CoAP, as datagrams (RFC 7252, section 3) and as frames of a connection (RFC 8323, section 3.2).

mod block;
mod code;
pub mod option;
#[cfg(test)]
mod tests;
mod write;

pub use self::{block::Block, code::Code, option::Options, write::Outgoing};

/// Separates the options from the payload.
const PAYLOAD_MARKER: u8 = 0xff;

/// The type of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The receiver must acknowledge or reject it.
    Confirmable,
    /// It is not retransmitted.
    NonConfirmable,
    /// A confirmable message has arrived.
    Acknowledgement,
    /// A message has arrived, but the receiver cannot use it.
    Reset,
}

/// The part of a message that only datagrams have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The type.
    pub kind: Kind,
    /// Tells retransmissions from new messages, and ties an acknowledgement to its message.
    pub message_id: u16,
}

/// Ties responses to their request. The client chooses up to eight bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Token {
    len: u8,
    bytes: [u8; 8],
}

/// A message whose format is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packet<'a> {
    /// `None` in a frame.
    pub header: Option<Header>,
    /// The method, the status or the signal.
    pub code: Code,
    /// The token.
    pub token: Token,
    /// The options, sorted by their numbers.
    pub options: Options<'a>,
    /// The payload, which may be empty.
    pub payload: &'a [u8],
}

/// Bytes are not a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub &'static str);

const TRUNCATED: DecodeError = DecodeError("the message is truncated");

impl Header {
    /// The header of a datagram. `None` if it is too short or of another version: it must not be answered then.
    #[must_use]
    pub fn read(datagram: &[u8]) -> Option<Self> {
        let &[first, _, high, low] = datagram.first_chunk()?;
        let kind = match (first >> 4) & 3 {
            0 => Kind::Confirmable,
            1 => Kind::NonConfirmable,
            2 => Kind::Acknowledgement,
            _ => Kind::Reset,
        };
        (first >> 6 == 1).then_some(Self { kind, message_id: u16::from_be_bytes([high, low]) })
    }
}

impl Token {
    /// `None` if there are more than eight bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        let mut token = Self { len: u8::try_from(bytes.len()).ok()?, bytes: [0; 8] };
        token.bytes.get_mut(..bytes.len())?.copy_from_slice(bytes);
        Some(token)
    }

    /// Its bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl<'a> Packet<'a> {
    /// Reads a datagram.
    ///
    /// # Errors
    /// If its format is not valid.
    pub fn read_datagram(datagram: &'a [u8]) -> Result<Self, DecodeError> {
        let header = Header::read(datagram).ok_or(DecodeError("the datagram has no header of CoAP version 1"))?;
        let code = Code(datagram[1]);
        if code == Code::EMPTY && datagram.len() > 4 {
            return Err(DecodeError("an empty message has bytes after its header"));
        }
        Self::read_rest(Some(header), code, datagram[0] & 0xf, &datagram[4..])
    }

    /// The length of the frame at the beginning of a connection's data. `None` if more bytes are needed to know it.
    #[must_use]
    pub fn frame_len(bytes: &[u8]) -> Option<u64> {
        let (code_at, len) = frame_head(bytes)?;
        Some(code_at as u64 + 1 + u64::from(bytes[0] & 0xf) + len)
    }

    /// Reads one whole frame.
    ///
    /// # Errors
    /// If its format is not valid.
    pub fn read_frame(frame: &'a [u8]) -> Result<Self, DecodeError> {
        let is_whole = Self::frame_len(frame) == Some(frame.len() as u64);
        let (code_at, _) = frame_head(frame).filter(|_| is_whole).ok_or(TRUNCATED)?;
        Self::read_rest(None, Code(frame[code_at]), frame[0] & 0xf, &frame[code_at + 1..])
    }

    fn read_rest(header: Option<Header>, code: Code, token_len: u8, rest: &'a [u8]) -> Result<Self, DecodeError> {
        let (token, rest) = rest.split_at_checked(token_len.into()).ok_or(TRUNCATED)?;
        let token = Token::new(token).ok_or(DecodeError("the token has more than 8 bytes"))?;
        let (options, payload) = Options::read(rest)?;
        Ok(Self { header, code, token, options, payload })
    }
}

/// Where the code of a frame is, and the length of its options and payload.
fn frame_head(bytes: &[u8]) -> Option<(usize, u64)> {
    let (extra, base) = match bytes.first()? >> 4 {
        13 => (1, 13),
        14 => (2, 269),
        15 => (4, 65_805),
        short => (0, short.into()),
    };
    let more = bytes[1..].get(..extra)?;
    Some((1 + extra, base + more.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))))
}
