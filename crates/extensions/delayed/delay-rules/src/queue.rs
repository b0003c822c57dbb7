//! Decides when the ticks of one log are published for the delayed copies of their symbols. Pure.
//!
//! After a symbol has moved to another node, its ticks continue in the log of that node. The first tick there is called
//! an *arrival*. It waits until the other nodes have published their earlier ticks of that symbol, which the copy would
//! otherwise refuse as out of order. A checkpoint, which has the whole state of a symbol, always counts as an arrival,
//! because it must follow all ticks that it contains.

use std::{collections::VecDeque, time::Duration};

use hashbrown::HashMap;
use tickwire_faults::mutated;
use tickwire_market::{CopyMutation, DELAY_MIN, Quote, Symbol, Tick, TickKind, add_delay};
use tickwire_sinks::log::Position;

use super::DelayMutation;

/// The most ticks in memory. All later ones wait on the disk.
const TICKS_MAX: usize = 8_192;

/// The most ticks that are published together.
const BATCH_MAX: usize = 2_048;

/// How long an arrival waits for other nodes. All later ticks of this log wait behind it.
const PATIENCE_US: i64 = 10_000_000;

/// A tick of a live symbol, and the record that repeats it for the delayed copy.
#[derive(Debug, Clone)]
pub struct DelayedTick {
    /// Its position in the log. If the log has notes about the tick before it, the position of the first note.
    pub position: Position,
    /// The tick.
    pub tick: Tick,
    /// The record.
    pub copy: Quote,
    /// For a checkpoint: the number of its last trade.
    pub trades_seq: u64,
}

/// The place of a tick among the quotes, or among the trades, of its symbol on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TickPlace {
    /// The name of the copy.
    pub symbol: Symbol,
    /// Quotes and trades are numbered separately.
    pub is_trade: bool,
    /// The start of its epoch, and its sequence number.
    pub order: (u64, u64),
    /// When it was accepted.
    pub accepted_us: i64,
}

/// The newest ticks of a symbol that were read from this log.
#[derive(Debug, Default)]
struct Newest {
    quote: (u64, u64),
    trade: (u64, u64),
    /// The number of trades since that quote. Each may have used up a sequence number of the ticker.
    trades: u64,
}

#[derive(Debug)]
struct Arrival {
    position: Position,
    place: TickPlace,
    is_checkpoint: bool,
}

/// The next ticks of a log that have the same delay.
#[derive(Debug)]
pub struct DelayQueue {
    delay_us: i64,
    ticks: VecDeque<DelayedTick>,
    /// The arrivals that may still have to wait for other nodes.
    arrivals: VecDeque<Arrival>,
    /// Since when the first tick has waited for another node.
    blocked_us: Option<i64>,
    newest: HashMap<Symbol, Newest>,
    /// The position of the first unread tick, and the time before which no unread tick was accepted.
    unread: (Position, i64),
}

impl DelayedTick {
    fn is_checkpoint(&self) -> bool {
        self.copy.checkpoint().is_some()
    }

    /// The time from which its delay counts. That is when the node accepted it, because a publisher's slow clock must
    /// not shorten the delay. A checkpoint is due together with the last change that it contains.
    fn start_us(&self) -> i64 {
        let Tick { ts, accepted_us, .. } = self.tick;
        let has_own_time = self.is_checkpoint() || mutated(DelayMutation::DueByPublisherTime);
        if has_own_time { ts.unwrap_or(accepted_us) } else { accepted_us }
    }

    /// `None` unless it is a quote or a trade. The copy orders the others by their times.
    fn place(&self) -> Option<TickPlace> {
        (!self.tick.is_without_prices()).then(|| TickPlace {
            symbol: self.copy.symbol().clone(),
            is_trade: matches!(self.tick.kind, TickKind::Trade(_)),
            order: (self.tick.epoch_us(), self.tick.stamp.seq),
            accepted_us: self.tick.accepted_us,
        })
    }

