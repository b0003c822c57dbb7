//! Records and documents that clients of several nodes change while nodes and links fail. The logs are real; network, clients and the detection of
//! failures are simulated here, because a log needs nothing else.

pub(crate) mod conditions;
mod editors;
mod stores;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    ops::RangeBounds,
    sync::Arc,
    time::{Duration, Instant},
};

use fastrand::Rng;
use serde_json::{Value, json};
use tickwire_pubsub::{EpochClock, Member, MemberState, NodeId, Stamp, View};
use tickwire_state::{
    Answer, Change, ChangeId, ChangeRequest, Clock, DocumentChange, Edit, EventSchedule, Fold, KeyRule, Limits, Log,
    Operation, Output, Placement, Records, Request, SharedDocument, Submission, Ticket, Writer,
};
use tickwire_yjs::Update;
use yrs::{Text as _, Transact as _};

use crate::any_seed::try_all;

const TOPIC: &str = "state:1";
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const LIMITS: Limits = Limits { record_bytes: 1_000, records: 100_000, bytes: 100_000_000 };

/// How long a request may take, and how long a node waits before it tries again.
const TIMEOUT_US: u64 = 1_000_000;
const RETRY_US: u64 = 50_000;

/// After this time without contact, a node counts as dead.
const DETECTION_US: u64 = 1_500_000;

/// The longest time that changes gather before they leave a node.
const GATHERING_US: u64 = 20_000;

/// The leader asks the shared store like a node with this name.
fn store_node() -> NodeId {
    NodeId::new("", 1)
}

/// The content of a topic, as the simulation needs it.
trait Subject: Fold {
    /// The view of a client.
    type Seen: Clone;

    /// The change of one of several clients that create the same thing, if only one of them may succeed.
    fn compete(number: u64, client: &str) -> Option<Self::Change>;

    /// A change that nothing else overwrites.
    fn create(number: u64) -> Self::Change;

    /// Whether a client sees such a change.
    fn has(seen: &Self::Seen, number: u64) -> bool;

    /// A change that may contradict others.
    fn disturb(random: &mut Rng) -> Self::Change;

    fn read(&self) -> Self::Seen;

    /// Sends a client all changes after a position.
    fn advance(&self, seen: &mut Self::Seen, after: u64);

    /// Some differences between two clients.
    fn differences(one: &Self::Seen, other: &Self::Seen) -> Vec<String>;
}

impl Subject for Records {
    type Seen = Value;

    fn compete(number: u64, client: &str) -> Option<Change> {
        let (key, own) = (format!("k{number}"), format!("{client}{number}"));
        Some(change(&json!({"put": {&key: {"x": 1}, own: 1}, "if": {&key: 0}})))
    }

    fn create(number: u64) -> Change {
        let key = format!("k{number}");
        change(&json!({"put": {&key: {"x": 1}}, "if": {&key: 0}}))
    }

    fn has(seen: &Value, number: u64) -> bool {
        seen.get(format!("k{number}")).is_some()
    }

    fn disturb(random: &mut Rng) -> Change {
        let key = format!("s{}", random.u8(0..4));
        change(&match random.u8(0..4) {
            0 => json!({"drop": [key]}),
            1 => json!({"put": {key: {"x": random.u8(..)}}}),
            _ => json!({"patch": {key: {"y": random.u8(..)}}}),
        })
    }

    fn read(&self) -> Value {
        let mut json = Vec::new();
        self.write_state(&mut json);
        serde_json::from_slice(&json).unwrap()
    }

    fn advance(&self, seen: &mut Value, after: u64) {
        let mut changes = b"{".to_vec();
        if self.write_changes(after, &mut changes) {
            changes.push(b'}');
            apply(seen, &serde_json::from_slice(&changes).unwrap());
        } else {
            *seen = self.read();
        }
    }

    fn differences(one: &Value, other: &Value) -> Vec<String> {
        let (one, other) = (one.as_object().unwrap(), other.as_object().unwrap());
        let keys: BTreeSet<_> = one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).collect();
        let shown = |key: &&String| format!("{key}: {:?} and {:?}", one.get(*key), other.get(*key));
        keys.iter().take(5).map(shown).collect()
    }
}

/// Each edit comes from another client of Yjs, so the clients in the state vector are the edits.
impl Subject for SharedDocument {
    type Seen = BTreeSet<u64>;

