//! The identity of a node, and the implementation of [`Peers`] and [`Members`] for a node without a cluster.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{Lane, Members, Part, Peers, RequestError, SendError, View, members::fingerprint};

/// A running node. A restarted node has the same name and a higher incarnation, and counts as a different node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId {
    /// Unique among the nodes of a cluster at any time.
    pub name: Arc<str>,
    /// The start time of the node in microseconds since the Unix epoch. It rises with each restart.
    pub incarnation: u64,
}

impl NodeId {
    /// The identity with this name and incarnation.
    #[must_use]
    pub fn new(name: &str, incarnation: u64) -> Self {
        Self { name: Arc::from(name), incarnation }
    }

    /// A 64-bit fingerprint of the name (FNV-1a). It is the same on every node and in every version.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.name)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// A node without a cluster. It owns every symbol and has no peers.
#[derive(Debug)]
pub struct LoneNode(Arc<View>);

impl LoneNode {
    /// The only node, with this identity.
    #[must_use]
    pub fn new(id: NodeId) -> Self {
        Self(Arc::new(View::alone(id)))
    }
}

impl Members for LoneNode {
    fn local(&self) -> &NodeId {
        self.0.local()
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.0)
    }

    fn is_lone(&self) -> bool {
        true
    }
}

impl Peers for LoneNode {
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn never_has_peers(&self) -> bool {
        true
    }

    fn send(&self, _to: &NodeId, _lane: Lane, _part: Part, _message: Bytes) -> Result<(), SendError> {
        Err(SendError::Unknown)
    }

    fn request(
        &self,
        _: &NodeId,
        _: Lane,
        _: Part,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        Box::pin(std::future::ready(Err(RequestError::Unreachable)))
    }

    fn relink(&self, _: &NodeId) {}
}
