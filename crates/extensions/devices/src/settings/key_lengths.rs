//! Warns of API keys that common DTLS libraries cannot use as pre-shared keys.

use tickwire_auth::ApiKeyConfig;
use tickwire_config::{Config, Section};

/// The longest keys and names that these libraries take in their usual builds.
const TINYDTLS_KEY_BYTES_MAX: usize = 16;
const TINYDTLS_NAME_BYTES_MAX: usize = 32;
const MBEDTLS_KEY_BYTES_MAX: usize = 32;

/// Gives one warning for all such keys.
pub(super) fn check(root: &Section<'_>, config: &Config) {
    let length =
        |key: &ApiKeyConfig| config.psk_encodings.decode(&key.name, key.secret.expose()).map_or(0, |bytes| bytes.len());
    let too_long: Vec<_> = keys_of_devices(config)
        .filter(|key| length(key) > TINYDTLS_KEY_BYTES_MAX || key.name.len() > TINYDTLS_NAME_BYTES_MAX)
        .collect();
    let Some(longest) = too_long.iter().max_by_key(|key| length(key)) else { return };

    let message = format!(
        "some DTLS clients cannot use {} of the keys of devices, such as {:?} with {} bytes. mbedTLS takes keys up to \
         {MBEDTLS_KEY_BYTES_MAX} bytes; tinydtls takes keys up to {TINYDTLS_KEY_BYTES_MAX} and names up to \
         {TINYDTLS_NAME_BYTES_MAX}. For such clients, set psk_encoding = \"hex\" and create the secret with: \
         openssl rand -hex 16",
        too_long.len(),
        longest.name,
        length(longest),
    );
    root.warn("auth.key", message);
}

/// The keys without scopes, and the binary ones.
fn keys_of_devices(config: &Config) -> impl Iterator<Item = &ApiKeyConfig> {
    let has_scope = |key: &ApiKeyConfig| !key.scopes.is_empty() || config.edge_keys.contains_key(&key.name);
    config.auth.keys.iter().filter(move |key| !has_scope(key) || config.psk_encodings.is_hex(&key.name))
}
