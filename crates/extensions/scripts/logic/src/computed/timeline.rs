//! Puts the changes of several inputs into the order of their times.
//!
//! Shards and owners deliver the symbols of one request one after the other. In that order, a formula would combine
//! prices of different moments. So each change waits briefly for earlier ones.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashSet;

use super::InputChange;

/// Changes without a time count as simultaneous if they are accepted within this time.
const SIMULTANEOUS_US: u64 = 1_000;

/// Up to so many inputs, merging keeps the steps in which one of them has its high or low. With more, it would save too
/// few calls.
const PEAK_INPUTS_MAX: usize = 8;

/// The time, and the number among the changes of one input at that time.
type Place = (i64, u64);

/// The changes of one moment. Each formula is computed once for all of them.
#[derive(Debug)]
pub(super) struct Step {
    /// With the numbers of their inputs.
    pub(super) changes: Vec<(usize, InputChange)>,
    pub(super) times: StepTimes,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct StepTimes {
    pub(super) arrived_us: i64,
    /// The end of the wait for earlier changes.
    pub(super) due_us: i64,
    /// If the step still waits then, it is merged with others.
    pub(super) overdue_us: i64,
}

#[derive(Debug)]
pub(super) struct Timeline {
    steps: BTreeMap<Place, Step>,
    due: BTreeSet<(i64, Place)>,
    /// For each input, the places of the newest waiting changes to its bid and ask, and to its last price.
    newest: Vec<[Option<Place>; 2]>,
    /// The time of the change of each input that was taken last.
    taken_us: Vec<i64>,
    /// The time that was last assigned to a change without its own.
    untimed_us: i64,
    changes: usize,
}

impl Timeline {
    pub(super) fn new(inputs: usize) -> Self {
        Self {
            steps: BTreeMap::new(),
            due: BTreeSet::new(),
            newest: vec![[None; 2]; inputs],
            taken_us: vec![i64::MIN; inputs],
            untimed_us: 0,
            changes: 0,
        }
    }

    /// The number of waiting changes.
    pub(super) fn len(&self) -> usize {
        self.changes
    }

    /// Returns whether the change is late: a newer one of another input was taken before it.
    pub(super) fn push(&mut self, input: usize, change: InputChange, times: StepTimes) -> bool {
        let place = self.place_of(input, &change);
        self.insert(place, Step { changes: vec![(input, change)], times });
        self.taken_us.iter().enumerate().any(|(other, taken_us)| *taken_us > place.0 && other != input)
    }

    /// A change never overtakes a waiting one that it replaces.
    fn place_of(&mut self, input: usize, change: &InputChange) -> Place {
        if change.ts.is_none() && change.accepted_us.abs_diff(self.untimed_us) > SIMULTANEOUS_US {
            self.untimed_us = change.accepted_us;
        }
        let parts = (0..2).filter(|part| change.parts()[*part]);
        let newest = &mut self.newest[input];
        let waiting = parts.clone().filter_map(|part| newest[part]);
        let own = (change.ts.unwrap_or(self.untimed_us), 0);
        let place = waiting.map(|(time, number)| (time, number + 1)).fold(own, Place::max);
        parts.for_each(|part| newest[part] = Some(place));
        place
    }

    fn insert(&mut self, place: Place, step: Step) {
        self.changes += step.changes.len();
        if let Some(known) = self.steps.get_mut(&place) {
            return known.changes.extend(step.changes);
        }
        self.due.insert((step.times.due_us, place));
        self.steps.insert(place, step);
    }

    /// When the first step can be taken. A step that is due ends the wait of all steps before it.
    pub(super) fn due_us(&self) -> Option<i64> {
        self.due.first().map(|(due_us, _)| *due_us)
    }

    pub(super) fn take(&mut self, now_us: i64) -> Option<Step> {
        self.due_us().filter(|due_us| *due_us <= now_us)?;
        let (place, step) = self.pop_if(|_| true)?;
        for (input, _) in &step.changes {
            self.taken_us[*input] = place.0;
            self.newest[*input] = self.newest[*input].map(|newest| newest.filter(|at| *at > place));
        }
        Some(step)
    }

    fn pop_if(&mut self, holds: impl FnOnce(&Step) -> bool) -> Option<(Place, Step)> {
        let (place, step) = self.steps.first_entry().filter(|first| holds(first.get()))?.remove_entry();
        self.due.remove(&(step.times.due_us, place));
        self.changes -= step.changes.len();
        Some((place, step))
    }

    /// Merges the first steps while they are overdue. Returns how many steps that saves.
    pub(super) fn merge_overdue(&mut self, now_us: i64) -> usize {
        let steps = std::iter::from_fn(|| self.pop_if(|step| step.times.overdue_us < now_us)).collect();
        self.merge(steps)
    }

    /// Merges the older half of the steps. Returns how many steps that saves.
    pub(super) fn merge_older_half(&mut self) -> usize {
        let steps = (0..self.steps.len() / 2).filter_map(|_| self.pop_if(|_| true)).collect();
        self.merge(steps)
    }

    /// Each remaining step absorbs the changes before it, so its prices are still those of one moment.
    fn merge(&mut self, steps: Vec<(Place, Step)>) -> usize {
        let Some(last) = steps.len().checked_sub(1) else { return 0 };
        let mut kept = BTreeSet::from([last]);
        if self.newest.len() <= PEAK_INPUTS_MAX {
            kept.extend((0..self.newest.len()).flat_map(|input| peaks(&steps, input)));
        }
        let mut changes = Vec::new();
        for (index, (place, step)) in steps.into_iter().enumerate() {
            changes.extend(step.changes);
            if kept.contains(&index) {
                let times = StepTimes { overdue_us: i64::MAX, ..step.times };
                self.insert(place, Step { changes: without_replaced(std::mem::take(&mut changes)), times });
            }
        }
        last + 1 - kept.len()
    }
}

/// The indexes of the steps in which the bid, the ask or the last price of an input is highest or lowest.
fn peaks(steps: &[(Place, Step)], input: usize) -> impl Iterator<Item = usize> {
    let prices = steps.iter().enumerate().flat_map(move |(index, (_, step))| {
        step.changes.iter().filter(move |(of, _)| *of == input).map(move |(_, change)| {
            let sides = change.sides.unwrap_or_default();
            ([sides.bid, sides.ask, change.last.flatten().map(|last| last.price)], index)
        })
    });
    (0..3).flat_map(move |field| {
        let of_field = prices.clone().filter_map(move |(prices, index)| Some((prices[field]?, index)));
        of_field.clone().min().into_iter().chain(of_field.max()).map(|(_, index)| index)
    })
}

fn without_replaced(mut changes: Vec<(usize, InputChange)>) -> Vec<(usize, InputChange)> {
    let mut later = HashSet::new();
    changes.reverse();
    changes.retain(|(input, change)| later.insert((*input, change.parts())));
    changes.reverse();
    changes.shrink_to_fit();
    changes
}
