//! Runs the queues of delayed ticks on three nodes whose clocks differ, while symbols move between their logs and the nodes restart.

use std::{collections::BTreeSet, time::Duration};

use tickwire_delay_rules::{AbsentLogs, DelayMutation, DelayQueue, DelayedTick, LogState};
use tickwire_faults::mutate;
use tickwire_market::{Quote, QuoteFields, Symbol, Tick, TickKind};
use tickwire_pubsub::Stamp;

use crate::seeds::{mutate_named, try_seeds};

const DELAY: Duration = Duration::from_secs(10);
const STEP_US: i64 = 20_000;
const DELAY_STEPS: i64 = 500;
const FEED_STEPS: i64 = 2_000;
const SYMBOLS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Nodes restart at once, and need a moment to read their logs. No tick may be lost.
    Restarts,
    /// A node stays away for longer than the delay. Each hole needs a gap.
    Absence,
}

struct Node {
    skew_us: i64,
    log: Vec<DelayedTick>,
    read: usize,
    queue: DelayQueue,
    absent: AbsentLogs,
    /// The step from which it reads and publishes.
    ready_at: i64,
    is_away: bool,
}

#[derive(Default)]
struct Instrument {
    owner: usize,
    /// The step at which each quote of the original was accepted.
    accepted: Vec<i64>,
    /// The newest sequence number that the copy shows.
    shown: usize,
}

struct World {
    random: fastrand::Rng,
    step: i64,
    nodes: [Node; 3],
    instruments: [Instrument; SYMBOLS],
    gaps: BTreeSet<Symbol>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let nodes = std::array::from_fn(|_| Node {
            skew_us: random.i64(0..5 * STEP_US),
            log: Vec::new(),
            read: 0,
            queue: DelayQueue::new(DELAY, 0),
            absent: AbsentLogs::default(),
            ready_at: 0,
            is_away: false,
        });
        Self { random, step: 0, nodes, instruments: Default::default(), gaps: BTreeSet::new() }
    }

    fn accept_quote(&mut self, may_move: bool) {
        let index = self.random.usize(..SYMBOLS);
        let instrument = &mut self.instruments[index];
        while self.nodes[instrument.owner].is_away || (may_move && self.random.u8(..20) == 0) {
            instrument.owner = self.random.usize(..3);
        }
        instrument.accepted.push(self.step);
        let node = &mut self.nodes[instrument.owner];
        let symbol = Symbol::new(&index.to_string()).unwrap();
        let accepted_us = self.step * STEP_US + node.skew_us;
        let copy = Quote::new(QuoteFields { last: "1".parse().ok(), ..QuoteFields::new(symbol.clone()) }).unwrap();
        let tick = Tick {
            symbol,
            stamp: Stamp { seq: instrument.accepted.len() as u64, ..Stamp::default() },
            accepted_us,
            // The publisher's clock is slow.
            ts: Some(accepted_us - 3_000_000),
            id: None,
            mark: None,
            source: None,
            kind: TickKind::Quote { sides: None, last: copy.last().copied() },
        };
        node.log.push(DelayedTick { position: node.log.len() as u64, tick, copy, trades_seq: 0 });
    }

    fn restart(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        // The saved cursor can be a little behind.
        let cursor = node.queue.cursor().saturating_sub(self.random.u64(..5));
        node.read = usize::try_from(cursor).unwrap();
        node.queue = DelayQueue::new(DELAY, cursor);
        node.ready_at = self.step + 30;
        node.is_away = false;
    }

    /// One round of a node's loop.
    fn turn(&mut self, index: usize) -> Result<(), String> {
        let node = &mut self.nodes[index];
        let now_us = self.step * STEP_US + node.skew_us;
        node.queue.extend(node.log[node.read..].iter().cloned(), node.log.len() as u64, None);
        node.read = node.log.len();
        let arrivals = node.queue.due_arrivals(now_us);
        let peers: Vec<_> = (0..3).filter(|peer| *peer != index && !self.nodes[*peer].is_away).collect();
        let held_back = peers.iter().filter_map(|peer| self.nodes[*peer].queue.held_back(&arrivals)).min();
        let node = &mut self.nodes[index];
        node.absent.note(peers.iter().map(|peer| (peer.to_string(), LogState::Running)), now_us);
        let cleared = node.queue.clear_arrivals(arrivals.len(), held_back, now_us).into_iter();
        self.gaps.extend(cleared.filter(|it| node.absent.may_lack_ticks_before(it.accepted_us)).map(|it| it.symbol));
        let due = node.queue.due(now_us);
        let busy = self.random.usize(..5 * SYMBOLS).to_string();
        let (refused, taken): (Vec<_>, Vec<_>) = due.iter().partition(|it| it.tick.symbol.as_str() == busy);
        if let Some(last) = due.last() {
            node.queue.confirm(last.position, &refused.iter().map(|it| it.position).collect::<Vec<_>>());
        }
        taken.into_iter().try_for_each(|it| self.show(&it.tick))
    }

    fn show(&mut self, Tick { symbol, stamp, .. }: &Tick) -> Result<(), String> {
        let instrument = &mut self.instruments[symbol.as_str().parse::<usize>().unwrap()];
        let seq = usize::try_from(stamp.seq).unwrap();
        if self.step < instrument.accepted[seq - 1] + DELAY_STEPS {
            return Err(format!("quote {seq} of {symbol} is shown early"));
        }
        if seq > instrument.shown + 1 && !self.gaps.remove(symbol) {
            return Err(format!("quote {seq} of {symbol} follows {} without a gap", instrument.shown));
        }
        instrument.shown = instrument.shown.max(seq);
        Ok(())
    }
}

fn run(seed: u64, fault: Fault) -> Result<(), String> {
    let mut world = World::new(seed);
    for step in 0..FEED_STEPS + 2 * DELAY_STEPS {
        world.step = step;
        let victim = world.random.usize(..3);
        match (fault, step) {
            (Fault::Restarts, _) if step % 150 == 0 => world.restart(victim),
            (Fault::Absence, 600) => world.nodes[0].is_away = true,
            (Fault::Absence, 1_500) => world.restart(0),
            _ => {}
        }
        if step < FEED_STEPS {
            world.accept_quote(fault == Fault::Restarts || step > 600);
        }
        for index in 0..3 {
            if !world.nodes[index].is_away && world.nodes[index].ready_at <= step && world.random.bool() {
                world.turn(index)?;
            }
        }
    }
    let is_complete = world.instruments.iter().all(|it| it.shown == it.accepted.len());
    if is_complete { Ok(()) } else { Err("the last quotes are never shown".to_owned()) }
}

fn failure(seed: u64) -> Option<String> {
    [Fault::Restarts, Fault::Absence]
        .into_iter()
        .find_map(|fault| Some(format!("{fault:?}: {}", run(seed, fault).err()?)))
}

#[test]
fn any_seed_shows_delayed_ticks_in_order_and_never_early() {
    let _active = mutate_named(DelayMutation::ALL);
    try_seeds(failure);
}

#[test]
fn simulator_finds_each_mutation_of_delayed_ticks() {
    for mutation in DelayMutation::ALL {
        let _active = mutate(*mutation);
        assert!((0..8).any(|seed| failure(seed).is_some()), "{mutation:?}");
    }
}
