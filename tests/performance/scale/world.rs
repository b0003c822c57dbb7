//! A cluster in virtual time. Each message costs CPU time, for which jobs queue, and network latency.
//!
//! The behaviour comes from the real market and publish/subscribe code, and from the mesh's rules for notices. Events are ordered by their times, and
//! random values come from a seed, so every run can be repeated exactly.
#![expect(clippy::disallowed_methods, reason = "tasks end with the simulation")]

mod links;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use prost::Message as _;
use tickwire_proto::mesh::v1::Notice;
use tickwire_pubsub::{Lane, MemberState, Part, SendError, Subscription, Topic};

use crate::{
    costs::Costs,
    load::quote,
    machine::Machine,
    membership::Membership,
    node::{Delivery, DiscardSink, Message, MessageKind, Node, Transport, symbol},
};

/// The step of the virtual clock. The timers of the runtime have the same resolution.
const TICK: Duration = Duration::from_millis(1);

/// The maximum number of messages in a packet.
const PACKET_MESSAGES_MAX: usize = 256;

/// The background work of a node is split into jobs of about this length.
const UPKEEP_PIECE: Duration = Duration::from_micros(100);

/// The machines on which the nodes run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Each node has its own machine. Clients run elsewhere.
    Separate,
    /// All nodes and clients share one machine, as in the measurements.
    Shared,
}

/// One direction of one of the two streams of a link.
#[derive(Debug, Clone, Copy)]
struct LinkStream {
    from: usize,
    to: usize,
    is_bulk: bool,
}

/// The messages on a stream. The sender writes one packet after the other, and the receiver reads one after the other.
#[derive(Default)]
struct StreamQueue {
    /// Rises when the link breaks. Packets of older generations are lost.
    generation: u32,
    waiting: Vec<Message>,
    is_written: bool,
    arrived: VecDeque<Vec<Message>>,
    is_read: bool,
}

enum Job {
    Write(LinkStream),
    Read(LinkStream),
    Upkeep(usize),
    /// Makes one end of a new link.
    Link {
        node: usize,
        peer: usize,
    },
    /// Handles a broken link.
    Unlink {
        node: usize,
        peer: usize,
    },
    /// The publisher sends a quote.
    Send(Update),
    /// The node accepts the quote.
    Accept(Update),
    /// A node writes updates to its sockets.
    Deliver(Vec<Delivery>),
    /// A client reads updates.
    Receive(Vec<Delivery>),
}

enum Effect {
    Written { stream: LinkStream, generation: u32, messages: Vec<Message> },
    Read { stream: LinkStream, generation: u32, messages: Vec<Message> },
    Nothing,
    Linked { node: usize, peer: usize },
    Unlinked { node: usize, peer: usize },
    Sent(Update),
    Accepted(Update),
    Delivered(Vec<Delivery>),
    Received(Vec<Delivery>),
}

enum Event {
    Done {
        machine: usize,
        effect: Effect,
    },
    Arrives {
        stream: LinkStream,
        generation: u32,
        messages: Vec<Message>,
    },
    Upkeep {
        node: usize,
    },
    /// A connection attempt was successful. Both ends now make the link.
    Connected {
        node: usize,
        peer: usize,
    },
    /// A node notices a broken link: the operating system reports it, or the link was silent for too long.
    Lost {
        node: usize,
        peer: usize,
    },
    Due(Update),
    Submit {
        machine: usize,
        job: Job,
    },
}

/// A quote on its way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Update {
    pub(crate) symbol: usize,
    /// The node at which it is published.
    pub(crate) at: usize,
}

struct Scheduled {
    at: Duration,
    order: u64,
    event: Event,
}

/// The measured values since the last reset.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    /// The time that each update took to the clients of each node.
    pub(crate) deliveries: Vec<(Delivery, Duration)>,
    /// Bytes on the links of all nodes.
    pub(crate) bytes: u64,
    /// The maximum number of messages that waited on one stream.
    pub(crate) longest_queue: usize,
}

/// The nodes, their machines, and all pending events.
pub(crate) struct World {
    pub(crate) costs: Costs,
    pub(crate) random: fastrand::Rng,
    pub(crate) now: Duration,
    pub(crate) observed: Observations,
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) memberships: Vec<Membership>,
    clock: Duration,
    events: BinaryHeap<Reverse<Scheduled>>,
    order: u64,
    placement: Placement,
    machines: Vec<Machine<Job>>,
    /// The CPU time of each node. The last value is for all clients together.
    pub(crate) cpu_time: Vec<Duration>,
    queues: Vec<StreamQueue>,
    transport: Arc<Transport>,
    /// The ends of new links that are ready while the other end is not.
    half_linked: Vec<(usize, usize)>,
    /// The time when each update of a symbol was due, by its `seq`.
    due: Vec<Vec<Duration>>,
}

