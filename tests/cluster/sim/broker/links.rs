//! The process of a node, which can be frozen and killed, and its links.
//!
//! The test network answers requests at once. Real answers travel in the lane of their request, and are lost with the link. So requests and answers
//! are messages here.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    future::poll_fn,
    sync::{Arc, OnceLock, Weak},
    task::{Poll, Waker},
    time::Duration,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_pubsub::{
    Inbound, Lane, Members, NodeId, Part, Peers, ProtocolViolation, RequestError, SendError, View, requests::Handlers,
    testing::Endpoint,
};
use tokio::sync::oneshot;

const NOTICE: u8 = 0;
const REQUEST: u8 = 1;
const ANSWER: u8 = 2;

/// Whether the tasks of a node run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    #[default]
    Running,
    Frozen,
    Dead,
}

/// Runs the tasks of a node.
#[derive(Debug, Default)]
pub(crate) struct Process(Mutex<(Activity, Vec<Waker>)>);

impl Process {
    pub(crate) fn activity(&self) -> Activity {
        self.0.lock().0
    }

    pub(super) fn set(&self, activity: Activity) {
        let (_, wakers) = std::mem::replace(&mut *self.0.lock(), (activity, Vec::new()));
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn spawn(self: &Arc<Self>, mut task: BoxFuture<'static, ()>) {
        let process = Arc::clone(self);
        tokio::spawn(poll_fn(move |context| match process.activity() {
            Activity::Running => task.as_mut().poll(context),
            Activity::Frozen => {
                process.0.lock().1.push(context.waker().clone());
                Poll::Pending
            }
            Activity::Dead => Poll::Ready(()),
        }));
    }
}

enum LinkEvent {
    Linked(NodeId),
    Unlinked(NodeId),
    View(Arc<View>),
    Message(NodeId, Lane, Bytes),
}

/// The links of a node, as far as it has noticed them.
pub(crate) struct Links {
    endpoint: Arc<Endpoint>,
    process: Arc<Process>,
    this: Weak<Self>,
    pub(super) handlers: OnceLock<Weak<Handlers>>,
    state: Mutex<LinkState>,
}

struct LinkState {
    view: Arc<View>,
    /// The number of the link to each node.
    linked: BTreeMap<NodeId, u64>,
    requests: BTreeMap<(NodeId, u64), oneshot::Sender<Bytes>>,
    last_number: u64,
    /// Events that the node has not handled, because it was frozen.
    unhandled: VecDeque<LinkEvent>,
}

impl Links {
    pub(super) fn new(endpoint: Arc<Endpoint>, process: Arc<Process>) -> Arc<Self> {
        let state = LinkState {
            view: endpoint.view(),
            linked: BTreeMap::new(),
            requests: BTreeMap::new(),
            last_number: 0,
            unhandled: VecDeque::new(),
        };
        Arc::new_cyclic(|this| Self {
            endpoint,
            process,
            this: this.clone(),
            handlers: OnceLock::new(),
            state: Mutex::new(state),
        })
    }

    fn arrive(&self, event: LinkEvent) {
        let mut state = self.state.lock();
        if self.process.activity() == Activity::Running && state.unhandled.is_empty() {
            drop(state);
            return self.handle(event);
        }
        state.unhandled.push_back(event);
        if state.unhandled.len() == 1
            && let Some(this) = self.this.upgrade()
        {
            self.process.spawn(Box::pin(async move {
                // Timers and clients may have their turn first.
                tokio::time::sleep(Duration::from_millis(1)).await;
                tokio::time::sleep(Duration::from_millis(1)).await;
                while let Some(event) = this.next_unhandled() {
                    this.handle(event);
                }
            }));
        }
    }

    fn next_unhandled(&self) -> Option<LinkEvent> {
        self.state.lock().unhandled.pop_front()
    }