    fn compete(_: u64, _: &str) -> Option<DocumentChange> {
        None
    }

    fn create(number: u64) -> DocumentChange {
        let document = yrs::Doc::with_client_id(number);
        let text = document.get_or_insert_text("text");
        let mut change = document.transact_mut();
        text.insert(&mut change, 0, "x");
        let update = Update::check(change.encode_update_v1().into()).unwrap();
        let writer = Arc::new(Writer { node: (1, 1), channel: 1, user: None });
        DocumentChange { edit: Edit::Update(update), writer, bytes_max: 100_000_000 }
    }

    fn has(seen: &BTreeSet<u64>, number: u64) -> bool {
        seen.contains(&number)
    }

    fn disturb(random: &mut Rng) -> DocumentChange {
        Self::create(u64::MAX >> 12 | random.u64(0..4))
    }

    fn read(&self) -> BTreeSet<u64> {
        self.document().state_vector().iter().map(|(client, _)| client).collect()
    }

    fn advance(&self, seen: &mut BTreeSet<u64>, after: u64) {
        let Some(changes) = self.changes_after(after) else { return seen.extend(self.read()) };
        for change in changes {
            if let Edit::Update(update) | Edit::Offline(update) = &change.edit {
                seen.extend(update.insertions().iter().map(|range| range.client));
            }
        }
    }

    fn differences(one: &BTreeSet<u64>, other: &BTreeSet<u64>) -> Vec<String> {
        one.symmetric_difference(other).take(5).map(ToString::to_string).collect()
    }
}

/// A change of a server.
fn change(json: &Value) -> Change {
    let request = ChangeRequest::read(json.to_string().as_bytes()).unwrap();
    let operation = |(key, action)| Operation { key, action, rule: KeyRule::default() };
    let operations = request.operations.into_iter().map(operation).collect();
    Change { operations, conditions: request.conditions, epoch: request.epoch, writer: None, limits: LIMITS }
}

/// Applies a change as a client does.
fn apply(state: &mut Value, change: &Value) {
    let state = state.as_object_mut().unwrap();
    for key in change["drop"].as_array().unwrap() {
        state.remove(key.as_str().unwrap());
    }
    state.extend(change["put"].as_object().unwrap().clone());
    for (key, patch) in change["patch"].as_object().unwrap() {
        let record = state.entry(key).or_insert_with(|| json!({})).as_object_mut().unwrap();
        for (name, value) in patch.as_object().unwrap() {
            match value {
                Value::Null => drop(record.remove(name)),
                value => drop(record.insert(name.clone(), value.clone())),
            }
        }
    }
}

struct Node<F: Subject> {
    id: NodeId,
    epochs: EpochClock,
    log: Log<F>,
    /// Requests of this node without an answer.
    pending: BTreeSet<u64>,
    waiting: BTreeMap<Ticket, Waiting<F>>,
    /// The state that the clients of the node see, and its position. `None` until they have joined.
    seen: Option<(F::Seen, Stamp)>,
    schedule: EventSchedule<Reply>,
    /// When [`Event::Tick`] is scheduled.
    tick_at: Option<Instant>,
    is_frozen: bool,
    /// The events that wait until the node is no longer frozen.
    held: Vec<Event<F>>,
    /// Whether [`Event::SendGathered`] is scheduled.
    will_send: bool,
}

impl<F: Subject> Node<F> {
    /// Lets the reply to an editor wait for its event.
    fn reply(&mut self, attempt: u64, submission: &Submission<F>, result: Result<u64, F::Refusal>, now_us: i64) {
        let (verdict, seq) = match result {
            Ok(seq) => (Verdict::Applied, seq),
            Err(refusal) => {
                let is_unknown = self.log.is_outcome_unknown(submission, &refusal, now_us);
                (if is_unknown { Verdict::Unknown } else { Verdict::Conflict }, F::conflict_position(&refusal).unwrap())
            }
        };
        let position = Stamp { seq, ..self.log.position() };
        self.schedule.add_reply(Reply { attempt, verdict, position }, seq, 0);
    }
}

/// The reply to one attempt of an editor.
struct Reply {
    attempt: u64,
    verdict: Verdict,
    position: Stamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Applied,
    Conflict,
    Unknown,
}

