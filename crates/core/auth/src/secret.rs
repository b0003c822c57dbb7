//! Secrets, which are never shown in full.

use std::fmt;

use ring::digest;

/// The minimum length of cluster and token secrets: that of a SHA-256 digest, because they are keys of HMAC-SHA-256.
pub const STRONG_SECRET_BYTES: usize = 32;

/// A secret from the configuration. Its debug output is `***`, so that logs, errors and `config print` cannot contain it.
#[derive(Clone)]
pub struct Secret {
    text: String,
    /// A second spelling that signers or peers may use, such as the secret with the newline that `echo` has added.
    alternative_text: Option<String>,
}

impl Secret {
    /// Wraps a secret.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), alternative_text: None }
    }

    /// Also accepts another text for this secret.
    pub fn with_alternative_text(self, text: String) -> Self {
        Self { alternative_text: (text != self.text).then_some(text), ..self }
    }

    /// The other text that is accepted, if there is one.
    pub fn alternative_text(&self) -> Option<&[u8]> {
        self.alternative_text.as_deref().map(str::as_bytes)
    }

    /// All texts that are accepted for this secret. The first one is the secret itself.
    pub fn accepted(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(self.expose()).chain(self.alternative_text())
    }

    /// The bytes of the secret, for signing and comparing.
    pub fn expose(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Whether the secret has no bytes.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Compares in constant time, so that the duration does not reveal how much of a guess is right.
    pub fn matches(&self, presented: &[u8]) -> bool {
        digests_equal(&digest_of(self.expose()), &digest_of(presented))
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.matches(other.expose()) && self.alternative_text == other.alternative_text
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The SHA-256 digest of a secret. Secrets are compared by their digests: even someone who learned a part of a digest from the duration could not
/// construct a text that has it.
pub fn digest_of(text: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest::digest(&digest::SHA256, text).as_ref());
    out
}

/// Compares two digests in constant time.
pub fn digests_equal(a: &[u8; 32], b: &[u8; 32]) -> bool {
    a.iter().zip(b).fold(0u8, |differing, (x, y)| differing | (x ^ y)) == 0
}
