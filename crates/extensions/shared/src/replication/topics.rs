//! All shared topics of one kind on this node.

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_channels::{Joined, Joining};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{EpochClock, MemberState, NodeId, PubSub, Stamp, Topic, View, requests::PeerClient};
use tickwire_runtime::{compute::Compute, lifecycle::Tasks};
use tickwire_state::{ChangeId, Clock, Log, Placement, Submission, Ticket, Writer};
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
};

use super::{
    ClientUpdates as _, Content, SharedTopic, TopicGuard, gathering,
    gathering::{Departure, Gathering},
    mirror::FollowCore,
    pauses::Pauses,
    saved::{Saved, store_node},
    topic::{Ask, TopicState, Waiting, WaitingChange},
};

/// How long a client waits for its change. Phoenix clients give up after ten seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(9);

/// The size of all changes of one topic that may wait for a reply. A change that waits alone can be larger.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The most topics of one kind on a node. Internal topics are exempt, so that clients cannot crowd them out.
const TOPICS_MAX: usize = 100_000;

/// Whether the server itself needs a topic, as for scripts and edge locations. No client can use such a name.
fn is_internal(name: &Topic) -> bool {
    name.starts_with("\u{1}\u{1}")
}

/// A placeholder for the nodes that this one has not discovered yet. It never responds, so topics wait until the node
/// has joined its cluster. No real node has this name.
pub(super) fn unknown_nodes() -> NodeId {
    NodeId::new(" ", 1)
}

/// The shared topics of one kind.
pub struct SharedTopics<C: Content> {
    pubsub: PubSub,
    pub(super) peers: PeerClient,
    pub(super) tasks: Tasks,
    pub(super) compute: Compute,
    runtime: Handle,
    epochs: EpochClock,
    pub(super) topics: Mutex<HashMap<Topic, Arc<SharedTopic<C>>>>,
    /// Wakes the periodic tasks, which sleep while there are no topics.
    pub(super) first_topic: Notify,
    nodes: Mutex<Nodes>,
    pub(super) pauses: Mutex<Pauses>,
    pub(super) gathering: Mutex<Gathering<Arc<SharedTopic<C>>>>,
    last_ticket: AtomicU64,
    last_change: AtomicU64,
    pub(super) saved: Saved<C>,
    /// Set at an edge node.
    pub(super) follow_core: OnceLock<FollowCore>,
}

/// The cluster as it was when the leaders and backups were last chosen.
#[derive(Debug, PartialEq, Eq)]
struct Nodes {
    /// The nodes that can have copies. A node counts from its first link until membership declares it gone, even if the
    /// link breaks. Otherwise, this node would continue alone, and accept changes that contradict those of the others.
    able: Arc<View>,
    members: Vec<NodeId>,
}

impl Nodes {
    fn new(peers: &PeerClient, view: &View, before: Option<&Self>) -> Self {
        let is_able = |node: &NodeId| {
            node == view.local() || peers.links().is_linked(node) || before.is_some_and(|it| it.able.is_alive(node))
        };
        let able = view.members().iter().filter(|member| is_able(&member.node)).cloned();
        Self {
            able: Arc::new(View::new(view.local().clone(), able.collect())),
            members: view.members().iter().map(|member| member.node.clone()).collect(),
        }
    }
}

/// Why a change has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubmitError<R> {
    /// It was refused. With the position of the content.
    Refused(R, Stamp),
    /// This attempt was refused, but an earlier one of the same change may have been applied.
    Unknown(R, Stamp),
    /// Too many changes are waiting. It was not applied.
    Busy,
    /// The leader has not answered. It may have applied the change.
    Timeout,
    /// This is an edge node.
    NotAtEdge,
}

impl<C: Content> SharedTopics<C> {
    pub fn new(pubsub: PubSub, peers: PeerClient, tasks: Tasks, compute: Compute, is_saved: bool) -> Self {
        let nodes = Nodes::new(&peers, &peers.view(), None);
        Self {
            pubsub,
            epochs: EpochClock::new(peers.local()),
            peers,
            tasks,
            compute,
            runtime: Handle::current(),
            topics: Mutex::default(),
            first_topic: Notify::new(),
            nodes: Mutex::new(nodes),
            pauses: Mutex::default(),
            gathering: Mutex::new(Gathering::new(Instant::now())),
            last_ticket: AtomicU64::new(0),
            last_change: AtomicU64::new(0),
            saved: Saved::new(is_saved),
            follow_core: OnceLock::new(),
        }
    }