enum Waiting<F: Subject> {
    /// The attempt of an editor.
    Editor(u64, Submission<F>),
    Node(NodeId, u64),
    Client(u64),
    /// Several clients send this change. Only one of them may succeed.
    Rival(u64),
    /// The changes that were confirmed before the client has asked. It must see them.
    Join(BTreeSet<u64>),
}

enum Event<F: Subject> {
    Request(NodeId, u64, Request<F>),
    Answer(NodeId, u64, Answer<F>),
    Failed(NodeId, u64),
    NodesChanged,
    /// The node did not run for a while.
    Resumed,
    SendGathered,
    /// The clients may get the next event.
    Tick,
}

struct World<F: Subject> {
    random: Rng,
    start: Instant,
    now_us: u64,
    events: BTreeMap<(u64, u64), (NodeId, Event<F>)>,
    last_number: u64,
    nodes: BTreeMap<&'static str, Node<F>>,
    /// The side of each node during a split.
    sides: BTreeMap<&'static str, u8>,
    was_split: bool,
    is_gathering: bool,
    /// The shortest time between two events.
    tick: Duration,
    /// The longest time that a message takes.
    delay_max_us: u64,
    /// A node to which requests take half of their time limit.
    lagging: Option<&'static str>,
    has_shared_store: bool,
    /// The requests to the shared store, with their numbers.
    store_reads: Vec<(NodeId, u64)>,
    /// The replies that editors have got, each with the position of the last event before it.
    replies: Vec<(Reply, Stamp)>,
    /// The numbers of confirmed changes.
    confirmed: BTreeSet<u64>,
    hash: DefaultHasher,
}

impl<F: Subject> World<F> {
    fn new(seed: u64) -> Self {
        let mut world = Self::without_nodes(seed);
        NAMES.iter().for_each(|name| world.start(name));
        world.run(2_000);
        world
    }

    fn without_nodes(seed: u64) -> Self {
        Self {
            random: Rng::with_seed(seed),
            start: Instant::now(),
            now_us: 1_000_000,
            events: BTreeMap::new(),
            last_number: 0,
            nodes: BTreeMap::new(),
            sides: BTreeMap::new(),
            was_split: false,
            is_gathering: false,
            tick: Duration::ZERO,
            delay_max_us: 5_000,
            lagging: None,
            has_shared_store: false,
            store_reads: Vec::new(),
            replies: Vec::new(),
            confirmed: BTreeSet::new(),
            hash: DefaultHasher::new(),
        }
    }

