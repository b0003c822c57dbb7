//! Remembers `Idempotency-Key`s, so that a request is executed once however often it is sent.
//!
//! This is the memory of one node. [`IdempotencyKeys`] finds the node that owns a key.

pub mod cluster;
pub mod wire;

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

pub use self::cluster::IdempotencyKeys;

/// How long a finished request is remembered.
const AGE_MAX: Duration = Duration::from_secs(600);
/// How long an unfinished request usually blocks its key. After that its node or client must have failed, and the key
/// can be claimed again.
pub const UNFINISHED_MAX: Duration = Duration::from_secs(30);
/// How many keys are remembered. Beyond that the oldest eighth is forgotten.
const KEYS_MAX: usize = 100_000;
/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 256;

/// The keys of the last minutes. A request with a forgotten key is executed again.
#[derive(Debug, Default)]
struct Idempotency(Mutex<HashMap<Key, KeyState>>);

/// A key together with its owner, so that clients cannot see or use up the keys of others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Key {
    /// The API key or user that sent the request.
    pub owner: String,
    /// The value of the header.
    pub key: String,
}

#[derive(Debug, Clone, Copy)]
struct KeyState {
    fingerprint: [u8; 32],
    claimed_at: Instant,
    /// How long the request blocks its key if it is not finished.
    lasts: Duration,
    done: bool,
}

/// The fingerprint of a request. `head` must have the lengths of its parts, because the same bytes, divided
/// differently, must have different fingerprints.
pub fn fingerprint(head: &str, payload: &[u8]) -> [u8; 32] {
    let digest = digest(&SHA256, &[head.as_bytes(), payload].concat());
    std::array::from_fn(|index| digest.as_ref()[index])
}

/// What to do with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The request is new. Execute it, then report the result with [`finish`](IdempotencyKeys::finish).
    First,
    /// The request was executed before. Give the same answer.
    Done,
    /// The first request with this key is still being executed.
    UnderWay,
    /// The key was used for a different request.
    Different,
}

impl Idempotency {
    /// Claims a key for a request with this fingerprint, which takes at most this long.
    fn claim(&self, key: &Key, fingerprint: [u8; 32], lasts: Duration, now: Instant) -> Claim {
        let mut keys = self.0.lock();
        let counts = |known: &&KeyState| {
            let age = now.saturating_duration_since(known.claimed_at);
            age < if known.done { AGE_MAX } else { known.lasts }
        };
        match keys.get(key).filter(counts) {
            Some(known) if known.fingerprint != fingerprint => return Claim::Different,
            Some(known) if known.done => return Claim::Done,
            Some(_) => return Claim::UnderWay,
            None => {}
        }
        if keys.len() >= KEYS_MAX {
            let mut ages: Vec<_> = keys.values().map(|known| known.claimed_at).collect();
            let (_, &mut limit, _) = ages.select_nth_unstable(KEYS_MAX / 8);
            keys.retain(|_, known| known.claimed_at > limit);
        }
        keys.insert(key.clone(), KeyState { fingerprint, claimed_at: now, lasts, done: false });
        Claim::First
    }

    /// Records the result of the request that claimed the key. After a failure the key can be claimed again.
    fn finish(&self, key: &Key, done: bool) {
        let mut keys = self.0.lock();
        if done {
            if let Some(known) = keys.get_mut(key) {
                known.done = true;
            }
        } else {
            keys.remove(key);
        }
    }

    /// Forgets old keys.
    fn sweep(&self, now: Instant) {
        self.0.lock().retain(|_, known| now.saturating_duration_since(known.claimed_at) < AGE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(key: &str) -> Key {
        Key { owner: "ann".to_owned(), key: key.to_owned() }
    }

    #[test]
    fn key_is_executed_once_and_stands_for_one_request() {
        let (keys, now) = (Idempotency::default(), Instant::now());
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now), Claim::First);
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now), Claim::UnderWay);
        keys.finish(&key("a"), true);
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now), Claim::Done);
        assert_eq!(keys.claim(&key("a"), [2; 32], UNFINISHED_MAX, now), Claim::Different);
        let other = Key { owner: "bob".to_owned(), key: "a".to_owned() };
        assert_eq!(keys.claim(&other, [2; 32], UNFINISHED_MAX, now), Claim::First);
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now + AGE_MAX), Claim::First);
        let abandoned = now + AGE_MAX + UNFINISHED_MAX;
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, abandoned), Claim::First);
    }

    #[test]
    fn failed_request_can_be_repeated() {
        let (keys, now) = (Idempotency::default(), Instant::now());
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now), Claim::First);
        keys.finish(&key("a"), false);
        assert_eq!(keys.claim(&key("a"), [1; 32], UNFINISHED_MAX, now), Claim::First);
    }

    #[test]
    fn number_of_keys_is_limited() {
        let (keys, start) = (Idempotency::default(), Instant::now());
        for index in 0..KEYS_MAX + 10 {
            let now = start + Duration::from_millis(index as u64);
            assert_eq!(keys.claim(&key(&index.to_string()), [1; 32], UNFINISHED_MAX, now), Claim::First);
        }
        assert!(keys.0.lock().len() <= KEYS_MAX);
        keys.sweep(start + Duration::from_secs(3600));
        assert!(keys.0.lock().is_empty());
    }
}
