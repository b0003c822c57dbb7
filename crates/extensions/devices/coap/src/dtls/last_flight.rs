//! Follows the last flight of a client, to notice a wrong key. The library ignores a Finished message that it cannot
//! decrypt, so the client would learn nothing until its timeout.

use super::record::{CHANGE_CIPHER_SPEC, HANDSHAKE, records};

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
        records(datagram).fold(self, |flight, (record, _)| match (flight, record.content_type, record.is_encrypted) {
            (Self::Begun, CHANGE_CIPHER_SPEC, false) => Self::CipherChanged,
            (Self::CipherChanged, HANDSHAKE, true) => Self::Finished,
            _ => flight,
        })
    }
}
