//! Presents the core cluster as a single peer, so that the code that reads lists, bars and trades can ask it like the
//! owner of a symbol.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, ready},
};
use hashbrown::HashMap;
use tickwire_edge_rules::{Call, FromEdge};
use tickwire_market::Upstream;
use tickwire_pubsub::{
    Lane, Members, NodeId, Part, Peers, RequestError, SendError, View,
    requests::{CallError, PeerClient, Request, decode_answer, encode_request},
};
use tickwire_topics::quotes::UpstreamReads;

use super::EdgeNode;
use crate::{calls::unanswered, reads::CoreReads};

/// For this long, equal requests share one response, so that the traffic on the link does not grow with the number of
/// clients.
const SHARED_FOR: Duration = Duration::from_millis(200);

type Answered = BoxFuture<'static, Result<Bytes, RequestError>>;

/// The last requests, by their bytes.
#[derive(Debug, Default)]
pub(super) struct RecentReads(HashMap<Bytes, (Instant, Shared<Answered>)>);

impl RecentReads {
    pub(super) fn expire(&mut self) {
        self.0.retain(|_, (asked_at, _)| asked_at.elapsed() < SHARED_FOR);
    }
}

impl EdgeNode {
    /// A client whose only peer is the core cluster.
    pub fn core_client(self: &Arc<Self>) -> PeerClient {
        PeerClient::new(Arc::clone(self) as _, Arc::clone(self) as _)
    }

    /// Reads bars, statistics and rankings from the core cluster.
    pub fn reads(self: &Arc<Self>, symbols_max: usize) -> Arc<dyn UpstreamReads> {
        Arc::new(CoreReads::new(self.core_client(), self.core.clone(), symbols_max))
    }

    /// Sends a request to the core cluster at once. No other caller shares its answer.
    pub(crate) fn ask<R: Request>(
        &self,
        request: &R,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<R::Answer, CallError>> {
        let call =
            |number| self.send(FromEdge::Call(Call { number, is_for_trades: false, body: encode_request(request) }));
        let answer = self.calls.ask(deadline + self.round_trip(), call);
        Box::pin(async move { decode_answer::<R>(answer.await?).ok_or(CallError::NotUnderstood) })
    }

    /// Sends a request that needs no answer, if the link has room.
    pub(crate) fn tell(&self, request: &impl Request<Answer = ()>) {
        self.send(FromEdge::Call(unanswered(request)));
    }
}

impl Members for EdgeNode {
    fn local(&self) -> &NodeId {
        self.view.local()
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }
}

impl Peers for EdgeNode {
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn send(&self, _: &NodeId, _: Lane, _: Part, _: Bytes) -> Result<(), SendError> {
        Err(SendError::Unknown)
    }

    fn request(&self, _: &NodeId, _: Lane, part: Part, body: Bytes, deadline: Duration) -> Answered {
        if !Upstream::is_linked(self) {
            return Box::pin(ready(Err(RequestError::Unreachable)));
        }
        let is_for_trades = part == Part::Market;
        let deadline = deadline + self.round_trip();
        let call = |number| EdgeNode::send(self, FromEdge::Call(Call { number, is_for_trades, body: body.clone() }));
        // Requests for trades are not shared, because a client may already have seen trades that an earlier response
        // lacks.
        if is_for_trades {
            return self.calls.ask(deadline, call);
        }
        let mut recent = self.recent_reads.lock();
        if let Some((_, answer)) = recent.0.get(&body).filter(|(asked_at, _)| asked_at.elapsed() < SHARED_FOR) {
            return Box::pin(answer.clone());
        }
        let answer = self.calls.ask(deadline, call).shared();
        recent.0.insert(body, (Instant::now(), answer.clone()));
        Box::pin(answer)
    }

    fn relink(&self, _: &NodeId) {}
}
