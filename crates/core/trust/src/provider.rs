//! The cryptography of all TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The algorithms of ring, whichever default the process has installed.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but deny.toml bans aws-lc, which has one")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Makes [`crypto_provider`] the default for libraries such as reqwest, unless the process has chosen one.
pub fn install_crypto_provider() {
    let _ = Arc::unwrap_or_clone(crypto_provider()).install_default();
}
