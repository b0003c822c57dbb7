//! The TLS of outbound gRPC connections.

use tickwire_trust::TlsContents;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

pub fn tls_config(contents: &TlsContents) -> ClientTlsConfig {
    let config = match &contents.ca {
        Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&ca.pem)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    match &contents.identity {
        Some(identity) => config.identity(Identity::from_pem(&identity.cert.pem, &identity.key.pem)),
        None => config,
    }
}