    /// For a checkpoint: the places just after its last quote and its last trade.
    fn places_after(&self) -> [TickPlace; 2] {
        [(false, self.tick.stamp.seq), (true, self.trades_seq)].map(|(is_trade, seq)| TickPlace {
            symbol: self.copy.symbol().clone(),
            is_trade,
            order: (self.tick.epoch_us(), seq + 1),
            accepted_us: self.start_us() + 1,
        })
    }
}

impl Newest {
    /// Returns whether the tick directly follows the previous one of this log.
    fn advance(&mut self, place: &TickPlace) -> bool {
        let skipped = if place.is_trade { 0 } else { std::mem::take(&mut self.trades) };
        self.trades += u64::from(place.is_trade);
        let (epoch, seq) =
            std::mem::replace(if place.is_trade { &mut self.trade } else { &mut self.quote }, place.order);
        place.order.0 == epoch && place.order.1 <= seq + skipped + 1
    }
}

impl DelayQueue {
    /// An empty queue that continues at a position.
    #[must_use]
    pub fn new(delay: Duration, cursor: Position) -> Self {
        Self {
            delay_us: delay.as_micros().try_into().unwrap_or(i64::MAX),
            ticks: VecDeque::new(),
            arrivals: VecDeque::new(),
            blocked_us: None,
            newest: HashMap::new(),
            unread: (cursor, i64::MIN),
        }
    }

    /// How many further ticks it takes.
    #[must_use]
    pub fn room(&self) -> usize {
        TICKS_MAX.saturating_sub(self.ticks.len())
    }

    /// Adds the ticks before the position `next`. The log's later ticks were accepted at `next_us` or after it, which
    /// is `None` at its end.
    pub fn extend(&mut self, ticks: impl IntoIterator<Item = DelayedTick>, next: Position, next_us: Option<i64>) {
        for tick in ticks {
            let position = tick.position;
            if tick.is_checkpoint() {
                let epoch_us = tick.tick.epoch_us();
                let newest =
                    Newest { quote: (epoch_us, tick.tick.stamp.seq), trade: (epoch_us, tick.trades_seq), trades: 0 };
                self.newest.insert(tick.copy.symbol().clone(), newest);
                if !mutated(CopyMutation::CheckpointOvertakesTicks) {
                    self.arrivals.extend(tick.places_after().map(|place| Arrival {
                        position,
                        place,
                        is_checkpoint: true,
                    }));
                }
            } else if let Some(place) = tick.place()
                && !self.newest.entry(place.symbol.clone()).or_default().advance(&place)
            {
                self.arrivals.push_back(Arrival { position, place, is_checkpoint: false });
            }
            self.ticks.push_back(tick);
        }
        self.unread = (next, next_us.unwrap_or(i64::MAX));
    }

    /// The position at which a restarted node must continue.
    #[must_use]
    pub fn cursor(&self) -> Position {
        let first = self.ticks.front().filter(|_| !mutated(DelayMutation::CursorFollowsReader));
        first.map_or(self.unread.0, |first| first.position)
    }

    /// How long the first tick has been overdue, even if it cannot be read from the disk.
    #[must_use]
    pub fn lateness(&self, now_us: i64) -> Duration {
        let accepted_us = self.ticks.front().map_or(self.unread.1, |first| first.tick.accepted_us);
        if accepted_us == i64::MIN { Duration::ZERO } else { self.overdue(accepted_us, now_us).unwrap_or_default() }
    }

    /// Whether the first tick has been due for longer than a pause.
    #[must_use]
    pub fn has_backlog(&self, now_us: i64, pause: Duration) -> bool {
        self.ticks.front().is_some_and(|first| self.overdue(first.start_us(), now_us) > Some(pause))
    }

    /// The due arrivals, about which the other nodes must be [asked](Self::held_back).
    #[must_use]
    pub fn due_arrivals(&self, now_us: i64) -> Vec<TickPlace> {
        let last = self.due_ticks(now_us).last().map(|last| last.position);
        self.arrivals.iter().take_while(|it| Some(it.position) <= last).map(|it| it.place.clone()).collect()
    }

