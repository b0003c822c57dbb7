//! Trusts the very certificate that a node's configuration names, whose CA may be in no file that the command knows.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tickwire_trust::{BadAuthority, TlsContents, TlsError, parse_certificates};

/// The configuration of a client whose `ca` is the certificate chain of the server itself.
pub(super) fn client_config(contents: &TlsContents) -> Result<ClientConfig, TlsError> {
    let authorities = contents.authorities(BadAuthority::Refuse)?;
    let mut config = contents.config(RootCertStore::empty())?;

    let chain = contents.ca.as_ref().and_then(|file| parse_certificates(&file.pem).ok());
    let pinned = chain.and_then(|chain| chain.into_iter().next()).ok_or(TlsError::NoAuthorities)?;
    let usual = WebPkiServerVerifier::builder_with_provider(authorities.into(), Arc::clone(config.crypto_provider()));
    let usual = usual.build().map_err(|_| TlsError::NoAuthorities)?;

    config.dangerous().set_certificate_verifier(Arc::new(PinningVerifier { pinned, usual }));
    Ok(config)
}

/// Accepts one certificate whatever its issuer and names, and any other only after the usual checks.
///
/// The signature of the handshake still proves that the server has the private key.
#[derive(Debug)]
struct PinningVerifier {
    pinned: CertificateDer<'static>,
    usual: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.usual.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // `tickwire check` must not pass with a certificate that every client refuses.
            Err(Error::InvalidCertificate(error)) if *certificate == self.pinned && !is_out_of_date(&error) => {
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

fn is_out_of_date(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
    )
}
