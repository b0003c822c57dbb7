//! Claims of `Idempotency-Key`s that hold in the whole cluster.
//!
//! Each key has one owner among the nodes, which remembers it. If the owner does not answer, the node that received the request decides alone.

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
pub(crate) struct ClaimedKey {
    /// What to do with the request.
    pub(crate) claim: Claim,
    key: Key,
    /// `None` if this node remembers the key.
    owner: Option<NodeId>,
}

/// The keys of the whole cluster.
#[derive(Debug)]
pub(crate) struct IdempotencyKeys {
    peers: PeerClient,
    /// The keys that this node remembers.
    own: Idempotency,
}

impl IdempotencyKeys {
    pub(crate) fn new(peers: PeerClient) -> Self {
        Self { peers, own: Idempotency::default() }
    }

    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let keys = Arc::clone(self);
        handlers.serve(move |_, ClaimKey { key, fingerprint, lasts }| {
            ready(keys.own.claim(&key, fingerprint, lasts, Instant::now()))
        });
        let keys = Arc::clone(self);
        handlers.receive(move |_, KeyDone { key, done }| keys.own.finish(&key, done));
    }

    /// Forgets old keys.
    pub(crate) fn sweep(&self, now: Instant) {
        self.own.sweep(now);
    }

    /// Claims a key for a request with this fingerprint, which takes at most this long.
    pub(crate) async fn claim(&self, key: Key, fingerprint: [u8; 32], lasts: Duration) -> ClaimedKey {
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
    pub(crate) fn finish(&self, ClaimedKey { key, owner, .. }: ClaimedKey, done: bool) {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::runtime::cluster::tests::{Guest, TestCluster, eventually};

    /// A client without an answer repeats its request at another node.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn idempotency_keys_are_valid_in_the_whole_cluster() {
        let cluster = TestCluster::start(3, &[]).await;
        let mut guest = Guest::join(&cluster.nodes[0], "hall:1").await;
        for key in ["a", "b", "c", "d"] {
            let body = json!({"event": "news", "payload": key});
            for (index, node) in cluster.nodes.iter().enumerate() {
                let send = async || {
                    let path = "/v1/topics/hall:1/broadcast";
                    let answer = node.post(path, body.clone(), &[("idempotency-key", key)]).await;
                    (answer.status().as_u16(), answer.headers().contains_key("idempotent-replayed"))
                };
                // The owner of the key may learn the result after the response.
                eventually("the key is done", async || send().await != (409, false)).await;
                if index > 0 {
                    assert_eq!(send().await, (202, true));
                }
            }
            assert_eq!(guest.hears(1).await, [json!(key)]);
        }
        assert_eq!(guest.next_within(Duration::from_millis(100)).await, None);
        cluster.end().await;
    }
}
