//! Runs the rules between an edge node and a core of three nodes: outboxes, frames, uplinks and the mirror.
//!
//! The other scenarios check how updates reach the nodes of the core. Here, each node has them at once, unless it is split off.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tickwire_edge_rules::{
    Action, CoreHeartbeat, EdgeMutation, FrameCodec, FrameSender, HEARTBEAT_INTERVAL, Lag, Lookup, Mark, Mirror, Next,
    ReceivedBytes, Uplinks,
};
use tickwire_faults::mutate;
use tickwire_market::{JoinSnapshot, MarketConfig, Moment, Resume, Since, State, Status};
use tickwire_pubsub::{Broadcast, Class, Payload, Role, Stamp, Topic};

use crate::{
    seeds::{mutate_named, try_seeds},
    site_queue,
};

type Outcome = Result<(), String>;
type Scenario = fn(u64) -> Outcome;
type Fault = fn(&mut World) -> Outcome;

const STEP: Duration = Duration::from_millis(20);
const SYMBOLS: usize = 3;

/// The time in which a site notices a dead line or node, without the delay of the line.
const NOTICED: Duration = Duration::from_secs(6);

#[derive(Default)]
struct CoreNode {
    newest: [Stamp; SYMBOLS],
    is_down: bool,
    is_frozen: bool,
    is_draining: bool,
    is_split: bool,
}

enum ToSite {
    Heartbeat(CoreHeartbeat),
    Mark(Mark),
    Frames(Bytes),
    End,
}

/// A connection. Its messages have the time of their arrival.
struct Link {
    node: usize,
    to_core: VecDeque<(Duration, Vec<(u64, Topic)>)>,
    to_site: VecDeque<(Duration, ToSite)>,
    next_heartbeat: Duration,
    confirmations: VecDeque<(Duration, u64)>,
    sender: FrameSender,
    received: ReceivedBytes,
    lag: Lag,
    reader: FrameCodec,
    has_ended: bool,
}

#[derive(Default)]
struct Client {
    stamp: Stamp,
    is_joined: bool,
    is_live: bool,
    times_stale: u32,
}

struct World {
    random: fastrand::Rng,
    start: Moment,
    time: Duration,
    delay: Duration,
    interval: Duration,
    stale_after: Duration,
    /// The time that the line needs for one byte of frames.
    byte_time: Duration,
    /// Whether the core has started without its values.
    is_core_empty: bool,
    is_cut: bool,
    is_quoting: bool,
    topics: [Topic; SYMBOLS],
    newest: [Stamp; SYMBOLS],
    nodes: [CoreNode; 3],
    links: BTreeMap<u64, Link>,
    uplinks: Uplinks,
    mirror: Mirror,
    clients: [Client; SYMBOLS],
}

