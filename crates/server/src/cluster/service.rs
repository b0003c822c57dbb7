//! Answers the requests of other nodes, and sends requests to all nodes including this one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use hashbrown::HashMap;
use parking_lot::Mutex;
use serde::Deserialize as _;
use tickwire_channels::{CloseReason, PollAnswer, PollId, SocketInfo, Workers};
use tickwire_market::{LatestError, Market, Symbol, bars::Bars, statistics::StatisticsReader};
use tickwire_pubsub::{NodeId, RequestError, Stamp};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use super::OwnMovers;
use super::client::{
    Answer, CallError, NodeAnswer, NodeLoad, Notice, PeerClient, Refreshed, Request, SocketSelector, StreamPosition,
};
use crate::{
    idempotency::Idempotency,
    live::LiveSettings,
    mqtt::Hub,
    observe::Observer,
    persistence::{BarRows, Persistence},
    topics::{
        doc::Documents,
        room::{Origin, Rooms},
        shared::SharedKind,
        state::States,
    },
};

/// Longer than the poll window of any mount. Longer windows in requests are cut to this.
const POLL_WINDOW_MAX: Duration = Duration::from_secs(3600);

/// Reads and changes state of the whole cluster: the part that this node has, and through [`PeerClient`] the parts of the other nodes.
#[derive(Debug)]
pub(crate) struct ClusterService {
    pub(crate) peers: PeerClient,
    pub(crate) started_at: Instant,
    pub(crate) workers: Workers,
    pub(crate) market: Market,
    pub(crate) bars: Bars,
    pub(crate) statistics: StatisticsReader,
    pub(crate) movers: OwnMovers,
    pub(crate) live: LiveSettings,
    pub(crate) bar_rows: Arc<BarRows>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) states: Arc<States>,
    pub(crate) documents: Arc<Documents>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) persistence: Arc<Persistence>,
    pub(crate) idempotency: Idempotency,
    pub(crate) polls: RemotePolls,
    /// For the sockets that no worker serves.
    pub(crate) disconnects: broadcast::Sender<SocketSelector>,
}

/// The polls of clients that are connected to other nodes. A poll is cancelled when its client disconnects.
#[derive(Debug, Default)]
pub(crate) struct RemotePolls(Mutex<HashMap<RemotePollId, CancellationToken>>);

/// The node that the client is connected to, and the number that it gave the poll.
type RemotePollId = (NodeId, u64);

impl RemotePolls {
    fn add(&self, id: RemotePollId) -> CancellationToken {
        let cancelled = CancellationToken::new();
        self.0.lock().insert(id, cancelled.clone());
        cancelled
    }

    fn cancel(&self, id: &RemotePollId) {
        if let Some(token) = self.0.lock().remove(id) {
            token.cancel();
        }
    }

