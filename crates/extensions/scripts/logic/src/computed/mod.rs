//! Decides when computed symbols are computed, and from which values. Nodes and `tickwire logic test` run the same
//! code.
//!
//! Changes of inputs are sorted by time into *steps*, each of which has the changes of one moment. Formulas that depend
//! on each other form a *group*, which computes one step after the other.
//!
//! Times are microseconds since 1970.

mod follower;
mod formula;
mod group;
mod needs;
mod order;
#[cfg(test)]
mod tests;
mod timeline;
mod value;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hashbrown::HashMap;
use tickwire_quotes::{FieldNames, SignedSymbols, Symbol};

pub(crate) use self::value::InputValue;
pub use self::{
    follower::InputFollower,
    formula::ComputedQuote,
    needs::FormulaNeeds,
    order::Formulas,
    value::{ChangeCause, InputChange},
};
use self::{group::Group, timeline::StepTimes};
use crate::{Answer, Call};

/// A change may be delayed by 1 % of the age with which it arrives. So a replayed recording gets a call for each
/// change, while live prices are not held up.
const AGE_DIVISOR: i64 = 100;

/// The upper limit for that delay while a change waits for earlier ones.
const OLD_CHANGE_WAIT_US: i64 = 500_000;

/// The times and sizes that limit a [`Computation`].
#[derive(Debug, Clone, Copy)]
pub struct ComputationLimits {
    /// How long a change waits for earlier changes of other inputs.
    pub input_wait: Duration,
    /// How much longer it may wait for its call before it is conflated with others.
    pub call_wait: Duration,
    /// Beyond this many waiting changes, groups that have more than their equal part conflate them.
    pub changes_max: usize,
    /// `market.stale_after`
    pub stale_after: Duration,
}

/// Identifies formulas that depend on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId(u64);

/// Calls of one computed symbol, in order. There can be none.
#[derive(Debug)]
pub struct FormulaCalls {
    /// The formula's group, which is suspended until [`Computation::resume`].
    pub group: GroupId,
    /// The computed symbol.
    pub symbol: Symbol,
    /// The calls.
    pub calls: Vec<Call>,
    /// The changes of its inputs that have arrived after newer ones were computed, since its last calls.
    pub late_changes: u64,
    /// Whether its [published value](Computation::seed) is needed, unless the first call returns a quote.
    pub needs_seed: bool,
}

/// The computed symbols of a node. Groups that do not depend on each other do not wait for each other.
#[derive(Debug)]
pub struct Computation {
    limits: ComputationLimits,
    /// Decodes the quotes that formulas return.
    names: FieldNames,
    inputs: BTreeMap<Symbol, Input>,
    groups: BTreeMap<GroupId, ScheduledGroup>,
    /// Wanted symbols that depend on a cycle.
    cyclic: Vec<Symbol>,
    last_id: u64,
    due: BTreeSet<(i64, GroupId)>,
    waiting_changes: usize,
    merged_steps: usize,
}

#[derive(Debug)]
struct Input {
    /// New groups begin with it.
    newest: InputValue,
    /// The groups that take it, with its number there.
    users: Vec<(GroupId, usize)>,
    /// Whether its snapshot is being read.
    is_loading: bool,
}

#[derive(Debug)]
struct ScheduledGroup {
    group: Group,
    due_us: Option<i64>,
    /// Its part of `waiting_changes`.
    changes: usize,
    is_suspended: bool,
    loading_inputs: usize,
    /// Set if its formulas belong to other groups now. These begin when it has computed its waiting changes.
    successors: Option<Vec<GroupId>>,
    predecessors: usize,
}

impl Computation {
    /// A computation without formulas. The `signed` symbols may have zero and negative prices.
    #[must_use]
    pub fn new(limits: ComputationLimits, signed: SignedSymbols) -> Self {
        Self {
            limits,
            names: FieldNames::default().with_signed(signed),
            inputs: BTreeMap::new(),
            groups: BTreeMap::new(),
            cyclic: Vec::new(),
            last_id: 0,
            due: BTreeSet::new(),
            waiting_changes: 0,
            merged_steps: 0,
        }
    }