/// Its length changes, as that of real quotes does.
fn value(stamp: Stamp) -> Bytes {
    format!(r#"{{"bid":"1.{}","epoch":{},"seq":{}}}"#, stamp.seq.pow(3) % 1_013, stamp.epoch.clock, stamp.seq).into()
}

fn snapshot(stamp: Stamp) -> JoinSnapshot {
    JoinSnapshot {
        quote: Some(value(stamp)),
        epoch: stamp.epoch.tag(),
        seq: stamp.seq,
        floor: Some(stamp),
        resume: Resume::NotAsked,
        missed: Vec::new(),
        status: Status { state: State::Ok, since_us: 0 },
        age: Some(Duration::ZERO),
        halt: None,
    }
}

fn ensure(holds: bool, failure: &str) -> Outcome {
    if holds { Ok(()) } else { Err(failure.to_owned()) }
}

impl Link {
    /// The message arrives after all earlier ones, and then needs its own time.
    fn send(&mut self, mark: Option<Mark>, message: ToSite, earliest: Duration, takes: Duration) {
        let start = self.to_site.back().map_or(earliest, |(last, _)| earliest.max(*last));
        self.to_site.extend(mark.map(|mark| (start, ToSite::Mark(mark))));
        self.to_site.push_back((start + takes, message));
    }
}

impl Client {
    fn take(&mut self, message: &Broadcast) -> Outcome {
        let stamp = message.stamp.unwrap();
        if message.class == Class::Latest(Role::Update) {
            let before = if stamp.epoch == self.stamp.epoch { self.stamp.seq } else { 0 };
            ensure(stamp > self.stamp, "an update is repeated")?;
            ensure(stamp.seq - before == u64::from(message.covers), "n does not explain a gap")?;
            ensure(*message.payload.bytes() == value(stamp), "an update has a wrong value")?;
        } else {
            ensure(stamp >= self.stamp, "a value goes back")?;
            let shown: serde_json::Value = serde_json::from_slice(message.payload.bytes()).unwrap();
            self.is_live = shown["state"] == "ok" || shown["status"] == "ok";
            self.times_stale += u32::from(!self.is_live);
        }
        self.stamp = stamp;
        Ok(())
    }
}

impl World {
    fn new(seed: u64) -> Result<Self, String> {
        Self::with_stale_after(seed, MarketConfig::default().stale_after)
    }

    fn with_stale_after(seed: u64, stale_after: Duration) -> Result<Self, String> {
        let (mut random, start) = (fastrand::Rng::with_seed(seed), Moment::now());
        let mut world = Self {
            delay: Duration::from_millis(random.choice([40, 500]).unwrap()),
            interval: Duration::from_millis(random.choice([0, 300]).unwrap()),
            stale_after,
            random,
            start,
            time: Duration::ZERO,
            byte_time: Duration::ZERO,
            is_core_empty: false,
            is_cut: false,
            is_quoting: true,
            topics: ["A", "B", "C"].map(|symbol| Topic::new(&format!("ticker:{symbol}")).unwrap()),
            newest: Default::default(),
            nodes: Default::default(),
            links: BTreeMap::new(),
            uplinks: Uplinks::new(3, HEARTBEAT_INTERVAL, start.instant),
            mirror: Mirror::new(MarketConfig::default()),
            clients: Default::default(),
        };
        for symbol in 0..SYMBOLS {
            world.change_owner(symbol);
            world.mirror.follow(&world.topics[symbol], start.instant);
        }
        world.settle()?;
        Ok(world)
    }

    fn now(&self) -> Moment {
        self.start.after(self.time)
    }

    fn change_owner(&mut self, symbol: usize) {
        self.newest[symbol].epoch.clock += 1;
        self.newest[symbol].seq = 0;
        self.quote(symbol);
    }

    fn quote(&mut self, symbol: usize) {
        self.newest[symbol].seq += 1;
        let (stamp, topic, now) = (self.newest[symbol], self.topics[symbol].clone(), self.now().instant);
        let payload = Payload::Json(value(stamp));
        let update = Arc::new(Broadcast::latest(topic, "update".into(), payload, Role::Update, stamp, now));
        self.nodes.iter_mut().filter(|node| !node.is_split).for_each(|node| node.newest = self.newest);
        for link in self.links.values_mut().filter(|link| !self.nodes[link.node].is_split) {
            link.sender.queue.receive(&update);
        }
    }

    fn run_core(&mut self) {
        let (now, arrival) = (self.now().instant, self.time + self.delay);
        for link in self.links.values_mut().filter(|link| !link.has_ended && !self.nodes[link.node].is_frozen) {
            let node = &self.nodes[link.node];
            if node.is_down {
                link.has_ended = true;
                link.to_site.push_back((arrival, ToSite::End));
                continue;
            }
            if self.time >= link.next_heartbeat {
                link.next_heartbeat = self.time + HEARTBEAT_INTERVAL;
                let (name, is_draining) = (link.node.to_string(), node.is_draining);
                let heartbeat = CoreHeartbeat { node: name, nodes: 3, is_draining, ..CoreHeartbeat::default() };
                link.send(Some(link.sender.mark(now)), ToSite::Heartbeat(heartbeat), arrival, Duration::ZERO);
            }
            let interest = link.to_core.pop_front_if(|(at, _)| *at <= self.time && !self.is_cut);
            for (id, topic) in interest.into_iter().flat_map(|(_, topics)| topics) {
                let symbol = self.topics.iter().position(|known| *known == topic).unwrap();
                link.sender.queue.follow(id, &topic, true);
                let mut snapshot = snapshot(node.newest[symbol]);
                snapshot.quote.take_if(|_| self.is_core_empty);
                link.sender.queue.answer(id, &topic, &snapshot, now);
            }
            while let Some((_, total)) = link.confirmations.pop_front_if(|(at, _)| *at <= self.time && !self.is_cut) {
                link.sender.confirm(total, now);
            }
            while let Next::Send(mark, frames) = link.sender.take(now).unwrap() {
                let takes = self.byte_time * u32::try_from(frames.len()).unwrap();
                link.send(mark, ToSite::Frames(frames), arrival, takes);
            }
        }
    }

    fn run_site(&mut self, out: &mut Vec<Arc<Broadcast>>) {
        let now = self.now();
        for number in Vec::from_iter(self.links.keys().copied()) {
            while let Some(link) = self.links.get_mut(&number)
                && let Some((_, message)) = link.to_site.pop_front_if(|(at, _)| *at <= self.time && !self.is_cut)
            {
                self.uplinks.heard(number, now.instant);
                let actions = match message {
                    ToSite::Heartbeat(heartbeat) => self.uplinks.heartbeat(number, &heartbeat, now.instant),
                    ToSite::End => [vec![Action::Close(number)], self.uplinks.closed(number, now.instant)].concat(),
                    ToSite::Mark(mark) => {
                        link.lag.note(mark, now.instant);
                        Vec::new()
                    }
                    ToSite::Frames(mut bytes) => {
                        link.confirmations
                            .extend(link.received.add(bytes.len()).map(|total| (self.time + self.delay, total)));
                        while !bytes.is_empty() {
                            let frame = link.reader.read(&mut bytes, |_| true).unwrap().unwrap();
                            self.mirror.receive(frame, link.lag.delay(now.instant), now, out);
                        }
                        Vec::new()
                    }
                };
                self.apply(actions, out);
            }
        }
        if let Some(link) = self.uplinks.active().and_then(|(number, _)| self.links.get_mut(&number)) {
            self.mirror.set_late(link.lag.is_late(HEARTBEAT_INTERVAL, now.instant), now, out);
        }
        let actions = self.uplinks.tick(now.instant);
        self.apply(actions, out);
    }

    fn apply(&mut self, actions: Vec<Action>, out: &mut Vec<Arc<Broadcast>>) {
        let arrival = self.time + self.delay;
        for action in actions {
            match action {
                // An attempt during a cut gets no answer.
                Action::Dial { .. } if self.is_cut => {}
                Action::Dial { link: number, address } => {
                    let mut link = Link {
                        node: address,
                        to_core: VecDeque::new(),
                        to_site: VecDeque::new(),
                        next_heartbeat: arrival,
                        confirmations: VecDeque::new(),
                        sender: FrameSender::new(self.interval, self.now().instant),
                        received: ReceivedBytes::default(),
                        lag: Lag::new(self.stale_after),
                        reader: FrameCodec::default(),
                        has_ended: false,
                    };
                    link.lag.note_round_trip(2 * self.delay);
                    self.links.insert(number, link);
                }
                Action::Activate(number) => {
                    self.links.get_mut(&number).unwrap().to_core.push_back((arrival, self.mirror.linked()));
                }
                Action::Close(number) => drop(self.links.remove(&number)),
                Action::Outage => self.mirror.begin_outage(self.now(), out),
            }
        }
    }

    /// The client at the site joins. Another one comes from the core with the newest position.
    fn join(&mut self, symbol: usize) -> Outcome {
        let (topic, newest, now) = (&self.topics[symbol], self.newest[symbol], self.now());
        if !self.clients[symbol].is_joined
            && let Lookup::Found(joined) = self.mirror.look_up(topic, None, false, now)
        {
            let is_live = joined.status.state == State::Ok;
            self.clients[symbol] = Client { stamp: joined.floor.unwrap(), is_joined: true, is_live, times_stale: 0 };
        }
        let since = Since::new(newest.epoch.tag().as_str(), newest.seq).unwrap();
        let answer = self.mirror.look_up(topic, Some(&since), false, now);
        ensure(!matches!(answer, Lookup::Found(it) if it.floor < Some(newest)), "a client that is ahead goes back")
    }

    fn run(&mut self, time: Duration) -> Outcome {
        let end = self.time + time;
        while self.time < end {
            self.time += STEP;
            let symbol = self.random.usize(..SYMBOLS);
            match self.random.u16(..1_000) {
                0 if self.is_quoting => self.change_owner(symbol),
                1..500 if self.is_quoting => self.quote(symbol),
                _ => {}
            }
            let mut messages = Vec::new();
            self.run_core();
            self.run_site(&mut messages);
            for message in messages {
                let client = &mut self.clients[self.topics.iter().position(|it| *it == message.topic).unwrap()];
                if client.is_joined {
                    client.take(&message)?;
                }
            }
            self.join(symbol)?;
        }
        Ok(())
    }

    /// Ends all faults. Then the site must get two uplinks, and its clients the newest values.
    fn settle(&mut self) -> Outcome {
        self.is_cut = false;
        self.nodes.fill_with(|| CoreNode { newest: self.newest, ..CoreNode::default() });
        self.run(Duration::from_secs(20))?;
        (0..SYMBOLS).for_each(|symbol| self.quote(symbol));
        self.is_quoting = false;
        self.run(Duration::from_secs(1))?;
        self.is_quoting = true;
        let has_newest = self.clients.iter().zip(self.newest).all(|(it, newest)| it.is_live && it.stamp == newest);
        ensure(has_newest, "a client lacks the newest live value")?;
        ensure(self.uplinks.standby().is_some(), "there is no second uplink")
    }

    fn active(&self) -> usize {
        self.uplinks.active().map_or(0, |(_, node)| node.parse().unwrap())
    }

    fn cut(&mut self) -> Outcome {
        self.is_cut = true;
        let seconds = self.random.u64(1..30);
        self.run(Duration::from_secs(seconds))?;
        let is_marked = self.clients.iter().all(|client| !client.is_live);
        ensure(is_marked || seconds < NOTICED.as_secs(), "a value is live during a cut")
    }

    /// Sends 900 quotes a second over a line with so many bytes a second. Returns the age of the last value, if it is live.
    fn overload(&mut self, bytes_per_second: u32) -> Result<Option<Duration>, String> {
        self.byte_time = Duration::from_secs(1) / bytes_per_second;
        self.is_quoting = false;
        let mut quoted_at = BTreeMap::new();
        let mut live_age = None;
        for _ in 0..2_000 {
            for symbol in (0..SYMBOLS).cycle().take(18) {
                self.quote(symbol);
                quoted_at.entry(self.newest[0]).or_insert(self.time);
            }
            self.run(STEP)?;
            let shown = self.mirror.last_known(&self.topics[0], None, false, self.now());
            let Some(age) = quoted_at.get(&shown.floor.unwrap()).map(|at| self.time.saturating_sub(*at)) else {
                continue;
            };
            ensure(shown.age.unwrap().abs_diff(age) < Duration::from_millis(400), "a value has a wrong age")?;
            live_age = self.clients[0].is_live.then_some(age);
            ensure(live_age < Some(Duration::from_secs(15)), "an old value is live")?;
        }
        self.byte_time = Duration::ZERO;
        Ok(live_age)
    }

    /// All nodes start again without a store.
    fn lose_values(&mut self) -> Outcome {
        self.is_quoting = false;
        self.nodes.iter_mut().for_each(|node| node.is_down = true);
        self.run(NOTICED)?;
        for stamp in &mut self.newest {
            stamp.epoch.clock += 1;
            stamp.epoch.incarnation += 1;
            stamp.seq = 0;
        }
        self.is_core_empty = true;
        self.nodes.fill_with(|| CoreNode { newest: self.newest, ..CoreNode::default() });
        self.run(NOTICED)?;
        self.mirror.sweep(|_| false, self.now().instant + Duration::from_hours(1));
        let values = self.mirror.list(None, SYMBOLS, self.now());
        self.is_core_empty = false;
        ensure(values.iter().filter(|it| it.status.state == State::Stale).count() == SYMBOLS, "a last value is gone")
    }

    /// The node of the active uplink dies, freezes or drains.
    fn lose_node(&mut self) -> Outcome {
        let times_stale = |world: &Self| world.clients.iter().map(|client| client.times_stale).sum::<u32>();
        let (lost, before) = (self.active(), times_stale(self));
        let node = &mut self.nodes[lost];
        *self.random.choice([&mut node.is_down, &mut node.is_frozen, &mut node.is_draining]).unwrap() = true;
        self.run(NOTICED + 2 * self.delay)?;
        ensure(times_stale(self) == before, "values are stale although there was a second uplink")?;
        ensure(self.active() != lost, "the lost node is still the uplink")
    }

    /// The second uplink takes over on a node that has missed updates.
    fn change_to_split_node(&mut self) -> Outcome {
        let (lost, standby) = (self.active(), self.uplinks.standby().unwrap().parse::<usize>().unwrap());
        self.nodes[standby].is_split = true;
        (0..SYMBOLS).for_each(|symbol| self.quote(symbol));
        self.run(Duration::from_secs(2))?;
        self.nodes[lost].is_down = true;
        self.run(Duration::from_secs(3))?;
        ensure(self.clients.iter().all(|client| !client.is_live), "the value of a node that is behind is live")?;
        // A real node repairs the gap for its subscribers after a split.
        self.nodes[standby].is_down = true;
        self.run(STEP)
    }
}

fn random_faults(seed: u64) -> Outcome {
    let mut world = World::new(seed)?;
    let faults: [Fault; 4] = [World::lose_values, World::cut, World::lose_node, World::change_to_split_node];
    for _ in 0..6 {
        faults[world.random.usize(..faults.len())](&mut world)?;
        world.settle()?;
    }
    Ok(())
}

fn narrow_line(seed: u64) -> Outcome {
    let mut world = World::new(seed)?;
    ensure(
        world.overload(4_000)?.is_some_and(|age| age < Duration::from_secs(7)),
        "a narrow line has no recent value",
    )?;
    world.settle()
}

/// The first window alone takes half a minute.
fn crawling_line(seed: u64) -> Outcome {
    let mut world = World::new(seed)?;
    world.overload(600)?;
    world.run(Duration::from_secs(20))?;
    world.settle()
}

/// The delay of the link grows to half a minute.
fn growing_delay(seed: u64) -> Outcome {
    let mut world = World::with_stale_after(seed, Duration::from_secs(5))?;
    let growth = STEP / world.random.u32(1..5);
    let mut quoted_at = BTreeMap::new();
    world.is_quoting = false;
    while world.delay < Duration::from_secs(30) {
        world.delay += growth;
        world.quote(0);
        quoted_at.insert(world.newest[0], world.time);
        world.run(STEP)?;
        let Client { stamp, is_live, .. } = world.clients[0];
        let is_old = quoted_at.get(&stamp).is_some_and(|at| *at + Duration::from_secs(8) < world.time);
        ensure(!is_live || !is_old, "an old value is live")?;
    }
    Ok(())
}

#[test]
fn any_seed_shows_no_old_value_as_live_at_an_edge_node_with_a_growing_delay() {
    let _active = mutate_named(EdgeMutation::ALL);
    try_seeds(|seed| growing_delay(seed).err());
}

#[test]
fn any_seed_shows_recent_or_stale_values_at_an_edge_node_with_little_bandwidth() {
    let _active = mutate_named(EdgeMutation::ALL);
    try_seeds(|seed| narrow_line(seed).and_then(|()| crawling_line(seed)).err());
}

#[test]
fn any_seed_explains_each_gap_at_an_edge_node() {
    let _active = mutate_named(EdgeMutation::ALL);
    try_seeds(|seed| random_faults(seed).err());
}

#[test]
fn simulator_finds_each_mutation_of_edge_nodes() {
    let found: [(_, Scenario, _); 16] = [
        (EdgeMutation::OutageUnmarked, random_faults, "live during a cut"),
        (EdgeMutation::GapUnexplained, random_faults, "n does not explain"),
        (EdgeMutation::ConflatedUncounted, random_faults, "n does not explain"),
        (EdgeMutation::InterestForgotten, random_faults, "lacks the newest"),
        (EdgeMutation::OlderValueLive, random_faults, "is behind is live"),
        (EdgeMutation::AheadAnswered, random_faults, "is ahead goes back"),
        (EdgeMutation::SilenceIgnored, random_faults, "live during a cut"),
        (EdgeMutation::StandbyUnused, random_faults, "although there was a second uplink"),
        (EdgeMutation::RepeatsPublished, site_queue::changing_links, "out of order"),
        (EdgeMutation::ClaimIgnored, site_queue::changing_links, "out of order"),
        (EdgeMutation::LinkFlooded, narrow_line, "no recent value"),
        (EdgeMutation::WaitingNotConflated, narrow_line, "no recent value"),
        (EdgeMutation::LinkDelayIgnored, narrow_line, "wrong age"),
        (EdgeMutation::LateValueLive, crawling_line, "old value is live"),
        (EdgeMutation::EmptyCoreBelieved, random_faults, "last value is gone"),
        (EdgeMutation::RunIgnored, site_queue::restored_folders, "is lost"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), EdgeMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..100).filter_map(|seed| scenario(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