    /// Keeps a topic on this node for a client. `None` if the node has too many topics.
    pub fn enter(self: &Arc<Self>, name: &Topic) -> Option<TopicGuard<C>> {
        let topic = self.topic(name)?;
        self.update(&topic, |state, clock| {
            state.clients += 1;
            if state.clients == 1 {
                state.log.set_clients(true, clock.now);
            }
        });
        if let Some(follow) = self.follow_core.get() {
            follow(name);
        }
        Some(TopicGuard { topics: Arc::clone(self), topic })
    }

    /// The identity of a connection in the whole cluster.
    pub fn writer(&self, channel: u64, user: Option<&str>) -> Arc<Writer> {
        let local = self.peers.local();
        Arc::new(Writer { node: (local.fingerprint(), local.incarnation), channel, user: user.map(Into::into) })
    }

    /// Completes the join of a channel when the content can be shown to its client.
    pub fn join(
        self: &Arc<Self>,
        topic: &Arc<SharedTopic<C>>,
        joined: impl FnOnce() -> Joined + Send + 'static,
    ) -> Joining {
        match self.ready(topic) {
            Answer::Ready(()) => joined().into(),
            Answer::Waiting(ready) => Joining::later(async move {
                ready.await;
                Ok(joined())
            }),
        }
    }

    /// Waits until the content can be shown to a client.
    pub fn ready(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>) -> Answer<()> {
        let (sender, mut receiver) = oneshot::channel();
        let ticket = self.ticket();
        self.update(topic, |state, _| {
            state.waiting.insert(ticket, Waiting::Join(sender));
            state.log.wait_until_ready(ticket);
        });
        if receiver.try_recv().is_ok() {
            return Answer::Ready(());
        }
        Answer::Waiting(receiver.map(drop).boxed())
    }

    /// Applies a change of a client of this node. `id` is the same if the client repeats the change.
    pub fn submit(
        self: &Arc<Self>,
        topic: &Arc<SharedTopic<C>>,
        change: C::Change,
        id: Option<ChangeId>,
    ) -> Answer<Result<Stamp, SubmitError<C::Refusal>>> {
        if self.is_mirror() {
            return Answer::Ready(Err(SubmitError::NotAtEdge));
        }
        let (sender, mut receiver) = oneshot::channel();
        let (ticket, id) = (self.ticket(), id.unwrap_or_else(|| self.change_id()));
        let is_taken = self.update(topic, |state, clock| {
            let bytes = C::size(&change);
            if state.waiting_bytes > 0 && state.waiting_bytes + bytes > WAITING_BYTES_MAX {
                return false;
            }
            state.waiting_bytes += bytes;
            let submission = Submission { id, change: Arc::new(change) };
            let waiting = WaitingChange { sender, submission: submission.clone(), bytes };
            state.waiting.insert(ticket, Waiting::Client(waiting));
            let is_taken = state.log.submit(submission, ticket, clock);
            if !is_taken {
                state.remove_client(ticket);
            }
            is_taken
        });
        if !is_taken {
            return Answer::Ready(Err(SubmitError::Busy));
        }
        if let Ok(result) = receiver.try_recv() {
            return Answer::Ready(result);
        }
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        Answer::Waiting(Box::pin(async move {
            if let Ok(Ok(result)) = tokio::time::timeout(CHANGE_TIMEOUT, receiver).await {
                return result;
            }
            this.update(&topic, |state, _| {
                state.remove_client(ticket);
                state.log.cancel(ticket);
            });
            Err(SubmitError::Timeout)
        }))
    }

    /// Finds the leaders and backups again, because nodes or links have changed.
    pub fn view_changed(self: &Arc<Self>, view: &View) {
        {
            let mut known = self.nodes.lock();
            let nodes = Nodes::new(&self.peers, view, Some(&known));
            if *known == nodes {
                return;
            }
            *known = nodes;
        }
        let this = Arc::clone(self);
        self.spawn(async move {
            for topic in this.all() {
                this.update(&topic, |state, clock| {
                    state.has_lost_nodes = true;
                    state.log.place(this.placement(&topic.name), clock);
                });
                tokio::task::yield_now().await;
            }
        });
    }

    /// The compute threads.
    pub fn compute_threads(&self) -> &Compute {
        &self.compute
    }