    fn handle(&self, event: LinkEvent) {
        let Some(handlers) = self.handlers.get().and_then(Weak::upgrade) else { return };
        match event {
            LinkEvent::Linked(node) => {
                let number = self.next_number();
                self.state.lock().linked.insert(node.clone(), number);
                handlers.linked(&node);
            }
            LinkEvent::Unlinked(node) => {
                let mut state = self.state.lock();
                state.linked.remove(&node);
                state.requests.retain(|(to, _), _| *to != node);
                drop(state);
                handlers.unlinked(&node);
            }
            LinkEvent::View(view) => self.state.lock().view = view,
            LinkEvent::Message(from, lane, message) => self.receive(&handlers, from, lane, message),
        }
    }

    fn receive(&self, handlers: &Handlers, from: NodeId, lane: Lane, mut message: Bytes) {
        let kind = message.get_u8();
        let number = message.get_u64();
        match kind {
            NOTICE => handlers.notice(&from, message),
            REQUEST => {
                let answer = handlers.request(&from, message);
                let link = self.state.lock().linked.get(&from).copied();
                let Some(this) = self.this.upgrade() else { return };
                self.process.spawn(Box::pin(async move {
                    let answer = answer.await;
                    if this.state.lock().linked.get(&from).copied() == link {
                        let _ = this.write(&from, lane, ANSWER, number, &answer);
                    }
                }));
            }
            _ => {
                if let Some(waiting) = self.state.lock().requests.remove(&(from, number)) {
                    let _ = waiting.send(message);
                }
            }
        }
    }

    fn next_number(&self) -> u64 {
        let mut state = self.state.lock();
        state.last_number += 1;
        state.last_number
    }

    fn write(&self, to: &NodeId, lane: Lane, kind: u8, number: u64, body: &[u8]) -> Result<(), SendError> {
        let state = self.state.lock();
        if !state.linked.contains_key(to) || self.process.activity() == Activity::Dead {
            return Err(SendError::Unknown);
        }
        if state.unhandled.iter().any(|event| matches!(event, LinkEvent::Unlinked(node) if node == to)) {
            // The link is broken, and the node does not know it yet.
            return Ok(());
        }
        let mut message = BytesMut::with_capacity(9 + body.len());
        message.put_u8(kind);
        message.put_u64(number);
        message.put_slice(body);
        self.endpoint.send(to, lane, Part::Server, message.freeze())
    }
}

impl Members for Links {
    fn local(&self) -> &NodeId {
        self.endpoint.local()
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.state.lock().view)
    }
}

impl Peers for Links {
    fn nodes(&self) -> Vec<NodeId> {
        self.state.lock().linked.keys().cloned().collect()
    }

    fn send(&self, to: &NodeId, lane: Lane, _: Part, message: Bytes) -> Result<(), SendError> {
        self.write(to, lane, NOTICE, 0, &message)
    }

    fn request(
        &self,
        to: &NodeId,
        lane: Lane,
        _: Part,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let number = self.next_number();
        let (sender, answer) = oneshot::channel();
        let written = self.write(to, lane, REQUEST, number, &request);
        if written.is_ok() {
            self.state.lock().requests.insert((to.clone(), number), sender);
        }
        Box::pin(async move {
            written.map_err(
                |error| if error == SendError::Full { RequestError::Full } else { RequestError::Unreachable },
            )?;
            let answer = tokio::time::timeout(deadline, answer).await.map_err(|_| RequestError::Timeout)?;
            answer.map_err(|_| RequestError::Unreachable)
        })
    }

    fn relink(&self, peer: &NodeId) {
        self.endpoint.relink(peer);
    }
}

impl Inbound for Links {
    fn linked(&self, peer: &NodeId) {
        self.arrive(LinkEvent::Linked(peer.clone()));
    }

    fn unlinked(&self, peer: &NodeId) {
        self.arrive(LinkEvent::Unlinked(peer.clone()));
    }

    fn messages(&self, from: &NodeId, lane: Lane, _: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        batch.iter().for_each(|message| self.arrive(LinkEvent::Message(from.clone(), lane, message.clone())));
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, _: Bytes) -> BoxFuture<'static, Bytes> {
        panic!("requests travel as messages")
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.arrive(LinkEvent::View(Arc::clone(view)));
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Links").field(self.local()).finish()
    }
}
