//! The ends of indirect links: two nodes that have lost the link between them exchange their messages through a third one.
//!
//! The node with the lower name opens the link, the other one accepts, and the first message of the opening node confirms it. So each end knows the link
//! before the other one sends messages.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_faults::{Mutation, mutated};
use tickwire_proto::mesh::v1::{Refusal, Route, RouteStep};
use tickwire_pubsub::NodeId;
use tokio::sync::{RwLock, RwLockReadGuard, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    handshake,
    last_release::clear_links,
    link::{Link, LinkEnd},
    membership::NodeInfo,
    membership_task::Event,
    mesh::{Mesh, TaskContext},
    wire,
};

/// How long each end waits for the other one.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The indirect links of this node.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    last_number: AtomicU64,
    /// The newest session with each peer.
    sessions: Mutex<HashMap<NodeId, Arc<Session>>>,
    /// Sessions that this node has opened and that the peer has not accepted yet.
    offers: Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
}

/// An indirect link, as one of its ends has it.
#[derive(Debug)]
pub(crate) struct Session {
    number: u64,
    pub(crate) link: Arc<Link>,
    /// Cancelled when the first message arrives.
    is_confirmed: CancellationToken,
    /// Cancelled when the rest of this node knows the link, and can take its messages.
    is_ready: CancellationToken,
    /// Held for reading while messages are delivered. The end of the link waits for them.
    delivery: RwLock<()>,
}

impl Sessions {
    /// The session with this peer and number. `None` if it has ended.
    pub(crate) fn find(&self, peer: &NodeId, number: u64) -> Option<Arc<Session>> {
        self.sessions.lock().get(peer).filter(|session| session.number == number).cloned()
    }

    fn begin(&self, number: u64, link: Link) -> Arc<Session> {
        let session = Arc::new(Session {
            number,
            link: Arc::new(link),
            is_confirmed: CancellationToken::new(),
            is_ready: CancellationToken::new(),
            delivery: RwLock::new(()),
        });
        let former = self.sessions.lock().insert(session.link.peer.node.clone(), Arc::clone(&session));
        if let Some(former) = former {
            former.link.cancel.cancel();
        }
        session
    }

    fn end(&self, session: &Arc<Session>) {
        if mutated(Mutation::EndedLinkHeard) {
            return;
        }
        let mut sessions = self.sessions.lock();
        if sessions.get(&session.link.peer.node).is_some_and(|newest| Arc::ptr_eq(newest, session)) {
            sessions.remove(&session.link.peer.node);
        }
    }
}

impl Session {
    /// Waits until messages can be delivered. `None` if the link has ended.
    pub(crate) async fn begin_delivery(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.is_confirmed.cancel();
        tokio::select! {
            () = self.is_ready.cancelled() => {}
            () = self.link.cancel.cancelled() => {}
        }
        let delivery = self.delivery.read().await;
        (!self.link.cancel.is_cancelled() || mutated(Mutation::EndedLinkHeard)).then_some(delivery)
    }

    /// Runs the link until it ends. The rest of the node learns about it before the first message is delivered, and about its end after the last one.
    async fn run(self: &Arc<Self>, context: &TaskContext) {
        let link = &self.link;
        let (ready, is_ready) = oneshot::channel();
        let event = Event::LinkUp { link: Arc::clone(link), ready };
        let is_accepted = context.events.send(event).await.is_ok() && is_ready.await.is_ok();
        if is_accepted {
            self.is_ready.cancel();
            link.cancel.cancelled().await;
        }
        self.close(context);
        drop(self.delivery.write().await);
        if is_accepted {
            // This fails only if the membership task has ended, and then nothing needs to know.
            let _ = context.events.send(Event::LinkDown { link: Arc::clone(link), end: LinkEnd::Local }).await;
        }
    }

    /// Refuses further messages and tells the other end.
    fn close(self: &Arc<Self>, context: &TaskContext) {
        self.link.close();
        context.mesh.sessions.end(self);
        self.link.send_close();
    }
}

