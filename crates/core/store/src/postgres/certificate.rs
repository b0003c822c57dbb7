//! Checks the certificate of a server as strictly as `sslmode` says, and shows the certificate of the client.

use std::{fmt::Display, path::Path, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use tokio_postgres::config::SslNegotiation;

use super::address::{Address, CertificateCheck, IdentityFiles};
use crate::{
    StoreError,
    tls::{authorities, read_pem},
};

type Builder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// The settings of TLS for a server. It reads files, so it blocks.
pub(super) fn client_config(address: &Address) -> Result<ClientConfig, StoreError> {
    let builder = with_server_check(address)?;
    let mut config = match &address.identity {
        Some(files) => with_identity(builder, files)?,
        None => builder.with_no_client_auth(),
    };
    // With `sslnegotiation=direct`, the server refuses clients that do not name the protocol.
    if address.config.get_ssl_negotiation() == SslNegotiation::Direct {
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(config)
}

fn with_identity(builder: Builder, files: &IdentityFiles) -> Result<ClientConfig, StoreError> {
    let invalid = |file: &Path, error: &dyn Display| StoreError::Config(format!("{}: {error}", file.display()));
    let chain = CertificateDer::pem_slice_iter(&read_pem(&files.certificate)?).collect::<Result<_, _>>();
    let chain = chain.map_err(|error| invalid(&files.certificate, &error))?;
    let key = PrivateKeyDer::from_pem_slice(&read_pem(&files.key)?).map_err(|error| invalid(&files.key, &error))?;
    builder.with_client_auth_cert(chain, key).map_err(|error| invalid(&files.certificate, &error))
}

fn with_server_check(address: &Address) -> Result<Builder, StoreError> {
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let config = config.map_err(|error| StoreError::Config(error.to_string()))?;
    let authorities = match address.check {
        CertificateCheck::Nothing => None,
        CertificateCheck::Authority => Some(authorities(address.authorities.as_deref())?),
        CertificateCheck::AuthorityAndName => {
            let authorities = authorities(address.authorities.as_deref())?;
            return Ok(config.with_root_certificates(authorities));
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
