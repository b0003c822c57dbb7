//! Session tokens of long polling, which tie a request to a session.
//!
//! A token names the node of the session, so that every node of the cluster can find it. It is signed and only valid
//! for one mount. It contains nothing about the client.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use tickwire_channels::PollId;
use tickwire_pubsub::NodeId;

/// The beginning of every token. It distinguishes them from a client's own token in the same query.
const PREFIX: &str = "twlp1.";

/// The maximum length of a token in bytes. Valid ones have about a hundred bytes and the name of the node.
const LEN_MAX: usize = 1_024;

const SIGNATURE_LEN: usize = 32;
const ISSUED_LEN: usize = 8;
const INCARNATION_LEN: usize = 8;
const FIXED_LEN: usize = ISSUED_LEN + PollId::LEN + INCARNATION_LEN;

/// Issues and verifies tokens.
pub struct SessionTokens {
    /// The first key signs. All keys verify.
    keys: Vec<hmac::Key>,
    node: NodeId,
}

/// The node of a session and its id there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionAddress {
    /// Includes the incarnation, because sessions end when the node restarts.
    pub node: NodeId,
    pub session: PollId,
}

/// Why a token is invalid. The client gets 410 in every case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The token was not issued by this cluster for this mount, or it was changed.
    #[error("the signature does not match")]
    Signature,
    /// The token is older than `longpoll_token_max_age`.
    #[error("the token has expired")]
    Expired,
}

impl SessionTokens {
    /// Tokens for the sessions of `node`. Nodes that share a key accept each other's tokens. During a change of the key
    /// there are two.
    pub fn new(keys: impl IntoIterator<Item = [u8; SIGNATURE_LEN]>, node: NodeId) -> Self {
        Self { keys: keys.into_iter().map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key)).collect(), node }
    }

    /// Tokens of a single node, signed with a random key. `None` if the system provides no random bytes.
    pub fn random(node: NodeId) -> Option<Self> {
        let mut key = [0; SIGNATURE_LEN];
        SystemRandom::new().fill(&mut key).ok()?;
        Some(Self::new([key], node))
    }

    /// Whether a text looks like a session token, valid or not.
    pub(super) fn has_token_form(text: &str) -> bool {
        text.starts_with(PREFIX)
    }

    /// Issues a token for a session of a mount, at a time in Unix milliseconds.
    pub fn issue(&self, session: PollId, mount: &str, now_ms: u64) -> String {
        let mut bytes = Vec::with_capacity(FIXED_LEN + self.node.name.len() + SIGNATURE_LEN);
        bytes.extend_from_slice(&now_ms.to_be_bytes());
        bytes.extend_from_slice(&session.to_bytes());
        bytes.extend_from_slice(&self.node.incarnation.to_be_bytes());
        bytes.extend_from_slice(self.node.name.as_bytes());
        self.sign(bytes, mount)
    }

    /// Signs the content of a token.
    pub fn sign(&self, mut bytes: Vec<u8>, mount: &str) -> String {
        let signature = hmac::sign(&self.keys[0], &signed(&bytes, mount));
        bytes.extend_from_slice(signature.as_ref());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Verifies a token and returns the address of its session, which may have ended.
    pub fn read(&self, token: &str, mount: &str, now_ms: u64, max_age: Duration) -> Result<SessionAddress, BadToken> {
        let encoded =
            token.strip_prefix(PREFIX).filter(|encoded| encoded.len() <= LEN_MAX).ok_or(BadToken::Signature)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| BadToken::Signature)?;
        let (bytes, signature) = bytes.split_last_chunk::<SIGNATURE_LEN>().ok_or(BadToken::Signature)?;
        // The comparison takes constant time.
        let signed = signed(bytes, mount);
        let is_good = |key: &hmac::Key| hmac::verify(key, &signed, signature).is_ok();
        self.keys.iter().any(is_good).then_some(()).ok_or(BadToken::Signature)?;
        let (issued, rest) = bytes.split_first_chunk::<ISSUED_LEN>().ok_or(BadToken::Signature)?;
        let (session, rest) = rest.split_first_chunk::<{ PollId::LEN }>().ok_or(BadToken::Signature)?;
        let (incarnation, name) = rest.split_first_chunk::<INCARNATION_LEN>().ok_or(BadToken::Signature)?;
        let age = Duration::from_millis(now_ms.saturating_sub(u64::from_be_bytes(*issued)));
        if age >= max_age {
            return Err(BadToken::Expired);
        }
        let name = std::str::from_utf8(name).map_err(|_| BadToken::Signature)?;
        let node = NodeId::new(name, u64::from_be_bytes(*incarnation));
        Ok(SessionAddress { node, session: PollId::from_bytes(*session) })
    }
}

