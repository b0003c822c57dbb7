//! A feed with the real copies of books, between a venue and a cluster that both lose records.

use std::{sync::Arc, time::Duration};

use tickwire_feeds::{FeedBooks, Numbering, Refusal};
use tickwire_market::{Book, BookFields, Quote, QuoteFields, Symbol};
use tokio::time::{Instant, sleep};

use super::venue;
use crate::{
    node::Node,
    world::{Nodes, Shared},
};

/// The venue stands still after this step, once publishing has stopped.
pub(super) const LAST_STEP: u64 = 1_000_000;

pub(super) struct Feed {
    symbol: Symbol,
    books: FeedBooks,
    started: Instant,
    pub(super) unsent: Vec<Quote>,
}

impl Feed {
    pub(super) fn new(symbol: &Symbol) -> Self {
        let books = FeedBooks::new("feed", Numbering::Own);
        Self { symbol: symbol.clone(), books, started: Instant::now(), unsent: Vec::new() }
    }

    /// Begins another run, which knows nothing of the last one.
    pub(super) fn restart(&mut self) {
        *self = Self { started: self.started, ..Self::new(&self.symbol) };
    }

    fn now_us(&self) -> i64 {
        self.started.elapsed().as_micros().try_into().unwrap()
    }

    /// Reads a step of the venue, which sends a snapshot if the feed has no copy.
    pub(super) fn read(&mut self, step: u64) {
        let record = self.record(step);
        let now = self.now_us();
        self.books.apply(QuoteFields::new(self.symbol.clone()), record, now, &mut self.unsent).ok();
    }

    /// Reads a step that has no number, but states its bids.
    pub(super) fn read_with_checksum(&mut self, step: u64) {
        let record = BookFields { seq: None, ..self.record(step) };
        let is_right = |book: &Book| book.bids().levels().eq(venue::snapshot(step).bids);
        let now = self.now_us();
        self.books.apply_checked(QuoteFields::new(self.symbol.clone()), record, is_right, now, &mut self.unsent).ok();
    }

    fn record(&self, step: u64) -> BookFields {
        if self.books.book(&self.symbol).is_some() { venue::delta(step) } else { venue::snapshot(step) }
    }

    pub(super) async fn deliver(&mut self, node: &Node) {
        self.books.poll(self.now_us(), true, &mut self.unsent);
        let report = node.market.ingest(std::mem::take(&mut self.unsent).into()).await;
        for rejected in report.rejected {
            self.books.refused(&self.symbol, Refusal::of_code(rejected.rejection.code()), self.now_us());
        }
    }

    /// Publishes at any node, with faults of its own until publishing stops.
    pub(super) async fn run(mut self, shared: Arc<Shared>, mut random: fastrand::Rng) {
        for step in 1..u64::MAX {
            sleep(Duration::from_millis(random.u64(20..150))).await;
            match random.u8(..60) {
                _ if shared.has_stopped_publishing() => self.read(LAST_STEP),
                0 => shared.log("the venue loses a delta"),
                1 => self.restart(),
                2 => {
                    self.read(step);
                    self.unsent.clear();
                }
                _ => self.read(step),
            }
            if let Some(node) = shared.random_node(&Nodes::default(), &mut random) {
                self.deliver(&node).await;
            }
        }
    }
}
