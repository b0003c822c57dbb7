//! The records in a datagram (RFC 6347, section 4.1).

pub(super) const CHANGE_CIPHER_SPEC: u8 = 20;
pub(super) const HANDSHAKE: u8 = 22;

const HEADER_BYTES: usize = 13;

pub(super) struct RecordHeader {
    pub(super) content_type: u8,
    pub(super) major_version: u8,
    /// Whether the record belongs to a later epoch than the first.
    pub(super) is_encrypted: bool,
    length: usize,
}

impl RecordHeader {
    /// The header of the first record, and all bytes after it.
    pub(super) fn read(datagram: &[u8]) -> Option<(Self, &[u8])> {
        let (bytes, rest) = datagram.split_first_chunk::<HEADER_BYTES>()?;
        let header = Self {
            content_type: bytes[0],
            major_version: bytes[1],
            is_encrypted: bytes[3..5] != [0, 0],
            length: u16::from_be_bytes([bytes[11], bytes[12]]).into(),
        };
        Some((header, rest))
    }
}

/// The whole records of a datagram, each with all its bytes.
pub(super) fn records(mut datagram: &[u8]) -> impl Iterator<Item = (RecordHeader, &[u8])> {
    std::iter::from_fn(move || {
        let (header, _) = RecordHeader::read(datagram)?;
        let bytes = datagram.split_off(..HEADER_BYTES + header.length)?;
        Some((header, bytes))
    })
}
