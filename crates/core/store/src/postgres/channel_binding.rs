//! Ties the login to the certificate of the server, so that a server in between cannot pass it on (`tls-server-end-point`, RFC 5929).

use ring::digest::{self, Algorithm, SHA256, SHA384, SHA512};
use x509_cert::{Certificate, der::Decode as _};

/// The encoded identifiers of SHA-384 and SHA-512, as the parameters of an RSA-PSS signature name them.
const SHA384_ID: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02";
const SHA512_ID: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03";

/// The hash of a certificate, with the hash function of its signature. `None` for signatures without one, such as Ed25519.
pub(super) fn server_end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let signature = parsed.signature_algorithm();
    let parameters = signature.parameters.as_ref().map(|parameters| parameters.value()).unwrap_or_default();
    let algorithm = hash_function(&signature.oid.to_string(), parameters)?;
    Some(digest::digest(algorithm, certificate).as_ref().to_vec())
}

fn hash_function(signature: &str, parameters: &[u8]) -> Option<&'static Algorithm> {
    let names = |id: &[u8]| parameters.windows(id.len()).any(|part| part == id);
    Some(match signature {
        // RSA with MD5 or SHA-1, and ECDSA with SHA-1. The RFC replaces these functions with SHA-256.
        "1.2.840.113549.1.1.4" | "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => &SHA256,
        // RSA and ECDSA with each function.
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" => &SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &SHA512,
        // RSA-PSS.
        "1.2.840.113549.1.1.10" if names(SHA384_ID) => &SHA384,
        "1.2.840.113549.1.1.10" if names(SHA512_ID) => &SHA512,
        "1.2.840.113549.1.1.10" => &SHA256,
        _ => return None,
    })
}
