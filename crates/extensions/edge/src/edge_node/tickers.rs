//! Answers the market of an edge node from the mirror, and notes which topics the core cluster must be asked for.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use tickwire_edge_rules::{Lookup, Mirror};
use tickwire_market::{
    Answer, Halt, JoinRefusal, JoinRequest, JoinSnapshot, Latest, MarketConfig, Moment, Symbol, Upstream,
};
use tickwire_pubsub::{NodeId, Topic};
use tickwire_runtime::telemetry;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::EdgeNode;

/// The topics of an edge node.
#[derive(Debug)]
pub(super) struct Followed {
    pub(super) mirror: Mirror,
    /// The numbers of the topics that the core cluster has not been asked for yet.
    pub(super) unsent: BTreeSet<u64>,
    /// The topics whose snapshot joins wait for. Removing an entry wakes them.
    pub(super) awaited: HashMap<u64, (CancellationToken, DropGuard)>,
    /// The symbols of the core cluster that the edge node may read.
    pub(super) symbols: BTreeSet<Symbol>,
}

impl Followed {
    pub(super) fn new(market: MarketConfig) -> Self {
        Self { mirror: Mirror::new(market), unsent: BTreeSet::new(), awaited: HashMap::new(), symbols: BTreeSet::new() }
    }
}

type Joined = Result<JoinSnapshot, JoinRefusal>;

/// A join that waits for a snapshot from the core cluster.
struct Asked {
    answered: CancellationToken,
    /// Whether the snapshot was requested before this client joined. It can then be older than the value that the
    /// client has.
    is_earlier: bool,
}

impl EdgeNode {
    /// Returns the number of a topic. `None` if the node has too many.
    pub(super) fn follow_topic(&self, followed: &mut Followed, topic: &Topic) -> Option<u64> {
        let Some((id, is_new)) = followed.mirror.follow(topic, Instant::now()) else {
            let cause = "the edge node follows as many topics as market.symbols_max allows";
            telemetry::refused("too_many_topics", "a topic is not followed", &cause);
            return None;
        };
        if is_new {
            followed.unsent.insert(id);
            self.has_new_interest.notify_one();
        }
        Some(id)
    }

    fn try_join(&self, request: &JoinRequest, may_ask: bool) -> Result<Joined, Asked> {
        let JoinRequest { symbol, since, merge_missed } = request;
        let topic = symbol.ticker_topic();
        let now = Moment::now();
        let mut followed = self.followed.lock();
        let id = self.follow_topic(&mut followed, &topic).filter(|_| may_ask && followed.mirror.is_linked());
        match (followed.mirror.look_up(&topic, since.as_ref(), *merge_missed, now), id) {
            (Lookup::Found(snapshot), _) => Ok(Ok(snapshot)),
            (Lookup::Refused, _) => Ok(Err(JoinRefusal::UnknownSymbol)),
            (Lookup::Ask, None) => Ok(Ok(followed.mirror.last_known(&topic, since.as_ref(), *merge_missed, now))),
            (Lookup::Ask, Some(id)) => {
                if let Some((answered, _)) = followed.awaited.get(&id) {
                    return Err(Asked { answered: answered.clone(), is_earlier: !followed.unsent.contains(&id) });
                }
                let answered = CancellationToken::new();
                followed.awaited.insert(id, (answered.clone(), answered.clone().drop_guard()));
                followed.unsent.insert(id);
                self.has_new_interest.notify_one();
                Err(Asked { answered, is_earlier: false })
            }
        }
    }

    async fn join_after(&self, request: JoinRequest, mut asked: Asked) -> Joined {
        let deadline = tokio::time::Instant::now() + self.timeout + self.round_trip();
        let mut is_first = true;
        loop {
            let is_answered = tokio::time::timeout_at(deadline, asked.answered.cancelled()).await.is_ok();
            match self.try_join(&request, is_answered && asked.is_earlier && std::mem::take(&mut is_first)) {
                Ok(joined) => return joined,
                Err(again) => asked = again,
            }
        }
    }
}

impl Upstream for EdgeNode {
    fn node(&self) -> &NodeId {
        &self.core
    }

    fn is_linked(&self) -> bool {
        self.is_linked.load(Relaxed)
    }

    fn round_trip(&self) -> Duration {
        self.link_status.lock().round_trip
    }

    fn join(&self, request: JoinRequest) -> Answer<Joined> {
        let asked = match self.try_join(&request, true) {
            Ok(joined) => return Answer::Ready(joined),
            Err(asked) => asked,
        };
        let edge = self.this.upgrade().expect("the caller has a reference");
        Answer::Waiting(Box::pin(async move { edge.join_after(request, asked).await }))
    }

    fn follow(&self, topic: &Topic) {
        self.follow_topic(&mut self.followed.lock(), topic);
    }

    fn halt(&self, symbol: &Symbol) -> Option<Arc<Halt>> {
        self.followed.lock().mirror.halt(&symbol.ticker_topic())
    }

    fn symbols(&self) -> Vec<Symbol> {
        self.followed.lock().symbols.iter().cloned().collect()
    }

    fn list(&self, after: Option<&str>, limit: usize) -> Vec<Latest> {
        self.followed.lock().mirror.list(after, limit, Moment::now())
    }
}