    /// Cancels all polls of a node that is gone.
    pub(super) fn remove_node(&self, gone: &NodeId) {
        for (_, token) in self.0.lock().extract_if(|(node, _), _| node == gone) {
            token.cancel();
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Removes a remote poll when its answer is sent or dropped.
struct RemotePoll {
    service: Arc<ClusterService>,
    id: RemotePollId,
}

impl Drop for RemotePoll {
    fn drop(&mut self) {
        self.service.polls.cancel(&self.id);
    }
}

impl ClusterService {
    /// Answers a request. Changes are made before this returns, so that requests take effect in the order of their arrival.
    pub(super) fn answer(self: &Arc<Self>, from: &NodeId, request: Request) -> BoxFuture<'static, Answer> {
        let answer = match request {
            Request::Load => Answer::Load(self.load()),
            Request::AwaitSaved => {
                let persistence = Arc::clone(&self.persistence);
                return Box::pin(async move {
                    persistence.saved().await;
                    Answer::Done
                });
            }
            Request::Disconnect(selector) => {
                self.disconnect(selector);
                Answer::Done
            }
            Request::Refresh(symbol) => {
                let market = self.market.clone();
                return Box::pin(async move { Answer::Refreshed(refresh(&market, &symbol).await) });
            }
            Request::ClaimKey { key, fingerprint, lasts } => {
                Answer::Claimed(self.idempotency.claim(&key, fingerprint, lasts, Instant::now()))
            }
            Request::Poll { session, number, window } => {
                return self.poll((from.clone(), number), session, window.min(POLL_WINDOW_MAX));
            }
            Request::PollPublish { session, messages } => {
                let workers = self.workers.clone();
                return Box::pin(async move { Answer::PollPublished(workers.publish(session, messages).await) });
            }
            Request::PublishToRoom { topic, message, from: sender, history } => {
                let origin = sender.map(|sender| Origin { node: from.clone(), sender });
                Answer::RoomPublished {
                    busy: self.rooms.publish_as_home(history, &topic, message, origin.as_ref()).is_err(),
                }
            }
            Request::ReadRoom { topic, history, of_home } => {
                let entries = self.rooms.read(history, &topic, of_home);
                return Box::pin(async move { Answer::Room(entries.await) });
            }
            Request::Quotes { after, limit } => Answer::Quotes(self.own_quotes_for(from, after, limit)),
            Request::Bars { symbol, query } => {
                let is_owner = self.market.owner_elsewhere(&symbol).is_none();
                Answer::Bars(is_owner.then(|| self.bars.query(&symbol, query)))
            }
            Request::Derived(queries) => Answer::Derived(self.answer_derived(from, queries)),
            Request::Observe(query) => {
                let observer = Arc::clone(&self.observer);
                return Box::pin(async move { Answer::Observed(observer.rows(&query).await) });
            }
            Request::Shared { kind, topic, message, .. } => {
                let answer = match kind {
                    SharedKind::State => self.states.answer(from, &topic, message),
                    SharedKind::Document => self.documents.answer(from, &topic, message),
                };
                return Box::pin(async move { Answer::Shared(answer.await) });
            }
            Request::Mqtt(request) => {
                let answer = self.hub.answer(from, request);
                return Box::pin(async move { Answer::Mqtt(answer.await) });
            }
            Request::BarRows { symbol, query } => {
                let rows = Arc::clone(&self.bar_rows);
                let is_configured = self.persistence.is_configured();
                return Box::pin(async move {
                    let history = rows.read_history(&symbol, query).await;
                    Answer::BarRows(history.map(|history| history.rows).or((!is_configured).then(Vec::new)))
                });
            }
        };
        Box::pin(ready(answer))
    }

    pub(super) fn handle_notice(&self, from: &NodeId, notice: Notice) {
        match notice {
            Notice::KeyDone { key, done } => self.idempotency.finish(&key, done),
            Notice::PollLeft { number } => self.polls.cancel(&(from.clone(), number)),
            // Nobody waits for the result of a message with QoS 0.
            Notice::Mqtt(message) => drop(self.hub.receive(message)),
        }
    }

    /// Sends a request to all nodes in parallel. The answer of this node comes first. The deadline applies to each node.
    pub(crate) async fn ask_all(self: &Arc<Self>, request: Request, deadline: Duration) -> Vec<NodeAnswer> {
        let began = Instant::now();
        let local = self.peers.local();
        let others = self.peers.ask_others(&request, deadline);
        let own = tokio::time::timeout(deadline, self.answer(local, request.clone())).map(|answered| {
            let answer = answered.map_err(|_| CallError::Request(RequestError::Timeout));
            NodeAnswer { node: local.clone(), answer, took: began.elapsed() }
        });
        let (own, others) = tokio::join!(own, others);
        std::iter::once(own).chain(others).collect()
    }

    fn load(&self) -> NodeLoad {
        let count = |number: usize| number as u64;
        NodeLoad {
            connections: count(self.workers.connections()),
            joins: count(self.workers.joins()),
            symbols: count(self.market.symbols()),
            uptime_s: self.started_at.elapsed().as_secs(),
        }
    }

    fn disconnect(&self, selector: SocketSelector) {
        self.hub.disconnect(&selector);
        // There may be no such sockets.
        let _ = self.disconnects.send(selector.clone());
        let selects: Box<dyn Fn(&SocketInfo) -> bool + Send + Sync> = match selector {
            SocketSelector::User(user) => Box::new(move |socket| socket.user.as_deref() == Some(&user)),
            SocketSelector::Number(socket) => {
                self.workers.disconnect(socket);
                return;
            }
            SocketSelector::Id(id) => Box::new(move |socket| socket.id.as_deref() == Some(&id)),
        };
        self.workers.close_where(selects, CloseReason::Disconnected);
    }

    /// Waits for the messages of a session until its client disconnects.
    fn poll(self: &Arc<Self>, id: RemotePollId, session: PollId, window: Duration) -> BoxFuture<'static, Answer> {
        let cancelled = self.polls.add(id.clone());
        let poll = RemotePoll { service: Arc::clone(self), id };
        Box::pin(async move {
            // A cancelled poll leaves the messages to the next one.
            let polled = cancelled.run_until_cancelled(poll.service.workers.poll(session, window)).await;
            Answer::Polled(polled.unwrap_or(PollAnswer::Nothing))
        })
    }
}

/// Gets missing updates of a symbol from its owner. A node without subscribers of the symbol stores nothing, and reports the position that the
/// owner has.
async fn refresh(market: &Market, symbol: &Symbol) -> Refreshed {
    let position = |stamp: Stamp| StreamPosition { epoch: stamp.epoch.tag().as_str().to_owned(), seq: stamp.seq };
    let (before, after) = market.refresh(symbol).await;
    let (before, after) = (before.map(position), after.map(position));
    let error = match market.latest(symbol).wait().await {
        Ok(latest) => {
            let of_owner =
                || StreamPosition::deserialize(&mut serde_json::Deserializer::from_slice(&latest.quote)).ok();
            return Refreshed { before, after: after.or_else(of_owner), error: None };
        }
        Err(LatestError::UnknownSymbol) => "unknown_symbol",
        Err(LatestError::OwnerUnreachable) => "owner_unreachable",
    };
    Refreshed { before, after, error: Some(error.to_owned()) }
}
