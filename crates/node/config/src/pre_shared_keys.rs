//! How the secret of an API key becomes the pre-shared key of DTLS.

use std::collections::BTreeSet;

use tickwire_auth::ApiKeyConfig;

/// The longest keys and names that these libraries take in their usual builds.
const TINYDTLS_KEY_BYTES_MAX: usize = 16;
const TINYDTLS_NAME_BYTES_MAX: usize = 32;
const MBEDTLS_KEY_BYTES_MAX: usize = 32;

/// The setting `psk_encoding` of all API keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PskEncodings {
    /// The names of the keys with `"hex"`.
    pub(super) hex: BTreeSet<String>,
}

impl PskEncodings {
    /// The bytes that DTLS uses for a key. `None` if the secret does not have its encoding.
    pub fn decode(&self, name: &str, secret: &[u8]) -> Option<Vec<u8>> {
        if self.hex.contains(name) { decode_hex(secret) } else { Some(secret.to_vec()) }
    }

    /// One warning for all keys that common DTLS libraries cannot use.
    pub(super) fn length_warning<'a>(&self, keys: impl Iterator<Item = &'a ApiKeyConfig>) -> Option<String> {
        let length = |key: &ApiKeyConfig| self.decode(&key.name, key.secret.expose()).map_or(0, |bytes| bytes.len());
        let too_long: Vec<_> = keys
            .filter(|key| length(key) > TINYDTLS_KEY_BYTES_MAX || key.name.len() > TINYDTLS_NAME_BYTES_MAX)
            .collect();
        let longest = too_long.iter().max_by_key(|key| length(key))?;
        Some(format!(
            "auth.key: some DTLS clients cannot use {} of the keys of devices, such as {:?} with {} bytes. mbedTLS takes keys up to \
             {MBEDTLS_KEY_BYTES_MAX} bytes; tinydtls takes keys up to {TINYDTLS_KEY_BYTES_MAX} and names up to \
             {TINYDTLS_NAME_BYTES_MAX}. For such clients, set psk_encoding = \"hex\" and create the secret with: openssl rand -hex 16",
            too_long.len(),
            longest.name,
            length(longest),
        ))
    }
}

/// `None` unless the text consists of pairs of hexadecimal digits.
pub(super) fn decode_hex(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    text.chunks(2).map(|pair| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok()).collect()
}
