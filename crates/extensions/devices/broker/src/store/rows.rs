//! The keys of the rows of sessions, their messages and retained messages.

use bytes::Bytes;
use ring::digest::SHA256;

use crate::{MessageId, SessionId};

/// The keys of all rows of a broker begin with it.
pub const ROWS: &[u8] = b"mqtt/";
/// Followed by the key of the session.
pub(super) const SESSIONS: &[u8] = b"mqtt/session/";
/// Followed by the key of the session, and the time and the fingerprint of the message.
pub(super) const MESSAGES: &[u8] = b"mqtt/message/";
/// Followed by the digest of the topic.
pub(super) const RETAINED: &[u8] = b"mqtt/retained/";

/// The fingerprint of a [`SessionId`] in the keys of the store.
pub(crate) type SessionKey = [u8; 16];

/// Names a row of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum RowKey {
    Session(SessionKey),
    /// A message that waits in a session.
    Message(SessionKey, MessageId),
    /// By the digest of its topic.
    Retained([u8; 16]),
}

fn digest(text: &[u8]) -> [u8; 16] {
    let digest = ring::digest::digest(&SHA256, text);
    std::array::from_fn(|index| digest.as_ref()[index])
}

pub(crate) fn session_key(id: &SessionId) -> SessionKey {
    digest(format!("{}\0{}", id.owner, id.client_id).as_bytes())
}

impl RowKey {
    pub(super) fn retained(topic: &str) -> Self {
        Self::Retained(digest(topic.as_bytes()))
    }

    /// The key in the store.
    pub(super) fn to_bytes(self) -> Bytes {
        match self {
            Self::Session(session) => [SESSIONS, &session].concat().into(),
            Self::Message(session, MessageId { published_us, fingerprint }) => {
                [MESSAGES, &session, &published_us.to_be_bytes(), &fingerprint.to_be_bytes()].concat().into()
            }
            Self::Retained(topic) => [RETAINED, &topic].concat().into(),
        }
    }

    /// The row with this key in the store.
    pub(super) fn from_bytes(key: &[u8]) -> Option<Self> {
        if let Some(topic) = key.strip_prefix(RETAINED) {
            return Some(Self::Retained(topic.try_into().ok()?));
        }
        if let Some(session) = key.strip_prefix(SESSIONS) {
            return Some(Self::Session(session.try_into().ok()?));
        }
        let (session, id) = key.strip_prefix(MESSAGES)?.split_first_chunk()?;
        let (published_us, fingerprint) = id.split_first_chunk()?;
        let id = MessageId {
            published_us: i64::from_be_bytes(*published_us),
            fingerprint: u64::from_be_bytes(fingerprint.try_into().ok()?),
        };
        Some(Self::Message(*session, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_found_by_their_keys() {
        let session = digest(b"ann");
        let message = RowKey::Message(session, MessageId { published_us: 7, fingerprint: 9 });
        for known in [RowKey::Session(session), message, RowKey::retained("a")] {
            assert_eq!(RowKey::from_bytes(&known.to_bytes()), Some(known));
        }
        assert!(message.to_bytes().starts_with(&[MESSAGES, &session].concat()));
    }
}
