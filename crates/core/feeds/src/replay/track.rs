//! A track: all recordings of one source in order, as ticks on the time line of the playback.

mod depth;

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};

use parking_lot::Mutex;
use smol_str::SmolStr;
use tickwire_quotes::{
    SignedSymbols, Symbol,
    table::RowTime,
    text::{ReadError, Usage},
};

use super::{
    BadInput, Problem, Warnings,
    books::BookJoin,
    clock::{PAUSE_SHORTENED, TrackClock},
    message::Content,
    naming::{self, SymbolMap, UnnamedSource},
    reader::{Instrument, Reader, Row},
    recording::{Layout, Recording},
};
use crate::{Tick, venue_trade::TradeStream};

/// The most problems of a file that are reported. Further ones are only counted.
const PROBLEMS_REPORTED_MAX: u64 = 20;
/// The most names of instruments whose symbols a track remembers. A wrong file can have another name in each row.
const NAMES_MAX: usize = 100_000;
const HOUR_NS: i64 = 3_600_000_000_000;
const DAY_NS: i64 = 24 * HOUR_NS;

/// The options that all tracks share.
#[derive(Debug, Clone)]
pub(super) struct TrackOptions {
    pub(super) symbols: Arc<SymbolMap>,
    pub(super) signed: SignedSymbols,
    /// If not empty, only these symbols are played.
    pub(super) only: Arc<[Symbol]>,
    /// The UTC time of day at which quote CSV files start. `None`: at their first quote.
    pub(super) csv_start: Option<Duration>,
    pub(super) repeat: bool,
    /// The number of the first pass in the ids of trades.
    pub(super) first_pass: u64,
    pub(super) keep_times: bool,
    pub(super) bytes_read: Arc<AtomicU64>,
    /// For each symbol the kind of its first trade, in any track. Trades of the other kind would double its volume.
    pub(super) trade_streams: Arc<Mutex<HashMap<Symbol, TradeStream>>>,
    pub(super) usage: Usage,
    pub(super) warnings: Warnings,
}

/// The input that could not be read since the last call.
#[derive(Debug, Default)]
pub struct Problems {
    /// The problems to show.
    pub reported: Vec<Problem>,
    /// The number of all problems, reported or not.
    pub total: u64,
}

/// Plays the files of one source in the order of their days. It reads line by line.
pub(super) struct Track {
    recordings: Vec<Recording>,
    options: TrackOptions,
    /// The symbol of files whose rows do not name it.
    own_symbol: Option<Symbol>,
    /// The symbols of instruments that the records name. `None` if an instrument is not played.
    named_symbols: HashMap<Box<str>, Option<Symbol>>,
    /// The venue's name of the only instrument in the open file. It is searched when a snapshot needs it.
    instrument_of_file: OnceLock<Option<SmolStr>>,
    content: Content,
    books: BookJoin,
    /// The ticks that are played before the next row is read.
    ready: VecDeque<Tick>,
    is_over: bool,
    clock: TrackClock,
    file: usize,
    reader: Option<Reader>,
    pass: u64,
    ticks_in_pass: u64,
    problems_of_file: u64,
    /// The number of quotes in the open file, whether they are played or not.
    quotes_in_file: u64,
    /// Whether a shortened pause of the open file was reported.
    pause_reported: bool,
    /// Whether times without a zone were reported.
    zone_reported: bool,
    /// The first symbol of the open file whose trades were skipped, because they are of the other kind.
    skipped_trades: Option<Symbol>,
    /// Whether a quote was skipped because it is before `csv_start`.
    skipped_start: bool,
    /// Whether the first CSV file ended before `csv_start`, so it is played from its first quote.
    from_first_tick: bool,
}

impl Track {
    /// Creates a track from the recordings of one source, sorted by day. There must be at least one.
    pub(super) fn new(recordings: Vec<Recording>, options: TrackOptions) -> Result<Self, UnnamedSource> {
        let named_by_file = recordings.iter().find(|recording| recording.has_one_instrument());
        let own_symbol = named_by_file.map(|recording| options.symbols.symbol_of_file(&recording.name)).transpose()?;
        Ok(Self {
            recordings,
            options,
            own_symbol,
            named_symbols: HashMap::new(),
            instrument_of_file: OnceLock::new(),
            content: Content::Prices,
            books: BookJoin::default(),
            ready: VecDeque::new(),
            is_over: false,
            clock: TrackClock::default(),
            file: 0,
            reader: None,
            pass: 0,
            ticks_in_pass: 0,
            problems_of_file: 0,
            quotes_in_file: 0,
            pause_reported: false,
            zone_reported: false,
            skipped_trades: None,
            skipped_start: false,
            from_first_tick: false,
        })
    }

