//! Reads the files of an import, and decides which symbol and series gets each bar.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use jiff::Timestamp;
use tickwire_quotes::{
    BarOptions, BarRow, BarTable, BarTableError, BarTimes, Interval, Likeness, Symbol, TableBar, Verdict, Verdicts,
    text::Line,
};

use super::{
    Args,
    calendar::{FileCalendar, NodeCalendar},
    files::{InputFile, Listing},
    spool::{Origin, Spool},
};
use crate::{
    failure::{Failure, Outcome},
    output::count,
    progress::Progress,
    times,
};

/// The most invalid rows that are listed. More are only counted.
const LISTED_MAX: usize = 20;

const INVALID: Verdict = Verdict::Skipped("with errors");
const OUTSIDE_RANGE: Verdict = Verdict::Skipped("outside of --from and --until");
const NOT_SELECTED: Verdict = Verdict::Skipped("of symbols that --only leaves out");
const UNUSABLE_SYMBOL: Verdict =
    Verdict::Skipped("whose symbol has unsupported characters; --only and --symbol rename it");

/// The series of a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Price {
    Trade,
    Mid,
}

impl Price {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Trade => "trade",
            Self::Mid => "mid",
        }
    }
}

/// The place of bars in the server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Target {
    pub(super) symbol: Symbol,
    pub(super) interval: Interval,
    pub(super) price: Price,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.symbol, self.interval, self.price.name())
    }
}

/// The starts of bars from `from` up to, but not including, `to`. `None` leaves a side to the bars.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) from: Option<i64>,
    pub(super) to: Option<i64>,
}

impl Limits {
    fn contains(self, start: i64) -> bool {
        self.from.is_none_or(|from| from <= start) && self.to.is_none_or(|to| start < to)
    }
}

/// The bars that all files have for a target.
pub(super) struct Series {
    pub(super) target: Target,
    pub(super) limits: Limits,
    pub(super) bars: u64,
    has_traded: bool,
    /// Whether it has the mid price only because all its volumes are 0.
    pub(super) is_price_guessed: bool,
}

impl Series {
    const fn new(target: Target, limits: Limits) -> Self {
        Self { target, limits, bars: 0, has_traded: false, is_price_guessed: false }
    }
}

/// The content of all files.
#[derive(Default)]
pub(super) struct Input {
    pub(super) files: Vec<InputFile>,
    /// The indexes of the files whose symbols come from their names.
    pub(super) guessed_files: HashSet<usize>,
    pub(super) series: Vec<Series>,
    pub(super) spool: Spool,
    pub(super) verdicts: Verdicts,
    notes: BTreeSet<String>,
    invalid_rows: Vec<String>,
}

impl Input {
    pub(super) fn read(args: &Args, calendar: &NodeCalendar, progress: &Progress) -> Result<Self, Failure> {
        let Listing { files, left_out } = Listing::of(&args.paths)?;
        progress.begin("reading", files.iter().map(|file| file.bytes).sum());
        let columns = args.columns.clone().unwrap_or_default();
        let mut reader = Reader {
            args,
            calendar,
            progress,
            options: BarOptions { interval: args.interval, columns, times: args.times },
            input: Self::default(),
            open_series: HashMap::new(),
            renamed: None,
            has_rows: false,
            bytes_read: Arc::default(),
        };
        files.iter().enumerate().try_for_each(|(index, file)| reader.read_file(index, file))?;
        if let Some(first) = left_out.first() {
            let files = count(left_out.len(), "file");
            reader.input.notes.insert(format!("left out {files} of other types, such as {}", first.display()));
        }
        Ok(Self { files, ..reader.finish()? })
    }

    pub(super) fn bars(&self) -> u64 {
        self.series.iter().map(|series| series.bars).sum()
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.notes.iter().chain(&self.invalid_rows).cloned().chain(self.verdicts.warnings())
    }

    pub(super) fn left_out(&self) -> serde_json::Value {
        let rows = |verdict| self.verdicts.rows(verdict);
        serde_json::json!({"without_prices": rows(BarRow::WITHOUT_PRICES), "outside_range": rows(OUTSIDE_RANGE), "invalid": rows(INVALID)})
    }

    pub(super) fn invalid_row(&self, origin: Origin, reason: &str) -> Failure {
        self.files[origin.file].failure(format_args!("line {}: {reason}", origin.line))
    }

    /// Vendors write the volume 0 for currencies, whose live bars are those of the mid price.
    fn move_untraded_to_mid(&mut self) {
        let traded = self.series.iter().filter(|series| series.has_traded);
        let traded: HashSet<Symbol> = traded.map(|series| series.target.symbol.clone()).collect();
        for Series { target, is_price_guessed, .. } in &mut self.series {
            if target.price == Price::Trade && !traded.contains(&target.symbol) {
                target.price = Price::Mid;
                *is_price_guessed = true;
                self.notes.insert(
                    "symbols without any volume get bars of the mid price, unless their imported history has trades; --price trade changes this".to_owned(),
                );
            }
        }
    }
}