impl World {
    /// A stable cluster. All `nodes` are linked and ready, and there is one free slot for another node. `follow` returns the symbols that the clients
    /// of a node follow.
    pub(crate) fn new(
        costs: &Costs,
        placement: Placement,
        nodes: usize,
        symbols: usize,
        follow: impl Fn(usize) -> Vec<usize>,
    ) -> Self {
        let slots = nodes + 1;
        let transport = Transport::new(slots);
        let machines = match placement {
            // The last machine runs the clients. It has practically unlimited cores, because clients should not wait for each other.
            Placement::Separate => {
                (0..slots).map(|_| Machine::new(costs.cores)).chain([Machine::new(1 << 20)]).collect()
            }
            Placement::Shared => vec![Machine::new(costs.cores)],
        };
        let mut world = Self {
            costs: costs.clone(),
            random: fastrand::Rng::with_seed(1),
            now: Duration::ZERO,
            observed: Observations::default(),
            nodes: (0..slots).map(|_| None).collect(),
            memberships: (0..slots).map(|slot| Membership::new(slot, slots, MemberState::Ready)).collect(),
            clock: Duration::ZERO,
            events: BinaryHeap::new(),
            order: 0,
            placement,
            machines,
            cpu_time: vec![Duration::ZERO; slots + 1],
            queues: (0..slots * slots * 2).map(|_| StreamQueue::default()).collect(),
            transport,
            half_linked: Vec::new(),
            due: vec![Vec::new(); symbols],
        };
        world.settle(nodes, follow);
        world
    }

    /// Starts all nodes, linked and with a complete view.
    fn settle(&mut self, nodes: usize, follow: impl Fn(usize) -> Vec<usize>) {
        for node in 0..nodes {
            let membership = &mut self.memberships[node];
            let others = || (0..nodes).filter(|other| *other != node);
            for peer in others() {
                membership.link(peer, MemberState::Ready);
                for other in others().filter(|other| *other != peer) {
                    membership.report_link(peer, other, true);
                }
            }
            self.transport.set_view(node, &membership.view(&self.transport.names));
            let mut started = Node::start(&self.transport, node);
            // Subscribing before the links exist sends all interest to each peer in one message.
            started.follow(&self.transport, node, follow(node).into_iter());
            self.nodes[node] = Some(started);
            self.begin_upkeep(node);
        }
        for node in 0..nodes {
            for peer in (0..nodes).filter(|peer| *peer != node) {
                self.transport.link(node, peer, true);
                self.send_initial_state(node, peer);
            }
        }
    }

