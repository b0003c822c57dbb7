//! Checks the certificate of a server as strictly as `sslmode` says, and shows the certificate of the client.

use std::sync::Arc;

use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use tickwire_trust::{BadAuthority, TlsContents, TlsError};
use tokio_postgres::config::SslNegotiation;

use super::address::{Address, CertificateCheck};

type Builder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// The settings of TLS for a server. It reads files, so it blocks.
pub(super) fn client_config(address: &Address) -> Result<ClientConfig, TlsError> {
    let mut files = address.tls.clone();
    // As in libpq, a mode without a check does not need the file.
    if address.check == CertificateCheck::Nothing {
        files.ca = None;
    }
    let contents = files.read()?;

    let mut config = contents.identify(with_server_check(address.check, &contents)?)?;
    // With `sslnegotiation=direct`, the server refuses clients that do not name the protocol.
    if address.config.get_ssl_negotiation() == SslNegotiation::Direct {
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(config)
}

fn with_server_check(check: CertificateCheck, contents: &TlsContents) -> Result<Builder, TlsError> {
    let provider = tickwire_trust::crypto_provider();
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let config = config.expect("ring supports the default versions");
    let authorities = match check {
        CertificateCheck::Nothing => None,
        CertificateCheck::Authority => Some(contents.authorities(BadAuthority::Refuse)?),
        CertificateCheck::AuthorityAndName => {
            return Ok(config.with_root_certificates(contents.authorities(BadAuthority::Refuse)?));
        }
    };
    let verifier = Arc::new(NamelessVerifier { authorities, provider });
    Ok(config.dangerous().with_custom_certificate_verifier(verifier))
}

/// Accepts certificates for any name. Without authorities, it accepts every certificate.
#[derive(Debug)]
struct NamelessVerifier {
    authorities: Option<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for NamelessVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(authorities) = &self.authorities {
            let certificate = ParsedCertificate::try_from(certificate)?;
            let algorithms = self.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&certificate, authorities, intermediates, now, algorithms)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