    /// Computes the `wanted` symbols and their computed inputs from now on. The `changed` ones are computed again from
    /// the present values.
    pub fn set_formulas(&mut self, formulas: &Formulas, wanted: &BTreeSet<Symbol>, changed: &BTreeSet<Symbol>) {
        let mut new_chains = BTreeSet::from_iter(order::chains(formulas, wanted));
        let ordered: BTreeSet<_> = new_chains.iter().flatten().map(|(symbol, _)| symbol.clone()).collect();
        self.cyclic = wanted.difference(&ordered).cloned().collect();

        let mut predecessors = HashMap::<Symbol, Vec<GroupId>>::new();
        for (id, ScheduledGroup { group, successors, .. }) in &mut self.groups {
            if successors.is_none() && new_chains.remove(&group.chain) {
                group.needs_snapshot |= group.chain.iter().any(|(symbol, _)| changed.contains(symbol));
                continue;
            }
            successors.get_or_insert_default();
            group.chain.iter().for_each(|(symbol, _)| predecessors.entry(symbol.clone()).or_default().push(*id));
        }

        for chain in new_chains {
            let before = chain.iter().filter_map(|(symbol, _)| predecessors.get(symbol)).flatten().copied().collect();
            let value_of = |symbol: &Symbol| self.newest(symbol);
            self.add_group(Group::new(chain, value_of, &self.names), &before);
        }

        self.find_users();
        Vec::from_iter(self.groups.keys().copied()).into_iter().for_each(|id| self.schedule(id));
    }

    fn newest(&self, symbol: &Symbol) -> InputValue {
        self.inputs.get(symbol).map_or_else(|| InputValue::new(symbol.clone()), |input| input.newest.clone())
    }

    fn add_group(&mut self, group: Group, predecessors: &BTreeSet<GroupId>) {
        self.last_id += 1;
        let id = GroupId(self.last_id);
        for earlier in predecessors {
            self.groups.entry(*earlier).and_modify(|it| it.successors.get_or_insert_default().push(id));
        }
        let predecessors = predecessors.len();
        self.groups.insert(
            id,
            ScheduledGroup {
                group,
                due_us: None,
                changes: 0,
                is_suspended: false,
                loading_inputs: 0,
                successors: None,
                predecessors,
            },
        );
    }

    fn find_users(&mut self) {
        let mut inputs = BTreeMap::new();
        for (id, group) in self.current_groups() {
            for (number, symbol) in group.inputs.iter().map(|input| &input.quote.symbol).enumerate() {
                let is_loading = self.inputs.get(symbol).is_some_and(|input| input.is_loading);
                let new_input = || Input { newest: self.newest(symbol), users: Vec::new(), is_loading };
                inputs.entry(symbol.clone()).or_insert_with(new_input).users.push((id, number));
            }
        }
        self.inputs = inputs;
        self.groups.values_mut().for_each(|it| it.loading_inputs = 0);
        for (id, _) in self.inputs.values().filter(|input| input.is_loading).flat_map(|input| &input.users) {
            self.groups.entry(*id).and_modify(|it| it.loading_inputs += 1);
        }
    }

    fn current_groups(&self) -> impl Iterator<Item = (GroupId, &Group)> {
        self.groups.iter().filter(|(_, it)| it.successors.is_none()).map(|(id, it)| (*id, &it.group))
    }

    /// The symbols whose changes it needs.
    pub fn inputs(&self) -> impl Iterator<Item = &Symbol> {
        self.inputs.keys()
    }

    /// The symbols that lack an input, each with a message.
    pub fn obstacles(&self) -> impl Iterator<Item = (&Symbol, String)> {
        let loaded = self.current_groups().filter(|(id, _)| self.groups[id].loading_inputs == 0);
        let formulas: Vec<_> = loaded.flat_map(|(_, group)| &group.formulas).collect();
        let empty: BTreeSet<_> = formulas.iter().copied().filter(|it| it.is_empty()).map(|it| it.symbol()).collect();
        let cyclic =
            self.cyclic.iter().map(|it| (it, format!("{it} is not computed, because its inputs form a cycle")));
        cyclic.chain(formulas.into_iter().filter_map(move |formula| {
            Some((formula.symbol(), formula.obstacle(|it| !self.inputs.contains_key(it) && !empty.contains(it))?))
        }))
    }

    /// Adds a change of an input.
    pub fn offer(&mut self, symbol: &Symbol, change: InputChange, now_us: i64) {
        let Some(Input { newest, users, .. }) = self.inputs.get_mut(symbol) else { return };
        newest.apply(&change);
        // A trade or the end of staleness comes as several messages, so even a single input must wait for the rest.
        let is_whole = newest.quote.last.is_none() && !newest.provenance.is_stale;
        let allowed_us = change.ts.map_or(0, |ts| now_us.saturating_sub(ts) / AGE_DIVISOR);
        let wait_us = micros(self.limits.input_wait).max(allowed_us.min(OLD_CHANGE_WAIT_US));
        let part_max = self.limits.changes_max / self.groups.len();

        for (id, number) in users.clone() {
            let Some(ScheduledGroup { group, .. }) = self.groups.get_mut(&id) else { continue };
            let due_us = if is_whole && group.inputs.len() == 1 { now_us } else { now_us + wait_us };
            let overdue_us = due_us.saturating_add(micros(self.limits.call_wait).max(allowed_us));
            group.push(number, change, StepTimes { arrived_us: now_us, due_us, overdue_us });
            if self.waiting_changes >= self.limits.changes_max && group.timeline.len() > part_max {
                self.merged_steps += group.timeline.merge_older_half();
            }
            self.schedule(id);
        }
    }

