//! The requests between the copies of a shared topic.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tickwire_pubsub::{NodeId, Stamp, Topic, requests::Handlers};
use tickwire_state::{Answer, Records, Request, SharedDocument};
use tokio::sync::oneshot;

use super::{
    Content, SharedKind, SharedTopic, SharedTopics,
    saved::store_node,
    topic::{Ask, Waiting},
    topics::unknown_nodes,
    wire,
    wire::SharedRequest,
};

/// How long another node may take to answer, and the pause before it is asked again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(100);

/// The timeout for reading a node's copy, which is then retried. A former leader responds within about two seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for an update that can contain a whole copy.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// Larger messages use the bulk lane, so that they do not delay the changes of clients.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// Answers the requests of other nodes, and follows the members of the cluster. States and documents share one kind of
/// request.
pub(crate) fn register(
    states: &Arc<SharedTopics<Records>>,
    documents: &Arc<SharedTopics<SharedDocument>>,
    handlers: &mut Handlers,
) {
    states.follow_members(handlers);
    documents.follow_members(handlers);
    let states = Arc::clone(states);
    let documents = Arc::clone(documents);
    handlers.serve(move |from, SharedRequest { kind, topic, message, .. }| match kind {
        SharedKind::State => states.answer(from, &topic, message),
        SharedKind::Document => documents.answer(from, &topic, message),
    });
}

/// How long a topic waits for the data directories of absent nodes. A node that never returns must not block it.
const DATA_DIRECTORIES_WAIT_MAX: Duration = Duration::from_secs(60);

impl<C: Content> SharedTopics<C> {
    fn follow_members(self: &Arc<Self>, handlers: &mut Handlers) {
        let topics = Arc::clone(self);
        handlers.on_view_changed(move |view| topics.view_changed(view));
    }

    /// Answers the request of another node.
    pub(super) fn answer(self: &Arc<Self>, from: &NodeId, name: &Topic, message: Bytes) -> BoxFuture<'static, Bytes> {
        let Some(request) = wire::decode_request::<C>(message) else {
            return Box::pin(std::future::ready(Bytes::new()));
        };
        let is_read = matches!(request, Request::Read(_));
        let topic = if is_read { self.find(name) } else { self.topic(name) };
        let Some(topic) = topic else {
            let nothing = Answer::Have { position: Stamp::default(), has_clients: false, copy: None };
            // Without room for the topic, this node cannot have a copy. The other one tries it again after a pause.
            let answer = if is_read { nothing } else { Answer::NotNow };
            return Box::pin(std::future::ready(wire::encode_answer::<C>(&answer)));
        };
        let (sender, receiver) = oneshot::channel();
        let ticket = self.ticket();
        self.update(&topic, |state, clock| {
            state.waiting.insert(ticket, Waiting::Node(sender));
            // The other node may have become the leader before this one has recomputed the topic's placement.
            if is_read
                && let placement = self.placement(name)
                && placement != *state.log.placement()
            {
                state.log.place(placement, clock);
            }
            state.log.request(from, request, ticket, clock);
        });
        Box::pin(async move { wire::encode_answer::<C>(&receiver.await.unwrap_or(Answer::NotNow)) })
    }

    /// Sends the changes of all waiting topics at this time.
    pub(super) fn send_gathered_at(self: &Arc<Self>, at: Instant) {
        let this = Arc::clone(self);
        self.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            this.send_gathered().await;
        });
    }

    /// The returned future handles all responses. A panic in one topic must not leave the others waiting.
    fn send_gathered(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        let topics = self.gathering.lock().take();
        // All requests are built before the first one is queued, so that a link finds many for one packet.
        let mut asks = Vec::new();
        for topic in &topics {
            let built = catch_unwind(AssertUnwindSafe(|| self.take_gathered(topic)));
            asks.extend(built.unwrap_or_default().into_iter().map(|ask| (topic, ask)));
        }
        let mut answers: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
        for answered in asks.into_iter().filter_map(|(topic, ask)| self.ask(topic, ask)) {
            answers.push(Box::pin(AssertUnwindSafe(answered).catch_unwind().map(drop)));
        }
        Box::pin(async move { while answers.next().await.is_some() {} })
    }

    fn take_gathered(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>) -> Vec<Ask<C>> {
        let ((), asks) = self.update_without_asking(topic, |state, _| {
            state.is_gathered = false;
            state.log.send_gathered();
        });
        asks
    }

    /// Queues a request. The caller has to run the returned future, which handles the response of the other node.
    pub(super) fn ask(
        self: &Arc<Self>,
        topic: &Arc<SharedTopic<C>>,
        Ask { node, number, request }: Ask<C>,
    ) -> Option<BoxFuture<'static, ()>> {
        if node == unknown_nodes() {
            return None;
        }
        if node == store_node() {
            self.ask_store(topic, number);
            return None;
        }
        let message = wire::encode_request::<C>(&request);
        let has_copy = matches!(request, Request::Read(_) | Request::Follow { .. }) || message.len() > SMALL_BYTES_MAX;
        let timeout = match request {
            Request::Read(_) => READ_TIMEOUT,
            Request::Update(_) if has_copy => COPY_TIMEOUT,
            _ => ANSWER_TIMEOUT,
        };
        let request = SharedRequest { kind: C::KIND, topic: topic.name.clone(), message, has_copy };
        let answer = self.peers.ask(&node, &request, timeout);
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        Some(Box::pin(async move {
            let answer = answer.await.ok().and_then(wire::decode_answer::<C>);
            match answer {
                Some(answer) if !matches!(answer, Answer::NotNow) => {
                    this.update(&topic, |state, clock| state.log.answered(&node, number, answer, clock));
                }
                _ => {
                    tokio::time::sleep(RETRY).await;
                    this.update(&topic, |state, clock| state.log.failed(&node, number, clock));
                }
            }
        }))
    }

    /// Reads a topic from the shared database. An unreachable store must not count as empty, so clients wait until it
    /// responds, unless another node has the content. With data directories, they wait while an absent node may have
    /// it.
    fn ask_store(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>, number: u64) {
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        self.spawn(async move {
            let began = std::time::Instant::now();
            while topic.read(|state| state.log.is_reading_copies()) {
                let read = this.saved.read.lock().clone();
                let saved = match read {
                    Some(read) => tokio::time::timeout(ANSWER_TIMEOUT, read(topic.name.clone())).await.ok(),
                    None => None,
                };
                if let Some(Ok(saved)) = saved {
                    return this.update(&topic, |state, clock| {
                        let saved = saved.map(|saved| {
                            state.log.maintain(|content| content.found_in_store(&saved.rows));
                            saved.update
                        });
                        state.log.answered_by_store(&store_node(), number, saved, clock);
                    });
                }
                let (has_content, others) = topic
                    .read(|state| (state.log.position() != Stamp::default(), state.log.placement().others.clone()));
                if this.saved.awaits_data_directories.get().map_or(has_content, |awaits| {
                    began.elapsed() >= DATA_DIRECTORIES_WAIT_MAX || !awaits(&others, has_content)
                }) {
                    return this.update(&topic, |state, clock| state.log.leave_out(&store_node(), number, clock));
                }
                tokio::time::sleep(RETRY).await;
            }
        });
    }
}
