//! One computed symbol: its calls, and the quotes from their answers.

use std::sync::Arc;

use tickwire_quotes::{FieldNames, LastTrade, Quote, QuoteFields, Sides, Symbol};

use super::{ChangeCause, InputChange, InputValue, value::Provenance};
use crate::{Answer, Call, answer::decode_quote};

/// A quote of a computed symbol, with the freshness of its inputs.
#[derive(Debug, Clone)]
pub struct ComputedQuote {
    /// It has the time and the source of its inputs.
    pub quote: Quote,
    /// The reason for it.
    pub cause: ChangeCause,
    /// When the oldest input was accepted.
    pub oldest_us: i64,
    /// Whether an input is stale or absent.
    pub is_stale: bool,
    /// Whether it counts in bars.
    pub has_bar: bool,
}

/// The value of a symbol after a step.
#[derive(Debug, Clone)]
pub(super) struct StepValue {
    pub(super) step: StepId,
    pub(super) cause: ChangeCause,
    pub(super) value: Arc<InputValue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StepId {
    /// Its place among the steps that are computed together.
    pub(super) number: usize,
    /// An input that was accepted until then is stale by its age.
    pub(super) stale_until_us: i64,
}

#[derive(Debug)]
pub(super) struct Formula {
    /// Decodes the quotes that the formula returns.
    names: FieldNames,
    inputs: Vec<Arc<InputValue>>,
    value: InputValue,
    /// Whether the value belongs to the present inputs. If not, other formulas must not use it.
    is_valid: bool,
    newest: Option<Quote>,
    /// Whether it has requested its published value because a missing input kept it from being called.
    pub(super) was_blocked: bool,
    pub(super) was_called: bool,
    /// The steps whose calls have no answers yet.
    planned: Vec<PlannedStep>,
    /// The late changes of its inputs since its last calls.
    pub(super) late_changes: u64,
}

#[derive(Debug)]
struct PlannedStep {
    step: StepId,
    cause: ChangeCause,
    /// `None` if an input has no price.
    inputs: Option<Provenance>,
}

impl Formula {
    pub(super) fn new(symbol: &Symbol, from: &[Symbol], names: &FieldNames) -> Self {
        Self {
            names: names.clone(),
            inputs: from.iter().cloned().map(InputValue::new).map(Arc::new).collect(),
            value: InputValue::new(symbol.clone()),
            is_valid: false,
            newest: None,
            was_blocked: false,
            was_called: false,
            planned: Vec::new(),
            late_changes: 0,
        }
    }

    pub(super) fn symbol(&self) -> &Symbol {
        &self.value.quote.symbol
    }

    /// Says which input keeps the symbol from being computed. Inputs for which `has_error` holds are reported
    /// elsewhere.
    pub(super) fn obstacle(&self, has_error: impl Fn(&Symbol) -> bool) -> Option<String> {
        let mut absent = self.inputs.iter().filter(|input| !input.has_price()).map(|input| &input.quote.symbol);
        let input = absent.find(|input| !has_error(input))?;
        Some(format!("{} is not computed, because {input} has no price, or only one side", self.symbol()))
    }

    /// Whether its calls have returned no price so far.
    pub(super) fn is_empty(&self) -> bool {
        self.is_valid && !self.value.has_price()
    }

    /// Takes new values of the inputs at these positions, and returns a call for each step that needs one.
    pub(super) fn plan(&mut self, mut values: Vec<(usize, StepValue)>) -> Vec<Call> {
        values.sort_by_key(|(_, it)| it.step);
        let mut calls = Vec::new();
        for of_step in values.chunk_by(|(_, one), (_, other)| one.step == other.step) {
            let mut cause = ChangeCause::Status;
            for (position, new) in of_step {
                self.inputs[*position] = Arc::clone(&new.value);
                cause = cause.max(new.cause);
            }
            let is_complete = self.inputs.iter().all(|input| input.has_price());
            if is_complete && cause != ChangeCause::Status {
                let inputs = self.inputs.iter().map(|input| input.quote.clone()).collect();
                calls.push(Call::Derive { symbol: self.symbol().clone(), inputs });
            }
            let inputs = self.inputs.iter().map(|input| input.provenance).reduce(Provenance::with);
            self.planned.push(PlannedStep { step: of_step[0].1.step, cause, inputs: inputs.filter(|_| is_complete) });
        }
        self.was_called |= !calls.is_empty();
        calls
    }