    /// Sets the status of an input.
    pub fn set_stale(&mut self, symbol: &Symbol, is_stale: bool) {
        let changed = self.inputs.get_mut(symbol).filter(|input| input.newest.provenance.is_stale != is_stale);
        let Some(Input { newest, users, .. }) = changed else { return };
        newest.provenance.is_stale = is_stale;

        for (id, number) in users.clone() {
            self.groups.entry(id).and_modify(|it| it.group.statuses.extend([(number, is_stale)]));
            self.schedule(id);
        }
    }

    /// Sets whether the snapshot of an input is being read. Only the groups that take it wait for that.
    pub fn set_loading(&mut self, symbol: &Symbol, is_loading: bool) {
        let Some(input) = self.inputs.get_mut(symbol).filter(|input| input.is_loading != is_loading) else { return };
        input.is_loading = is_loading;
        for (id, _) in input.users.clone() {
            let Some(ScheduledGroup { loading_inputs, .. }) = self.groups.get_mut(&id) else { continue };
            *loading_inputs = if is_loading { *loading_inputs + 1 } else { *loading_inputs - 1 };
            self.schedule(id);
        }
    }

    /// When the next calls can be taken.
    #[must_use]
    pub fn due_us(&self) -> Option<i64> {
        self.due.first().map(|(due_us, _)| *due_us)
    }

    /// Takes calls that are due. Give their results to [`answer`](Self::answer).
    pub fn take(&mut self, now_us: i64) -> Option<FormulaCalls> {
        loop {
            let (_, id) = *self.due.first().filter(|(due_us, _)| *due_us <= now_us)?;
            let ScheduledGroup { group, is_suspended, .. } = self.groups.get_mut(&id)?;
            self.merged_steps += group.timeline.merge_overdue(now_us);
            let is_absent = |symbol: &Symbol| self.inputs.get(symbol).is_none_or(|input| !input.newest.has_price());
            let taken = group.take(id, now_us, micros(self.limits.stale_after), is_absent);
            *is_suspended = taken.is_some();
            self.schedule(id);
            if taken.is_some() {
                return taken;
            }
        }
    }

    /// Takes the published value of the symbol whose calls are under way. A call that returns `nil` keeps it.
    pub fn seed(&mut self, id: GroupId, published: &InputChange) {
        self.groups.entry(id).and_modify(|it| it.group.seed(published));
    }

    /// Takes an answer for each call, or `None` for a failure. Missing answers are failures. Returns the quotes to
    /// publish.
    pub fn answer(&mut self, id: GroupId, answers: Vec<Option<Answer>>) -> Vec<ComputedQuote> {
        self.groups.get_mut(&id).map(|it| it.group.answer(answers)).unwrap_or_default()
    }

    /// Lets a group continue after its quotes are published.
    pub fn resume(&mut self, id: GroupId) {
        self.groups.entry(id).and_modify(|it| it.is_suspended = false);
        self.schedule(id);
    }

    /// The number of steps that were merged into later ones since the last call.
    pub fn take_merged(&mut self) -> u64 {
        std::mem::take(&mut self.merged_steps) as u64
    }

    /// Call it after each change of a group.
    fn schedule(&mut self, id: GroupId) {
        let Some(it) = self.groups.get_mut(&id) else { return };
        self.waiting_changes -= std::mem::replace(&mut it.changes, it.group.timeline.len());
        self.waiting_changes += it.changes;

        let may_run = !it.is_suspended && it.predecessors == 0 && it.loading_inputs == 0;
        if let Some(before) = std::mem::replace(&mut it.due_us, it.group.due_us().filter(|_| may_run)) {
            self.due.remove(&(before, id));
        }
        self.due.extend(it.due_us.map(|due_us| (due_us, id)));

        let Some(successors) = it.successors.take_if(|_| may_run && it.due_us.is_none()) else { return };
        self.groups.remove(&id);
        for next in successors {
            self.groups.entry(next).and_modify(|it| it.predecessors -= 1);
            self.schedule(next);
        }
    }
}

fn micros(time: Duration) -> i64 {
    time.as_micros().try_into().unwrap_or(i64::MAX)
}