    /// Responds to another node. Returns the index of its first arrival that must wait, because this log may still
    /// publish an earlier tick of the same symbol.
    #[must_use]
    pub fn held_back(&self, arrivals: &[TickPlace]) -> Option<usize> {
        arrivals.first()?;
        let places = self.ticks.iter().rev().filter_map(DelayedTick::place);
        let first: HashMap<_, _> = places.map(|it| ((it.symbol, it.is_trade), it.order)).collect();
        let checkpoints = self.ticks.iter().rev().filter(|it| it.is_checkpoint());
        let checkpoints: HashMap<_, _> = checkpoints.map(|it| (it.copy.symbol(), it.tick.accepted_us)).collect();

        let has_earlier_tick = |arrival: &TickPlace| match first.get(&(arrival.symbol.clone(), arrival.is_trade)) {
            Some(order) => *order < arrival.order && !mutated(DelayMutation::FormerLogOvertaken),
            None => self.unread.1 < arrival.accepted_us && !mutated(DelayMutation::UnreadTicksIgnored),
        };
        let has_earlier_checkpoint = |arrival: &TickPlace| {
            checkpoints.get(&arrival.symbol).is_some_and(|taken_us| *taken_us < arrival.accepted_us)
        };
        arrivals.iter().position(|arrival| has_earlier_tick(arrival) || has_earlier_checkpoint(arrival))
    }

    /// Takes the answers about `asked` arrivals. `held_back` is the lowest index that any node has named. Returns the
    /// quotes and trades that wait no longer.
    pub fn clear_arrivals(&mut self, asked: usize, held_back: Option<usize>, now_us: i64) -> Vec<TickPlace> {
        let since_us = self.blocked_us.take().unwrap_or(now_us);
        if held_back == Some(0) && now_us - since_us < PATIENCE_US {
            self.blocked_us = Some(since_us);
            return Vec::new();
        }
        let cleared = held_back.filter(|index| (1..asked).contains(index)).unwrap_or(asked);
        self.arrivals.drain(..cleared).filter(|it| !it.is_checkpoint).map(|it| it.place).collect()
    }

    /// The ticks to publish now. They stay in the queue until they are [confirmed](Self::confirm). Overdue ticks carry
    /// their lateness, so that they do not make their copy look live.
    #[must_use]
    pub fn due(&self, now_us: i64) -> Vec<DelayedTick> {
        let end = self.arrivals.front().map_or(Position::MAX, |first| first.position);
        let with_lateness = |due: &DelayedTick| {
            let mut due = due.clone();
            let late = self.overdue(due.tick.accepted_us, now_us).unwrap_or_default();
            add_delay([&mut due.copy], late + due.tick.backlog());
            if late >= DELAY_MIN && due.copy.trade().is_some() {
                due.copy.set_original_us(due.tick.accepted_us);
            }
            due
        };
        self.due_ticks(now_us).take_while(|tick| tick.position < end).map(with_lateness).collect()
    }

    /// Removes the ticks up to a position, except for those that must be sent again. Their positions are sorted.
    pub fn confirm(&mut self, last: Position, to_repeat: &[Position]) {
        let done = self.ticks.drain(..self.ticks.partition_point(|tick| tick.position <= last));
        let kept: Vec<_> = done.filter(|tick| to_repeat.binary_search(&tick.position).is_ok()).collect();
        kept.into_iter().rev().for_each(|tick| self.ticks.push_front(tick));
    }

    /// The delayed copies for which this log has had ticks.
    #[must_use]
    pub fn symbols(&self) -> Vec<Symbol> {
        self.newest.keys().cloned().collect()
    }

    /// Bounds the memory while symbols come and go. The next tick of a forgotten symbol counts as an arrival.
    pub fn limit_symbols(&mut self, symbols_max: usize) {
        if self.newest.len() > symbols_max {
            self.newest.clear();
        }
    }

    fn due_ticks(&self, now_us: i64) -> impl Iterator<Item = &DelayedTick> {
        self.ticks.iter().take(BATCH_MAX).take_while(move |it| self.overdue(it.start_us(), now_us).is_some())
    }

    /// `None` until the delay after a time is over.
    fn overdue(&self, start_us: i64, now_us: i64) -> Option<Duration> {
        now_us.saturating_sub(start_us.saturating_add(self.delay_us)).try_into().ok().map(Duration::from_micros)
    }
}