    /// A world whose nodes let changes gather, as busy nodes do.
    fn gathering(seed: u64) -> Self {
        let mut world = Self::new(seed);
        world.is_gathering = true;
        world.nodes.values_mut().for_each(|node| node.log.set_gathering(true));
        world
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn schedule(&mut self, after_us: u64, node: &NodeId, event: Event<F>) {
        let key = (self.now_us + after_us, self.number());
        self.events.insert(key, (node.clone(), event));
    }

    fn start(&mut self, name: &'static str) {
        self.start_from(name, None);
    }

    /// Starts a node with the content of its own store.
    fn start_from(&mut self, name: &'static str, saved: Option<tickwire_state::Update<F>>) {
        let id = NodeId::new(name, self.now_us);
        let epochs = EpochClock::new(&id);
        let clock = Clock { now_us: self.now_us as i64, now: self.start, epochs: &epochs };
        // Clients cannot connect before the node knows the others.
        let placement = self.placement(&id);
        let mut log = match saved {
            None => Log::new(id.clone(), placement, clock),
            Some(saved) => {
                // The node reads its store while it waits for the others.
                let alone = Placement { leader: id.clone(), backups: Vec::new(), others: vec![NodeId::new(" ", 1)] };
                let mut log = Log::new(id.clone(), alone, clock);
                log.restore(saved, clock);
                drop(log.take_outputs());
                log.place(placement, clock);
                log
            }
        };
        log.set_gathering(self.is_gathering);
        let mut schedule = EventSchedule::default();
        schedule.set_tick(self.tick);
        let node = Node {
            id,
            epochs,
            log,
            pending: BTreeSet::new(),
            waiting: BTreeMap::new(),
            seen: None,
            schedule,
            tick_at: None,
            is_frozen: false,
            held: Vec::new(),
            will_send: false,
        };
        self.nodes.insert(name, node);
        self.nodes_changed(10_000);
        self.join(name);
    }

    fn crash(&mut self, name: &str) {
        self.nodes.remove(name);
        self.nodes_changed(DETECTION_US);
    }

    fn split(&mut self) {
        self.was_split = true;
        self.sides = NAMES.iter().map(|name| (*name, self.random.u8(0..2))).collect();
        self.nodes_changed(DETECTION_US);
    }

    fn heal(&mut self) {
        self.sides.clear();
        self.nodes_changed(10_000);
    }

    fn freeze(&mut self, name: &str) {
        self.nodes.get_mut(name).unwrap().is_frozen = true;
        self.nodes_changed(DETECTION_US);
    }

    fn thaw(&mut self, name: &str) {
        let node = self.nodes.get_mut(name).unwrap();
        node.is_frozen = false;
        let (id, held) = (node.id.clone(), std::mem::take(&mut node.held));
        self.schedule(0, &id, Event::Resumed);
        held.into_iter().for_each(|event| self.schedule(0, &id, event));
        self.nodes_changed(10_000);
    }

    /// Each node notices a change of the cluster at another time.
    fn nodes_changed(&mut self, after_us: u64) {
        let ids: Vec<_> = self.nodes.values().map(|node| node.id.clone()).collect();
        for id in ids {
            let delay = after_us + self.random.u64(0..300_000);
            self.schedule(delay, &id, Event::NodesChanged);
        }
    }

    fn reaches(&self, from: &NodeId, to: &NodeId) -> bool {
        self.sides.get(&*from.name) == self.sides.get(&*to.name)
    }

    fn view(&self, local: &NodeId) -> View {
        let alive = self.nodes.values().filter(|node| self.reaches(local, &node.id) && !node.is_frozen);
        let member =
            |node: &Node<F>| Member { node: node.id.clone(), state: MemberState::Ready, zone: "".into(), linked: true };
        let others = alive.filter(|node| node.id.name != local.name).map(member);
        let own = Member { node: local.clone(), state: MemberState::Ready, zone: "".into(), linked: true };
        View::new(local.clone(), others.chain([own]).collect())
    }

    fn placement(&self, local: &NodeId) -> Placement {
        let mut placement = Placement::new(&self.view(local), TOPIC);
        placement.others.extend(self.has_shared_store.then(store_node));
        placement
    }

    /// Lets a client of the node join.
    fn join(&mut self, name: &str) {
        let ticket = Ticket(self.number());
        let now = self.start;
        let Some(node) = self.nodes.get_mut(name) else { return };
        node.waiting.insert(ticket, Waiting::Join(self.confirmed.clone()));
        node.log.set_clients(true, now);
        node.log.wait_until_ready(ticket);
        self.handle_outputs(name);
    }

    /// Lets a client of the node send a change. The number is noted when the reply arrives. Changes without a number may be overwritten.
    fn submit(&mut self, name: &str, number: u64, change: F::Change) {
        self.send(name, Waiting::Client(number), change);
    }

    fn send(&mut self, name: &str, waiting: Waiting<F>, change: F::Change) {
        let id = ChangeId(self.number().into());
        self.send_submission(name, waiting, Submission { id, change: Arc::new(change) });
    }

    fn send_submission(&mut self, name: &str, waiting: Waiting<F>, submission: Submission<F>) {
        let ticket = Ticket(self.number());
        let (now_us, now) = (self.now_us as i64, self.start);
        let Some(node) = self.nodes.get_mut(name).filter(|node| !node.is_frozen) else { return };
        node.waiting.insert(ticket, waiting);
        assert!(node.log.submit(submission, ticket, Clock { now_us, now, epochs: &node.epochs }));
        self.handle_outputs(name);
    }

    fn create(&mut self, name: &str) {
        let number = self.number();
        self.submit(name, number, F::create(number));
    }

    fn handle_outputs(&mut self, name: &str) {
        let Some(node) = self.nodes.get_mut(name) else { return };
        let id = node.id.clone();
        for output in node.log.take_outputs() {
            match output {
                Output::Ask { node: to, number, .. } if to == store_node() => {
                    self.store_reads.push((id.clone(), number))
                }
                Output::Ask { node: to, number, request } => {
                    self.nodes.get_mut(name).unwrap().pending.insert(number);
                    self.schedule(TIMEOUT_US, &id, Event::Failed(to.clone(), number));
                    if self.reaches(&id, &to) {
                        let delay = self.random.u64(100..self.delay_max_us);
                        let delay = if self.lagging == Some(&*to.name) { TIMEOUT_US / 2 } else { delay };
                        self.schedule(delay, &to, Event::Request(id.clone(), number, request));
                    }
                }
                Output::Answer(ticket, answer) => {
                    let waiting = self.nodes.get_mut(name).unwrap().waiting.remove(&ticket);
                    let Some(Waiting::Node(to, number)) = waiting else { panic!("{name} answers nobody") };
                    if self.reaches(&id, &to) {
                        let delay = self.random.u64(100..self.delay_max_us);
                        self.schedule(delay, &to, Event::Answer(id.clone(), number, answer));
                    }
                }
                Output::Reply(ticket, result) => {
                    let node = self.nodes.get_mut(name).unwrap();
                    match (node.waiting.remove(&ticket), result) {
                        (Some(Waiting::Editor(attempt, submission)), result) => {
                            node.reply(attempt, &submission, result, self.now_us as i64);
                        }
                        (Some(Waiting::Client(0)), Ok(_)) | (Some(Waiting::Rival(_)), Err(_)) => {}
                        (Some(Waiting::Client(number)), Ok(_)) => drop(self.confirmed.insert(number)),
                        (Some(Waiting::Client(number)), Err(refusal)) => {
                            panic!("change {number} was applied twice: {refusal:?}")
                        }
                        (Some(Waiting::Rival(number)), Ok(_)) => {
                            let is_first = self.confirmed.insert(number);
                            assert!(is_first || self.was_split, "two clients have created record {number}");
                        }
                        _ => panic!("{name} replies to nobody"),
                    }
                }
                Output::Ready(ticket) => {
                    let node = self.nodes.get_mut(name).unwrap();
                    let Some(Waiting::Join(confirmed)) = node.waiting.remove(&ticket) else {
                        panic!("{name} lets nobody join")
                    };
                    let seen = node.log.content().read();
                    node.seen = Some((seen.clone(), node.log.position()));
                    if !self.was_split {
                        check_confirmed::<F>(&confirmed, &seen);
                    }
                }
            }
        }
        let node = self.nodes.get_mut(name).unwrap();
        if node.log.has_gathered() && !node.will_send {
            node.will_send = true;
            let delay = self.random.u64(0..GATHERING_US);
            self.schedule(delay, &id, Event::SendGathered);
        }
        self.push(name);
    }

    /// Sends the clients of a node the new changes, and the replies that follow them.
    fn push(&mut self, name: &str) {
        let now = self.start + Duration::from_micros(self.now_us);
        let Some(Node { id, log, seen, schedule, tick_at, .. }) = self.nodes.get_mut(name) else { return };
        let last = log.position();
        let next = schedule.next_event(last.seq, seen.is_some(), now);
        if let Some((seen, position)) = seen {
            assert!(last.seq >= position.seq, "the clients of {name} go back from {position:?} to {last:?}");
            if let Ok(Some(after)) = next {
                log.content().advance(seen, after);
                *position = last;
            }
            self.replies.extend(schedule.take_replies().into_iter().map(|reply| (reply, *position)));
        }
        if let Err(at) = next
            && tick_at.replace(at) != Some(at)
        {
            let id = id.clone();
            self.schedule(u64::try_from((at - now).as_micros()).unwrap(), &id, Event::Tick);
        }
    }

    fn run(&mut self, ms: u64) {
        let until = self.now_us + ms * 1_000;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= until) {
            self.now_us = entry.key().0;
            let (to, event) = entry.remove();
            self.handle(&to, event);
        }
        self.now_us = until;
    }