    /// The source of files with one instrument. `None` for files that name their instruments in each record.
    pub(super) fn source(&self) -> Option<&str> {
        self.own_symbol.as_ref()?;
        self.recordings.first().map(|recording| recording.name.source())
    }

    /// Whether one of the files can be mapped under this name.
    pub(super) fn was_named(&self, source: &str) -> bool {
        self.recordings.iter().any(|recording| recording.name.mapping_keys().contains(&source))
    }

    /// The number of finished passes.
    pub(super) fn passes(&self) -> u64 {
        self.pass
    }

    /// The next tick. `None` at the end of the track. A repeated track has no end, unless it has no ticks.
    pub(super) fn next_tick(&mut self, problems: &mut Problems) -> Option<Tick> {
        while !self.is_over {
            if self.reader.is_none() && !self.open_file(problems) {
                if self.file < self.recordings.len() {
                    continue;
                }
                self.report_missing_snapshots(problems);
                if !self.begin_next_pass() {
                    self.is_over = true;
                    self.end_books();
                }
                continue;
            }
            if let Some(tick) = self.read_tick(problems) {
                self.ticks_in_pass += 1;
                return Some(tick);
            }
            self.end_file(problems);
        }
        self.ready.pop_front()
    }

    /// Opens the next file. If this fails, reports it and skips the file.
    fn open_file(&mut self, problems: &mut Problems) -> bool {
        let Some(recording) = self.recordings.get(self.file) else { return false };
        self.problems_of_file = 0;
        self.quotes_in_file = 0;
        self.instrument_of_file.take();
        self.pause_reported = false;
        self.skipped_start = false;
        match Reader::open(recording, self.options.bytes_read.clone(), self.options.usage) {
            Ok(reader) => {
                self.reader = Some(reader.with_content(self.content));
                true
            }
            Err(error) => {
                self.report(problems, 0, BadInput::Unreadable, format!("cannot be opened: {error}"));
                self.file += 1;
                false
            }
        }
    }

    fn end_file(&mut self, problems: &mut Problems) {
        self.reader = None;
        if self.pass == 0 && self.quotes_in_file == 0 && self.problems_of_file == 0 {
            let what = match self.recordings[self.file].layout {
                Layout::Table(_) => "has no quotes",
                _ => {
                    "has no best bid and ask, and no trades; of recorded streams, Binance's bookTicker, trade and aggTrade are played, and its depth if books are on"
                }
            };
            let file = self.recordings[self.file].shown.clone();
            // This is not counted, because nothing in the file is wrong.
            problems.reported.push(Problem { file, line: 0, kind: BadInput::Skipped, what: what.to_owned() });
        }
        if let Some(symbol) = self.skipped_trades.take().filter(|_| self.pass == 0) {
            let what = format!(
                "{symbol} is recorded with single trades and with aggregated ones; only the kind that came first is played, because both \
                 have the whole volume"
            );
            let file = self.recordings[self.file].shown.clone();
            problems.reported.push(Problem { file, line: 0, kind: BadInput::Skipped, what });
        }
        if self.ticks_in_pass == 0 && self.skipped_start {
            // The whole file is before `csv_start`. Its quotes are played from the beginning, because otherwise there would be none.
            self.from_first_tick = true;
        } else {
            self.file += 1;
            self.clock.cross_file();
        }
    }

    fn begin_next_pass(&mut self) -> bool {
        self.pass += 1;
        let silent = std::mem::take(&mut self.ticks_in_pass) == 0;
        if silent || !self.options.repeat {
            return false;
        }
        self.file = 0;
        self.clock.begin_pass();
        self.books.begin_pass();
        true
    }

