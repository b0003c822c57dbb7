//! Keys that verify tokens. The type of a key determines its algorithm, so a token cannot select another one.

use std::fmt;

use ring::{
    hmac,
    signature::{self, RsaPublicKeyComponents, UnparsedPublicKey},
};

use crate::rsa::RsaAlgorithm;

/// The supported signature algorithms. The unsigned `none` is not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenAlgorithm {
    /// HMAC-SHA-256 with a shared secret (RFC 7518 §3.2).
    Hs256,
    /// RSA PKCS #1 v1.5 with SHA-256 (RFC 7518 §3.3).
    Rs256,
    /// ECDSA on P-256 with SHA-256 (RFC 7518 §3.4).
    Es256,
    /// Ed25519 (RFC 8037 §3.1).
    EdDsa,
}

impl TokenAlgorithm {
    /// All algorithms.
    pub const ALL: [Self; 4] = [Self::Hs256, Self::Rs256, Self::Es256, Self::EdDsa];

    /// The name in the header `alg` of a token.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hs256 => "HS256",
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
            Self::EdDsa => "EdDSA",
        }
    }

    /// Finds an algorithm by its name. `Ed25519` is the newer name of `EdDSA` with this curve (RFC 9864).
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "Ed25519" {
            return Some(Self::EdDsa);
        }
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// Whether the verifying key is public.
    #[must_use]
    pub const fn is_asymmetric(self) -> bool {
        !matches!(self, Self::Hs256)
    }
}

impl fmt::Display for TokenAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Why a key or a key file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The file contains no public key in PEM.
    #[error("contains no -----BEGIN PUBLIC KEY-----; create a public key with: openssl pkey -in private.pem -pubout")]
    NoPublicKey,
    /// A section of the file has another type, or does not begin a line.
    #[error(
        "has a section that does not begin with -----BEGIN PUBLIC KEY----- at the start of a line; remove any \
         indentation or byte order mark before it, or convert the key: openssl pkey -pubin -in public.pem"
    )]
    OtherSection,
    /// The file contains no private key in PEM.
    #[error(
        "contains no -----BEGIN PRIVATE KEY----- without a passphrase; create a key with: openssl genpkey -algorithm ed25519"
    )]
    NoPrivateKey,
    /// The private key has the format of RFC 5915.
    #[error("contains an EC PRIVATE KEY; convert it to PKCS #8: openssl pkcs8 -topk8 -nodes -in private.pem")]
    Sec1,
    /// The file contains a private key instead of a public key.
    #[error(
        "contains a private key, which only the signer needs; use the public key: openssl pkey -in private.pem -pubout"
    )]
    Private,
    /// The file contains a certificate instead of a public key.
    #[error("contains a certificate; use its public key: openssl x509 -in cert.pem -pubkey -noout")]
    Certificate,
    /// The file is not valid PEM or DER.
    #[error("is damaged: {0}")]
    Damaged(&'static str),
    /// The type of the key is not supported.
    #[error("contains a key of an unsupported type; expected RSA, EC on the curve P-256, or Ed25519")]
    Kind,
    /// The RSA key is too short or too long.
    #[error("contains an RSA key of {0} bits, expected 2048 to 8192; create one with: openssl genrsa 3072")]
    RsaBits(usize),
    /// The numbers of the RSA key are invalid.
    #[error("contains an RSA key with an invalid exponent or modulus")]
    Rsa,
    /// The point of the EC key is invalid.
    #[error("contains an EC key that is not an uncompressed point on P-256")]
    Point,
    /// The secret is too short.
    #[error("contains a shared secret of {0} bytes, expected at least 32")]
    WeakSecret(usize),
    /// The type of the key does not match the configured algorithm.
    #[error(
        "contains a key for {seen}, but algorithm is {expected:?}; set algorithm to \"{seen}\", or use another key"
    )]
    Algorithm {
        /// The algorithm of the key.
        seen: TokenAlgorithm,
        /// The configured algorithm.
        expected: &'static str,
    },
    /// The document is not a JSON Web Key Set.
    #[error("is not a JSON Web Key Set: {0}; expected {{\"keys\": [{{\"kty\": …}}]}}")]
    NotJwks(String),
    /// No key of the set can be used.
    #[error("contains no key that can verify tokens{0}")]
    NothingUsable(String),
    /// The key set is too large.
    #[error("has {seen} bytes, expected at most {max}")]
    TooLarge {
        /// Its size in bytes.
        seen: u64,
        /// The maximum size in bytes.
        max: usize,
    },
}

