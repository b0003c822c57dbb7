//! Imports, repairs and quotes in any order give the bars of the minutes that are left.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tickwire_quotes::Decimal;

use super::{longer::merged, *};
use crate::{
    AnyBar, Bar, Interval,
    builder::{BarBuilder, Bounds},
    tests::symbol,
    timed::TimedBar,
};

const MINUTE: i64 = Interval::Minute.micros();

/// An owner with all bars in its memory, and the rows of all versions in its stores.
struct Owner {
    builder: BarBuilder,
    rows: Vec<(Interval, ImportedRow)>,
}

impl Owner {
    fn stored(&self, interval: Interval) -> ImportedSeries {
        let mut series = ImportedSeries::new(interval);
        // An older copy arrives last.
        self.rows.iter().rev().filter(|row| row.0 == interval).for_each(|row| series.add(row.1.clone()).unwrap());
        series
    }

    /// Returns the number of changed rows.
    fn import(&mut self, import: &BarImport) -> usize {
        let import = BarImport::from_wire(&import.to_wire()).unwrap();
        let mut levels = Vec::new();
        for (interval, time) in import.levels() {
            let live = self.builder.live_bars(&symbol("X"), interval, time.start, time.end, usize::MAX);
            levels.push(ImportLevel {
                live: live.into_iter().map(AnyBar::from).collect(),
                imported: self.stored(interval),
            });
            let newer = self.builder.imports(&symbol("X")).map(|(recent, _)| recent.following(interval, &time));
            newer.into_iter().flatten().for_each(|row| levels.last_mut().unwrap().imported.add(row).unwrap());
        }
        import.apply(&mut levels, None);
        let before = self.rows.len();
        for ImportLevel { mut imported, .. } in levels {
            self.rows.extend(imported.take_unsaved(before as u64 + 1).into_iter().map(|row| (imported.interval, row)));
        }
        let mut recent = RecentImports::default();
        Interval::ALL.into_iter().for_each(|interval| recent.set(self.stored(interval), i64::MIN));
        assert!(self.builder.set_imports(&symbol("X"), Some(recent)));
        self.rows.len() - before
    }
}

fn minute(number: i64, price: u8) -> AnyBar {
    TimedBar::<Bar>::new(number * MINUTE, 0, Decimal::from_parts(price.into(), 0).unwrap(), ()).bar.into()
}

proptest! {
    #[test]
    fn longer_bars_are_those_of_the_minutes(
        steps in prop::collection::vec((0..4, 1_i64..40, prop::collection::vec(prop::option::of(1_u8..), 1..12)), 1..30),
    ) {
        let bounds = Bounds { bars: [2_000; Interval::ALL.len()], symbols: 1, is_saved: false };
        let mut owner = Owner { builder: BarBuilder::new(bounds), rows: Vec::new() };
        let mut expected = BTreeMap::<i64, AnyBar>::new();
        // The bars cross the start of 1970, where rows, hours and days end.
        let mut now = -90;
        for (kind, distance, prices) in steps {
            let first = if kind < 2 { now } else { now - distance };
            let end = if kind < 2 { now + prices.len() as i64 } else { now.min(first + prices.len() as i64) };
            let kept = (kind == 3 && distance % 3 == 0).then_some((first + 2) * MINUTE..(first + 4) * MINUTE);
            let is_kept = |start: &i64| kept.as_ref().is_some_and(|time| time.contains(start));
            let bars = (first..end).zip(prices).filter_map(|(it, price)| Some(minute(it, price?)));
            let bars: Vec<_> = bars.filter(|any| !is_kept(&any.bar.start)).collect();
            let replaced = (kind == 3).then_some(first * MINUTE..end * MINUTE);
            expected.retain(|start, _| is_kept(start) || !replaced.as_ref().is_some_and(|time| time.contains(start)));
            for any in &bars {
                expected.entry(any.bar.start).or_insert(*any);
            }
            if kind < 2 {
                now = end;
                for AnyBar { bar, .. } in bars {
                    owner.builder.apply(&symbol("X"), bar.start, bar.close);
                }
            } else {
                let import = BarImport { interval: Interval::Minute, bars, replaced, kept: Vec::from_iter(kept) };
                owner.import(&import);
                prop_assert_eq!(owner.import(&import), 0, "a repeat changes no row");
            }
            for interval in Interval::ALL.into_iter().filter(|it| *it >= Interval::Minute && distance % 2 == 0) {
                let minutes: Vec<_> = expected.values().copied().collect();
                let start = |any: &AnyBar| grid::round_down(any.bar.start, interval);
                let whole = |parts: &[AnyBar]| Bar { start: start(&parts[0]), ..merged(parts.iter().rev().copied()).unwrap().bar };
                let wanted: Vec<_> = minutes.chunk_by(|one, next| start(one) == start(next)).map(whole).collect();
                let shown = owner.builder.bars(&symbol("X"), interval, i64::MIN, i64::MAX, usize::MAX);
                prop_assert_eq!(Vec::from_iter(shown.into_iter().map(|bar| Bar { revision: 0, ..bar })), wanted);
            }
        }
    }
}