    fn handle(&mut self, to: &NodeId, event: Event<F>) {
        let ticket = Ticket(self.number());
        let placement = matches!(event, Event::NodesChanged).then(|| self.placement(to));
        let Some(node) = self.nodes.get_mut(&*to.name).filter(|node| node.id == *to) else { return };
        if node.is_frozen {
            return node.held.push(event);
        }
        let clock = Clock { now_us: self.now_us as i64, now: self.start, epochs: &node.epochs };
        match event {
            Event::NodesChanged => node.log.place(placement.unwrap(), clock),
            Event::Tick => {}
            Event::Resumed => node.log.resumed(clock),
            Event::SendGathered => {
                node.will_send = false;
                node.log.send_gathered();
            }
            Event::Request(from, number, request) => {
                node.waiting.insert(ticket, Waiting::Node(from.clone(), number));
                node.log.request(&from, request, ticket, clock);
            }
            Event::Answer(from, number, Answer::NotNow) => self.schedule(RETRY_US, to, Event::Failed(from, number)),
            Event::Answer(from, number, answer) => {
                if node.pending.remove(&number) {
                    node.log.answered(&from, number, answer, clock);
                }
            }
            Event::Failed(from, number) => {
                if node.pending.remove(&number) {
                    node.log.failed(&from, number, clock);
                }
            }
        }
        (to.name.as_ref(), self.now_us).hash(&mut self.hash);
        self.handle_outputs(&to.name);
    }

