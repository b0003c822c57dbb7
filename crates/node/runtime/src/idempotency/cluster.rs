//! Claims of `Idempotency-Key`s that hold in the whole cluster.
//!
//! Each key has one owner among the nodes, which remembers it. If the owner does not answer, the node that received the
//! request decides alone.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::ready;
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, PeerClient},
};

use super::{
    Claim, Idempotency, Key,
    wire::{ClaimKey, KeyDone},
};

/// How long a client waits for the owner of its key.
const OWNER_TIMEOUT: Duration = Duration::from_secs(1);

/// A claimed key, and the node that remembers it.
#[derive(Debug)]
pub struct ClaimedKey {
    /// What to do with the request.
    pub claim: Claim,
    key: Key,
    /// `None` if this node remembers the key.
    owner: Option<NodeId>,
}

/// The keys of the whole cluster.
#[derive(Debug)]
pub struct IdempotencyKeys {
    peers: PeerClient,
    /// The keys that this node remembers.
    own: Idempotency,
}

impl IdempotencyKeys {
    pub fn new(peers: PeerClient) -> Self {
        Self { peers, own: Idempotency::default() }
    }

    /// Answers the requests of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let keys = Arc::clone(self);
        handlers.serve(move |_, ClaimKey { key, fingerprint, lasts }| {
            ready(keys.own.claim(&key, fingerprint, lasts, Instant::now()))
        });
        let keys = Arc::clone(self);
        handlers.receive(move |_, KeyDone { key, done }| keys.own.finish(&key, done));
    }

    /// Forgets old keys.
    pub fn sweep(&self, now: Instant) {
        self.own.sweep(now);
    }

    /// Claims a key for a request with this fingerprint, which takes at most this long.
    pub async fn claim(&self, key: Key, fingerprint: [u8; 32], lasts: Duration) -> ClaimedKey {
        if let Some(owner) = self.peers.preferred_owner(&format!("idempotency {} {}", key.owner, key.key)) {
            let request = ClaimKey { key: key.clone(), fingerprint, lasts };
            match self.peers.ask(&owner, &request, OWNER_TIMEOUT).await {
                Ok(claim) => return ClaimedKey { claim, key, owner: Some(owner) },
                Err(error) => {
                    tracing::debug!(%owner, %error, "owner of an idempotency key does not answer; deciding locally")
                }
            }
        }
        let claim = self.own.claim(&key, fingerprint, lasts, Instant::now());
        ClaimedKey { claim, key, owner: None }
    }

    /// Records whether the request that claimed the key succeeded.
    pub fn finish(&self, ClaimedKey { key, owner, .. }: ClaimedKey, done: bool) {
        match owner {
            Some(owner) => {
                if let Err(error) = self.peers.notify(&owner, &KeyDone { key, done }) {
                    tracing::debug!(%owner, %error, "owner of an idempotency key cannot be told the result; its claim expires");
                }
            }
            None => self.own.finish(&key, done),
        }
    }
}
