//! Sends requests and notices to other nodes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join, join_all};
use tokio::time::Instant;

use super::{Notice, Request, decode_answer, encode_notice, encode_request};
use crate::{Members, NodeId, Part, Peers, RequestError, SendError, View};

/// A request to another node failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No answer arrived. The other node may have handled the request, unless the lane was full.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The other node runs a version that does not have this request.
    #[error("the node does not know this request; its version may be older")]
    NotUnderstood,
}

impl CallError {
    /// Whether the other node may have handled the request.
    #[must_use]
    pub fn may_have_arrived(self) -> bool {
        matches!(self, Self::Request(RequestError::Timeout | RequestError::Unreachable))
    }

    /// The stable code of `docs/codes.md`.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Request(RequestError::Unreachable) => "unreachable",
            Self::Request(RequestError::Full) => "busy",
            Self::Request(RequestError::Timeout) => "timeout",
            Self::NotUnderstood => "not_understood",
        }
    }
}

/// The answer of one of several nodes.
#[derive(Debug)]
pub struct NodeAnswer<A> {
    /// The node that was asked.
    pub node: NodeId,
    /// Its answer.
    pub answer: Result<A, CallError>,
    /// The time until the answer or the error.
    pub took: Duration,
}

/// Sends requests to the servers of other nodes. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct PeerClient {
    members: Arc<dyn Members>,
    peers: Arc<dyn Peers>,
}

impl PeerClient {
    /// A client for the node that has this view of the cluster and these links.
    #[must_use]
    pub fn new(members: Arc<dyn Members>, peers: Arc<dyn Peers>) -> Self {
        Self { members, peers }
    }

    /// The id of this node.
    #[must_use]
    pub fn local(&self) -> &NodeId {
        self.members.local()
    }

    /// Whether the node runs without a cluster.
    #[must_use]
    pub fn is_single_node(&self) -> bool {
        self.members.is_lone()
    }

    /// The nodes of the cluster as this node sees them now.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.members.view()
    }

    /// The links of this node.
    #[must_use]
    pub fn links(&self) -> &dyn Peers {
        &*self.peers
    }

    /// The other node that owns a key. `None` if this node owns it or the owner cannot be reached.
    #[must_use]
    pub fn preferred_owner(&self, key: &str) -> Option<NodeId> {
        let view = self.members.view();
        let owner = view.preferred_owner(key).filter(|owner| *owner != view.local())?;
        view.member(owner).is_some_and(|member| member.linked).then(|| owner.clone())
    }

    /// Whether there is a link to a node.
    #[must_use]
    pub fn reaches(&self, node: &NodeId) -> bool {
        self.members.view().member(node).is_some_and(|member| member.linked)
    }

    /// Sends a request to one node. It is queued before this returns, so requests keep the order of the calls.
    pub fn ask<R: Request>(
        &self,
        node: &NodeId,
        request: &R,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<R::Answer, CallError>> {
        let answer = self.peers.request(node, request.lane(), Part::Server, encode_request(request), deadline);
        Box::pin(async move { decode_answer::<R>(answer.await?).ok_or(CallError::NotUnderstood) })
    }

    /// Sends a request to all other nodes at once. The deadline applies to each node.
    pub fn ask_others<R: Request>(
        &self,
        request: &R,
        deadline: Duration,
    ) -> BoxFuture<'static, Vec<NodeAnswer<R::Answer>>> {
        self.ask_others_except(&BTreeSet::new(), request, deadline)
    }

    /// Like [`ask_others`](Self::ask_others), without the nodes in `skipped`.
    pub fn ask_others_except<R: Request>(
        &self,
        skipped: &BTreeSet<NodeId>,
        request: &R,
        deadline: Duration,
    ) -> BoxFuture<'static, Vec<NodeAnswer<R::Answer>>> {
        let view = self.members.view();
        let began = Instant::now();
        let nodes = view.members().iter().map(|member| &member.node);
        let asked = nodes.filter(|node| *node != view.local() && !skipped.contains(node)).map(|node| {
            let answer = self.ask(node, request, deadline);
            let node = node.clone();
            async move { NodeAnswer { node, answer: answer.await, took: began.elapsed() } }
        });
        Box::pin(join_all(asked))
    }

    /// Like [`ask_others`](Self::ask_others). The list begins with the answer of this node, which is `own`.
    pub fn ask_all<R: Request>(
        &self,
        request: &R,
        own: BoxFuture<'static, R::Answer>,
        deadline: Duration,
    ) -> BoxFuture<'static, Vec<NodeAnswer<R::Answer>>> {
        let began = Instant::now();
        let node = self.local().clone();
        let others = self.ask_others(request, deadline);
        let own = async move {
            let answer = tokio::time::timeout(deadline, own).await;
            NodeAnswer { node, answer: answer.map_err(|_| RequestError::Timeout.into()), took: began.elapsed() }
        };
        Box::pin(async move {
            let (own, others) = join(own, others).await;
            std::iter::once(own).chain(others).collect()
        })
    }

    /// Queues a notice.
    ///
    /// # Errors
    /// If there is no link to the node, or the lane is full.
    pub fn notify<N: Notice>(&self, node: &NodeId, notice: &N) -> Result<(), SendError> {
        self.peers.send(node, notice.lane(), Part::Server, encode_notice(notice))
    }
}
