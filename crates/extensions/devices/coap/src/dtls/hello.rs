//! Reads a ClientHello before the library does (RFC 6347, section 4.2). So a client that cannot be served takes no
//! memory, and the log names everything that it lacks.

use super::{
    failure::Failure,
    record::{HANDSHAKE, RecordHeader},
};

pub(super) const DTLS_1_0: [u8; 2] = [0xfe, 0xff];
pub(super) const DTLS_1_2: [u8; 2] = [0xfe, 0xfd];

const CLIENT_HELLO: u8 = 1;
const CLIENT_KEY_EXCHANGE: u8 = 16;
const PSK_WITH_AES_128_CCM_8: [u8; 2] = [0xc0, 0xa8];
const EXTENDED_MASTER_SECRET: [u8; 2] = [0, 23];

/// A ClientHello, or its first fragment.
pub(super) struct ClientHello<'a> {
    /// Tells a retransmitted ClientHello from a new one.
    pub(super) random: [u8; 32],
    /// Whether it answers a HelloVerifyRequest.
    pub(super) is_answer: bool,
    pub(super) is_fragment: bool,
    version: [u8; 2],
    /// The fields after the random bytes. `None` if the datagram is cut off.
    fields: Option<&'a [u8]>,
}

/// The header of an unencrypted handshake message.
struct MessageHeader {
    kind: u8,
    length: usize,
    sequence: usize,
    fragment_offset: usize,
    fragment_length: usize,
}

impl<'a> ClientHello<'a> {
    /// `None` if the datagram begins with something else.
    pub(super) fn read(datagram: &'a [u8]) -> Option<Self> {
        let (header, body) = first_message(datagram)?;
        let (version, rest) = body.split_first_chunk::<2>()?;
        let random = rest.first_chunk::<32>()?;
        (header.kind == CLIENT_HELLO && header.fragment_offset == 0).then(|| Self {
            random: *random,
            is_answer: header.sequence > 0,
            is_fragment: header.fragment_length < header.length,
            version: *version,
            fields: body.get(version.len() + random.len()..header.fragment_length),
        })
    }

    /// Checks that the node can serve the client. The library checks the fields in later fragments.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.version == DTLS_1_0 {
            return Err(Failure::OldVersion);
        }
        let mut fields = self.fields.ok_or(Failure::Malformed)?;
        let has_suite = offers_suite(&mut fields);
        let has_extended_secret = if self.is_fragment { None } else { offers_extended_secret(fields) };
        match (has_suite, has_extended_secret) {
            (None, _) | (_, None) if !self.is_fragment => Err(Failure::Malformed),
            (Some(false), Some(false)) => Err(Failure::NoSuiteAndNoExtendedSecret),
            (Some(false), _) => Err(Failure::NoSuite),
            (_, Some(false)) => Err(Failure::NoExtendedSecret),
            _ => Ok(()),
        }
    }
}

/// Whether the datagram begins the last flight of a client.
pub(super) fn is_key_exchange(datagram: &[u8]) -> bool {
    first_message(datagram).is_some_and(|(header, _)| header.kind == CLIENT_KEY_EXCHANGE)
}

/// The header of the first message in a datagram, and all bytes after it.
fn first_message(datagram: &[u8]) -> Option<(MessageHeader, &[u8])> {
    let (record, message) = RecordHeader::read(datagram)?;
    let (head, body) = message.split_first_chunk::<12>()?;
    let header = MessageHeader {
        kind: head[0],
        length: big_endian(&head[1..4]),
        sequence: big_endian(&head[4..6]),
        fragment_offset: big_endian(&head[6..9]),
        fragment_length: big_endian(&head[9..]),
    };
    let is_handshake = record.content_type == HANDSHAKE && record.major_version == DTLS_1_2[0];
    (is_handshake && !record.is_encrypted).then_some((header, body))
}

fn offers_suite(fields: &mut &[u8]) -> Option<bool> {
    let _session_id = take_vector(fields, 1)?;
    let _cookie = take_vector(fields, 1)?;
    Some(take_vector(fields, 2)?.chunks(2).any(|suite| suite == PSK_WITH_AES_128_CCM_8))
}

fn offers_extended_secret(mut fields: &[u8]) -> Option<bool> {
    let _compression_methods = take_vector(&mut fields, 1)?;
    let mut extensions = if fields.is_empty() { fields } else { take_vector(&mut fields, 2)? };
    while !extensions.is_empty() {
        if extensions.split_off(..2)? == EXTENDED_MASTER_SECRET {
            return Some(true);
        }
        take_vector(&mut extensions, 2)?;
    }
    Some(false)
}

/// Takes a field that begins with its length.
fn take_vector<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = big_endian(bytes.split_off(..length_bytes)?);
    bytes.split_off(..length)
}

fn big_endian(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}