    /// Clients of random nodes create records with unique names, and all change the same few records.
    fn load(&mut self, ms: impl RangeBounds<u64>) {
        for _ in 0..self.random.u64(ms) / 20 {
            self.run(20);
            let name = NAMES[self.random.usize(0..NAMES.len())];
            self.create(name);
            if self.random.u8(0..20) == 0 {
                // All clients of the node leave, and new ones join a moment later.
                let now = self.start;
                if let Some(node) = self.nodes.get_mut(name).filter(|node| !node.is_frozen) {
                    node.seen = None;
                    node.log.set_clients(false, now);
                    self.handle_outputs(name);
                    self.run(50);
                    self.join(name);
                }
            }
            if self.random.u8(0..4) == 0 {
                let number = self.number();
                for name in NAMES {
                    F::compete(number, name).into_iter().for_each(|it| self.send(name, Waiting::Rival(number), it));
                }
            }
            let change = F::disturb(&mut self.random);
            self.submit(name, 0, change);
        }
    }

    /// Ends all faults, and checks that all nodes and clients see the same.
    fn check(mut self) -> (F::Seen, u64) {
        let frozen: Vec<_> = self.nodes.iter().filter(|(_, node)| node.is_frozen).map(|(name, _)| *name).collect();
        frozen.iter().for_each(|name| self.thaw(name));
        for name in NAMES {
            if !self.nodes.contains_key(name) {
                self.start(name);
            }
        }
        self.heal();
        self.run(15_000);
        let expected = self.nodes[NAMES[0]].log.content().read();
        for (name, node) in &self.nodes {
            assert!(node.log.is_handed_over(), "{name} still has changes that others need");
            let different = F::differences(&node.log.content().read(), &expected);
            assert!(different.is_empty(), "{name} differs from {}: {different:?}", NAMES[0]);
            let different = F::differences(&node.seen.as_ref().unwrap().0, &expected);
            assert!(different.is_empty(), "the clients of {name} see another state: {different:?}");
            assert!(node.waiting.is_empty(), "somebody waits for {name}");
        }
        check_confirmed::<F>(&self.confirmed, &expected);
        (expected, self.hash.finish())
    }
}

fn check_confirmed<F: Subject>(confirmed: &BTreeSet<u64>, seen: &F::Seen) {
    let lost: Vec<_> = confirmed.iter().filter(|number| !F::has(seen, **number)).take(5).collect();
    assert!(lost.is_empty(), "lost confirmed changes: {lost:?}");
}

/// One node after the other fails and comes back.
fn fail_one_by_one<F: Subject>(mut world: World<F>) -> (F::Seen, u64) {
    for _ in 0..6 {
        world.load(500..=500);
        let name = NAMES[world.random.usize(0..NAMES.len())];
        if world.random.bool() {
            // The newest changes are still on their way.
            (0..5).for_each(|_| world.create(name));
            world.crash(name);
            world.load(100..3_000);
            world.start(name);
        } else {
            world.freeze(name);
            world.load(100..3_000);
            world.thaw(name);
        }
        // The next backup needs a moment for its copy.
        world.load(4_000..=4_000);
    }
    world.check()
}

/// The cluster splits, and clients of both sides continue.
fn split_and_heal<F: Subject>(mut world: World<F>) -> u64 {
    for _ in 0..4 {
        world.load(500..=500);
        world.split();
        world.load(100..5_000);
        if world.random.bool() {
            world.split();
            world.load(100..5_000);
        }
        world.heal();
        world.load(100..3_000);
    }
    world.check().1
}

