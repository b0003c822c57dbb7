//! Detection of duplicate quotes.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use smallvec::SmallVec;
use smol_str::SmolStr;
use tickwire_faults::mutated;
use tickwire_quotes::RecordOrigin;

use crate::{PartitionMutation, PublisherMark};

/// What became of the record with an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum IdOutcome {
    Accepted,
    /// Its notice applies only once, but the id stays free for a corrected record.
    Refused,
}

/// An id on its way to the next owner of its symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HandedId {
    pub(crate) id: SmolStr,
    pub(crate) outcome: IdOutcome,
    pub(crate) age: Duration,
}

/// The serial number of a symbol, and the `id` of one of its records with its outcome.
type Key = (u32, SmolStr, IdOutcome);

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

    pub(crate) fn contains(&self, symbol: u32, id: &SmolStr, outcome: IdOutcome) -> bool {
        self.known.contains(&(symbol, id.clone(), outcome))
    }

    pub(crate) fn insert(&mut self, symbol: u32, id: &SmolStr, outcome: IdOutcome, now: Instant) {
        let key = (symbol, id.clone(), outcome);
        if self.known.insert(key.clone()) {
            self.oldest_first.push_back((now, key));
        }
        while self.known.len() > self.count_max {
            self.forget_oldest();
        }
    }

    /// The ids of these symbols and their ages, oldest first.
    pub(crate) fn of_symbols(&self, symbols: &HashSet<u32>, now: Instant) -> Vec<(u32, HandedId)> {
        let handed = |(at, (symbol, id, outcome)): &(Instant, Key)| {
            (*symbol, HandedId { id: id.clone(), outcome: *outcome, age: now.saturating_duration_since(*at) })
        };
        self.oldest_first.iter().filter(|(_, (symbol, ..))| symbols.contains(symbol)).map(handed).collect()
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

/// The highest `pseq` of each of a symbol's [`PUBLISHERS_MAX`] most recent publishers, least recent first.
#[derive(Debug, Clone, Default)]
pub(crate) struct PublisherMarks(SmallVec<KnownPublisher, 1>);

#[derive(Debug, Clone)]
struct KnownPublisher {
    mark: PublisherMark,
    origin: RecordOrigin,
}

/// Few publishers share a symbol. If there are more, the least recent one is forgotten.
const PUBLISHERS_MAX: usize = 16;

impl PublisherMarks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &PublisherMark> {
        self.0.iter().map(|known| &known.mark)
    }

    /// Whether this publisher already sent this `pseq` or a higher one.
    pub(crate) fn covers(&self, mark: &PublisherMark) -> bool {
        self.iter().any(|known| known.publisher == mark.publisher && known.pseq >= mark.pseq)
    }

    pub(crate) fn knows(&self, publisher: &SmolStr) -> bool {
        self.iter().any(|known| known.publisher == *publisher)
    }

    /// The most recent publisher with this origin.
    #[inline]
    pub(crate) fn latest_of(&self, origin: RecordOrigin) -> Option<&SmolStr> {
        self.0.iter().rfind(|known| known.origin == origin).map(|known| &known.mark.publisher)
    }

    /// Adds the marks of another replica, except for those of partitions.
    pub(crate) fn merge(&mut self, other: &Self) {
        let is_new = |known: &&KnownPublisher| known.origin != RecordOrigin::Partition && !self.covers(&known.mark);
        for known in Vec::from_iter(other.0.iter().filter(is_new)) {
            self.note(&known.mark, known.origin);
        }
    }

    /// Takes the marks of partitions together with the value of another replica. With the mark of an older value, the
    /// quotes between the two values would count as new.
    pub(crate) fn replace_partitions(&mut self, other: &Self) {
        self.0.retain(|known| known.origin != RecordOrigin::Partition || mutated(PartitionMutation::MarksOutliveValue));
        for known in other.0.iter().filter(|known| known.origin == RecordOrigin::Partition) {
            self.note(&known.mark, known.origin);
        }
    }

    /// Stores a mark that is not covered.
    pub(crate) fn note(&mut self, mark: &PublisherMark, origin: RecordOrigin) {
        if let Some(latest) = self.0.last_mut().filter(|latest| latest.mark.publisher == mark.publisher) {
            latest.mark.pseq = mark.pseq;
            return;
        }

        self.0.retain(|known| known.mark.publisher != mark.publisher);
        if self.0.len() == PUBLISHERS_MAX {
            self.0.remove(0);
        }
        self.0.push(KnownPublisher { mark: mark.clone(), origin });
    }
}

#[cfg(test)]
mod tests {
    use super::{IdOutcome::Accepted, *};

    #[test]
    fn remembered_ids_are_limited_by_count_and_age() {
        let start = Instant::now();
        let mut ids = RecentIds::new(2, Duration::from_secs(10));
        let names: Vec<SmolStr> = ["a", "b", "c"].map(SmolStr::new).into();
        for (name, second) in names.iter().zip(0..) {
            ids.insert(1, name, Accepted, start + Duration::from_secs(second));
        }
        assert!(
            !ids.contains(1, &names[0], Accepted)
                && ids.contains(1, &names[1], Accepted)
                && !ids.contains(2, &names[1], Accepted)
        );
        ids.expire(start + Duration::from_secs(12));
        assert!(!ids.contains(1, &names[1], Accepted) && ids.contains(1, &names[2], Accepted));
        assert_eq!(ids.known.len(), ids.oldest_first.len());
    }

    #[test]
    fn least_recent_publisher_is_forgotten_first() {
        let mark = |publisher: usize, pseq| PublisherMark { publisher: publisher.to_string().into(), pseq };
        let mut marks = PublisherMarks::default();
        for publisher in 0..PUBLISHERS_MAX {
            marks.note(&mark(publisher, 5), RecordOrigin::Client);
        }
        assert!(marks.covers(&mark(0, 5)) && marks.covers(&mark(0, 4)) && !marks.covers(&mark(0, 6)));
        marks.note(&mark(0, 6), RecordOrigin::Client);
        marks.note(&mark(99, 1), RecordOrigin::Client);
        assert!(marks.covers(&mark(0, 6)) && !marks.covers(&mark(1, 5)) && marks.covers(&mark(99, 1)));
    }
}
