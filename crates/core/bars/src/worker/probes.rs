//! Reads daily bars at an exact place in the queue of a worker, so that they can be compared with a summary.

use std::sync::Arc;

use futures_util::future::join_all;
use tickwire_quotes::Symbol;
use tokio::sync::oneshot;

use super::{Bars, CHUNK, Lane};
use crate::{AnyBar, DueSymbols, Position, SeriesBar};

/// One of the newest daily bars of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DailyBar {
    /// Its trading day.
    pub start: i64,
    /// `None` if an import has removed it.
    pub bar: Option<AnyBar>,
    /// The version of the import that has set it, or 0.
    pub import: u64,
}

#[derive(Debug)]
pub(super) struct Probe {
    /// The number of inputs that the worker must have finished.
    position: u64,
    /// Each with its index in the caller's list.
    symbols: Vec<(usize, (Symbol, Position))>,
    answer: oneshot::Sender<Vec<(usize, Vec<DailyBar>)>>,
}

impl<B: SeriesBar> Bars<B> {
    /// Adds each symbol to a queue when an import, a store or another node changes its bars.
    pub fn report_revisions_to(&self, due: &Arc<DueSymbols>) {
        self.for_each_builder(|builder| builder.revisions = Arc::clone(due));
    }

    /// The newest daily bars of a symbol, without the records that still wait.
    pub fn daily_bars(&self, symbol: &Symbol) -> Vec<DailyBar> {
        self.with_builder(symbol, |builder| builder.daily_bars(symbol))
    }

    /// The daily bars of several symbols, with exactly the records that were offered before this call. Each comes with the
    /// position of its ledger. `None` after a panic.
    pub fn daily_bars_in_turn(
        &self,
        symbols: &[(Symbol, Position)],
    ) -> impl Future<Output = Option<Vec<Vec<DailyBar>>>> + use<B> {
        let probe = |(index, lane): (usize, &Lane<B>)| {
            let own = symbols.iter().cloned().enumerate().filter(|(_, (symbol, _))| self.lane_of(symbol) == index);
            let (answer, answered) = oneshot::channel();
            lane.probes.lock().push(Probe { position: lane.queue.offered(), symbols: own.collect(), answer });
            lane.queue.hurry();
            answered
        };
        let answers = join_all(self.lanes.iter().enumerate().map(probe).collect::<Vec<_>>());

        let mut all = vec![Vec::new(); symbols.len()];
        async move {
            for answer in answers.await {
                answer.ok()?.into_iter().for_each(|(index, bars)| all[index] = bars);
            }
            Some(all)
        }
    }
}

impl<B: SeriesBar> Lane<B> {
    /// Adds the inputs that the worker has just taken, and answers the probes among them.
    pub(super) fn add_with_probes(&self, inputs: &[B::Input]) {
        let first = self.queue.done();
        let end = first + inputs.len() as u64;
        let probes: Vec<_> = self.probes.lock().extract_if(.., |probe| probe.position <= end).collect();

        let mut added = 0;
        for Probe { position, symbols, answer } in probes {
            let until =
                usize::try_from(position.saturating_sub(first)).unwrap_or(usize::MAX).clamp(added, inputs.len());
            self.add_in_chunks(&inputs[added..until]);
            added = until;

            let mut builder = self.builder.lock();
            let _ = answer.send(
                symbols
                    .into_iter()
                    .map(|(index, (symbol, position))| (index, builder.daily_bars_at(&symbol, position)))
                    .collect(),
            );
        }
        self.add_in_chunks(&inputs[added..]);
    }

    /// Lets queries read between the chunks.
    fn add_in_chunks(&self, mut inputs: &[B::Input]) {
        while !inputs.is_empty() {
            let further = inputs.iter().skip(CHUNK).take_while(|input| !B::is_boundary(input)).count();
            let (chunk, rest) = inputs.split_at(inputs.len().min(CHUNK + further));
            self.add_to_bars(chunk);
            inputs = rest;
        }
    }
}
