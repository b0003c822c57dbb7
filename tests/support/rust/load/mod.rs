//! Load with built-in checks: publishers send rising numbers as prices, and clients check every update.

mod phoenix;
mod publisher;
mod watcher;

use std::{
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

pub use phoenix::{Attendees, PhoenixClients, PresenceView, Present, SymbolReport};
pub use publisher::{Pace, PublishStats, Publisher};
pub use watcher::{Log, Seen, Watcher};

/// The numbers that are published as bids. A symbol's number and its timestamp rise together, whichever publisher sends them, so the highest number
/// is always the freshest quote.
#[derive(Debug)]
pub struct Numbers {
    /// The symbols.
    pub symbols: Vec<String>,
    counts: Vec<Mutex<Count>>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    last: u64,
    last_us: u64,
    /// The highest acknowledged number.
    acknowledged: u64,
}

impl Numbers {
    /// Numbers for this many symbols.
    #[must_use]
    pub fn new(symbols: usize) -> Self {
        let symbols: Vec<_> = (0..symbols).map(|index| format!("F{index:02}")).collect();
        let counts = symbols.iter().map(|_| Mutex::default()).collect();
        Self { symbols, counts }
    }

    /// The next number of a symbol, and its timestamp in microseconds.
    fn next(&self, index: usize) -> (u64, u64) {
        let mut count = self.counts[index].lock().unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
        count.last += 1;
        count.last_us = u64::try_from(now).unwrap().max(count.last_us + 1);
        (count.last, count.last_us)
    }

    fn acknowledge(&self, index: usize, number: u64) {
        let mut count = self.counts[index].lock().unwrap();
        count.acknowledged = count.acknowledged.max(number);
    }

    /// The highest acknowledged number of each symbol.
    #[must_use]
    pub fn acknowledged(&self) -> Vec<u64> {
        self.counts.iter().map(|count| count.lock().unwrap().acknowledged).collect()
    }
}
