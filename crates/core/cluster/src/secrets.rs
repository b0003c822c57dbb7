//! The name and the secrets of a cluster, and the keys derived from them.

use std::{fmt, sync::Arc};

use ring::hkdf;

/// A cluster's name and secrets. Nodes without a secret derive keys from the name alone. Those only tell clusters apart, so such nodes
/// listen and dial on loopback only.
#[derive(Clone)]
pub struct Secrets {
    name: Arc<str>,
    current: Arc<[u8]>,
    previous: Option<Arc<[u8]>>,
}

impl Secrets {
    /// Takes the cluster's name, the current secret, and the previous secret during a rotation.
    #[must_use]
    pub fn new(name: &str, current: Option<&[u8]>, previous: Option<&[u8]>) -> Self {
        Self { name: name.into(), current: current.unwrap_or_default().into(), previous: previous.map(Arc::from) }
    }

    /// The cluster's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether a secret is configured.
    #[must_use]
    pub fn is_secret(&self) -> bool {
        !self.current.is_empty()
    }

    /// Derives the keys for one purpose with HKDF-SHA256 (RFC 5869), with the cluster's name as the salt. The first key comes from the
    /// current secret. The second one, if any, comes from the previous secret.
    pub fn keys(&self, purpose: &[&[u8]]) -> impl Iterator<Item = [u8; 32]> {
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, self.name.as_bytes());
        [Some(&self.current), self.previous.as_ref()].into_iter().flatten().map(move |secret| {
            let mut key = [0; 32];
            let material = salt.extract(secret);
            let expanded = material.expand(purpose, hkdf::HKDF_SHA256).and_then(|expanded| expanded.fill(&mut key));
            expanded.expect("HKDF can expand to 32 bytes");
            key
        })
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets")
            .field("name", &self.name)
            .field("is_secret", &self.is_secret())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_differ_by_cluster_secret_and_purpose() {
        let key = |name, secret: &[u8], purpose: &[u8]| Secrets::new(name, Some(secret), None).keys(&[purpose]).next();
        let one = key("a", b"x", b"p");
        assert_eq!(one, key("a", b"x", b"p"));
        assert!(one != key("b", b"x", b"p") && one != key("a", b"y", b"p") && one != key("a", b"x", b"q"));
        let changing = Secrets::new("a", Some(b"y"), Some(b"x"));
        assert_eq!(changing.keys(&[b"p"]).nth(1), one);
        assert!(!format!("{changing:?}").contains('y'));
    }
}
