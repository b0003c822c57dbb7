//! Merges the files of a series into one list of bars, which has the same effect as importing them one after the other.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Range,
};

use bytes::Bytes;
use tickwire_quotes::{Decimal, Interval, TableBar};

use super::{
    Args,
    series::{Input, Target},
    spool::{Bucket, Origin, SpooledBar, WINDOW_BARS},
};
use crate::failure::{Failure, Outcome};

pub(super) struct Merge<'a> {
    args: &'a Args,
    input: &'a Input,
    target: &'a Target,
    /// With a replaced range from the user, all files count as one table.
    is_one_table: bool,
    /// The times that the files replace, in order.
    periods: Vec<Period>,
}

/// The time of one file, or of several that overlap.
struct Period {
    time: Range<i64>,
    files: Vec<(usize, Range<i64>)>,
}

/// The bars of one bucket.
#[derive(Default)]
pub(super) struct Window {
    pub(super) bars: BTreeMap<i64, SpooledBar>,
    /// The number of rows that repeat another one, contradict it, or give way to another file.
    pub(super) dropped: u64,
    /// Describes the first of the contradictions that `--skip-invalid` has left out.
    pub(super) conflict: Option<String>,
}

/// The rows of one table in a window.
#[derive(Default)]
struct TableRows {
    file: usize,
    bars: BTreeMap<i64, SpooledBar>,
    conflicts: BTreeSet<i64>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(args: &'a Args, input: &'a Input, series: usize) -> Result<Self, Failure> {
        let target = &input.series[series].target;
        let is_one_table = args.replace && (args.from.is_some() || args.until.is_some());
        let periods = if args.replace && !is_one_table { periods(input, series, target.interval)? } else { Vec::new() };
        Ok(Self { args, input, target, is_one_table, periods })
    }

    /// The times between the files, whose stored bars a replacement keeps.
    pub(super) fn kept(&self) -> Vec<Range<i64>> {
        self.periods.windows(2).map(|pair| pair[0].time.end..pair[1].time.start).filter(|it| !it.is_empty()).collect()
    }

    pub(super) fn window(&self, bucket: &Bucket) -> Result<Window, Failure> {
        let mut window = Window::default();
        let mut table = TableRows::default();
        let mut guessed = BTreeMap::new();
        let mut rows = 0;

        self.input.spool.read(bucket, |bar| {
            let origin = bar.origin;
            rows += u64::from(!bar.row.is_empty());
            if std::mem::replace(&mut table.file, origin.file) != origin.file && !self.is_one_table {
                self.add_table(&mut table, &mut window);
            }
            self.check_guess(&bar, &mut guessed)?;
            self.add_row(bar, &mut table, &mut window)?;
            if table.bars.len().max(window.bars.len()) > WINDOW_BARS.into() {
                let reason = format!("the rows before it are closer together than {}", self.target.interval);
                return Err(self.input.invalid_row(origin, &reason));
            }
            Ok(())
        })?;

        self.add_table(&mut table, &mut window);
        window.dropped = rows - window.bars.values().filter(|bar| !bar.row.is_empty()).count() as u64;
        Ok(window)
    }

    /// Refuses two files with different prices for one bar, if only their names say that they are of the same symbol.
    /// `guessed` has the first such row for each start.
    fn check_guess(&self, bar: &SpooledBar, guessed: &mut BTreeMap<i64, (Origin, Bytes)>) -> Outcome {
        let origin = bar.origin;
        let files = &self.input.guessed_files;
        if files.len() < 2 || !files.contains(&origin.file) || bar.row.is_empty() {
            return Ok(());
        }

        let (first, row) = guessed.entry(origin.start).or_insert_with(|| (origin, bar.row.clone()));
        if first.file == origin.file || prices(row).eq(prices(&bar.row)) {
            return Ok(());
        }

        let Target { symbol, interval, .. } = self.target;
        let reason = format!(
            "{} has other prices in line {} of {}, but both file names give the symbol {symbol}\n\
             import each instrument with its own --symbol; if both files are of {symbol}, add --symbol {symbol}",
            TableBar::show_time(origin.start, *interval),
            first.line,
            self.input.files[first.file],
        );
        Err(self.input.invalid_row(origin, &reason))
    }

    fn add_row(&self, bar: SpooledBar, table: &mut TableRows, window: &mut Window) -> Outcome {
        let origin = bar.origin;
        let known = table.bars.get(&origin.start).filter(|known| !known.row.is_empty());
        let Some(known) = known.filter(|known| !bar.row.is_empty() && known.row != bar.row) else {
            add_first(&mut table.bars, bar);
            return Ok(());
        };
        let Origin { start, file, line } = known.origin;
        let file = if file == origin.file { String::new() } else { format!(" of {}", self.input.files[file]) };
        let reason =
            format!("{} occurs twice, also in line {line}{file}", TableBar::show_time(start, self.target.interval));
        if !self.args.skip_invalid {
            let advice = if self.args.replace { "" } else { "\n--skip-invalid leaves out such rows" };
            return Err(self.input.invalid_row(origin, &format!("{reason}{advice}")));
        }
        table.conflicts.insert(start);
        window
            .conflict
            .get_or_insert_with(|| format!("{}: line {}: {reason}", self.input.files[origin.file], origin.line));
        Ok(())
    }

    /// Moves the rows of a table into the window. The first file with a bar wins, unless a later one replaces its time.
    fn add_table(&self, table: &mut TableRows, window: &mut Window) {
        while let Some((start, mut bar)) = table.bars.pop_first() {
            if table.conflicts.remove(&start) {
                bar.row.clear();
            }
            let period = self.periods.get(self.periods.partition_point(|period| period.time.end <= start));
            let mut files = period.into_iter().flat_map(|period| &period.files);
            if !files.any(|(file, time)| *file > bar.origin.file && time.contains(&start)) {
                add_first(&mut window.bars, bar);
            }
        }
    }
}

/// The open, high, low and close in a row of [`TableBar::HEADER`]. They are numbers, so that 2.5 equals 2.50.
fn prices(row: &[u8]) -> impl Iterator<Item = Option<Decimal>> {
    row.split(|byte| *byte == b',').skip(1).take(4).map(|cell| Decimal::parse_signed(cell).ok())
}

/// Adds a bar, unless its time already has a valid one.
fn add_first(bars: &mut BTreeMap<i64, SpooledBar>, bar: SpooledBar) {
    match bars.entry(bar.origin.start) {
        Entry::Vacant(free) => _ = free.insert(bar),
        Entry::Occupied(mut known) if known.get().row.is_empty() => _ = known.insert(bar),
        Entry::Occupied(_) => {}
    }
}

fn periods(input: &Input, series: usize, interval: Interval) -> Result<Vec<Period>, Failure> {
    let mut files = BTreeMap::<usize, Range<i64>>::new();
    for bucket in input.spool.buckets(series) {
        input.spool.read(bucket, |SpooledBar { origin: Origin { start, file, .. }, .. }| {
            let time = files.entry(file).or_insert(start..start);
            *time = time.start.min(start)..time.end.max(start.saturating_add(interval.micros()));
            Ok(())
        })?;
    }
    let mut files = Vec::from_iter(files);
    files.sort_by_key(|(_, time)| time.start);
    let mut periods = Vec::<Period>::new();
    for (file, time) in files {
        match periods.last_mut().filter(|last| time.start < last.time.end) {
            Some(last) => {
                last.time.end = last.time.end.max(time.end);
                last.files.push((file, time));
            }
            None => periods.push(Period { time: time.clone(), files: vec![(file, time)] }),
        }
    }
    Ok(periods)
}