/// A refused change has left nothing behind.
pub(crate) fn single_failures(seed: u64) -> u64 {
    let (state, hash) = fail_one_by_one(World::<Records>::new(seed));
    let of_client = |key: &&String| NAMES.iter().any(|name| key.starts_with(name));
    let mut numbers: Vec<_> = state.as_object().unwrap().keys().filter(of_client).map(|key| &key[1..]).collect();
    numbers.sort_unstable();
    let doubled: Vec<_> = numbers.windows(2).filter(|pair| pair[0] == pair[1]).take(5).collect();
    assert!(doubled.is_empty(), "changes of several clients were applied: {doubled:?}");
    hash
}

pub(crate) fn splits(seed: u64) -> u64 {
    split_and_heal(World::<Records>::new(seed))
}

pub(crate) fn splits_while_changes_gather(seed: u64) -> u64 {
    split_and_heal(World::<Records>::gathering(seed))
}

/// A node misses more dropped records than the others remember.
pub(crate) fn long_absence(seed: u64) -> u64 {
    let mut world = World::<Records>::new(seed);
    world.submit("a", 0, change(&json!({"put": {"old": 1}})));
    world.run(500);
    let name = NAMES[world.random.usize(0..NAMES.len())];
    let other = NAMES.into_iter().find(|other| *other != name).unwrap();
    world.freeze(name);
    world.run(3_000);
    world.submit(other, 0, change(&json!({"drop": ["old"]})));
    for _ in 0..50 {
        let keys: Vec<_> = (0..100).map(|_| format!("t{}", world.number())).collect();
        let created: serde_json::Map<_, _> = keys.iter().map(|key| (key.clone(), 1.into())).collect();
        world.submit(other, 0, change(&json!({"put": created})));
        world.submit(other, 0, change(&json!({"drop": keys})));
        world.run(20);
    }
    world.thaw(name);
    world.run(1_000);
    world.check().1
}

/// A node without clients asks to follow. The request for its first client overtakes this one, which arrives while a change gathers at the leader.
fn overtaken_request(seed: u64) -> u64 {
    let mut world = World::<Records>::gathering(seed);
    world.load(100..500);
    world.run(500);
    let Placement { leader, backups, .. } = world.nodes[NAMES[0]].log.placement().clone();
    let name = NAMES.into_iter().find(|name| backups.iter().chain([&leader]).all(|it| *it.name != **name)).unwrap();
    let node = world.nodes.get_mut(name).unwrap();
    node.seen = None;
    node.log.set_clients(false, world.start);
    node.log.resumed(Clock { now_us: world.now_us as i64, now: world.start, epochs: &node.epochs });
    world.lagging = NAMES.into_iter().find(|name| *leader.name == **name);
    world.handle_outputs(name);
    world.lagging = None;
    world.join(name);
    world.run(TIMEOUT_US / 2 / 1_000 - 1);
    world.create(&leader.name);
    if world.random.bool() {
        world.run(100);
        world.create(&leader.name);
    }
    world.check().1
}

#[test]
fn any_seed_confirmed_changes_survive_each_failure_of_one_node() {
    try_all(single_failures);
}

#[test]
fn any_seed_confirmed_edits_survive_each_failure_of_one_node() {
    try_all(|seed| fail_one_by_one(World::<SharedDocument>::new(seed)).1);
}

#[test]
fn any_seed_all_sides_of_a_split_end_equal() {
    try_all(splits);
}

#[test]
fn any_seed_documents_keep_the_edits_of_all_sides_of_a_split() {
    try_all(|seed| split_and_heal(World::<SharedDocument>::new(seed)));
}

#[test]
fn any_seed_gathered_changes_survive_each_failure_of_one_node() {
    try_all(|seed| fail_one_by_one(World::<Records>::gathering(seed)).1);
}

#[test]
fn any_seed_sides_of_a_split_end_equal_while_changes_gather() {
    try_all(splits_while_changes_gather);
}

#[test]
fn any_seed_node_that_missed_much_ends_equal() {
    try_all(long_absence);
}

#[test]
fn node_whose_requests_overtake_each_other_ends_equal_with_any_seed() {
    try_all(overtaken_request);
}

#[test]
fn same_seed_gives_the_same_run_of_shared_topics() {
    assert_eq!(splits(7), splits(7));
}