    /// Waits until other nodes have everything that this one has.
    pub(crate) async fn handed_over(&self) {
        /// An empty topic may be waiting for a store that does not respond. It delays a drain only for this long.
        const EMPTY_WAIT: Duration = Duration::from_secs(3);
        let began = Instant::now();
        let is_done = |state: &mut TopicState<C>| {
            state.log.is_handed_over() || (state.log.position().seq == 0 && began.elapsed() >= EMPTY_WAIT)
        };
        while !self.all().iter().all(|topic| topic.read(is_done)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The approximate memory of all topics in bytes.
    pub fn memory(&self) -> usize {
        self.all().iter().map(|topic| topic.state.lock().log.content().memory()).sum()
    }

    /// All topics of this node.
    pub fn all(&self) -> Vec<Arc<SharedTopic<C>>> {
        self.topics.lock().values().map(Arc::clone).collect()
    }

    /// Changes a topic, then sends the messages that follow from it.
    pub fn update<R>(
        self: &Arc<Self>,
        topic: &Arc<SharedTopic<C>>,
        act: impl FnOnce(&mut TopicState<C>, Clock<'_>) -> R,
    ) -> R {
        let (result, asks) = self.update_without_asking(topic, act);
        for answered in asks.into_iter().filter_map(|ask| self.ask(topic, ask)) {
            self.spawn(answered);
        }
        result
    }

    /// Like [`update`](Self::update), but the caller has to send the requests to other nodes.
    pub(super) fn update_without_asking<R>(
        self: &Arc<Self>,
        topic: &Arc<SharedTopic<C>>,
        act: impl FnOnce(&mut TopicState<C>, Clock<'_>) -> R,
    ) -> (R, Vec<Ask<C>>) {
        let now = Moment::now();
        let mut state = topic.state.lock();
        let clock = Clock { now_us: now.unix_us, now: now.instant, epochs: &self.epochs };
        // Clients whose join is not complete get everything with it.
        let has_listeners = state.is_joined;
        let pauses = self.pauses.lock().check(now.instant);
        if std::mem::replace(&mut state.pauses, pauses) != pauses {
            // The cluster may have continued during the pause, so the log must read the other copies first.
            state.log.resumed(clock);
        }
        let is_gathering = state.sent.tick() >= gathering::TICK_MIN;
        state.log.set_gathering(is_gathering);
        let result = act(&mut state, clock);
        self.gather(topic, &mut state, now.instant);
        let asks = state.handle_outputs(now.unix_us);
        // The topic stays locked, so that clients get its messages in order.
        let wakes_at = self.send_to_clients(topic, &mut state, has_listeners, now.instant);
        self.note_unsaved(topic, &mut state);
        if let Some(positions) = &state.positions {
            let position = state.log.position();
            positions.send_if_modified(|known| std::mem::replace(known, position) != position);
        }
        drop(state);
        if let Some(at) = wakes_at {
            self.wake_at(topic, at);
        }
        (result, asks)
    }

    /// Sends new changes to other nodes now, or adds them to the next batch if this node is busy.
    fn gather(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>, state: &mut TopicState<C>, now: Instant) {
        if state.is_gathered || !state.log.has_gathered() {
            return;
        }
        let departure = self.gathering.lock().add(Arc::clone(topic), now);
        state.is_gathered = departure != Departure::Now;
        match departure {
            Departure::Now => state.log.send_gathered(),
            Departure::At(at) => self.send_gathered_at(at),
            Departure::WithOthers => {}
        }
    }

    /// Sends the clients their next message at this time.
    fn wake_at(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>, at: Instant) {
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        self.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            this.update(&topic, |state, _| state.wakes_at.take_if(|wakes_at| *wakes_at == at));
        });
    }

    /// Sends the clients the messages and replies that are due. Returns a time if the caller must set a timer.
    fn send_to_clients(
        &self,
        topic: &Arc<SharedTopic<C>>,
        state: &mut TopicState<C>,
        has_listeners: bool,
        now: Instant,
    ) -> Option<Instant> {
        let wakes_at = match state.sent.take(topic, &state.log, has_listeners, now) {
            Ok(news) => {
                if !news.is_empty() {
                    self.pubsub.dispatch(&news);
                }
                None
            }
            // A timer is already set. It is only replaced by an earlier one, which a waiting reply can need.
            Err(at) if state.wakes_at.is_some_and(|wakes_at| wakes_at <= at) => None,
            Err(at) => Some(*state.wakes_at.insert(at)),
        };
        state.sent.send_replies();
        wakes_at
    }

    /// Chooses the leader and the backups of a topic. Call it while the topic is locked, or a placement from before a
    /// change of the nodes could replace the one from after it, and the topic would follow a dead leader.
    pub(super) fn placement(&self, name: &Topic) -> Placement {
        let (mut placement, is_joining) = {
            let nodes = self.nodes.lock();
            let able = &nodes.able;
            let is_joining = able.member(able.local()).is_some_and(|local| local.state == MemberState::Joining);
            (Placement::new(able, name), is_joining)
        };
        if is_joining {
            placement.others.push(unknown_nodes());
        }
        // Internal topics do not wait for absent nodes, because a node cannot start without its scripts.
        if self.saved.is_shared() || (self.saved.awaits_data_directories.get().is_some() && !is_internal(name)) {
            placement.others.push(store_node());
        }
        placement
    }

    /// Returns a topic that this node has.
    pub fn find(&self, name: &Topic) -> Option<Arc<SharedTopic<C>>> {
        self.topics.lock().get(name).map(Arc::clone)
    }

    /// Returns a topic, and creates it if necessary.
    pub(super) fn topic(self: &Arc<Self>, name: &Topic) -> Option<Arc<SharedTopic<C>>> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(name) {
            return Some(Arc::clone(topic));
        }
        if topics.len() >= TOPICS_MAX && !is_internal(name) {
            return None;
        }
        let now = Moment::now();
        let clock = Clock { now_us: now.unix_us, now: now.instant, epochs: &self.epochs };
        if topics.is_empty() {
            // The woken tasks need the table's lock, so they will see the new topic.
            self.pauses.lock().wake(now.instant);
            self.first_topic.notify_waiters();
        }
        let mut log = match self.follow_core.get() {
            Some(_) => Log::mirror(self.peers.local().clone(), clock),
            None => Log::new(self.peers.local().clone(), self.placement(name), clock),
        };
        if self.saved.is_on {
            log.saved(0);
        }
        let sent = C::Sent::new(&self.epochs);
        let state = TopicState {
            log,
            sent,
            waiting: HashMap::new(),
            waiting_bytes: 0,
            clients: 0,
            is_joined: false,
            saved_seq: 0,
            unconfirmed: None,
            is_unsaved: false,
            is_computing: false,
            has_lost_nodes: false,
            pauses: self.pauses.lock().check(now.instant),
            wakes_at: None,
            is_gathered: false,
            positions: None,
        };
        let topic = Arc::new(SharedTopic { name: name.clone(), state: Mutex::new(state) });
        topics.insert(name.clone(), Arc::clone(&topic));
        drop(topics);
        self.update(&topic, |_, _| {});
        Some(topic)
    }

    /// Runs a task until the node stops. Workers call this too, and they have no runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (_runtime, cancelled) = (self.runtime.enter(), self.tasks.cancelled().clone());
        self.tasks.spawn("shared topics", async move {
            cancelled.run_until_cancelled(task).await;
        });
    }

