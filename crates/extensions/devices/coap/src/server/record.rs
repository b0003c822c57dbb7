//! Session tokens, and the login records by which every node recognises them.
//!
//! A record is a retained message on a topic that no client can name. So the broker copies it to all nodes, saves it,
//! and repairs it after a network partition. Rejecting a forged token costs one lookup in memory. A record expires when
//! no node has heard from its client for too long.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use tickwire_broker::{Broker, Filter, Message, Published, Qos, SessionId};
use tickwire_faults::mutated;

use super::{Server, millis, progress::Progress, wire};
use crate::{CoapMutation, Refusal, packet::Token};

/// No filter selects these topics, because of `$` and `#`. No channel has their name, because of the colon.
const TOPIC_PREFIX: &str = "$coap:#/";

const PART_BYTES: usize = 12;

/// How often a login or a logout is written again after a concurrent renewal of the old login has overwritten it.
const REWRITES_MAX: u8 = 3;

/// A hash of the session id. A session has one login at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LoginKey([u8; PART_BYTES]);

/// The value of the parameter `t`.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionToken {
    pub(super) key: LoginKey,
    pub(super) secret: [u8; PART_BYTES],
}

/// The parts of a login that never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Login {
    pub(super) secret_digest: [u8; PART_BYTES],
    /// Whether its token is only valid over DTLS and TLS.
    pub(super) is_secure: bool,
    /// After how many seconds of silence it ends.
    pub(super) expiry: u32,
}

/// A login, as all nodes know it.
#[derive(Debug, Clone)]
pub(super) struct LoginRecord {
    pub(super) login: Login,
    pub(super) session: SessionId,
    pub(super) credential: Vec<u8>,
    /// The node that has connected the client to its session.
    pub(super) holder: Option<u64>,
    /// When any node heard the client. It is renewed a few times within the allowed silence.
    pub(super) heard_at: u64,
    /// The observations over UDP, which the next holder continues.
    pub(super) observations: Vec<SavedObservation>,
    /// How far the observations have come, including the last ended ones.
    pub(super) progress: Vec<Progress>,
    /// The ranges of the message ids that the client has got, the newest first.
    pub(super) id_ranges: Vec<u8>,
}

/// An observation without its endpoint.
#[derive(Debug, Clone)]
pub(super) struct SavedObservation {
    pub(super) token: Token,
    pub(super) filter: Filter,
    /// The largest block that the client accepts.
    pub(super) block_exponent: u8,
    /// The only format that it accepts.
    pub(super) accept: Option<u32>,
}

fn short_digest(parts: &[&[u8]]) -> [u8; PART_BYTES] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    *context.finish().as_ref().first_chunk().expect("a digest has 32 bytes")
}

impl SavedObservation {
    /// Whether its token can tell a renewal from the registration of another program. Each run of `coap-client` begins
    /// with the same byte.
    pub(super) fn has_distinct_token(&self) -> bool {
        self.token.as_bytes().len() > 1
    }
}

impl LoginKey {
    pub(super) fn of(session: &SessionId) -> Self {
        let owner_len = (session.owner.len() as u64).to_le_bytes();
        Self(short_digest(&[&owner_len, session.owner.as_bytes(), session.client_id.as_bytes()]))
    }

    fn topic(self) -> String {
        let mut topic = TOPIC_PREFIX.to_owned();
        URL_SAFE_NO_PAD.encode_string(self.0, &mut topic);
        topic
    }
}

impl SessionToken {
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 2 * PART_BYTES];
        let len = URL_SAFE_NO_PAD.decode_slice(text.trim_ascii(), &mut bytes).ok()?;
        let (key, secret) = bytes[..len].split_first_chunk()?;
        Some(Self { key: LoginKey(*key), secret: secret.try_into().ok()? })
    }

    pub(super) fn to_text(self) -> String {
        URL_SAFE_NO_PAD.encode([self.key.0, self.secret].as_flattened())
    }

    /// Records have only this digest, so the store gives nobody a token.
    pub(super) fn secret_digest(&self) -> [u8; PART_BYTES] {
        short_digest(&[&self.secret])
    }
}

fn removal(topic: Arc<str>) -> Message {
    Message::new(topic, Bytes::new(), Bytes::new(), Qos::AtLeastOnce, true)
}

/// Ends the logins of the sessions that an operator has selected, also of those without a connection. All nodes know it
/// with the results.
pub fn end_logins(broker: &Arc<Broker>, is_selected: impl Fn(&SessionId) -> bool) -> Vec<Published> {
    let records = broker.retained_below(TOPIC_PREFIX).into_iter();
    let selected = records.filter(|message| wire::decode(&message.payload).is_some_and(|it| is_selected(&it.session)));
    selected.map(|message| broker.publish(removal(Arc::clone(&message.topic)))).collect()
}

