//! Reads certificate authorities and key files, and sets up TLS for outbound connections.

mod authorities;
mod client;
mod files;
mod hosts;
mod provider;

pub use authorities::{BadAuthority, CertificateError, parse_authorities, parse_certificates, system_authorities};
pub use client::{ClientIdentity, ClientTls, PemFile, TlsContents, TlsError, offering_http2};
pub use files::{PEM_BYTES_MAX, decode_text, read_bounded, read_pem, read_text};
pub use hosts::is_this_machine;
pub use provider::{crypto_provider, install_crypto_provider};