struct Reader<'a> {
    args: &'a Args,
    calendar: &'a NodeCalendar,
    progress: &'a Progress,
    options: BarOptions,
    input: Input,
    /// The indexes of the series.
    open_series: HashMap<Target, usize>,
    /// The symbol of the files that `--symbol` replaces.
    renamed: Option<String>,
    has_rows: bool,
    bytes_read: Arc<AtomicU64>,
}

/// A line, and what is known about its file.
struct Place<'a> {
    index: usize,
    file: &'a InputFile,
    table: &'a BarTable,
    limits: Limits,
    /// Whether the name of the file can stand for a symbol.
    trusts_name: bool,
    line: u64,
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: line {}", self.file, self.line)
    }
}

impl Reader<'_> {
    fn read_file(&mut self, index: usize, file: &InputFile) -> Outcome {
        let mut open = file.open(self.bytes_read.clone())?;
        let Some(mut table) = open.detect(&self.options)? else {
            self.input.notes.insert(format!("{file} has no rows"));
            return Ok(());
        };
        self.has_rows = true;
        if table.has_quotes() && self.args.price == Some(Price::Trade) {
            return Err(file.failure("the table has bids and asks, but --price is trade"));
        }
        let limits = self.limits(table.interval())?;
        let trusts_name = self.trusts_name(&table)?;
        if trusts_name && self.args.symbol.is_none() {
            self.input.guessed_files.insert(index);
        }

        let calendar = FileCalendar { node: self.calendar, args: self.args, file_symbol: table.file_symbol().cloned() };
        let mut rows = Vec::new();
        open.for_each_line(|Line { number: line, bytes: text, ended, .. }| {
            if line % 4_096 == 1 {
                self.progress.show(self.bytes_read.load(Ordering::Relaxed), file);
            }
            table.read(line, text, ended, &calendar, |cell, row| {
                rows.push((cell.map(|cell| String::from_utf8_lossy(cell).into_owned()), row));
            });
            self.calendar.check()?;
            let place = Place { index, file, table: &table, limits, trusts_name, line };
            for (cell, row) in rows.drain(..) {
                let verdict = self.take_row(cell.as_deref(), row, &place)?;
                self.input.verdicts.add(verdict, &place);
            }
            Ok(())
        })?;
        if self.args.replace && self.input.verdicts.rows(BarRow::WITHOUT_PRICES) > 0 {
            self.input.notes.insert("--replace removes the stored bars at the times of rows without prices".to_owned());
        }
        self.input.notes.extend(table.notes());
        Ok(())
    }

    /// Whether the name of a table's file stands for its symbol.
    fn trusts_name(&self, table: &BarTable) -> Result<bool, Failure> {
        let Some((symbol, likeness)) = table.file_symbol().zip(table.file_symbol_likeness()) else { return Ok(false) };
        let is_renamed = self.args.symbol.is_some();
        let is_selected = !self.args.only.is_empty() && self.args.selects(symbol.as_str());

        match likeness {
            Likeness::Symbol => Ok(true),
            _ if is_selected => Ok(true),
            // A name tells the files of two instruments apart, even if it is not their symbol.
            Likeness::Name if is_renamed || !self.args.only.is_empty() => Ok(true),
            Likeness::Description if is_renamed => Ok(false),
            Likeness::Name | Likeness::Description => self.calendar.is_listed(symbol),
        }
    }

    /// Applies the user's options to a row with this cell of the symbol.
    fn take_row(&mut self, cell: Option<&str>, row: BarRow, place: &Place<'_>) -> Result<Verdict, Failure> {
        // The apostrophe keeps a spreadsheet from reading the symbol as a formula or a number.
        let cell = cell.map(|cell| cell.strip_prefix('\'').unwrap_or(cell));
        let name = cell.or(place.table.file_symbol().filter(|_| place.trusts_name).map(Symbol::as_str));
        let is_unusable = self.args.symbol.is_none() && cell.is_some_and(|cell| Symbol::new(cell).is_err());
        let (start, bar, verdict) = match row {
            BarRow::Skipped(verdict) => return Ok(verdict),
            _ if name.is_some_and(|name| !self.args.selects(name)) => return Ok(NOT_SELECTED),
            BarRow::Invalid(_, Some(start)) if !place.limits.contains(start) => return Ok(OUTSIDE_RANGE),
            BarRow::Invalid(error, start) => (start.filter(|_| !is_unusable), None, self.skip_row(place.file, &error)?),
            _ if is_unusable && cell == Some("") => {
                let error = BarTableError { line: Some(place.line), message: "the symbol is missing".to_owned() };
                return self.skip_row(place.file, &error);
            }
            _ if is_unusable => return Ok(UNUSABLE_SYMBOL),
            BarRow::Missing(start) => (Some(start), None, BarRow::WITHOUT_PRICES),
            BarRow::Bar(bar, verdict) => (Some(bar.start), Some(bar), verdict),
        };
        let Some(start) = start else { return Ok(verdict) };
        // The user's own files of one symbol can have any names.
        let name = name.filter(|_| cell.is_some() || place.file.is_in_folder || self.args.symbol.is_none());
        let symbol = self.symbol(name).map_err(|reason| Failure::failed(format!("{place}: {reason}")))?;
        let series = self.series(symbol, place.table, place.limits);
        match bar {
            Some(bar) => self.add(series, &bar, place.index)?,
            None => self.mark_skipped(series, start, place.line, place.index)?,
        }
        Ok(if place.limits.contains(start) { verdict } else { OUTSIDE_RANGE })
    }

    fn skip_row(&mut self, file: &InputFile, error: &BarTableError) -> Result<Verdict, Failure> {
        if !self.args.skip_invalid {
            let advice = match self.args.replace {
                _ if error.message.contains(" --") => "",
                true => "\n--replace needs valid rows; correct this one, or exclude it with --from and --until",
                false => "\n--skip-invalid leaves out such rows",
            };
            return Err(file.failure(format_args!("{error}{advice}")));
        }
        if self.input.invalid_rows.len() < LISTED_MAX {
            self.input.invalid_rows.push(format!("{file}: {error}"));
        }
        Ok(INVALID)
    }

    /// The symbol that gets the rows with this name.
    fn symbol(&mut self, name: Option<&str>) -> Result<Symbol, String> {
        let Some(symbol) = &self.args.symbol else {
            let name = name.ok_or("neither the table nor the name of its file shows the symbol; add --symbol")?;
            return Symbol::new(name).map_err(|error| error.to_string());
        };
        if let Some(name) = name {
            let first = self.renamed.get_or_insert_with(|| name.to_owned());
            if first.as_str() != name {
                return Err(format!(
                    "--symbol {symbol} would get the bars of both {first:?} and {name:?}; choose one with --only"
                ));
            }
        }
        Ok(symbol.clone())
    }

    fn series(&mut self, symbol: Symbol, table: &BarTable, limits: Limits) -> usize {
        let price = self.args.price.unwrap_or(if table.has_volume() { Price::Trade } else { Price::Mid });
        *self.open_series.entry(Target { symbol, interval: table.interval(), price }).or_insert_with_key(|target| {
            self.input.series.push(Series::new(target.clone(), limits));
            self.input.series.len() - 1
        })
    }

    fn add(&mut self, index: usize, bar: &TableBar, file: usize) -> Outcome {
        let series = &mut self.input.series[index];
        series.has_traded |= bar.volume.is_some_and(|volume| !volume.is_zero());
        if !series.limits.contains(bar.start) {
            return Ok(());
        }
        series.bars += 1;
        let interval = series.target.interval;
        self.spool(index, Origin { start: bar.start, file, line: bar.line }, |row| bar.write_row(interval, row))
    }

    /// Notes the time of an invalid row, so that readers see a gap there.
    fn mark_skipped(&mut self, index: usize, start: i64, line: u64, file: usize) -> Outcome {
        let Series { target, limits, .. } = &self.input.series[index];
        let is_marked = !self.args.replace && limits.contains(start) && start % target.interval.micros() == 0;
        if is_marked { self.spool(index, Origin { start, file, line }, |_| {}) } else { Ok(()) }
    }

    fn spool(&mut self, index: usize, origin: Origin, write: impl FnOnce(&mut Vec<u8>)) -> Outcome {
        self.input.spool.push(index, self.input.series[index].target.interval, origin, write).map_err(|error| {
            let folder = std::env::temp_dir();
            Failure::failed(format!(
                "cannot write a temporary file in {}: {error}; set TMPDIR to another directory",
                folder.display()
            ))
        })
    }

    fn limits(&self, interval: Interval) -> Result<Limits, Failure> {
        let limit = |option: &str, text: Option<&str>, side| {
            let text = text.map(|text| times::spelled_out(text, side, Timestamp::now()));
            let limit = text.map(|text| self.options.columns.limit(&text, side, interval)).transpose();
            limit.map_err(|error| Failure::usage(format!("{option}: {error}")))
        };
        let from = limit("--from", self.args.from.as_deref(), BarTimes::Start)?;
        let to = limit("--until", self.args.until.as_deref(), BarTimes::End)?;
        if from.zip(to).is_some_and(|(from, to)| from >= to) {
            return Err(Failure::usage("--until must be later than --from"));
        }
        Ok(Limits { from, to })
    }

    fn finish(mut self) -> Result<Input, Failure> {
        match self.args {
            _ if self.input.bars() > 0 => {}
            // An empty table removes a range, but only if the user has named all of it.
            Args {
                replace: true,
                from: Some(_),
                until: Some(_),
                symbol: Some(symbol),
                interval: Some(interval),
                price: Some(price),
                ..
            } if !self.has_rows => {
                let target = Target { symbol: symbol.clone(), interval: *interval, price: *price };
                self.input.series.push(Series::new(target, self.limits(*interval)?));
            }
            Args { only, .. } => {
                let selection = if only.is_empty() { String::new() } else { format!(" of {}", only.join(", ")) };
                let lines: Vec<_> =
                    [format!("found no bars{selection}")].into_iter().chain(self.input.warnings()).collect();
                return Err(Failure::failed(lines.join("\n")));
            }
        }
        if self.args.price.is_none() {
            self.input.move_untraded_to_mid();
        }
        Ok(self.input)
    }
}