/// Leaves out the keys.
impl std::fmt::Debug for SessionTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SessionTokens").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The signed bytes: the content of the token and its mount.
fn signed(bytes: &[u8], mount: &str) -> Vec<u8> {
    [b"tickwire longpoll 1\0", bytes, mount.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn tokens(node: &str, incarnation: u64) -> SessionTokens {
        SessionTokens::new([[7; 32]], NodeId::new(node, incarnation))
    }

    fn place(node: &str, incarnation: u64) -> SessionAddress {
        SessionAddress { node: NodeId::new(node, incarnation), session: session() }
    }

    fn session() -> PollId {
        PollId::from_bytes(std::array::from_fn(|index| u8::try_from(index).unwrap()))
    }

    #[test]
    fn token_is_valid_until_it_expires() {
        let tokens = tokens("a", 1);
        let token = tokens.issue(session(), "/socket", 1_000);
        assert!(SessionTokens::has_token_form(&token));
        assert!(token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)), "{token}");
        assert_eq!(tokens.read(&token, "/socket", 1_000 + 2_999, Duration::from_secs(3)), Ok(place("a", 1)));
        assert_eq!(tokens.read(&token, "/socket", 1_000 + 3_000, Duration::from_secs(3)), Err(BadToken::Expired));
        // The token stays valid if the clock is set back.
        assert_eq!(tokens.read(&token, "/socket", 0, DAY), Ok(place("a", 1)));
    }

    #[test]
    fn token_is_valid_for_one_mount_on_every_node() {
        let token = tokens("a", 1).issue(session(), "/socket", 0);
        assert_eq!(tokens("a", 1).read(&token, "/other", 0, DAY), Err(BadToken::Signature));
        assert_eq!(tokens("a", 2).read(&token, "/socket", 0, DAY), Ok(place("a", 1)));
        assert_eq!(tokens("b", 1).read(&token, "/socket", 0, DAY), Ok(place("a", 1)));
        let other_key = SessionTokens::new([[8; 32]], NodeId::new("a", 1));
        assert_eq!(other_key.read(&token, "/socket", 0, DAY), Err(BadToken::Signature));
        let changing = SessionTokens::new([[8; 32], [7; 32]], NodeId::new("a", 1));
        assert_eq!(changing.read(&token, "/socket", 0, DAY), Ok(place("a", 1)));
    }

    #[test]
    fn changed_tokens_are_invalid() {
        let tokens = tokens("node-1", 1);
        let token = tokens.issue(session(), "/socket", 0);
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).unwrap();
            assert_eq!(tokens.read(&changed, "/socket", 0, DAY), Err(BadToken::Signature), "at {at}");
            assert_eq!(tokens.read(&token[..at], "/socket", 0, DAY), Err(BadToken::Signature), "up to {at}");
        }
        for garbage in ["", "x", PREFIX, "twlp1.AAAA", &format!("{PREFIX}{}", "A".repeat(100_000)), "twlp1.é"] {
            assert_eq!(tokens.read(garbage, "/socket", 0, DAY), Err(BadToken::Signature));
        }
    }
}
