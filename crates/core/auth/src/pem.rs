//! Reads keys in PEM (RFC 7468): public keys as written by `openssl pkey -pubout`, and private keys in PKCS #8.

use ring::{rand::SystemRandom, signature};
use rustls::pki_types::pem::{self, SectionKind};
use x509_cert::{
    Certificate,
    der::{Decode as _, Encode as _, asn1::UintRef},
    spki::{ObjectIdentifier, SubjectPublicKeyInfoRef},
};

use super::key::{KeyError, TokenAlgorithm, VerifyKey};

/// All sections of a PEM file with their types. The caller limits the size of the file.
fn sections(text: &[u8]) -> Result<Vec<(SectionKind, Vec<u8>)>, KeyError> {
    let mut rest = text;
    let mut found = Vec::new();
    loop {
        match pem::from_buf(&mut rest) {
            Ok(Some(section)) => found.push(section),
            Ok(None) => return Ok(found),
            Err(_) => {
                return Err(KeyError::Damaged(
                    "a section has no end, has lost its line breaks, or is not valid base64",
                ));
            }
        }
    }
}

/// Reads all public keys of a file. During a key rotation, a file contains both the old and the new key, so a section
/// that would be skipped is an error.
pub(super) fn public_keys(text: &[u8]) -> Result<Vec<VerifyKey>, KeyError> {
    let sections = sections(text)?;
    let is_listed = |key: &[u8]| sections.iter().any(|(kind, der)| *kind == SectionKind::PublicKey && der == key);
    let mut keys = Vec::new();
    for (kind, der) in &sections {
        match kind {
            SectionKind::PublicKey => keys.push(public_key(der)?),
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {
                return Err(KeyError::Private);
            }
            // Without `-noout`, `openssl x509 -pubkey` writes the certificate after its key.
            SectionKind::Certificate if key_of_certificate(der).is_some_and(|key| is_listed(&key)) => {}
            SectionKind::Certificate => return Err(KeyError::Certificate),
            _ => return Err(KeyError::OtherSection),
        }
    }

    // The parser passes over unknown types, and over sections that do not begin a line.
    if String::from_utf8_lossy(text).matches("-----BEGIN").count() > sections.len() {
        return Err(KeyError::OtherSection);
    }
    if keys.is_empty() {
        return Err(KeyError::NoPublicKey);
    }
    Ok(keys)
}

fn key_of_certificate(der: &[u8]) -> Option<Vec<u8>> {
    Certificate::from_der(der).ok()?.tbs_certificate().subject_public_key_info().to_der().ok()
}

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// Parses a `SubjectPublicKeyInfo` (RFC 5280 §4.1): an algorithm, and a key in the format of that algorithm.
fn public_key(der: &[u8]) -> Result<VerifyKey, KeyError> {
    const NOT_DER: KeyError = KeyError::Damaged("it is not a public key in DER");
    let info = SubjectPublicKeyInfoRef::from_der(der).map_err(|_| NOT_DER)?;
    let key = info.subject_public_key.as_bytes().ok_or(NOT_DER)?;

    match info.algorithm.oid {
        oid if oid == RSA => {
            let numbers = Vec::<UintRef<'_>>::from_der(key);
            let Ok([modulus, exponent]) = numbers.as_deref() else {
                return Err(KeyError::Damaged("it is not an RSA key in DER"));
            };
            VerifyKey::rsa(modulus.as_bytes(), exponent.as_bytes())
        }
        oid if oid == EC && info.algorithm.parameters_oid() == Ok(P256) => VerifyKey::p256(key),
        oid if oid == ED25519 => VerifyKey::ed25519(key),
        _ => Err(KeyError::Kind),
    }
}

/// A private key that signs development tokens.
pub enum SigningKey {
    /// Signs RS256.
    Rsa(Box<signature::RsaKeyPair>),
    /// Signs ES256.
    P256(signature::EcdsaKeyPair),
    /// Signs EdDSA.
    Ed25519(signature::Ed25519KeyPair),
}

impl SigningKey {
    /// Reads the first private key of a file.
    ///
    /// # Errors
    /// The file contains no private key, or its type is not supported.
    pub fn from_pem(text: &[u8]) -> Result<Self, KeyError> {
        for (kind, der) in sections(text)? {
            match kind {
                SectionKind::PrivateKey => return Self::from_pkcs8(&der),
                SectionKind::RsaPrivateKey => {
                    let key = signature::RsaKeyPair::from_der(&der).map_err(|_| KeyError::Rsa)?;
                    return Ok(Self::Rsa(Box::new(key)));
                }
                SectionKind::EcPrivateKey => return Err(KeyError::Sec1),
                _ => {}
            }
        }
        Err(KeyError::NoPrivateKey)
    }

    fn from_pkcs8(der: &[u8]) -> Result<Self, KeyError> {
        // Ed25519 keys from openssl do not contain the public key.
        if let Ok(key) = signature::Ed25519KeyPair::from_pkcs8_maybe_unchecked(der) {
            return Ok(Self::Ed25519(key));
        }
        let algorithm = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        if let Ok(key) = signature::EcdsaKeyPair::from_pkcs8(algorithm, der, &SystemRandom::new()) {
            return Ok(Self::P256(key));
        }
        match signature::RsaKeyPair::from_pkcs8(der) {
            Ok(key) => Ok(Self::Rsa(Box::new(key))),
            Err(_) => Err(KeyError::Kind),
        }
    }

    /// The algorithm of the signatures.
    #[must_use]
    pub fn algorithm(&self) -> TokenAlgorithm {
        match self {
            Self::Rsa(_) => TokenAlgorithm::Rs256,
            Self::P256(_) => TokenAlgorithm::Es256,
            Self::Ed25519(_) => TokenAlgorithm::EdDsa,
        }
    }

    /// Signs a message. Returns `None` if the system has no random bytes.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(key) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Self::P256(key) => Some(key.sign(&random, message).ok()?.as_ref().to_vec()),
            Self::Ed25519(key) => Some(key.sign(message).as_ref().to_vec()),
        }
    }
}

/// Does not show the key.
impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningKey").field("algorithm", &self.algorithm()).finish_non_exhaustive()
    }
}
