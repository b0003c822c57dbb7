//! Runs a script without a server, for `tickwire logic test`. Its states are in memory, and its time is that of the
//! input.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use serde_json::value::RawValue;
use tickwire_quotes::{Quote, SignedSymbols, Symbol};

use crate::{
    Answer, Call, Compiled, Effects, Failure, Hook, Instance, QuoteQueue, QuoteValue, Record, StateReader,
    computed::{ChangeCause, Computation, ComputationLimits, FormulaCalls, FormulaNeeds},
    effects::{Operation, patched},
    failure::shown,
    json::{self, Members},
    recorded::RecordedTicker,
    scope::operation,
};

/// The most calls of the timer within one pause of a recording.
const TIMERS_MAX: u32 = 100_000;

/// A recording waits for its calls, so nothing is conflated or stale.
const UNLIMITED: ComputationLimits = ComputationLimits {
    input_wait: Duration::ZERO,
    call_wait: Duration::MAX,
    changes_max: usize::MAX,
    stale_after: Duration::MAX,
};

/// A script with its states.
#[derive(Debug)]
pub struct TestRunner {
    script: Compiled,
    signed: SignedSymbols,
    instance: Option<Instance>,
    states: Arc<MemoryStates>,
    now_us: i64,
    tickers: BTreeMap<Symbol, RecordedTicker>,
    computation: Computation,
    needs: FormulaNeeds,
    /// Why the last calls of computed symbols had no result.
    missing_sides: BTreeMap<Arc<str>, String>,
    quotes: QuoteQueue,
    /// `None` before the first quote, and without a timer.
    timer_at: Option<Duration>,
    /// The number of calls.
    pub calls: u64,
    /// The number of calls that have failed.
    pub failures: u64,
}

#[derive(Debug, Default)]
struct MemoryStates(Mutex<BTreeMap<(String, String), Bytes>>);

impl MemoryStates {
    fn apply(&self, state: &str, key: String, operation: Operation) {
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (state.to_owned(), key);
        let record = match operation {
            Operation::Put(record) => record,
            Operation::Patch(fields) => patched(records.get(&key).map_or(&[], |record| record), fields),
            Operation::Drop => return drop(records.remove(&key)),
        };
        records.insert(key, Bytes::copy_from_slice(record.get().as_bytes()));
    }
}

impl StateReader for MemoryStates {
    fn read(&self, state: &str, key: &str) -> Record {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Record { json: records.get(&(state.to_owned(), key.to_owned())).cloned(), ..Record::default() }
    }
}

impl TestRunner {
    /// A script with empty states, whose formulas may return zero and negative prices for the `signed` symbols. Use it
    /// on a thread with [`STACK_BYTES`](crate::STACK_BYTES).
    #[must_use]
    pub fn new(script: Compiled, signed: SignedSymbols) -> Self {
        let formulas = &script.manifest().derive;
        let mut computation = Computation::new(UNLIMITED, signed.clone());
        computation.set_formulas(formulas, &formulas.keys().cloned().collect(), &BTreeSet::new());
        Self {
            script,
            signed,
            instance: None,
            states: Arc::default(),
            now_us: 0,
            tickers: BTreeMap::new(),
            computation,
            needs: FormulaNeeds::default(),
            missing_sides: BTreeMap::new(),
            quotes: QuoteQueue::default(),
            timer_at: None,
            calls: 0,
            failures: 0,
        }
    }