/// Opens an indirect link and runs it until it ends.
pub(crate) async fn open(context: TaskContext, peer: NodeId, through: Arc<Link>) {
    let mesh = &context.mesh;
    let Ok(hello) = handshake::hello(mesh) else { return };
    let number = mesh.sessions.last_number.fetch_add(1, Ordering::Relaxed) + 1;
    let (accepted, answer) = oneshot::channel();
    mesh.sessions.offers.lock().insert(number, accepted);
    let route = |step| wire::write_route(&mesh.config.node, &peer, number, step);
    through.send_step(route(RouteStep::Open), hello);
    let answered = through.cancel.run_until_cancelled(tokio::time::timeout(TIMEOUT, answer)).await;
    mesh.sessions.offers.lock().remove(&number);
    let hello = answered.and_then(Result::ok).and_then(Result::ok);
    match hello.map(|hello| read_peer(mesh, &through, &peer, &hello)) {
        Some(Ok(info)) => {
            let link = Link::indirect(info, through, route(RouteStep::Unspecified));
            mesh.sessions.begin(number, link).run(&context).await;
        }
        refused => {
            tracing::debug!(%peer, %through, ?refused, "no indirect link");
            through.send_step(route(RouteStep::Close), Bytes::new());
        }
    }
}

/// Handles a step of an indirect link that is not a message.
pub(crate) fn handle_step(context: &TaskContext, through: &Arc<Link>, route: &Route, origin: &NodeId, hello: Bytes) {
    let sessions = &context.mesh.sessions;
    match route.step() {
        RouteStep::Open => accept(context, through, route.session, origin, &hello),
        RouteStep::Accept => {
            if let Some(accepted) = sessions.offers.lock().remove(&route.session) {
                // This fails if the opening task has just given up, and then it closes the session.
                let _ = accepted.send(hello);
            }
        }
        RouteStep::Close => {
            sessions.offers.lock().remove(&route.session);
            if let Some(session) = sessions.find(origin, route.session) {
                session.link.cancel.cancel();
            }
        }
        RouteStep::Unspecified => {}
    }
}

/// Accepts an indirect link that a peer opens, unless there is a direct one. The direct one may be broken, but then this node will notice it too.
fn accept(context: &TaskContext, through: &Arc<Link>, number: u64, origin: &NodeId, hello: &Bytes) {
    let mesh = &context.mesh;
    let route = |step| wire::write_route(&mesh.config.node, origin, number, step);
    let is_linked = mesh.is_directly_linked(origin);
    let info = if is_linked { Err(Refusal::Linked) } else { read_peer(mesh, through, origin, hello) };
    let (Ok(info), Ok(own)) = (info, handshake::hello(mesh)) else {
        return through.send_step(route(RouteStep::Close), Bytes::new());
    };
    let link = Link::indirect(info, Arc::clone(through), route(RouteStep::Unspecified));
    let session = mesh.sessions.begin(number, link);
    through.send_step(route(RouteStep::Accept), own);
    let task = context.clone();
    context.tasks.spawn(async move {
        let confirmed = tokio::time::timeout(TIMEOUT, session.is_confirmed.cancelled());
        match session.link.cancel.run_until_cancelled(confirmed).await {
            Some(Ok(())) => session.run(&task).await,
            _ => session.close(&task),
        }
    });
}

/// Reads the hello of a node that is alive. The node may not know its own IP address, but others do.
fn read_peer(mesh: &Mesh, through: &Link, peer: &NodeId, hello: &Bytes) -> Result<NodeInfo, Refusal> {
    let node_infos = mesh.node_infos.load();
    let known = node_infos.iter().find(|(info, _)| info.node == *peer).ok_or(Refusal::Incarnation)?;
    if !clear_links::allows_indirect_link(&mesh.encryption, through.protection(), &known.0) {
        return Err(Refusal::Version);
    }

    let info = wire::read_hello(hello, mesh.cluster(), known.0.address)?;
    mesh.check_peer(&info)?;
    mesh.trust_session(hello);
    if info.node == *peer { Ok(info) } else { Err(Refusal::Nonsense) }
}
