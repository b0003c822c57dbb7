//! The names in client certificates. TLS has verified the certificate before.

use rustls::pki_types::CertificateDer;
use x509_cert::der::Decode as _;

/// The common name in a certificate, which is the name of a device.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    let name = certificate.tbs_certificate().subject().common_name().ok()??;
    Some(name.value().into_owned()).filter(|name| !name.is_empty())
}