    /// The next tick of the open file. `None` at its end.
    fn read_tick(&mut self, problems: &mut Problems) -> Option<Tick> {
        loop {
            if let Some(tick) = self.ready.pop_front() {
                return Some(tick);
            }
            let mut reader = self.reader.take()?;
            let step = match reader.next_row() {
                Ok(Some(Ok(row))) => Ok(row.map_or(Ok(None), |row| self.tick_of(row))),
                Ok(Some(Err(what))) => Ok(Err(what)),
                Ok(None) => return None,
                Err(error) => Err(error),
            };
            let number = reader.number();
            while let Some(warning) = reader.next_warning() {
                self.warn(&warning);
            }
            let step = match step {
                Ok(step) => step,
                Err(error) => {
                    let kind =
                        if matches!(error, ReadError::Truncated) { BadInput::Truncated } else { BadInput::Unreadable };
                    self.report(problems, number, kind, format!("{error}; the lines before it were played"));
                    return None;
                }
            };
            self.reader = Some(reader);
            match step {
                Ok(Some(tick)) => {
                    self.report_pause(problems, number);
                    return Some(tick);
                }
                Ok(None) => self.report_pause(problems, number),
                Err(what) => self.report(problems, number, BadInput::Line, what),
            }
        }
    }

    /// The tick of a row. `None` if the row is not played, or is a book record.
    fn tick_of(&mut self, row: Row<'_>) -> Result<Option<Tick>, String> {
        self.quotes_in_file += 1;
        if self.is_before_start(&row) {
            self.skipped_start = true;
            return Ok(None);
        }
        let symbol = match row.instrument() {
            Instrument::OfFile => self.own_symbol.clone().filter(|symbol| is_wanted(&self.options, symbol)),
            Instrument::Cell(cell) => {
                self.named_symbol(&cell, |options, _, cell| options.symbols.symbol_of_cell(cell))?
            }
            Instrument::Venue(name) => self.venue_symbol(name)?,
            Instrument::Unnamed => self.only_instrument().and_then(|name| self.venue_symbol(&name))?,
        };
        let Some(symbol) = symbol else { return Ok(None) };
        if row.trade.is_some_and(|stream| !self.is_played(&symbol, stream)) {
            self.skipped_trades.get_or_insert(symbol);
            return Ok(None);
        }
        let day = if row.is_time_of_day { self.recordings[self.file].name.day() } else { 0 };
        let day_ns = day.saturating_mul(DAY_NS);
        let (received_ns, venue_ns) = (row.received_ns.saturating_add(day_ns), row.venue_ns.saturating_add(day_ns));
        let has_time = row.has_time();
        let recorded_us = (self.options.keep_times && has_time).then(|| self.recorded_us(&row)).transpose()?;
        // With its recorded time, a trade is the same in each pass.
        let pass = if self.options.keep_times { 0 } else { self.options.first_pass + self.pass };
        let mut quote = row.quote(symbol, pass, &self.options.signed).map_err(|error| error.to_string())?;
        if let Some(ts) = recorded_us {
            quote = quote.with_ts(ts);
        }
        if quote.book().is_some() {
            if has_time {
                self.clock.advance_to_book(received_ns);
            }
            return self.join(quote).map(|()| None);
        }
        let is_only_trade = quote.trade().is_some() && quote.sides().is_none();
        let (at, event) = match is_only_trade {
            _ if !has_time => self.clock.position(),
            true => self.clock.advance_to_trade(received_ns, venue_ns),
            false => self.clock.advance(received_ns, venue_ns),
        };
        self.check_depth(Tick { at, event, quote }).map(Some)
    }

    /// Whether the trades of a symbol are played from this kind of recording.
    fn is_played(&self, symbol: &Symbol, stream: TradeStream) -> bool {
        let mut streams = self.options.trade_streams.lock();
        if let Some(first) = streams.get(symbol) {
            return *first == stream;
        }
        if streams.len() < NAMES_MAX {
            streams.insert(symbol.clone(), stream);
        }
        true
    }

