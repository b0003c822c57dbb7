//! Decides when the ticks of one log are published again. Pure.
//!
//! After a symbol has moved, its ticks continue in the log of another node. The first tick there is an *arrival*. It waits until the other nodes
//! have published their earlier ticks of that symbol, because the copy would otherwise refuse those as out of order.

use std::{collections::VecDeque, time::Duration};

use hashbrown::HashMap;
use tickwire_faults::mutated;
use tickwire_market::{Quote, Symbol, Tick, TickKind, unstable::add_delay};

use super::DelayMutation;
use crate::log::Position;

/// The most ticks in memory. All later ones wait on the disk.
const TICKS_MAX: usize = 8_192;

/// The most ticks that are published together.
const BATCH_MAX: usize = 2_048;

/// How long an arrival waits for other nodes. All later ticks of this log wait behind it.
const PATIENCE_US: i64 = 10_000_000;

/// A tick of an original, and the record that repeats it for the copy.
#[derive(Debug, Clone)]
pub struct DelayedTick {
    /// Its position in the log.
    pub position: Position,
    /// The tick.
    pub tick: Tick,
    /// The record.
    pub copy: Quote,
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
    /// The trades since that quote. Each may have used up a sequence number of the ticker.
    trades: u64,
}

/// The next ticks of a log that have the same delay.
#[derive(Debug)]
pub struct DelayQueue {
    delay_us: i64,
    ticks: VecDeque<DelayedTick>,
    /// The positions of the arrivals that are not cleared yet.
    arrivals: VecDeque<(Position, TickPlace)>,
    /// Since when the first tick has waited for another node.
    blocked_us: Option<i64>,
    newest: HashMap<Symbol, Newest>,
    /// The position of the first unread tick, and the time before which no unread tick was accepted.
    unread: (Position, i64),
}

impl DelayedTick {
    /// `None` for a halt or a resumption. These have no stamp, and the copy orders them by their times.
    fn place(&self) -> Option<TickPlace> {
        (self.tick.stamp.seq > 0).then(|| TickPlace {
            symbol: self.copy.symbol().clone(),
            is_trade: matches!(self.tick.kind, TickKind::Trade(_)),
            order: (self.tick.epoch_us(), self.tick.stamp.seq),
            accepted_us: self.tick.accepted_us,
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

    /// Adds the ticks before the position `next`. The log's later ticks were accepted at `next_us` or after it, which is `None` at its end.
    pub fn extend(&mut self, ticks: impl IntoIterator<Item = DelayedTick>, next: Position, next_us: Option<i64>) {
        for tick in ticks {
            if let Some(place) = tick.place()
                && !self.newest.entry(place.symbol.clone()).or_default().advance(&place)
            {
                self.arrivals.push_back((tick.position, place));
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

    /// How long the first tick has been due.
    #[must_use]
    pub fn lateness(&self, now_us: i64) -> Duration {
        self.ticks.front().and_then(|first| self.overdue(&first.tick, now_us)).unwrap_or_default()
    }

    /// The due arrivals, about which the other nodes must be [asked](Self::held_back).
    #[must_use]
    pub fn due_arrivals(&self, now_us: i64) -> Vec<TickPlace> {
        let last = self.due_ticks(now_us).last().map(|(last, _)| last.position);
        self.arrivals.iter().take_while(|(position, _)| Some(*position) <= last).map(|(_, it)| it.clone()).collect()
    }

    /// Answers another node: the index of the first of its arrivals before which this log may still publish a tick of the same symbol.
    #[must_use]
    pub fn held_back(&self, arrivals: &[TickPlace]) -> Option<usize> {
        arrivals.first()?;
        let places = self.ticks.iter().rev().filter_map(DelayedTick::place);
        let first: HashMap<_, _> = places.map(|it| ((it.symbol, it.is_trade), it.order)).collect();
        arrivals.iter().position(|arrival| match first.get(&(arrival.symbol.clone(), arrival.is_trade)) {
            Some(order) => *order < arrival.order && !mutated(DelayMutation::FormerLogOvertaken),
            None => self.unread.1 < arrival.accepted_us && !mutated(DelayMutation::UnreadTicksIgnored),
        })
    }

    /// Takes the answers about `asked` arrivals. `held_back` is the lowest index that any node has named. Returns the arrivals that wait no longer.
    pub fn clear_arrivals(&mut self, asked: usize, held_back: Option<usize>, now_us: i64) -> Vec<TickPlace> {
        let since_us = self.blocked_us.take().unwrap_or(now_us);
        if held_back == Some(0) && now_us - since_us < PATIENCE_US {
            self.blocked_us = Some(since_us);
            return Vec::new();
        }
        let cleared = held_back.filter(|index| (1..asked).contains(index)).unwrap_or(asked);
        self.arrivals.drain(..cleared).map(|(_, place)| place).collect()
    }

    /// The ticks to publish now. They stay in the queue until they are [confirmed](Self::confirm). Late ones do not make their copy look fresh.
    #[must_use]
    pub fn due(&self, now_us: i64) -> Vec<DelayedTick> {
        let end = self.arrivals.front().map_or(Position::MAX, |(position, _)| *position);
        let with_lateness = |(tick, late): (&DelayedTick, Duration)| {
            let mut tick = tick.clone();
            add_delay([&mut tick.copy], late + tick.tick.backlog());
            tick
        };
        self.due_ticks(now_us).take_while(|(tick, _)| tick.position < end).map(with_lateness).collect()
    }

    /// Removes the ticks up to a position, except for those that must be sent again. Their positions are sorted.
    pub fn confirm(&mut self, last: Position, to_repeat: &[Position]) {
        let done = self.ticks.drain(..self.ticks.partition_point(|tick| tick.position <= last));
        let kept: Vec<_> = done.filter(|tick| to_repeat.binary_search(&tick.position).is_ok()).collect();
        kept.into_iter().rev().for_each(|tick| self.ticks.push_front(tick));
    }

    /// The copies that this log has fed.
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

    fn due_ticks(&self, now_us: i64) -> impl Iterator<Item = (&DelayedTick, Duration)> {
        self.ticks.iter().take(BATCH_MAX).map_while(move |it| Some((it, self.overdue(&it.tick, now_us)?)))
    }

    /// `None` until the tick is due. The time of its acceptance counts, because a publisher's slow clock must not shorten the delay.
    fn overdue(&self, tick: &Tick, now_us: i64) -> Option<Duration> {
        let start_us = tick.ts.filter(|_| mutated(DelayMutation::DueByPublisherTime)).unwrap_or(tick.accepted_us);
        (now_us - start_us.saturating_add(self.delay_us)).try_into().ok().map(Duration::from_micros)
    }
}
