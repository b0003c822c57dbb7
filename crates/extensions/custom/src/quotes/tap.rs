//! Connects the queue of one function with the market. No custom code runs here.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hashbrown::HashSet;
use parking_lot::{Condvar, Mutex};
use serde_json::value::RawValue;
use tickwire_market::{Delays, Quote, RecordOrigin, Symbol, TapUpdate, UpdateTap, names_copies};
use tickwire_pubsub::Pattern;

use super::{
    QuotesEntry,
    queue::{Job, Offered, SymbolQueue},
    update::MergedUpdate,
};
use crate::Program;

/// The waiting updates of one function.
#[derive(Debug)]
pub struct QuoteTap {
    pub(super) entry: QuotesEntry,
    symbols: Pattern,
    delays: Delays,
    state_name: &'static str,
    /// `None` after the end of the node.
    queue: Arc<Mutex<Option<SymbolQueue>>>,
    changed: Condvar,
}

impl QuoteTap {
    /// The taps of all functions of a program.
    pub fn all(program: &Program, delays: &Delays) -> Vec<Arc<Self>> {
        program.quotes.iter().map(|entry| Self::new(entry, delays)).map(Arc::new).collect()
    }

    fn new(entry: &QuotesEntry, delays: &Delays) -> Self {
        Self {
            entry: entry.clone(),
            delays: delays.clone(),
            symbols: entry.pattern().expect("`load` has checked the patterns"),
            // The prefix avoids the names of built-in taps. The leak happens once for each function and node.
            state_name: format!("app:{}", entry.name).leak(),
            queue: Arc::new(Mutex::new(Some(SymbolQueue::default()))),
            changed: Condvar::new(),
        }
    }

    /// Waits for the next job. `None` after the end of the node.
    pub(super) fn next_job(&self) -> Option<(Symbol, Job)> {
        let mut queue = self.queue.lock();
        loop {
            match queue.as_mut()?.take(Instant::now()) {
                Ok(job) => return Some(job),
                Err(Some(due)) => drop(self.changed.wait_until(&mut queue, due)),
                Err(None) => self.changed.wait(&mut queue),
            }
        }
    }

    /// The thread no longer has the state of a symbol.
    pub(super) fn released(&self, symbol: &Symbol, state: Option<Box<RawValue>>) {
        self.change(|queue, now| queue.released(symbol, state, now));
    }

    /// Ends the thread after its present call.
    pub(crate) fn close(&self) {
        *self.queue.lock() = None;
        self.changed.notify_one();
    }

    fn follows(&self, symbol: &Symbol) -> bool {
        self.symbols.matches(symbol.as_str()) && (!self.delays.is_copy(symbol) || names_copies(&self.symbols))
    }

    fn change<T>(&self, act: impl FnOnce(&mut SymbolQueue, Instant) -> T) -> Option<T> {
        let result = self.queue.lock().as_mut().map(|queue| act(queue, Instant::now()));
        self.changed.notify_one();
        result
    }
}

impl UpdateTap for QuoteTap {
    fn offer(&self, updates: &[TapUpdate]) {
        self.offer_with_quotes(updates, &mut std::iter::empty());
    }

    fn offer_with_quotes(&self, updates: &[TapUpdate], quotes: &mut dyn Iterator<Item = &Quote>) {
        let mut updates = updates.iter().filter(|update| self.follows(&update.symbol)).peekable();
        if updates.peek().is_none() {
            return;
        }

        let mut from_custom_code = HashSet::new();
        let mut traced = None;
        for quote in quotes {
            if quote.origin() == RecordOrigin::CustomCode {
                from_custom_code.insert(quote.symbol());
            }
            traced = traced.or_else(|| Some((quote.symbol(), quote.trace()?)));
        }

        self.change(|queue, now| {
            for update in updates.filter(|update| !from_custom_code.contains(&update.symbol)) {
                let offered = Offered {
                    update: MergedUpdate::new(update),
                    cause: traced.filter(|(symbol, _)| **symbol == update.symbol).map(|(_, cause)| cause),
                    // After a crash, the new epoch begins with 1, and no node has a state to send.
                    follows_handover: update.resumes && update.stamp.seq > 1,
                };
                queue.offer(&update.symbol, offered, now);
            }
        });
    }

    fn state_name(&self) -> Option<&'static str> {
        Some(self.state_name)
    }

    fn prepare_states(&self, symbols: &[Symbol]) -> BoxFuture<'static, ()> {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        let mut leaving: Vec<_> = symbols.iter().filter(|symbol| self.follows(symbol)).cloned().collect();
        self.change(|queue, now| leaving.iter().for_each(|symbol| queue.leave(symbol, now)));
        let queue = Arc::clone(&self.queue);
        Box::pin(async move {
            while let Some(symbol) = leaving.pop() {
                while queue.lock().as_ref().is_some_and(|queue| queue.awaits_release(&symbol, Instant::now())) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        })
    }

    fn is_state_late(&self, symbol: &Symbol) -> bool {
        self.queue.lock().as_ref().is_some_and(|queue| queue.is_leaving(symbol))
    }

    fn remove_state(&self, symbol: &Symbol) -> Option<Bytes> {
        let moving = self.change(|queue, now| queue.remove(symbol, now))??;
        serde_json::to_vec(&moving).ok().map(Bytes::from)
    }

    fn forget(&self, symbol: &Symbol) {
        self.change(|queue, now| queue.forget(symbol, now));
    }

    fn merge_state(&self, symbol: &Symbol, state: Bytes) {
        // The other node may run a program with another pattern.
        if !self.follows(symbol) {
            return;
        }
        match serde_json::from_slice(&state) {
            Ok(moved) => drop(self.change(|queue, now| queue.arrive(symbol, moved, now))),
            Err(error) => {
                tracing::warn!(%symbol, function = self.entry.name, %error, "malformed state from the previous owner of a symbol")
            }
        }
    }
}
