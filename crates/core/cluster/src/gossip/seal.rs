//! Seals gossip datagrams, and decides which received ones to accept. Pure.
//!
//! ```text
//! mark 3 │ cluster 4 │ key 4 │ session id 16 │ counter 8 │ encrypted: time 8, payload │ tag 16
//! ```
//!
//! Each start of a node draws a random session id. The key of a session is derived from the cluster's secret and this id. So the counter
//! can start at one, and no nonce is used twice with the same key. The tag also authenticates the header and the cluster's name.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use ring::{aead, digest, hkdf};

use crate::Secrets;

/// Identifies the protocol and its format. Another format gets another last byte.
const MARK: [u8; 3] = *b"TG\x01";
const HEADER: usize = MARK.len() + 4 + 4 + size_of::<SessionId>() + 8;
const TIME: usize = 8;
/// The bytes that sealing adds to a payload.
#[cfg(test)]
const OVERHEAD: usize = HEADER + TIME + 16;
/// The largest clock difference to an unknown session. An older recorded datagram cannot make a dead node appear alive.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
/// The most sessions that are remembered, enough for several restarts of each node in the largest cluster. The session that was silent for
/// longest is removed first.
const SESSIONS_MAX: usize = 1024;

/// Identifies one start of a node. Drawn at random.
pub(crate) type SessionId = [u8; 16];

/// Why a datagram is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    /// It is not in a known format.
    #[error("not in a format that this version knows")]
    Garbled,
    /// It belongs to another cluster.
    #[error("from a cluster with another name: compare cluster.name")]
    Cluster,
    /// It is sealed with an unknown secret.
    #[error("sealed with another secret: compare cluster.secret, and cluster.secret_previous during a rotation")]
    Secret,
    /// Its tag is wrong.
    #[error("authentication failed: the datagram is damaged or forged")]
    Forged,
    /// It has arrived before.
    #[error("replayed datagram")]
    Replayed,
    /// Its session is unknown, and its time differs too much from the local clock.
    #[error("the clocks of the two nodes differ by {} s: synchronise them", .0.as_secs())]
    Clock(Duration),
    /// This node has sent it.
    #[error("sent by this node itself")]
    Own,
}

impl Rejection {
    /// The reason as a metric label.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Garbled => "garbled",
            Self::Cluster => "cluster",
            Self::Secret => "secret",
            Self::Forged => "forged",
            Self::Replayed => "replayed",
            Self::Clock(_) => "clock",
            Self::Own => "own",
        }
    }
}

/// The keys of a cluster, from the current secret and, during a rotation, from the previous one.
struct Keys {
    name: Box<[u8]>,
    cluster: [u8; 4],
    keys: Vec<([u8; 4], hkdf::Prk)>,
}

impl Keys {
    fn new(secrets: &Secrets) -> Self {
        let name = secrets.name().as_bytes();
        let ids = secrets.keys(&[b"gossip key id"]).map(|id| first(&id));
        let keys = secrets.keys(&[b"gossip"]).map(|key| hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &key));
        let cluster = first(digest::digest(&digest::SHA256, name).as_ref());
        Self { name: name.into(), cluster, keys: ids.zip(keys).collect() }
    }

    /// Derives the key of a session.
    fn session_key(&self, key: usize, session_id: &SessionId) -> aead::LessSafeKey {
        let info = [session_id.as_slice()];
        let expanded = self.keys[key].1.expand(&info, &aead::CHACHA20_POLY1305);
        aead::LessSafeKey::new(expanded.expect("HKDF can expand to one key").into())
    }

    /// The data that the tag authenticates in addition to the encrypted part.
    fn associated(&self, header: &[u8]) -> aead::Aad<Vec<u8>> {
        aead::Aad::from([header, &self.name].concat())
    }
}

fn first<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes[at])
}

fn nonce(counter: [u8; 8]) -> aead::Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter);
    aead::Nonce::assume_unique_for_key(nonce)
}

/// Seals the datagrams of this node and opens those of other nodes. Times are relative to the Unix epoch.
pub(super) struct Seal {
    keys: Keys,
    session_id: SessionId,
    /// The session keys of this node, one for each key of the cluster.
    own: Vec<aead::LessSafeKey>,
    sent: u64,
    sessions: HashMap<SessionId, Session>,
    /// Sessions of authenticated peers. Their clocks may be wrong.
    trusted: VecDeque<SessionId>,
}

/// The session of another node.
struct Session {
    window: ReplayWindow,
    /// When its last datagram arrived.
    at: Duration,
}

/// An accepted datagram.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Opened<'a> {
    pub(super) payload: &'a [u8],
    /// The index of its key: 0 is the key from the current secret.
    pub(super) key: usize,
}

