//! Tracks the UDP endpoints of clients: their next message id, and whether their address is verified.
//!
//! Anybody can send a datagram with a victim's address. So an address gets at most three times the bytes that it has
//! sent, until it returns something that only its owner could know: the id of a confirmable message, or the value of an
//! Echo option. An id has only 16 bits, so full trust takes two of them, and an id does not count after many wrong
//! guesses.

use std::{
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
};

use tickwire_faults::mutated;

use super::recent::Recent;
use crate::{CoapMutation, Host, Peer, Transport};

/// How many endpoints are remembered at least. This many just fit into a hash table of 2^18 entries.
const REMEMBERED: usize = 225_000;

/// After so many acknowledgements of unknown messages, an address that is not verified is guessing.
const STRAYS_MAX: u8 = 8;

/// How sure the node is that an address belongs to its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    /// It gets no more bytes than its credit.
    None,
    /// It has returned one id, and gets confirmable messages.
    Likely,
    /// It gets everything.
    Verified,
}

/// One endpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) trust: Trust,
    /// How many more bytes it may get while it is not trusted.
    pub(super) credit: u16,
    /// It has rejected a message that was not confirmable, and may no longer observe.
    pub(super) has_reset: bool,
    /// The range of ids that was last found unused for its client, or 0.
    pub(super) id_range: u8,
    next_id: u16,
    strays: u8,
}

/// The endpoints of the last minutes. An idle client takes no memory here.
pub(super) struct Addresses {
    host: Arc<dyn Host>,
    endpoints: Recent<Endpoint>,
    /// A random key, so that clients cannot make digests collide.
    seed: [u8; 16],
}

impl Trust {
    /// The trust of an endpoint that has proved nothing. A handshake proves the address.
    pub(super) fn of(peer: Peer) -> Self {
        if peer.transport == Transport::Udp && !mutated(CoapMutation::AddressTrusted) {
            Self::None
        } else {
            Self::Verified
        }
    }
}

impl Endpoint {
    pub(super) fn new(trust: Trust, next_id: u16) -> Self {
        Self { trust, credit: 0, has_reset: false, id_range: 0, next_id, strays: 0 }
    }

    /// A message id that the endpoint has not had for 65,535 messages.
    pub(super) fn take_id(&mut self) -> u16 {
        self.skip_ids(1)
    }

    /// Advances the message id by `step`, and returns it.
    pub(super) fn skip_ids(&mut self, step: u16) -> u16 {
        self.next_id = self.next_id.wrapping_add(step);
        self.next_id
    }

    /// Takes `bytes` from its credit, if that leaves at least `reserve`. Returns whether it may get them.
    pub(super) fn spend(&mut self, bytes: usize, reserve: usize) -> bool {
        if self.trust > Trust::None {
            return true;
        }
        let left = u16::try_from(bytes).ok().and_then(|bytes| self.credit.checked_sub(bytes));
        left.filter(|left| usize::from(*left) >= reserve).map(|left| self.credit = left).is_some()
    }
}

impl Addresses {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        let mut seed = [0; 16];
        host.fill_random(&mut seed);
        Self { host, endpoints: Recent::new(REMEMBERED), seed }
    }

    /// A digest that only this node can compute.
    pub(super) fn digest(&self, key: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.seed);
        key.hash(&mut hasher);
        hasher.finish()
    }

    /// An endpoint that the node knows already.
    pub(super) fn known(&mut self, peer: Peer, now: u64) -> Option<&mut Endpoint> {
        self.endpoints.renew(self.digest(peer), now)
    }

    /// Finds or adds an endpoint, and raises its trust to at least `trust`, which the caller may remember for longer.
    pub(super) fn endpoint(&mut self, peer: Peer, trust: Trust, now: u64) -> &mut Endpoint {
        let digest = self.digest(peer);
        if self.endpoints.get(digest, now).is_none() {
            let endpoint = Endpoint::new(trust, self.random());
            self.endpoints.insert(digest, endpoint, now);
        }
        let endpoint = self.endpoints.renew(digest, now).expect("the endpoint is in the table");
        endpoint.trust = endpoint.trust.max(trust);
        endpoint
    }

    /// An endpoint has returned the id of a confirmable message.
    pub(super) fn prove(&mut self, peer: Peer, trust: Trust, now: u64) -> Trust {
        // Skip a random number of ids, so that one lucky guess does not reveal the next. Skipping at most a quarter
        // keeps ids from being reused too soon.
        let jump = if trust < Trust::Verified { self.random() >> 2 } else { 0 };
        let endpoint = self.endpoint(peer, trust, now);
        let has_guessed = std::mem::take(&mut endpoint.strays) > STRAYS_MAX;
        endpoint.trust = match endpoint.trust {
            trust if has_guessed => trust,
            Trust::None => Trust::Likely,
            Trust::Likely | Trust::Verified => Trust::Verified,
        };
        if endpoint.trust < Trust::Verified {
            endpoint.next_id = endpoint.next_id.wrapping_add(jump);
        }
        endpoint.trust
    }

    /// An endpoint has acknowledged or rejected a message for which nobody waits.
    pub(super) fn note_stray(&mut self, peer: Peer, is_reset: bool, now: u64) {
        if let Some(endpoint) = self.known(peer, now) {
            endpoint.strays = endpoint.strays.saturating_add(1);
            endpoint.has_reset |= is_reset;
        }
    }

    pub(super) fn random(&self) -> u16 {
        let mut bytes = [0; 2];
        self.host.fill_random(&mut bytes);
        u16::from_le_bytes(bytes)
    }

    pub(super) fn sweep(&mut self, now: u64) {
        self.endpoints.sweep(now);
    }
}
