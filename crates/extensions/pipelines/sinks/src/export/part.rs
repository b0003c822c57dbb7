//! The ticks of one pair of files, sorted by symbol. They wait as compressed blocks, so an export needs little memory.

use std::{collections::BTreeMap, ops::Range};

use tickwire_market::{Symbol, Tick, TickKind};

use super::file::Table;
use crate::log::{
    Position,
    block::{self, Block, BlockEncoder},
};

const TICKS_MAX: usize = 2_000_000;

/// This many ticks wait without compression: 16 MiB.
const PLAIN_TICKS_MAX: usize = 1 << 16;

const HOUR_US: i64 = 3_600_000_000;

/// Shards read the clock before they reach the log, so a tick can follow a slightly later one. It must not start a new
/// file.
const LATE_US_MAX: i64 = 10_000_000;

pub(super) struct Part {
    /// The position of the first tick.
    pub(super) first: Position,
    hour_us: Range<i64>,
    ticks: usize,
    plain: Vec<Tick>,
    quotes: BTreeMap<Symbol, Vec<Block>>,
    trades: BTreeMap<Symbol, Vec<Block>>,
    encoder: BlockEncoder,
}

impl Part {
    /// Creates an empty part for the hour of a tick.
    pub(super) fn new(first: Position, tick: &Tick) -> Self {
        let start = tick.accepted_us.saturating_sub(tick.accepted_us.rem_euclid(HOUR_US));
        Self {
            first,
            hour_us: start..start.saturating_add(HOUR_US),
            ticks: 0,
            plain: Vec::new(),
            quotes: BTreeMap::new(),
            trades: BTreeMap::new(),
            encoder: BlockEncoder::default(),
        }
    }

    /// The day in UTC, such as `2026-12-26`.
    pub(super) fn day(&self) -> String {
        jiff::Timestamp::from_microsecond(self.hour_us.start).unwrap_or_default().strftime("%F").to_string()
    }

    pub(super) fn takes(&self, tick: &Tick) -> bool {
        let times = self.hour_us.start.saturating_sub(LATE_US_MAX)..self.hour_us.end;
        self.ticks < TICKS_MAX && times.contains(&tick.accepted_us)
    }

    pub(super) fn push(&mut self, tick: Tick) {
        self.ticks += 1;
        self.plain.push(tick);
        if self.plain.len() == PLAIN_TICKS_MAX {
            self.compress();
        }
    }

    fn compress(&mut self) {
        let is_trade = |tick: &Tick| matches!(tick.kind, TickKind::Trade(_));
        // The sort is stable, so the ticks of a symbol keep their order.
        self.plain.sort_by_cached_key(|tick| (is_trade(tick), tick.symbol.clone()));
        for run in self.plain.chunk_by(|a, b| a.symbol == b.symbol && is_trade(a) == is_trade(b)) {
            let table = if is_trade(&run[0]) { &mut self.trades } else { &mut self.quotes };
            let blocks = run.chunks(block::TICKS_MAX).map(|ticks| self.encoder.encode(ticks));
            table.entry(run[0].symbol.clone()).or_default().extend(blocks);
        }
        self.plain.clear();
    }

    /// Removes the ticks of a table, and returns them by symbol.
    pub(super) fn take_sorted(&mut self, table: Table) -> impl Iterator<Item = Tick> + use<> {
        self.compress();
        let blocks = std::mem::take(match table {
            Table::Quotes => &mut self.quotes,
            Table::Trades => &mut self.trades,
        });
        blocks.into_values().flatten().flat_map(|it| block::decode(&it).expect("this process has encoded the block"))
    }
}
