//! Follows the last flight of a client, to notice a wrong key. The library ignores a Finished message that it cannot
//! decrypt, so the client would learn nothing until its timeout.

const CHANGE_CIPHER_SPEC_RECORD: u8 = 20;
const HANDSHAKE_RECORD: u8 = 22;
const HEADER_BYTES: usize = 13;

/// How far the flight has arrived, after its ClientKeyExchange.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LastFlight {
    #[default]
    Begun,
    CipherChanged,
    /// With the right key, the handshake is now complete.
    Finished,
}

impl LastFlight {
    /// A record that arrives before its turn does not count, because the library may drop it.
    pub(super) fn after(self, datagram: &[u8]) -> Self {
        records(datagram).fold(self, |flight, record| {
            let is_encrypted = record[3..5] != [0, 0];
            match (flight, record[0], is_encrypted) {
                (Self::Begun, CHANGE_CIPHER_SPEC_RECORD, false) => Self::CipherChanged,
                (Self::CipherChanged, HANDSHAKE_RECORD, true) => Self::Finished,
                _ => flight,
            }
        })
    }
}

/// The whole records of a datagram, each with its header (RFC 6347, section 4.1).
pub(super) fn records(mut datagram: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let [.., high, low] = *datagram.first_chunk::<HEADER_BYTES>()?;
        datagram.split_off(..HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])))
    })
}