    pub(super) fn ticket(&self) -> Ticket {
        Ticket(self.last_ticket.fetch_add(1, Ordering::Relaxed))
    }

    fn change_id(&self) -> ChangeId {
        let local = self.peers.local();
        let node = u128::from(local.fingerprint() ^ local.incarnation);
        ChangeId::of_node(node << 64 | u128::from(self.last_change.fetch_add(1, Ordering::Relaxed)))
    }
}

impl<C: Content> fmt::Debug for SharedTopics<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedTopics").field("topics", &self.topics.lock().len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{LoneNode, Member};
    use tickwire_state::{Numbering, Records, Request};

    use super::*;
    use crate::replication::wire::encode_request;

    /// The first node is the local one.
    fn nodes(ids: &[&NodeId]) -> Nodes {
        let members: Vec<_> = ids.iter().copied().cloned().collect();
        let member =
            |node: &NodeId| Member { node: node.clone(), state: MemberState::Ready, zone: "".into(), linked: true };
        Nodes { able: Arc::new(View::new(members[0].clone(), members.iter().map(member).collect())), members }
    }

    #[tokio::test]
    async fn request_that_waited_for_its_topic_does_not_bring_back_a_dead_leader() {
        let [local, dying, successor] = ["a", "b", "c"].map(|name| NodeId::new(name, 1));
        let lone = Arc::new(LoneNode::new(local.clone()));
        let peers = PeerClient::new(lone.clone(), lone.clone());
        let compute = Compute::start(1).unwrap();
        let topics = Arc::new(SharedTopics::<Records>::new(PubSub::new(lone), peers, Tasks::default(), compute, false));
        *topics.nodes.lock() = nodes(&[&local, &dying, &successor]);
        let mut names = (0..).map(|number| Topic::new(&format!("state:{number}")).unwrap());
        let name = names.find(|name| topics.placement(name).leader == dying).unwrap();
        let topic = topics.topic(&name).unwrap();

        std::thread::scope(|scope| {
            let _locked = topic.state.lock();
            let read = encode_request::<Records>(&Request::Read(Numbering::default()));
            let ticket = topics.last_ticket.load(Ordering::Relaxed);
            scope.spawn(|| drop(topics.answer(&successor, &name, read)));
            // The request takes a ticket just before it waits for the topic.
            while topics.last_ticket.load(Ordering::Relaxed) == ticket {
                #[expect(clippy::disallowed_methods, reason = "the test holds a lock, so it cannot await")]
                std::thread::sleep(Duration::from_millis(10));
            }
            *topics.nodes.lock() = nodes(&[&local, &successor]);
        });

        assert_ne!(topic.read(|state| state.log.placement().leader.clone()), dying);
    }
}
