//! Detection of duplicate quotes.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use smallvec::SmallVec;
use smol_str::SmolStr;
use tickwire_faults::mutated;

use crate::{
    PartitionMutation, PublisherMark,
    computed::InputAge,
    halt::{Halt, TradingState},
    partitions::is_of_partition,
    recency::{ValueRecency, revision_of},
};

/// The serial number of a symbol, and the `id` of one of its quotes.
type Key = (u32, SmolStr);

/// The ids of recent quotes, limited by count and age. The oldest is removed first.
#[derive(Debug)]
pub(crate) struct RecentIds {
    known: HashSet<Key>,
    oldest_first: VecDeque<(Instant, Key)>,
    count_max: usize,
    age_max: Duration,
}

impl RecentIds {
    pub(crate) fn new(count_max: usize, age_max: Duration) -> Self {
        Self { known: HashSet::new(), oldest_first: VecDeque::new(), count_max, age_max }
    }

    pub(crate) fn contains(&self, symbol: u32, id: &SmolStr) -> bool {
        self.known.contains(&(symbol, id.clone()))
    }

    pub(crate) fn insert(&mut self, symbol: u32, id: &SmolStr, now: Instant) {
        let key = (symbol, id.clone());
        if self.known.insert(key.clone()) {
            self.oldest_first.push_back((now, key));
        }
        while self.known.len() > self.count_max {
            self.forget_oldest();
        }
    }

    /// The ids of these symbols and their ages, oldest first.
    pub(crate) fn of_symbols(&self, symbols: &HashSet<u32>, now: Instant) -> Vec<(u32, SmolStr, Duration)> {
        let of = self.oldest_first.iter().filter(|(_, (symbol, _))| symbols.contains(symbol));
        of.map(|(at, (symbol, id))| (*symbol, id.clone(), now.saturating_duration_since(*at))).collect()
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        while self.oldest_first.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) > self.age_max) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, key)) = self.oldest_first.pop_front() {
            self.known.remove(&key);
        }
    }
}

/// The highest `pseq` of each publisher of a symbol, for the [`PUBLISHERS_MAX`] most recent publishers.
#[derive(Debug, Clone, Default)]
pub(crate) struct PublisherMarks {
    marks: SmallVec<[PublisherMark; 1]>,
    /// What the publishers have said about trading halts. It accompanies the marks into replicas, handovers and stores.
    pub(crate) trading: Option<Arc<TradingState>>,
}

/// Few publishers share a symbol. If there are more, the least recent one is forgotten.
const PUBLISHERS_MAX: usize = 16;

impl PublisherMarks {
    #[inline]
    pub(crate) fn halt(&self) -> Option<&Arc<Halt>> {
        self.trading.as_ref()?.halt.as_ref()
    }

    /// The trading state, if it is later than that of another replica.
    #[inline]
    pub(crate) fn trading_after(&self, other: &Self) -> Option<Arc<TradingState>> {
        self.trading
            .as_ref()
            .filter(|own| other.trading.as_ref().is_none_or(|other| own.version > other.version))
            .cloned()
    }

    /// Whether this publisher already sent this `pseq` or a higher one.
    pub(crate) fn covers(&self, mark: &PublisherMark) -> bool {
        self.marks.iter().any(|known| known.publisher == mark.publisher && known.pseq >= mark.pseq)
    }

