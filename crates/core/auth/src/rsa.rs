//! The signature schemes that share one type of key, RSA (RFC 7518 §3.3 and §3.5).

use ring::signature::{self, RsaParameters};

/// A padding and a hash function. [`TokenAlgorithm`](crate::TokenAlgorithm) is the type of a key, and calls every RSA
/// key `RS256`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RsaAlgorithm(&'static str);

static PARAMETERS: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];

impl RsaAlgorithm {
    /// Every one.
    pub const ALL: [Self; 6] = [Self::RS256, Self("RS384"), Self("RS512"), Self("PS256"), Self("PS384"), Self("PS512")];

    /// The usual one.
    pub const RS256: Self = Self("RS256");

    /// Finds an algorithm by the header `alg` of a token.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        PARAMETERS.iter().find(|(known, _)| *known == name).map(|(known, _)| Self(known))
    }

    /// The name in that header.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.0
    }

    pub(super) fn parameters(self) -> &'static RsaParameters {
        PARAMETERS.iter().find(|(name, _)| *name == self.0).expect("each value comes from this table").1
    }
}