impl Seal {
    pub(super) fn new(secrets: &Secrets, session_id: SessionId) -> Self {
        let keys = Keys::new(secrets);
        let own = (0..keys.keys.len()).map(|key| keys.session_key(key, &session_id)).collect();
        Self { keys, session_id, own, sent: 0, sessions: HashMap::new(), trusted: VecDeque::new() }
    }

    pub(super) fn session_id(&self) -> SessionId {
        self.session_id
    }

    /// The number of keys with which datagrams can be sealed.
    pub(super) fn keys(&self) -> usize {
        self.own.len()
    }

    /// Replaces the contents of `out` by a sealed datagram.
    pub(super) fn seal(&mut self, key: usize, payload: &[u8], now: Duration, out: &mut Vec<u8>) {
        self.sent += 1;
        let counter = self.sent.to_be_bytes();
        out.clear();
        for part in [MARK.as_slice(), &self.keys.cluster, &self.keys.keys[key].0, &self.session_id, &counter] {
            out.extend_from_slice(part);
        }
        let associated = self.keys.associated(out);
        out.extend_from_slice(&millis(now).to_be_bytes());
        out.extend_from_slice(payload);
        let sealed = &mut out[HEADER..];
        let tag = self.own[key].seal_in_place_separate_tag(nonce(counter), associated, sealed);
        out.extend_from_slice(tag.expect("a datagram is shorter than the limit of ChaCha20-Poly1305").as_ref());
    }

