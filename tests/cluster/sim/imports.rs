//! Imports and repairs minutes at changing owners with wrong clocks. Each row is in two folders, and readers lack one of the folders.

use std::collections::BTreeMap;

use fastrand::Rng;
use tickwire_bars::{AnyBar, Bar, BarImport, ImportLevel, ImportMutation, ImportedRow, ImportedSeries, Interval};
use tickwire_faults::mutate;
use tickwire_market::Decimal;

use crate::seeds::{mutate_named, try_seeds};

const NODES: usize = 4;
const STEPS: u64 = 40;
const MINUTE: i64 = Interval::Minute.micros();

type Folder = BTreeMap<(Interval, i64), ImportedRow>;

fn read(folders: &[Folder], interval: Interval) -> ImportedSeries {
    let mut series = ImportedSeries::new(interval);
    let rows = folders.iter().flatten().filter(|(key, _)| key.0 == interval);
    rows.for_each(|(_, row)| series.add(row.clone()).unwrap());
    series
}

fn random_import(random: &mut Rng) -> BarImport {
    let first = random.i64(230..270);
    let bar = |minute| {
        let price = Decimal::from_parts(random.u128(1..1_000), 0).unwrap();
        let bar = Bar {
            start: minute * MINUTE,
            open: price,
            high: price,
            low: price,
            close: price,
            count: 1,
            revision: 0,
            gap: false,
        };
        random.bool().then_some(AnyBar::from(bar))
    };
    let bars = (first..first + 10).filter_map(bar).collect();
    BarImport {
        interval: Interval::Minute,
        bars,
        replaced: random.bool().then_some(first * MINUTE..(first + 10) * MINUTE),
        kept: Vec::new(),
    }
}

fn changing_owners(seed: u64) -> Result<(), String> {
    let mut random = Rng::with_seed(seed);
    let mut folders = vec![Folder::new(); NODES];
    let mut highs = BTreeMap::new();
    for step in 0..STEPS {
        let import = random_import(&mut random);
        highs.retain(|start, _| !import.replaced.as_ref().is_some_and(|time| time.contains(start)));
        for AnyBar { bar, .. } in &import.bars {
            highs.entry(bar.start).or_insert(bar.high);
        }
        let level = |(interval, _)| ImportLevel { live: Vec::new(), imported: read(&folders, interval) };
        let mut levels: Vec<_> = import.levels().into_iter().map(level).collect();
        import.apply(&mut levels, None);
        let version = ImportLevel::next_version(&levels, step + random.u64(1..20));
        for ((interval, _), mut level) in import.levels().into_iter().zip(levels) {
            for row in level.imported.take_unsaved(version) {
                folders[..2].iter_mut().for_each(|folder| drop(folder.insert((interval, row.number), row.clone())));
            }
        }
        random.shuffle(&mut folders);
        let shown = |interval| {
            let series = read(&folders[1..], interval);
            BTreeMap::from_iter(series.over(std::iter::empty(), 0..i64::MAX).map(|any| (any.bar.start, any.bar.high)))
        };
        if shown(Interval::Minute) != highs || shown(Interval::Day).get(&0) != highs.values().max() {
            return Err(format!("a reader sees outdated bars after import {step}"));
        }
    }
    Ok(())
}

#[test]
fn any_seed_shows_the_last_import() {
    let _active = mutate_named(ImportMutation::ALL);
    try_seeds(|seed| changing_owners(seed).err());
}

#[test]
fn simulator_finds_each_mutation_of_imports() {
    for mutation in [ImportMutation::LastCopyWins, ImportMutation::VersionFromClock] {
        let _active = mutate(mutation);
        assert!((0..20).any(|seed| changing_owners(seed).is_err()), "no seed finds {mutation:?}");
    }
}
