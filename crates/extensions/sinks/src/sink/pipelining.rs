//! Decides which rows may be in flight to NATS or RabbitMQ together. Pure.
//!
//! A full queue can decline one row and store the next. So rows travel in *rounds*, each with at most one row of a symbol. That limits a symbol
//! to one row per round trip, and a sink that falls behind for this reason *pipelines* its rounds: it sends them without waiting.

use std::{hash::Hash, time::Duration};

use hashbrown::HashMap;
use tokio::time::Instant;

/// How long a sink works on a backlog before it pipelines.
const PATIENCE: Duration = Duration::from_secs(1);

/// The same once the broker has been full. If its consumer is the bottleneck, it is full again within this time.
const PATIENCE_AFTER_FULL: Duration = Duration::from_secs(10);

/// A backlog of fewer rounds comes from a stall, and not from a busy symbol.
const ROUNDS_MIN: u32 = 100;

/// How often a sink checks whether it still has to pipeline.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);

/// A round of this many rows gains too little from pipelining.
const LARGE_ROUND: usize = 256;

/// Groups the indexes of rows: the first row of each symbol, then the second, and so on.
pub(super) fn rounds_of(symbols: impl Iterator<Item = impl Hash + Eq>) -> Vec<Vec<usize>> {
    let mut counts = HashMap::new();
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    for (row, symbol) in symbols.enumerate() {
        let earlier = counts.entry(symbol).or_insert(0_usize);
        match rounds.get_mut(*earlier) {
            Some(round) => round.push(row),
            None => rounds.push(vec![row]),
        }
        *earlier += 1;
    }
    rounds
}

/// What a sink has learned about its load and its broker. It outlives connections.
#[derive(Debug, Default)]
pub(super) struct Pipelining {
    was_full: bool,
    /// The start of the backlog, or the last review.
    since: Option<Instant>,
    /// The rounds since then.
    rounds: u32,
    /// Set while the sink pipelines: how long a round took before.
    round_trip: Option<Duration>,
}

impl Pipelining {
    /// Counts a round, and returns whether the next one may follow without waiting for it.
    pub(super) fn skips_wait(&mut self, rows: usize, now: Instant) -> bool {
        let elapsed = now - *self.since.get_or_insert(now);
        let patience = if self.was_full { PATIENCE_AFTER_FULL } else { PATIENCE };
        self.rounds = self.rounds.saturating_add(1);
        match self.round_trip {
            None if elapsed >= patience && self.rounds >= ROUNDS_MIN => self.begin(Some(patience / self.rounds), now),
            Some(round_trip) if elapsed >= REVIEW_INTERVAL => {
                let is_needed = round_trip.saturating_mul(self.rounds) > elapsed / 2;
                self.begin(is_needed.then_some(round_trip), now);
            }
            _ => {}
        }
        self.round_trip.is_some() && rows < LARGE_ROUND
    }

    /// The sink has no backlog, or has lost its connection.
    pub(super) fn pause(&mut self) {
        if self.round_trip.is_none() {
            self.since = None;
            self.rounds = 0;
        }
    }

    /// The broker has declined a row.
    pub(super) fn note_full(&mut self) {
        *self = Self { was_full: true, ..Self::default() };
    }

    fn begin(&mut self, round_trip: Option<Duration>, now: Instant) {
        *self = Self { was_full: self.was_full, since: Some(now), rounds: 0, round_trip };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a row every so many milliseconds, and returns how many of them were pipelined.
    fn send(pipelining: &mut Pipelining, now: &mut Instant, rows: usize, every_ms: u64) -> usize {
        let is_pipelined = |_: &usize| {
            *now += Duration::from_millis(every_ms);
            pipelining.skips_wait(1, *now)
        };
        (0..rows).filter(is_pipelined).count()
    }

    #[test]
    fn round_has_at_most_one_row_of_each_symbol() {
        assert_eq!(rounds_of("AABACB".chars()), [vec![0, 2, 4], vec![1, 5], vec![3]]);
    }

    #[test]
    fn sink_pipelines_only_while_it_would_fall_behind() {
        let mut pipelining = Pipelining::default();
        let mut now = Instant::now();
        assert_eq!(send(&mut pipelining, &mut now, 5, 3_000), 0);
        pipelining.pause();
        assert_eq!(send(&mut pipelining, &mut now, 400, 2), 0);
        pipelining.pause();
        assert_eq!(send(&mut pipelining, &mut now, 600, 2), 100);
        pipelining.pause();
        assert_eq!(send(&mut pipelining, &mut now, 30_000, 1), 30_000);
        assert!(!pipelining.skips_wait(LARGE_ROUND, now));
        assert_eq!(send(&mut pipelining, &mut now, 1, 10_000), 0);
    }

    #[test]
    fn sink_does_not_pipeline_while_the_broker_keeps_filling_up() {
        let mut pipelining = Pipelining::default();
        let mut now = Instant::now();
        assert_eq!(send(&mut pipelining, &mut now, 600, 2), 100);
        for _ in 0..3 {
            pipelining.note_full();
            assert_eq!(send(&mut pipelining, &mut now, 5_000, 2), 0);
        }
        assert_eq!(send(&mut pipelining, &mut now, 1, 2), 1);
    }
}