    /// The marks, least recent publisher first.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &PublisherMark> {
        self.marks.iter()
    }

    /// Adds the marks of another replica, without its partitions and the age of its inputs.
    pub(crate) fn merge(&mut self, other: &Self) {
        let is_new = |mark: &&PublisherMark| !self.covers(mark) && !is_of_partition(mark) && !is_about_age(mark);
        for mark in other.iter().filter(is_new).cloned().collect::<Vec<_>>() {
            self.note(&mark);
        }
    }

    /// Takes the marks of partitions and the age of inputs together with the value of another replica. With the mark of an older value, the quotes
    /// between the two values would count as new.
    pub(crate) fn replace_partitions(&mut self, other: &Self) {
        self.marks.retain(|known| !is_of_partition(known) || mutated(PartitionMutation::MarksOutliveValue));
        other.iter().filter(|mark| is_of_partition(mark)).for_each(|mark| self.note(mark));
        // A value that clients have seen comes without any marks.
        if !other.marks.is_empty() {
            self.copy_age(other);
        }
    }

    /// Gives a value without any marks the recency of the one before it.
    #[inline]
    pub(crate) fn inherit_recency(&mut self, earlier: &Self) {
        if self.marks.is_empty() && earlier.recency().is_some() {
            self.copy_age(earlier);
        }
    }

    #[cold]
    fn copy_age(&mut self, other: &Self) {
        self.set_input_age(None);
        other.iter().filter(|mark| is_about_age(mark)).for_each(|mark| self.note(mark));
    }

    /// The recency of the value, if a late record or a notice has set one.
    #[inline]
    pub(crate) fn recency(&self) -> Option<ValueRecency> {
        Some(ValueRecency::of_marks(self.input_age()?, self.iter().find(|mark| revision_of(mark).is_some())?))
    }

    /// How often the recency was set. It orders the replicas of one update.
    pub(crate) fn recency_revision(&self) -> u64 {
        self.iter().find_map(revision_of).unwrap_or(0)
    }

    /// The mark of the causes stays when they have ended, so that a replica with this news differs from a value without any marks.
    pub(crate) fn set_recency(&mut self, recency: ValueRecency) {
        let revision = self.recency_revision() + 1;
        self.set_input_age((recency != ValueRecency::default()).then(|| recency.input_age()));
        self.note(&recency.causes(revision));
    }

    /// The age of the inputs, if the value is computed or has a recency. Such a value also has the mark of its publisher or of the causes.
    #[inline]
    pub(crate) fn input_age(&self) -> Option<InputAge> {
        if self.marks.len() < 2 { None } else { self.marks.iter().find_map(InputAge::of_mark) }
    }

    #[inline(never)]
    pub(crate) fn set_input_age(&mut self, age: Option<InputAge>) {
        self.marks.retain(|known| !is_about_age(known));
        age.into_iter().for_each(|age| self.note(&age.to_mark()));
    }

    /// Stores a mark that is not covered.
    pub(crate) fn note(&mut self, mark: &PublisherMark) {
        if let Some(latest) = self.marks.last_mut().filter(|latest| latest.publisher == mark.publisher) {
            latest.pseq = mark.pseq;
            return;
        }
        // The publishers are in the order of their last quotes, so the first one is the least recent.
        self.marks.retain(|known| known.publisher != mark.publisher);
        if self.marks.len() == PUBLISHERS_MAX {
            self.marks.remove(0);
        }
        self.marks.push(mark.clone());
    }
}

fn is_about_age(mark: &PublisherMark) -> bool {
    InputAge::of_mark(mark).is_some() || revision_of(mark).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_ids_are_limited_by_count_and_age() {
        let start = Instant::now();
        let mut ids = RecentIds::new(2, Duration::from_secs(10));
        let names: Vec<SmolStr> = ["a", "b", "c"].map(SmolStr::new).into();
        for (name, second) in names.iter().zip(0..) {
            ids.insert(1, name, start + Duration::from_secs(second));
        }
        assert!(!ids.contains(1, &names[0]) && ids.contains(1, &names[1]) && !ids.contains(2, &names[1]));
        ids.expire(start + Duration::from_secs(12));
        assert!(!ids.contains(1, &names[1]) && ids.contains(1, &names[2]));
        assert_eq!(ids.known.len(), ids.oldest_first.len());
    }

    #[test]
    fn least_recent_publisher_is_forgotten_first() {
        let mark = |publisher: usize, pseq| PublisherMark { publisher: publisher.to_string().into(), pseq };
        let mut marks = PublisherMarks::default();
        for publisher in 0..PUBLISHERS_MAX {
            marks.note(&mark(publisher, 5));
        }
        assert!(marks.covers(&mark(0, 5)) && marks.covers(&mark(0, 4)) && !marks.covers(&mark(0, 6)));
        marks.note(&mark(0, 6));
        marks.note(&mark(99, 1));
        assert!(marks.covers(&mark(0, 6)) && !marks.covers(&mark(1, 5)) && marks.covers(&mark(99, 1)));
    }
}
