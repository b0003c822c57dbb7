//! The deltas that wait for a snapshot.
//!
//! Sizes are absolute, so only the last change of each price matters. The memory therefore depends on the number of
//! prices that move, and neither on the rate of deltas nor on the age of the snapshot.

use std::collections::BTreeMap;

use tickwire_quotes::{BookFields, BookKind, Decimal, Level};

/// An unbroken run of deltas.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The number of the oldest snapshot that the run continues.
    after: u64,
    /// The number of its last delta.
    last: u64,
    /// The last change of each bid and of each ask, by price.
    sides: [BTreeMap<Decimal, Change>; 2],
}

#[derive(Debug)]
struct Change {
    level: Level,
    seq: u64,
}

impl Backlog {
    /// Adds a delta to a run, or begins a new run after a gap. Beyond `levels_max`, the older half is forgotten.
    pub(super) fn extend(run: Option<Self>, delta: &BookFields, levels_max: usize) -> Option<Self> {
        let Some(seq) = delta.seq else { return run };
        let prev = delta.prev.unwrap_or(seq.saturating_sub(1)).min(seq);
        let mut run = match run {
            // An overlapping connection repeats deltas.
            Some(run) if (run.after..=run.last).contains(&seq) => return Some(run),
            Some(run) if (prev..seq).contains(&run.last) => run,
            _ => Self { after: prev, last: seq, sides: Default::default() },
        };

        run.last = seq;
        for (side, levels) in run.sides.iter_mut().zip([&delta.bids, &delta.asks]) {
            side.extend(levels.iter().map(|&level| (level.price, Change { level, seq })));
        }
        if run.sides.iter().map(BTreeMap::len).sum::<usize>() > levels_max {
            run.forget_older_half();
        }
        Some(run)
    }

    /// One delta with all changes after the snapshot with this number. `None` if that is too old for the run.
    pub(super) fn since(&self, snapshot: u64) -> Option<BookFields> {
        if snapshot < self.after {
            return None;
        }

        let newer =
            |side: &BTreeMap<_, Change>| side.values().filter(|it| it.seq > snapshot).map(|it| it.level).collect();
        let [bids, asks] = self.sides.each_ref().map(newer);
        Some(BookFields {
            kind: BookKind::Delta,
            seq: Some(self.last.max(snapshot)),
            bids,
            asks,
            ..BookFields::default()
        })
    }

    fn forget_older_half(&mut self) {
        let mut numbers: Vec<_> = self.sides.iter().flat_map(BTreeMap::values).map(|change| change.seq).collect();
        let middle = numbers.len() / 2;
        self.after = *numbers.select_nth_unstable(middle).1;
        self.sides.iter_mut().for_each(|side| side.retain(|_, change| change.seq > self.after));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tickwire_quotes::{Book, BookRecord};

    use super::*;

    fn delta(seq: u64, price: u8, size: u8) -> BookFields {
        let [price, size] = [price, size].map(|number| number.to_string().parse().unwrap());
        BookFields { kind: BookKind::Delta, seq: Some(seq), bids: vec![Level { price, size }], ..BookFields::default() }
    }

    fn run_of(numbers: &[u64]) -> Backlog {
        numbers.iter().fold(None, |run, &seq| Backlog::extend(run, &delta(seq, 1, 1), 9)).unwrap()
    }

    #[test]
    fn gap_or_renumbering_begins_a_new_run_but_a_repeat_does_not() {
        let range = |numbers: &[u64]| (run_of(numbers).after, run_of(numbers).last);
        assert_eq!(range(&[5, 6, 7, 6, 7, 8]), (4, 8));
        assert_eq!(range(&[5, 6, 8, 9]), (7, 9));
        assert_eq!(range(&[5, 6, 1, 2]), (0, 2));
        assert!(run_of(&[5, 6]).since(3).is_none());
    }

    proptest! {
        #[test]
        fn any_snapshot_that_joins_gives_the_newest_book(
            changes in prop::collection::vec((1..20_u8, 0..3_u8), 1..60),
            levels_max in 1..25_usize,
        ) {
            let empty = BookFields { kind: BookKind::Snapshot, seq: Some(0), ..BookFields::default() };
            let mut newest = Book::new(&BookRecord::new(empty).unwrap(), Book::LEVELS_MAX);
            let mut snapshots = vec![newest.clone()];
            let mut run = None;
            for (seq, (price, size)) in (1..).zip(changes) {
                run = Backlog::extend(run, &delta(seq, price, size), levels_max);
                newest.apply(&BookRecord::new(delta(seq, price, size)).unwrap());
                snapshots.push(newest.clone());
            }

            let run = run.unwrap();
            prop_assert!(run.sides[0].len() <= levels_max);
            for (seq, mut book) in (0..).zip(snapshots) {
                let Some(rest) = run.since(seq) else {
                    prop_assert!(levels_max < 19 && Some(seq) < newest.seq());
                    continue;
                };
                book.apply(&BookRecord::new(rest).unwrap());
                prop_assert_eq!(book.seq(), newest.seq());
                prop_assert_eq!(Vec::from_iter(book.bids().levels()), Vec::from_iter(newest.bids().levels()));
            }
        }
    }
}