    /// Starts from the value that clients already see, unless another node computed that from newer inputs than the
    /// first call has.
    pub(super) fn seed(&mut self, published: &InputChange) {
        let first = self.planned.iter().find_map(|step| step.inputs);
        if first.is_some_and(|inputs| published.ts.unwrap_or(published.accepted_us) <= inputs.time_us) {
            self.value.apply(published);
        }
        // Without a quote, the formula could not say that the published value has become stale.
        if self.newest.is_none() {
            self.value.provenance.oldest_us = published.accepted_us;
            self.value.provenance.is_stale = false;
            let origin = Provenance { ts: published.ts, source: published.source, ..Provenance::default() };
            self.newest = quote_of(self.symbol(), published.sides, published.last.flatten(), origin);
        }
    }

    /// Takes the answers of these calls, and adds the quotes to publish. Returns the new values for other formulas.
    pub(super) fn conclude(&mut self, answers: Vec<Option<Answer>>, quotes: &mut Vec<ComputedQuote>) -> Vec<StepValue> {
        let mut answers = answers.into_iter();
        let mut values = Vec::new();
        for PlannedStep { step, cause, inputs } in std::mem::take(&mut self.planned) {
            let was_valid = self.is_valid;
            let changed = match inputs {
                None => self.keep_value(false, true),
                Some(inputs) if cause == ChangeCause::Status => self.keep_value(self.is_valid, inputs.is_stale),
                Some(inputs) => match answers.next().flatten() {
                    Some(Answer::Quote(json)) => self.set_value(&json, inputs).map(|()| cause),
                    answer => self.keep_value(answer.is_some(), inputs.is_stale),
                },
            };
            let Some(changed) = changed else { continue };
            quotes.extend(self.to_publish(step, changed));
            // Other formulas need a call when a kept value becomes valid.
            let cause = if self.is_valid && !was_valid { cause } else { changed };
            let value = if self.is_valid { self.value.clone() } else { InputValue::new(self.symbol().clone()) };
            values.push(StepValue { step, cause, value: Arc::new(value) });
        }
        values
    }

    /// Returns a cause if the status has changed.
    fn keep_value(&mut self, is_valid: bool, are_inputs_stale: bool) -> Option<ChangeCause> {
        let is_stale = are_inputs_stale || !is_valid;
        let was_valid = std::mem::replace(&mut self.is_valid, is_valid);
        let was_stale = std::mem::replace(&mut self.value.provenance.is_stale, is_stale);
        (was_valid != is_valid || was_stale != is_stale).then_some(ChangeCause::Status)
    }

    fn set_value(&mut self, json: &[u8], inputs: Provenance) -> Option<()> {
        let quote = inherit(&decode_quote(json, &self.names).ok()?, inputs)?;
        self.value.apply(&InputChange {
            sides: quote.sides().copied(),
            last: quote.last().copied().map(Some),
            ts: quote.ts(),
            seq: self.value.quote.seq + 1,
            ..InputChange::default()
        });
        self.value.provenance = inputs;
        self.is_valid = true;
        self.newest = Some(quote);
        Some(())
    }

    fn to_publish(&self, step: StepId, cause: ChangeCause) -> Option<ComputedQuote> {
        let Provenance { oldest_us, is_stale, .. } = self.value.provenance;
        let is_old = oldest_us <= step.stale_until_us;
        // The owner already reports the symbol as stale because of its age.
        if cause == ChangeCause::Status && is_old {
            return None;
        }
        // Quotes from the backlog of a message broker are stale, but still count in bars.
        let has_bar = !is_old && (cause == ChangeCause::Update || !is_stale);
        Some(ComputedQuote { quote: self.newest.clone()?, cause, oldest_us, is_stale, has_bar })
    }
}

/// The quote of a script with the source of its inputs, and with their time unless it has one.
fn inherit(quote: &Quote, inputs: Provenance) -> Option<Quote> {
    let origin = Provenance { ts: quote.ts().or(inputs.ts), ..inputs };
    quote_of(quote.symbol(), quote.sides().copied(), quote.last().copied(), origin)
}

fn quote_of(symbol: &Symbol, sides: Option<Sides>, last: Option<LastTrade>, origin: Provenance) -> Option<Quote> {
    let values = QuoteFields::of_values(symbol.clone(), sides, last);
    Quote::new(QuoteFields { ts: origin.ts, source: origin.source, ..values }).ok()
}