    /// Authenticates and decrypts a datagram in place.
    pub(super) fn open<'a>(&mut self, datagram: &'a mut [u8], now: Duration) -> Result<Opened<'a>, Rejection> {
        let (header, sealed) = datagram.split_at_mut_checked(HEADER).ok_or(Rejection::Garbled)?;
        let fields = header.strip_prefix(&MARK).ok_or(Rejection::Garbled)?;
        let (cluster, fields) = fields.split_at(4);
        let (id, fields) = fields.split_at(4);
        let (session_id, counter) = (first(fields), first(&fields[size_of::<SessionId>()..]));
        if cluster != self.keys.cluster {
            return Err(Rejection::Cluster);
        }
        if session_id == self.session_id {
            return Err(Rejection::Own);
        }
        let key = self.keys.keys.iter().position(|(known, _)| known == id).ok_or(Rejection::Secret)?;
        let associated = self.keys.associated(header);
        let opened = self.keys.session_key(key, &session_id).open_in_place(nonce(counter), associated, sealed);
        let (time, payload) =
            opened.map_err(|_| Rejection::Forged)?.split_at_checked(TIME).ok_or(Rejection::Garbled)?;
        self.check_replay(
            session_id,
            u64::from_be_bytes(counter),
            Duration::from_millis(u64::from_be_bytes(first(time))),
            now,
        )?;
        Ok(Opened { payload, key })
    }

    /// Accepts a session even if its clock is wrong.
    pub(super) fn trust_session(&mut self, session_id: SessionId) {
        if !self.trusted.contains(&session_id) {
            self.trusted.truncate(SESSIONS_MAX - 1);
            self.trusted.push_front(session_id);
        }
    }

    /// Checks that an authentic datagram has not arrived before.
    fn check_replay(
        &mut self,
        session_id: SessionId,
        counter: u64,
        sent: Duration,
        now: Duration,
    ) -> Result<(), Rejection> {
        if let Some(sessions) = self.sessions.get_mut(&session_id) {
            sessions.at = now;
            return if sessions.window.admit(counter) { Ok(()) } else { Err(Rejection::Replayed) };
        }
        let apart = sent.abs_diff(now);
        if apart > CLOCK_TOLERANCE && !self.trusted.contains(&session_id) {
            return Err(Rejection::Clock(apart));
        }
        if self.sessions.len() >= SESSIONS_MAX {
            let oldest =
                self.sessions.iter().min_by_key(|(_, sessions)| sessions.at).map(|(session_id, _)| *session_id);
            oldest.and_then(|session_id| self.sessions.remove(&session_id));
        }
        self.sessions.insert(session_id, Session { window: ReplayWindow { highest: counter, seen: 1 }, at: now });
        Ok(())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The counters that have arrived in a session. A counter more than 127 below the highest one counts as a replay, because networks do not
/// reorder datagrams that much.
struct ReplayWindow {
    highest: u64,
    /// Bit `n` is the counter `n` below the highest one.
    seen: u128,
}

impl ReplayWindow {
    /// Whether a counter is new.
    fn admit(&mut self, counter: u64) -> bool {
        if let Some(ahead) = counter.checked_sub(self.highest).filter(|ahead| *ahead > 0) {
            self.seen = u32::try_from(ahead).ok().and_then(|ahead| self.seen.checked_shl(ahead)).unwrap_or(0) | 1;
            self.highest = counter;
            return true;
        }
        let behind = self.highest - counter;
        let bit = u32::try_from(behind).ok().and_then(|behind| 1_u128.checked_shl(behind)).unwrap_or(0);
        let new = bit != 0 && self.seen & bit == 0;
        self.seen |= bit;
        new
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const SECRET: &[u8] = b"a secret of at least thirty-two bytes";

    fn seal(name: &str, secret: &[u8], session_id: u8) -> Seal {
        Seal::new(&Secrets::new(name, Some(secret), None), [session_id; 16])
    }

    fn sealed(from: &mut Seal, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        from.seal(0, payload, NOW, &mut out);
        out
    }

    #[test]
    fn datagram_is_accepted_once_and_only_with_the_secret() {
        let (mut a, mut b) = (seal("x", SECRET, 1), seal("x", SECRET, 2));
        let datagram = sealed(&mut a, b"hello");
        assert_eq!(datagram.len(), b"hello".len() + OVERHEAD);
        assert!(!datagram.windows(5).any(|part| part == b"hello"));
        assert_eq!(b.open(&mut datagram.clone(), NOW), Ok(Opened { payload: b"hello", key: 0 }));
        assert_eq!(b.open(&mut datagram.clone(), NOW), Err(Rejection::Replayed));
        assert_eq!(a.open(&mut datagram.clone(), NOW), Err(Rejection::Own));
        assert_eq!(seal("y", SECRET, 2).open(&mut datagram.clone(), NOW), Err(Rejection::Cluster));
        assert_eq!(seal("x", b"other", 2).open(&mut datagram.clone(), NOW), Err(Rejection::Secret));
    }

    /// An attacker with a recorded datagram must not make a dead node appear alive at nodes that have forgotten its session.
    #[test]
    fn unknown_session_needs_a_correct_clock_or_an_authenticated_peer() {
        let (mut a, mut b) = (seal("x", SECRET, 1), seal("x", SECRET, 2));
        let late = NOW + Duration::from_secs(61);
        let rejected = b.open(&mut sealed(&mut a, b""), late).unwrap_err();
        assert_eq!(rejected, Rejection::Clock(Duration::from_secs(61)));
        assert!(rejected.to_string().contains("differ by 61 s"));
        b.trust_session(a.session_id());
        assert!(b.open(&mut sealed(&mut a, b""), late).is_ok());
    }

    #[test]
    fn both_secrets_are_accepted_during_a_rotation() {
        let mut new = Seal::new(&Secrets::new("x", Some(b"new"), Some(SECRET)), [2; 16]);
        assert_eq!(new.open(&mut sealed(&mut seal("x", SECRET, 1), b"a"), NOW), Ok(Opened { payload: b"a", key: 1 }));
        let mut out = Vec::new();
        new.seal(1, b"b", NOW, &mut out);
        assert_eq!(seal("x", SECRET, 1).open(&mut out, NOW), Ok(Opened { payload: b"b", key: 0 }));
    }

    #[test]
    fn remembered_sessions_are_limited() {
        let mut b = seal("x", SECRET, 2);
        for session_id in 0..u64::try_from(SESSIONS_MAX).unwrap() + 10 {
            let mut id = [9; 16];
            id[..8].copy_from_slice(&session_id.to_be_bytes());
            let mut foreign_node = Seal::new(&Secrets::new("x", Some(SECRET), None), id);
            assert!(b.open(&mut sealed(&mut foreign_node, b""), NOW + Duration::from_millis(session_id)).is_ok());
            b.trust_session(id);
        }
        assert_eq!((b.sessions.len(), b.trusted.len()), (SESSIONS_MAX, SESSIONS_MAX));
    }

    proptest! {
        #[test]
        fn invalid_datagrams_are_rejected_without_a_panic(bytes: Vec<u8>, at in 0..OVERHEAD + 5, flip in 1_u8..) {
            let (mut a, mut b) = (seal("x", SECRET, 1), seal("x", SECRET, 2));
            prop_assert!(b.open(&mut bytes.clone(), NOW).is_err());
            // The same bytes after a valid header, and a valid datagram with one wrong byte.
            let mut datagram = sealed(&mut a, b"hello");
            prop_assert!(b.open(&mut [&datagram[..HEADER], &bytes].concat(), NOW).is_err());
            datagram[at] ^= flip;
            prop_assert!(b.open(&mut datagram.clone(), NOW).is_err());
            datagram.truncate(at);
            prop_assert!(b.open(&mut datagram, NOW).is_err());
        }

        /// Each counter is accepted once in any order, unless it is too far behind.
        #[test]
        fn no_counter_is_accepted_twice(counters in prop::collection::vec(prop_oneof![1_u64..300, any::<u64>()], 1..200)) {
            let mut window = ReplayWindow { highest: 0, seen: 1 };
            let mut taken = std::collections::HashSet::new();
            for counter in counters {
                let near = window.highest.saturating_sub(counter) < 128;
                let new = counter != 0 && !taken.contains(&counter);
                prop_assert_eq!(window.admit(counter), near && new);
                if near {
                    taken.insert(counter);
                }
            }
        }
    }
}