/// The accepted lengths. RFC 7518 §3.3 requires at least 2048 bits.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// A key with the name that its signer has given it.
pub(super) struct VerifyKey {
    pub(super) kid: Option<Box<str>>,
    material: Material,
    /// The only algorithm of an RSA key whose key set names one.
    pub(super) only: Option<RsaAlgorithm>,
}

enum Material {
    Secret(hmac::Key),
    Rsa(RsaPublicKeyComponents<Box<[u8]>>),
    /// An uncompressed point.
    P256(Box<[u8]>),
    Ed25519([u8; 32]),
}

impl VerifyKey {
    /// A shared secret for HS256.
    pub(super) fn secret(secret: &[u8]) -> Self {
        Self::of(Material::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret)))
    }

    /// An RSA key. Both numbers are big-endian.
    pub(super) fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self, KeyError> {
        let (n, e) = (without_zeros(modulus), without_zeros(exponent));
        let bits = n.len() * 8 - n.first().map_or(0, |byte| byte.leading_zeros() as usize);
        if !RSA_BITS.contains(&bits) {
            return Err(KeyError::RsaBits(bits));
        }
        let is_odd = |number: &[u8]| number.last().is_some_and(|byte| byte % 2 == 1);
        // `ring` rejects exponents of more than 33 bits, because they only make verification slower.
        if !is_odd(n) || !is_odd(e) || e.len() > 4 || e == [1] {
            return Err(KeyError::Rsa);
        }
        Ok(Self::of(Material::Rsa(RsaPublicKeyComponents { n: n.into(), e: e.into() })))
    }

    /// An uncompressed point on P-256: the byte 4, x, y.
    pub(super) fn p256(point: &[u8]) -> Result<Self, KeyError> {
        if point.len() != 65 || point[0] != 4 {
            return Err(KeyError::Point);
        }
        Ok(Self::of(Material::P256(point.into())))
    }

    /// An Ed25519 key.
    pub(super) fn ed25519(key: &[u8]) -> Result<Self, KeyError> {
        let key = key.try_into().map_err(|_| KeyError::Damaged("an Ed25519 key has 32 bytes"))?;
        Ok(Self::of(Material::Ed25519(key)))
    }

    fn of(material: Material) -> Self {
        Self { kid: None, material, only: None }
    }

    /// Sets the name of the key.
    pub(super) fn with_kid(mut self, kid: Option<&str>) -> Self {
        self.kid = kid.map(Into::into);
        self
    }

    /// The algorithm of its type.
    pub(super) fn algorithm(&self) -> TokenAlgorithm {
        match self.material {
            Material::Secret(_) => TokenAlgorithm::Hs256,
            Material::Rsa(_) => TokenAlgorithm::Rs256,
            Material::P256(_) => TokenAlgorithm::Es256,
            Material::Ed25519(_) => TokenAlgorithm::EdDsa,
        }
    }

    /// Whether the signature was made with this key. Only RSA keys look at `rsa`.
    pub(super) fn verifies(&self, rsa: RsaAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            Material::Rsa(_) if self.only.is_some_and(|only| only != rsa) => return false,
            Material::Secret(key) => hmac::verify(key, message, signature),
            Material::Rsa(key) => key.verify(rsa.parameters(), message, signature),
            Material::P256(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            Material::Ed25519(key) => UnparsedPublicKey::new(&signature::ED25519, key).verify(message, signature),
        }
        .is_ok()
    }
}

/// Does not show the key, which can be a secret.
impl fmt::Debug for VerifyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifyKey").field("algorithm", &self.algorithm()).field("kid", &self.kid).finish()
    }
}

fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