    /// Runs a line such as `{"message": [CLIENT, TOPIC, EVENT, PAYLOAD]}`, and returns its result. A line such as
    /// `{"state.put": [STATE, KEY, RECORD]}` changes a state, and has none. The member `now` sets the time.
    ///
    /// # Errors
    /// If the line is invalid, or names a hook that the script lacks.
    pub fn line(&mut self, line: &str) -> Result<Option<String>, String> {
        const EXPECTED: &str = r#"expected one call, such as {"message": [{"user": "ann"}, "room:1", "shout", {}]}"#;
        let Members(mut members) = serde_json::from_str(line).map_err(|error| format!("{error}; {EXPECTED}"))?;
        if let Some((_, now)) = members.extract_if(.., |(name, _)| name == "now").last() {
            self.set_time(now)?;
        }

        let [(name, arguments)] = &members[..] else { return Err(EXPECTED.to_owned()) };
        let arguments: Vec<&RawValue> = serde_json::from_str(arguments.get()).map_err(|_| EXPECTED)?;
        if ["state.put", "state.patch", "state.drop"].contains(&&**name) {
            return self.change_state(name, &arguments).map(|()| None);
        }

        let hook = Hook::named(name).ok_or_else(|| format!("{:?} is not a hook; {EXPECTED}", shown(name)))?;
        if let (Hook::Timer, Some(now)) = (hook, arguments.first()) {
            self.set_time(now)?;
        }

        let call = Call::read(hook, &arguments)?.with_bytes_for(self.script.manifest());
        let called = match self.script.manifest() {
            manifest if manifest.takes(&call) => self.call(&call),
            manifest if !manifest.has(hook) => return Err(format!("the script has no hook {name}")),
            _ if hook == Hook::Derive => {
                return Err("the script does not compute this symbol from these inputs".to_owned());
            }
            // A node would not call it for this symbol or device.
            _ => Ok((Answer::Nothing, Effects::default())),
        };
        Ok(Some(self.conclude("", called)))
    }

    fn set_time(&mut self, now: &RawValue) -> Result<(), String> {
        self.now_us = now.get().parse().map_err(|_| "now must be a whole number of microseconds since 1970")?;
        Ok(())
    }

    fn change_state(&self, name: &str, arguments: &[&RawValue]) -> Result<(), String> {
        let argument = |index: usize| arguments.get(index).map(|raw| json::payload_of(raw));
        let expected = || format!("{name} takes [state, key, value]");
        let text = |index| argument(index).as_ref().and_then(json::text_of).ok_or_else(expected);
        let (key, operation) =
            operation(name, text(1)?, || argument(2).as_ref().map(json::json_of).ok_or_else(expected))?;
        self.states.apply(&text(0)?, key, operation);
        Ok(())
    }

    /// Plays a recorded quote at its time. Adds a line for each call with a result, an effect or a failure.
    ///
    /// Computed symbols wait for all quotes of one time, so their lines come with the next later quote or with
    /// [`finish`](Self::finish).
    pub fn quote(&mut self, quote: &Quote, lines: &mut Vec<String>) {
        // As on a node, scripts get only quotes and trades.
        if !quote.is_quote_or_trade() {
            return;
        }

        let is_first = self.tickers.is_empty();
        let now_us = quote.ts().unwrap_or(0).max(if is_first { 0 } else { self.now_us });
        let now = Duration::from_micros(now_us.unsigned_abs());
        if is_first {
            self.timer_at = self.script.manifest().next_timer(now);
        }

        if now_us > self.now_us {
            self.compute(lines);
        }
        self.run_until(now, lines);
        self.now_us = now_us;
        self.apply(quote);
        if quote.ts().is_none() {
            self.compute(lines);
        }
        self.run_until(now, lines);
    }

    /// Runs the calls that still wait at the end of a recording.
    pub fn finish(&mut self, lines: &mut Vec<String>) {
        self.compute(lines);
        while let Some(at) = self.quotes.next_at() {
            self.run_until(at, lines);
        }
    }

    /// Gives a quote to the formulas and to the hook `quote`.
    fn apply(&mut self, quote: &Quote) {
        let symbol = quote.symbol();
        let ticker = self.tickers.entry(symbol.clone()).or_insert_with(|| RecordedTicker::new(symbol.clone()));
        let Some(change) = ticker.apply(quote, self.now_us) else { return };
        self.computation.offer(symbol, change, self.now_us);
        if self.script.manifest().follows_symbol(symbol) {
            let value = QuoteValue { ts: Some(self.now_us), ..ticker.value().clone() };
            self.quotes.offer(value, Duration::from_micros(self.now_us.unsigned_abs()));
        }
    }

