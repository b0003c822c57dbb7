//! Reads keys in PEM (RFC 7468): public keys as written by `openssl pkey -pubout`, and private keys in PKCS #8.

use ring::{rand::SystemRandom, signature};
use rustls::pki_types::pem::{self, SectionKind};

use super::key::{KeyError, TokenAlgorithm, VerifyKey};

/// All sections of a PEM file with their types. The caller limits the size of the file.
fn sections(text: &[u8]) -> Result<Vec<(SectionKind, Vec<u8>)>, KeyError> {
    let mut rest = text;
    let mut found = Vec::new();
    loop {
        match pem::from_buf(&mut rest) {
            Ok(Some(section)) => found.push(section),
            Ok(None) => return Ok(found),
            Err(_) => return Err(KeyError::Damaged("a section has no end, or is not valid base64")),
        }
    }
}

/// Reads all public keys of a file. During a key rotation, a file contains both the old and the new key.
pub(super) fn public_keys(text: &[u8]) -> Result<Vec<VerifyKey>, KeyError> {
    let mut keys = Vec::new();
    let mut has_certificate = false;
    for (kind, der) in sections(text)? {
        match kind {
            SectionKind::PublicKey => keys.push(public_key(&der)?),
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {
                return Err(KeyError::Private);
            }
            SectionKind::Certificate => has_certificate = true,
            _ => {}
        }
    }
    match keys.is_empty() {
        false => Ok(keys),
        true if has_certificate => Err(KeyError::Certificate),
        true => Err(KeyError::NoPublicKey),
    }
}

/// `1.2.840.113549.1.1.1`
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
/// `1.2.840.10045.2.1`
const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
/// `1.2.840.10045.3.1.7`
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
/// `1.3.101.112`
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OBJECT: u8 = 0x06;
const SEQUENCE: u8 = 0x30;

/// Parses a `SubjectPublicKeyInfo` (RFC 5280 §4.1): an algorithm, and a key in the format of that algorithm.
fn public_key(der: &[u8]) -> Result<VerifyKey, KeyError> {
    let (algorithm, key) = info(der).ok_or(KeyError::Damaged("it is not a public key in DER"))?;
    let mut algorithm = Der(algorithm);
    let name = algorithm.take(OBJECT).ok_or(KeyError::Kind)?;
    match name {
        RSA => {
            let (modulus, exponent) = rsa_numbers(key).ok_or(KeyError::Damaged("it is not an RSA key in DER"))?;
            VerifyKey::rsa(modulus, exponent)
        }
        EC if algorithm.take(OBJECT) == Some(P256) => VerifyKey::p256(key),
        ED25519 => VerifyKey::ed25519(key),
        _ => Err(KeyError::Kind),
    }
}

fn info(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut outer = Der(der);
    let mut info = Der(outer.take(SEQUENCE)?);
    let algorithm = info.take(SEQUENCE)?;
    // The first byte is the number of unused bits, which is 0 for all keys.
    let key = info.take(BIT_STRING)?.strip_prefix(&[0])?;
    (info.0.is_empty() && outer.0.is_empty()).then_some((algorithm, key))
}

fn rsa_numbers(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut outer = Der(der);
    let mut numbers = Der(outer.take(SEQUENCE)?);
    let (modulus, exponent) = (numbers.take(INTEGER)?, numbers.take(INTEGER)?);
    (numbers.0.is_empty() && outer.0.is_empty()).then_some((modulus, exponent))
}

/// The unread part of a DER document (X.690 §8.1, §10.1). Unlike `x509-cert`, it takes lengths that are not in their shortest form.
struct Der<'a>(&'a [u8]);

impl<'a> Der<'a> {
    /// Reads the content of the next element if it has this type.
    fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&first, rest) = self.0.split_first()?;
        let (&length, rest) = rest.split_first()?;
        let (length, rest) = match length {
            0..=0x7f => (usize::from(length), rest),
            0x81 => (usize::from(*rest.first()?), rest.get(1..)?),
            0x82 => (usize::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?])), rest.get(2..)?),
            // No supported key is longer.
            _ => return None,
        };
        if first != tag || rest.len() < length {
            return None;
        }
        let (contents, rest) = rest.split_at(length);
        self.0 = rest;
        Some(contents)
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

#[test]
fn key_with_a_padded_length_is_accepted() {
    use x509_cert::{der::Decode as _, spki::SubjectPublicKeyInfoRef};

    let key = |length: &[u8]| {
        [&[SEQUENCE], length, &[SEQUENCE, 5, OBJECT, 3], ED25519, &[BIT_STRING, 33, 0], &[7; 32]].concat()
    };
    assert!(public_key(&key(&[0x81, 42])).is_ok());
    // If the library takes both, it can replace `Der`.
    assert!(SubjectPublicKeyInfoRef::from_der(&key(&[42])).is_ok());
    assert!(SubjectPublicKeyInfoRef::from_der(&key(&[0x81, 42])).is_err());
}
