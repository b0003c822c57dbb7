//! The thread of one function. It has the states of all its symbols, and is the only place where their code runs.

use std::{io, sync::Arc};

use futures_util::FutureExt as _;
use hashbrown::HashMap;
use serde_json::value::RawValue;
use tickwire_market::Symbol;
use tickwire_pubsub::TraceContext;
use tickwire_runtime::compute::lower_priority;

use super::{
    QuoteTap, SymbolState, Update,
    queue::{Job, Start},
    update::MergedUpdate,
};
use crate::{
    CustomCode, Error,
    function::{Function, THREAD_LIMIT},
    metrics::UPDATES,
    spans,
};

/// The largest state that can move to a new owner, as JSON. Many states move at once, over the link that all other data
/// uses too.
const STATE_BYTES_MAX: usize = 1 << 20;

struct QuoteThread {
    code: Arc<CustomCode>,
    tap: Arc<QuoteTap>,
    function: Arc<Function>,
    states: HashMap<Symbol, Box<dyn SymbolState>>,
}

impl CustomCode {
    /// Starts a thread for each function, so that a slow one delays no other.
    pub(crate) fn start_quote_threads(self: &Arc<Self>) -> io::Result<()> {
        for tap in &self.quote_taps {
            let code = Arc::clone(self);
            let tap = Arc::clone(tap);
            let function = self.functions.get("quotes", tap.entry.name);
            let run = move || QuoteThread { code, tap, function, states: HashMap::new() }.run();
            std::thread::Builder::new().name("app-quotes".to_owned()).spawn(run)?;
        }
        Ok(())
    }

    /// Ends these threads. Nothing waits for them, because a call may never return.
    pub(crate) fn end_quote_threads(&self) {
        self.quote_taps.iter().for_each(|tap| tap.close());
    }
}

impl QuoteThread {
    fn run(mut self) {
        lower_priority();
        let runtime = self.code.threads.handle.clone();
        let _runtime = runtime.enter();
        while let Some((symbol, job)) = self.tap.next_job() {
            let _log = tracing::error_span!("quote", %symbol).entered();
            match job {
                Job::Call { start, update, cause } => self.call(&symbol, start, update, cause),
                Job::Release => {
                    let state = self.encode(&symbol);
                    self.tap.released(&symbol, state);
                    self.discard(&symbol);
                }
                Job::Discard => self.discard(&symbol),
            }
        }
    }

    fn call(&mut self, symbol: &Symbol, start: Start, merged: MergedUpdate, cause: Option<TraceContext>) {
        let name = self.tap.entry.name;
        let _running = self.function.begin();
        self.code.metrics.count(UPDATES, &[("name", name), ("outcome", "called")], 1);
        self.code.metrics.count(UPDATES, &[("name", name), ("outcome", "merged")], merged.n.saturating_sub(1));

        let is_first = !self.restore(symbol, start);
        if is_first {
            self.create(symbol, None);
        }
        let (Some(state), Ok(value)) = (self.states.get_mut(symbol), self.code.value()) else {
            return self.tap.released(symbol, None);
        };

        let update = Update { symbol: symbol.clone(), merged, is_first };
        let span = cause.and_then(|cause| self.code.begin_span(name, Some(cause)));
        let call = spans::traced(span, async { self.function.call(THREAD_LIMIT, || state.update(value, &update))? });
        let Some(Err(error)) = call.now_or_never() else { return };
        self.failed(symbol, &error);
        if error.is_panic {
            self.tap.released(symbol, None);
            self.discard(symbol);
        }
    }

    /// Returns whether the symbol continues with an earlier state.
    fn restore(&mut self, symbol: &Symbol, start: Start) -> bool {
        match start {
            Start::InThread => self.states.contains_key(symbol),
            Start::Encoded(json) => self.create(symbol, Some(&json)),
            Start::Empty => false,
            Start::Missing => {
                self.failed(symbol, &"the state of the previous owner has not arrived in time".into());
                false
            }
        }
    }

    /// Replaces the state of a symbol. Returns whether there is a new one.
    fn create(&mut self, symbol: &Symbol, json: Option<&RawValue>) -> bool {
        self.discard(symbol);
        let created = self.guarded(symbol, || (self.tap.entry.create)(json));
        created.map(|state| self.states.insert(symbol.clone(), state)).is_some()
    }

    fn encode(&self, symbol: &Symbol) -> Option<Box<RawValue>> {
        let state = self.states.get(symbol)?;
        self.guarded(symbol, || {
            let json = state.encode()?;
            match json.get().len() {
                ..=STATE_BYTES_MAX => Ok(json),
                bytes => Err(format!("the state has {bytes} bytes, but only {STATE_BYTES_MAX} can move").into()),
            }
        })
    }

    fn discard(&mut self, symbol: &Symbol) {
        if let Some(state) = self.states.remove(symbol) {
            // A panic has been reported.
            let _ = self.function.call(THREAD_LIMIT, || drop(state));
        }
    }

    /// Runs custom code, and reports its failure.
    fn guarded<T>(&self, symbol: &Symbol, code: impl FnOnce() -> Result<T, Error>) -> Option<T> {
        self.function.call(THREAD_LIMIT, code).flatten().inspect_err(|error| self.failed(symbol, error)).ok()
    }

    fn failed(&self, symbol: &Symbol, error: &Error) {
        if !error.is_panic {
            self.function.failed(&format!("{symbol}: {error}").into());
        }
    }
}
