//! How the secret of an API key becomes the pre-shared key of DTLS.

use std::collections::BTreeSet;

/// The setting `psk_encoding` of all API keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PskEncodings {
    /// The names of the keys with `"hex"`.
    pub(super) hex: BTreeSet<String>,
}

impl PskEncodings {
    /// The bytes that DTLS uses for a key. `None` if the secret does not have its encoding.
    pub fn decode(&self, name: &str, secret: &[u8]) -> Option<Vec<u8>> {
        if self.is_hex(name) { decode_hex(secret) } else { Some(secret.to_vec()) }
    }

    /// Whether the secret of a key is binary, which only DTLS needs.
    pub fn is_hex(&self, name: &str) -> bool {
        self.hex.contains(name)
    }
}

/// `None` unless the text consists of pairs of hexadecimal digits.
pub(super) fn decode_hex(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    text.chunks(2).map(|pair| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok()).collect()
}