    /// Runs the formulas for all waiting changes.
    fn compute(&mut self, lines: &mut Vec<String>) {
        while let Some(FormulaCalls { group, calls, .. }) = self.computation.take(i64::MAX) {
            let answers = calls.iter().map(|call| self.play(call, lines)).collect();
            let quotes = self.computation.answer(group, answers);
            quotes.iter().filter(|it| it.cause != ChangeCause::Status).for_each(|it| self.apply(&it.quote));
            self.computation.resume(group);
        }
    }

    /// Runs the calls of `timer` and `quote` that are due, in the order of their times.
    fn run_until(&mut self, now: Duration, lines: &mut Vec<String>) {
        let every = self.script.manifest().every;
        if let (Some(every), Some(at)) = (every, &mut self.timer_at) {
            *at = now.saturating_sub(every.saturating_mul(TIMERS_MAX)).max(*at);
        }
        while let Some(at) = self.quotes.next_at().into_iter().chain(self.timer_at).min().filter(|at| *at <= now) {
            self.now_us = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
            let call = self.quotes.take(at).unwrap_or(Call::Timer);
            self.play(&call, lines);
            match call {
                Call::Quote { quote, .. } => self.quotes.finished(&quote.symbol),
                _ => self.timer_at = self.script.manifest().next_timer(at),
            }
        }
    }

    /// Returns the answer, unless the call has failed.
    fn play(&mut self, call: &Call, lines: &mut Vec<String>) -> Option<Answer> {
        let called = self.call(call);
        if let Some(reason) = self.needs.missing_sides(call, &called) {
            self.missing_sides.insert(call.subject(), reason);
            return None;
        }
        self.missing_sides.remove(&call.subject());
        let answer = match &called {
            Ok((Answer::Nothing, effects)) if effects.is_empty() => return Some(Answer::Nothing),
            called => called.as_ref().ok().map(|(answer, _)| answer.clone()),
        };

        let symbol = Some(call.subject()).filter(|symbol| !symbol.is_empty());
        let symbol =
            symbol.map(|symbol| format!("\"symbol\":{},", serde_json::Value::from(&*symbol))).unwrap_or_default();
        let head = format!("\"now\":{},\"hook\":\"{}\",{symbol}", self.now_us, call.hook().name());
        lines.push(self.conclude(&head, called));
        answer
    }

    fn call(&mut self, call: &Call) -> Result<(Answer, Effects), Failure> {
        self.calls += 1;
        let instance = match self.instance.take().filter(|instance| !instance.needs_restart()) {
            Some(instance) => instance,
            None => self.script.start(Arc::clone(&self.states) as _, 0, self.signed.clone())?,
        };
        self.instance.insert(instance).call(call, self.now_us)
    }

    /// Applies the changes of states, and returns the line of a call.
    fn conclude(&mut self, head: &str, called: Result<(Answer, Effects), Failure>) -> String {
        let mut out = format!("{{{head}").into_bytes();
        match called {
            Ok((answer, effects)) => {
                out.extend_from_slice(b"\"answer\":");
                answer.write(&mut out);
                out.extend_from_slice(b",\"effects\":");
                effects.write(&mut out);
                for change in effects.changes {
                    change
                        .operations
                        .into_iter()
                        .for_each(|(key, operation)| self.states.apply(&change.state, key, operation));
                }
            }
            Err(failure) => {
                self.failures += 1;
                out.extend_from_slice(b"\"error\":");
                json::write(&mut out, &failure.message);
            }
        }
        out.push(b'}');
        String::from_utf8_lossy(&out).into_owned()
    }

    /// A message for each computed symbol that lacks an input at the end of a recording.
    #[must_use]
    pub fn uncomputed_symbols(&self) -> Vec<String> {
        self.missing_sides.values().cloned().chain(self.computation.obstacles().map(|(_, reason)| reason)).collect()
    }
}