    /// Advances the time.
    pub(crate) async fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            self.collect_output();
            let next = self.events.peek().map_or(Duration::MAX, |next| next.0.at);
            let tick = self.clock + TICK;
            if next.min(tick) > end {
                break;
            }
            if next <= tick {
                let Some(Reverse(Scheduled { at, event, .. })) = self.events.pop() else { break };
                self.now = at;
                self.handle(event);
                // Lets the woken tasks run.
                tokio::task::yield_now().await;
            } else {
                (self.now, self.clock) = (tick, tick);
                tokio::time::advance(TICK).await;
            }
        }
        self.now = end;
    }

    /// Publishes a quote at a node after a delay.
    pub(crate) fn publish(&mut self, after: Duration, update: Update) {
        self.schedule(after, Event::Due(update));
    }

    /// Subscribes the only client of a topic. Dropping the subscription removes it.
    pub(crate) fn follow(&mut self, node: usize, topic: &Topic) -> Option<Subscription> {
        let pubsub = &self.nodes[node].as_ref()?.pubsub;
        let sink = pubsub.attach(Arc::new(DiscardSink));
        Some(pubsub.subscribe(topic, sink))
    }

    /// The preferred owner of a symbol, according to the first node.
    pub(crate) fn owner_of(&self, number: usize) -> usize {
        let view = self.transport.view(0);
        self.transport.index(view.preferred_owner(symbol(number).as_str()).expect("nodes are ready"))
    }

    /// Whether each of the first `symbols` has exactly one owner, the preferred one.
    pub(crate) fn owners_are_right(&self, symbols: usize) -> bool {
        let Some(first) = self.running_nodes().next() else { return false };
        let view = self.transport.view(first);
        let mut shares = vec![0; self.nodes.len()];
        for number in 0..symbols {
            let Some(owner) = view.preferred_owner(symbol(number).as_str()) else { return false };
            shares[self.transport.index(owner)] += 1;
        }
        self.running_nodes()
            .all(|node| self.nodes[node].as_ref().is_some_and(|running| running.market.symbols() == shares[node]))
    }

    fn machine_of(&self, node: usize) -> usize {
        if self.placement == Placement::Separate { node } else { 0 }
    }

    fn clients(&self) -> usize {
        self.machines.len() - 1
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.order += 1;
        self.events.push(Reverse(Scheduled { at: self.now + after, order: self.order, event }));
    }

    /// Queues the messages and deliveries that the nodes have produced.
    fn collect_output(&mut self) {
        for (from, to, message) in self.transport.messages() {
            let stream = LinkStream { from, to, is_bulk: message.lane == Lane::Bulk };
            let queue = &mut self.queues[queue_index(stream, self.nodes.len())];
            queue.waiting.push(message);
            self.observed.longest_queue = self.observed.longest_queue.max(queue.waiting.len());
            if !std::mem::replace(&mut queue.is_written, true) {
                self.submit(self.machine_of(from), Job::Write(stream));
            }
        }
        for deliveries in self.transport.deliveries().chunk_by(|one, next| one.node == next.node) {
            self.submit(self.machine_of(deliveries[0].node), Job::Deliver(deliveries.to_vec()));
        }
    }

    fn submit(&mut self, machine: usize, job: Job) {
        if let Some(job) = self.machines[machine].submit(self.now, job) {
            self.begin(machine, job);
        }
    }

    /// Starts a job on a core. Its cost is known now, but its effect is only visible when it is finished.
    fn begin(&mut self, machine: usize, job: Job) {
        let slots = self.nodes.len();
        let costs = &self.costs;
        let (node, cost, effect) = match job {
            Job::Write(stream) => {
                let queue = &mut self.queues[queue_index(stream, slots)];
                queue.waiting.sort_by_key(|message| message.lane);
                let count = queue.waiting.len().min(PACKET_MESSAGES_MAX);
                let messages: Vec<_> = queue.waiting.drain(..count).collect();
                (
                    stream.from,
                    costs.write(messages.len()),
                    Effect::Written { stream, generation: queue.generation, messages },
                )
            }
            Job::Read(stream) => {
                let queue = &mut self.queues[queue_index(stream, slots)];
                let messages = queue.arrived.pop_front().unwrap_or_default();
                (stream.to, costs.read(messages.len()), Effect::Read { stream, generation: queue.generation, messages })
            }
            Job::Upkeep(node) => (node, UPKEEP_PIECE, Effect::Nothing),
            Job::Link { node, peer } => (node, costs.link(), Effect::Linked { node, peer }),
            Job::Unlink { node, peer } => (node, costs.unlink(), Effect::Unlinked { node, peer }),
            Job::Send(update) => (slots, costs.send(), Effect::Sent(update)),
            Job::Accept(update) => (update.at, costs.publish(), Effect::Accepted(update)),
            Job::Deliver(deliveries) => (deliveries[0].node, costs.deliver(), Effect::Delivered(deliveries)),
            Job::Receive(deliveries) => (slots, costs.receive(), Effect::Received(deliveries)),
        };
        // The cost of background work was measured as a total, including cold caches.
        let cost = match effect {
            Effect::Nothing => cost,
            _ => self.machines[machine].work(cost, costs.cold_penalty, costs.warming()),
        };
        self.cpu_time[node] += cost;
        self.schedule(cost, Event::Done { machine, effect });
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Done { machine, effect } => {
                if let Some(next) = self.machines[machine].done(self.now) {
                    self.begin(machine, next);
                }
                self.finish(effect);
            }
            Event::Arrives { stream, generation, messages } => {
                let machine = self.machine_of(stream.to);
                let queue = &mut self.queues[queue_index(stream, self.nodes.len())];
                if queue.generation == generation {
                    queue.arrived.push_back(messages);
                    if !std::mem::replace(&mut queue.is_read, true) {
                        self.submit(machine, Job::Read(stream));
                    }
                }
            }
            Event::Upkeep { node } => {
                if self.nodes[node].is_some() {
                    self.submit(self.machine_of(node), Job::Upkeep(node));
                    let pause = self.costs.upkeep_pause(self.memberships[node].links().count(), UPKEEP_PIECE);
                    self.schedule(pause, Event::Upkeep { node });
                }
            }
            Event::Connected { node, peer } => {
                for (node, peer) in [(node, peer), (peer, node)] {
                    self.submit(self.machine_of(node), Job::Link { node, peer });
                }
            }
            Event::Lost { node, peer } => self.submit(self.machine_of(node), Job::Unlink { node, peer }),
            Event::Due(update) => {
                self.due[update.symbol].push(self.now);
                self.submit(self.clients(), Job::Send(update));
            }
            Event::Submit { machine, job } => self.submit(machine, job),
        }
    }

    fn finish(&mut self, effect: Effect) {
        let to_client = self.costs.client_latency();
        match effect {
            Effect::Nothing => {}
            Effect::Written { stream, generation, messages } => self.written(stream, generation, messages),
            Effect::Read { stream, generation, messages } => self.read(stream, generation, messages),
            Effect::Linked { node, peer } => {
                if let Some(index) = self.half_linked.iter().position(|half| *half == (peer, node)) {
                    self.half_linked.swap_remove(index);
                    self.linked(node, peer);
                } else {
                    self.half_linked.push((node, peer));
                }
            }
            Effect::Unlinked { node, peer } => self.lost(node, peer),
            Effect::Sent(update) => {
                let machine = self.machine_of(update.at);
                self.schedule(to_client, Event::Submit { machine, job: Job::Accept(update) });
            }
            Effect::Accepted(update) => self.accepted(update),
            Effect::Delivered(deliveries) => {
                let machine = self.clients();
                self.schedule(to_client, Event::Submit { machine, job: Job::Receive(deliveries) });
            }
            Effect::Received(deliveries) => {
                for delivery in deliveries {
                    let due = usize::try_from(delivery.seq)
                        .ok()
                        .and_then(|seq| self.due[delivery.symbol].get(seq.checked_sub(1)?));
                    self.observed.deliveries.extend(due.map(|due| (delivery, self.now - *due)));
                }
            }
        }
    }

    /// A packet was written. The node writes the next one if messages are waiting.
    fn written(&mut self, stream: LinkStream, generation: u32, messages: Vec<Message>) {
        let queue = &mut self.queues[queue_index(stream, self.nodes.len())];
        queue.is_written = !queue.waiting.is_empty();
        if queue.is_written {
            self.submit(self.machine_of(stream.from), Job::Write(stream));
        }
        if !messages.is_empty() {
            self.observed.bytes += Costs::packet_bytes(messages.iter().map(|message| message.body.len()));
            self.schedule(self.costs.link_latency(), Event::Arrives { stream, generation, messages });
        }
    }

    /// A packet was read. It is handled unless its link has broken.
    fn read(&mut self, stream: LinkStream, generation: u32, messages: Vec<Message>) {
        let queue = &mut self.queues[queue_index(stream, self.nodes.len())];
        queue.is_read = !queue.arrived.is_empty();
        let is_current = queue.generation == generation;
        if queue.is_read {
            self.submit(self.machine_of(stream.to), Job::Read(stream));
        }
        if is_current {
            self.handle_messages(stream.from, stream.to, messages);
        }
    }

    fn accepted(&mut self, update: Update) {
        let Some(node) = &self.nodes[update.at] else { return };
        let number = self.due[update.symbol].len();
        let answer = node.market.offer(vec![quote(update.symbol, number)].into());
        drop(tokio::runtime::Handle::current().spawn(async move {
            let report = answer.wait().await;
            assert_eq!(report.accepted, 1, "{:?}", report.rejected);
        }));
    }

    /// Handles the messages of a packet.
    fn handle_messages(&mut self, from: usize, to: usize, messages: Vec<Message>) {
        let transport = Arc::clone(&self.transport);
        let Some(node) = &self.nodes[to] else { return };
        let name = &transport.names[from];
        let mut notices = Vec::new();
        for Message { lane, kind, body } in messages {
            match kind {
                MessageKind::Notice => notices.push(body),
                MessageKind::Message(Part::Market) => node.market.receive(name, &[body]).unwrap(),
                MessageKind::Message(_) => node.pubsub.receive_messages(name, lane, &[body]),
                MessageKind::Request(sender) => {
                    let body = node.market.handle_request(name, body).now_or_never();
                    let kind = MessageKind::Answer(sender);
                    let body = body.expect("requests of the market are handled synchronously");
                    // If the link is broken, the requester no longer waits.
                    let _: Result<(), SendError> = transport.push(to, from, Message { lane, kind, body });
                }
                MessageKind::Answer(sender) => drop(sender.send(body)),
            }
        }
        for notice in notices {
            self.notice(to, from, Notice::decode(notice).unwrap());
        }
    }

    fn begin_upkeep(&mut self, node: usize) {
        let phase = Duration::from_micros(self.random.u64(..1_000));
        self.schedule(phase, Event::Upkeep { node });
    }
}

fn queue_index(stream: LinkStream, slots: usize) -> usize {
    (stream.from * slots + stream.to) * 2 + usize::from(stream.is_bulk)
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Scheduled {}