    /// The venue's time in microseconds since the Unix epoch. Times without a zone are UTC, unless the venue has its own.
    fn recorded_us(&mut self, row: &Row<'_>) -> Result<i64, String> {
        let name = &self.recordings[self.file].name;
        let time_ns = match row.dated {
            RowTime::Utc(time) => time,
            RowTime::OfDay(_) => return Err("has a time without a date, and so has the name of the file".to_owned()),
            RowTime::Local(time) if row.is_time_of_day && naming::has_zone(name.source()) => {
                time - naming::utc_offset_hours(name.source()) * HOUR_NS
            }
            RowTime::Local(time) => {
                if !std::mem::replace(&mut self.zone_reported, true) {
                    self.warn("the times have no time zone, and are read as UTC; name the zone, for example --columns zone=America/New_York");
                }
                time
            }
        };
        Ok(time_ns.div_euclid(1_000))
    }

    fn warn(&self, warning: &str) {
        let warning = self.options.symbols.origin().advice_on_columns(warning);
        self.options.warnings.add(&self.recordings[self.file].shown, warning);
    }

    /// Whether a row is before the start of the first file. Only tables with times since midnight begin late.
    fn is_before_start(&self, row: &Row<'_>) -> bool {
        let is_first = self.file == 0 && row.is_time_of_day && !self.from_first_tick;
        let Some(start) = self.options.csv_start.filter(|_| is_first) else { return false };
        if let RowTime::Utc(time) = row.dated {
            return time.saturating_sub(self.recordings[0].name.day() * DAY_NS) < nanos(start);
        }
        let local_start = nanos(start) + naming::utc_offset_hours(self.recordings[0].name.source()) * HOUR_NS;
        row.received_ns < local_start
    }

    fn venue_symbol(&mut self, name: &str) -> Result<Option<Symbol>, String> {
        self.named_symbol(name, |options, recording, name| {
            options.symbols.symbol_of(&naming::source_of_stream(recording.name.source(), name))
        })
    }

    /// The symbol of an instrument that a record names. `None` if it is not played.
    fn named_symbol(
        &mut self,
        instrument: &str,
        find: impl Fn(&TrackOptions, &Recording, &str) -> Result<Symbol, UnnamedSource>,
    ) -> Result<Option<Symbol>, String> {
        if let Some(known) = self.named_symbols.get(instrument) {
            return Ok(known.clone());
        }
        let named = find(&self.options, &self.recordings[self.file], instrument);
        let wanted = named.as_ref().ok().filter(|symbol| is_wanted(&self.options, symbol)).cloned();
        if self.named_symbols.len() < NAMES_MAX && instrument.len() <= 2 * Symbol::MAX_BYTES {
            self.named_symbols.insert(instrument.into(), wanted.clone());
        }
        // This error is reported once per instrument. Its further quotes are skipped.
        named.map(|_| wanted).map_err(|error| error.to_string())
    }

    /// Reports the first shortened pause of a file. It is not counted as a problem, because the quote is played.
    fn report_pause(&mut self, problems: &mut Problems, line: u64) {
        let Some(pause) = self.clock.shortened.take() else { return };
        if self.pass > 0 || std::mem::replace(&mut self.pause_reported, true) {
            return;
        }
        let what = format!(
            "the time is {} days after the quote before it, which is probably an error in the data; the playback waits {} s instead \
             (further long pauses of this file are not reported)",
            pause.as_secs() / (24 * 3600),
            PAUSE_SHORTENED.as_secs()
        );
        let file = self.recordings[self.file].shown.clone();
        problems.reported.push(Problem { file, line, kind: BadInput::Line, what });
    }

    /// Reports a problem, but only in the first pass. Each further pass would have the same problems.
    fn report(&mut self, problems: &mut Problems, line: u64, kind: BadInput, what: String) {
        if self.pass > 0 {
            return;
        }
        problems.total += 1;
        self.problems_of_file += 1;
        let what = match self.problems_of_file.cmp(&PROBLEMS_REPORTED_MAX) {
            std::cmp::Ordering::Less => what,
            std::cmp::Ordering::Equal => format!("{what} (further problems of this file are only counted)"),
            std::cmp::Ordering::Greater => return,
        };
        let file = self.recordings[self.file].shown.clone();
        problems.reported.push(Problem { file, line, kind, what });
    }
}

fn is_wanted(options: &TrackOptions, symbol: &Symbol) -> bool {
    options.only.is_empty() || options.only.contains(symbol)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
