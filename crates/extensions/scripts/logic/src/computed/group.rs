//! Computes formulas that depend on each other. They share one timeline, so none of them combines values of different
//! steps.

use std::{collections::BTreeMap, sync::Arc};

use hashbrown::HashMap;
use tickwire_quotes::{FieldNames, Symbol};

use super::{
    ChangeCause, ComputedQuote, FormulaCalls, GroupId, InputChange, InputValue,
    formula::{Formula, StepId, StepValue},
    order::Chain,
    timeline::{StepTimes, Timeline},
};
use crate::Answer;

/// The most steps that are computed together. A formula's calls for all of them go to the script's thread at once.
const STEPS_MAX: usize = 128;

/// The most arguments in the calls of these steps.
const ARGUMENTS_MAX: usize = 2_048;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) chain: Chain,
    pub(super) formulas: Vec<Formula>,
    /// The inputs that are not computed, after the steps that were taken.
    pub(super) inputs: Vec<InputValue>,
    pub(super) timeline: Timeline,
    /// The formulas that take a symbol, with its position among their arguments.
    users: HashMap<Symbol, Vec<(usize, usize)>>,
    steps_max: usize,
    /// The inputs whose status has changed, and whether they are stale now. That applies from the next step on.
    pub(super) statuses: BTreeMap<usize, bool>,
    /// Whether all formulas must be computed from the present values.
    pub(super) needs_snapshot: bool,
    /// The formulas that have not got their new arguments yet.
    pending: BTreeMap<usize, Vec<(usize, StepValue)>>,
    /// The formula whose calls are under way.
    called: Option<usize>,
}

impl Group {
    pub(super) fn new(chain: Chain, value_of: impl Fn(&Symbol) -> InputValue, names: &FieldNames) -> Self {
        let mut users: HashMap<_, _> = chain.iter().map(|(symbol, _)| (symbol.clone(), Vec::new())).collect();
        let mut inputs = Vec::new();
        for (formula, (_, from)) in chain.iter().enumerate() {
            for (position, symbol) in from.iter().enumerate() {
                if !users.contains_key(symbol) {
                    inputs.push(value_of(symbol));
                }
                users.entry(symbol.clone()).or_default().push((formula, position));
            }
        }
        let arguments: usize = users.values().map(Vec::len).sum();
        Self {
            formulas: chain.iter().map(|(symbol, from)| Formula::new(symbol, from, names)).collect(),
            chain,
            timeline: Timeline::new(inputs.len()),
            inputs,
            users,
            steps_max: (ARGUMENTS_MAX / arguments.max(1)).clamp(1, STEPS_MAX),
            statuses: BTreeMap::new(),
            needs_snapshot: true,
            pending: BTreeMap::new(),
            called: None,
        }
    }

    pub(super) fn push(&mut self, input: usize, change: InputChange, times: StepTimes) {
        let is_late = self.timeline.push(input, change, times);
        if is_late && change.cause == ChangeCause::Update {
            for (formula, _) in &self.users[&self.inputs[input].quote.symbol] {
                self.formulas[*formula].late_changes += 1;
            }
        }
    }

    /// When the group next has work. A change of status waits for the next step, because `ok` refers to the update
    /// before it.
    pub(super) fn due_us(&self) -> Option<i64> {
        if self.needs_snapshot || !self.pending.is_empty() {
            return Some(i64::MIN);
        }
        self.timeline.due_us().or((!self.statuses.is_empty()).then_some(i64::MIN))
    }

    /// The next formula with its calls. `is_absent` says whether an input has no price even after its waiting changes.
    pub(super) fn take(
        &mut self,
        id: GroupId,
        now_us: i64,
        stale_after_us: i64,
        is_absent: impl Fn(&Symbol) -> bool,
    ) -> Option<FormulaCalls> {
        if self.pending.is_empty() {
            self.begin_steps(now_us, stale_after_us);
        }
        let (index, values) = self.pending.pop_first()?;
        self.called = Some(index);
        let formula = &mut self.formulas[index];

        let was_called = formula.was_called;
        let calls = formula.plan(values);
        let is_newly_blocked = !formula.was_called
            && !formula.was_blocked
            && self.inputs.iter().any(|input| is_absent(&input.quote.symbol));
        formula.was_blocked |= is_newly_blocked;
        let needs_seed = is_newly_blocked || (formula.was_called && !was_called);

        let late_changes = std::mem::take(&mut formula.late_changes);
        Some(FormulaCalls { group: id, symbol: formula.symbol().clone(), calls, late_changes, needs_seed })
    }

    fn begin_steps(&mut self, now_us: i64, stale_after_us: i64) {
        let id = |number, at_us: i64| StepId { number, stale_until_us: at_us.saturating_sub(stale_after_us) };
        if std::mem::take(&mut self.needs_snapshot) {
            return (0..self.inputs.len())
                .for_each(|input| self.pass_input(input, id(0, now_us), ChangeCause::Snapshot));
        }

        let steps: Vec<_> = std::iter::from_fn(|| self.timeline.take(now_us)).take(self.steps_max).collect();
        let first = id(0, steps.first().map_or(now_us, |step| step.times.arrived_us));
        for (input, is_stale) in std::mem::take(&mut self.statuses) {
            self.inputs[input].provenance.is_stale = is_stale;
            self.pass_input(input, first, ChangeCause::Status);
        }

        for (number, step) in steps.iter().enumerate() {
            for (input, change) in &step.changes {
                self.inputs[*input].apply(change);
                self.pass_input(*input, id(number, step.times.arrived_us), change.cause);
            }
        }
    }

    fn pass_input(&mut self, input: usize, step: StepId, cause: ChangeCause) {
        self.pass_on(&StepValue { step, cause, value: Arc::new(self.inputs[input].clone()) });
    }

    fn pass_on(&mut self, new: &StepValue) {
        for &(formula, position) in &self.users[&new.value.quote.symbol] {
            self.pending.entry(formula).or_default().push((position, new.clone()));
        }
    }

    pub(super) fn seed(&mut self, published: &InputChange) {
        if let Some(index) = self.called {
            self.formulas[index].seed(published);
        }
    }

    /// Takes the answers of the calls that were taken last.
    pub(super) fn answer(&mut self, answers: Vec<Option<Answer>>) -> Vec<ComputedQuote> {
        let mut quotes = Vec::new();
        if let Some(index) = self.called.take() {
            self.formulas[index].conclude(answers, &mut quotes).iter().for_each(|new| self.pass_on(new));
        }
        quotes
    }
}