impl Server {
    /// How long a client may be silent before it counts as disconnected.
    pub(super) fn silence_max(&self, login: Option<Login>) -> u64 {
        let silent_after = millis(self.settings.silent_after);
        login.map_or(silent_after, |login| silent_after.min(1_000 * u64::from(login.expiry)))
    }

    /// How often the record of an active client is written.
    pub(super) fn renewal_interval(&self, login: Login) -> u64 {
        self.silence_max(Some(login)) / 8
    }

    /// How long a record lasts after its renewal, in milliseconds. It is an eighth longer than the expiry, because the
    /// client may have been active until the next renewal was due.
    fn record_lifetime(login: Login) -> u64 {
        1_125 * u64::from(login.expiry)
    }

    pub(super) fn read_record(&self, key: LoginKey) -> Option<LoginRecord> {
        let message = self.broker.retained_on(&key.topic()).filter(|message| !message.is_expired(self.now()))?;
        let record = wire::decode(&message.payload)?;
        // The time is derived from the expiry, which the broker converts between nodes, so their clocks do not matter.
        let heard_at = message.expires_at?.saturating_sub(Self::record_lifetime(record.login));
        Some(LoginRecord { heard_at, ..record })
    }

    /// This node has the record at once, and all nodes with the result.
    pub(super) fn write_record(&self, key: LoginKey, record: &LoginRecord) -> Published {
        let message = Message::new(key.topic().into(), wire::encode(record), Bytes::new(), Qos::AtLeastOnce, true);
        self.broker.publish(message.expiring(Some(record.heard_at + Self::record_lifetime(record.login))))
    }

    pub(super) fn remove_record(&self, key: LoginKey) -> Published {
        if mutated(CoapMutation::LoginOutlivesLogout) {
            return Published::Now(Ok(0));
        }
        self.broker.publish(removal(key.topic().into()))
    }

    /// Ends a login by the record of the next one, or by none. Continues when all nodes have the change.
    pub(super) fn replace_record(
        &mut self,
        key: LoginKey,
        next: Option<LoginRecord>,
        then: impl FnOnce(&mut Self, Result<(), Refusal>) + Send + 'static,
    ) {
        let ended = self.read_record(key).map(|record| record.login);
        self.rewrite_record(key, ended, next, REWRITES_MAX, then);
    }

    /// Writes a record, and does so again if the ended login has come back. A node may renew that login before the
    /// change reaches it, and its renewal arrives here before its acknowledgement.
    fn rewrite_record(
        &mut self,
        key: LoginKey,
        ended: Option<Login>,
        next: Option<LoginRecord>,
        rewrites: u8,
        then: impl FnOnce(&mut Self, Result<(), Refusal>) + Send + 'static,
    ) {
        let published = next.as_ref().map_or_else(|| self.remove_record(key), |record| self.write_record(key, record));
        self.later(Box::pin(published.result()), move |server, published| {
            let has_returned = server.read_record(key).is_some_and(|record| Some(record.login) == ended);
            match published {
                Ok(_) if has_returned && rewrites > 0 => server.rewrite_record(key, ended, next, rewrites - 1, then),
                published => then(server, published.map(drop).map_err(Refusal::from)),
            }
        });
    }

    /// Lets a change of a record reach the other nodes. If it fails, the next renewal repeats it.
    pub(super) fn spread(&mut self, published: Published) {
        if let Published::Later(sending) = published {
            self.later(sending, |_, _| {});
        }
    }

    /// Whether another node serves a client. If not, the node that hears the client does.
    pub(super) fn is_held_elsewhere(&self, record: &LoginRecord) -> bool {
        let is_serving = |node| self.host.is_serving(node) || mutated(CoapMutation::LostHolderTrusted);
        !mutated(CoapMutation::RequestMovesSession)
            && record.holder.is_some_and(|node| node != self.host.node() && is_serving(node))
            && self.now() < record.heard_at + self.silence_max(Some(record.login))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_32_characters_that_need_no_escaping() {
        let key = LoginKey::of(&SessionId { owner: "key:meter".into(), client_id: "7".into() });
        let text = SessionToken { key, secret: [0xfb; PART_BYTES] }.to_text();
        assert!(text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
        let token = SessionToken::parse(format!("{text}\n").as_bytes()).unwrap();
        assert_eq!((token.key, token.secret), (key, [0xfb; PART_BYTES]));
        for wrong in [&text[..28], "", &format!("{text}AAAA")] {
            assert!(SessionToken::parse(wrong.as_bytes()).is_none(), "{wrong}");
        }
    }

    #[test]
    fn no_filter_selects_a_record() {
        let topic = LoginKey([0; PART_BYTES]).topic();
        for filter in ["#", "+/#", "+/+", "$coap:/#"] {
            assert!(!Filter::new(filter).unwrap().matches(&topic), "{filter}");
        }
        assert!(Filter::new(&topic).is_err() && Filter::new("$coap:#/#").is_err());
    }
}
