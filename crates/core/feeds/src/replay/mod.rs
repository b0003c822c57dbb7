//! Plays recorded quotes at their original speed or a multiple of it.
//!
//! A recording is a file that [`text`](tickwire_quotes::text) can read, and its content decides what it is, not its name:
//!
//! - **A table of quotes or trades** in one of the layouts of [`table`](tickwire_quotes::table), such as quote CSV: `milliseconds since local midnight,bid,ask`.
//!   A row without a column for the symbol belongs to the instrument in the file's name.
//! - **A recorded stream** of Binance, in one of the usual forms: a message on each line, usually after its receive time, or a list of
//!   messages. Its `bookTicker` messages are played, and either `trade` or `aggTrade`. A feed with `books = true` also plays its depth.
//! - **Book records** in the JSON of `POST /v1/quotes`, with the quotes and trades between them.
//!
//! Files of one source with different days (`spot-btcusdt_20240808`, `EURUSD-2014-05-07`) form a *track* and are played in sequence. All
//! tracks start together, each at its first tick. Only tables with times since midnight start at [`ReplayConfig::csv_start`], because a
//! trading day begins with hours of few quotes. With [`ReplayConfig::repeat`], each track starts again one second after its end, and its
//! times keep rising. A pause within a file that is too long for any market is an error in the data, and is reported and shortened.
//!
//! Ticks are played in the order in which they were received. The event time is the venue's time, if the recording has it. The first event
//! time of a track is shifted to the start of the playback. The intervals between event times are kept, scaled by the speed. With
//! [`ReplayConfig::keep_times`], event times stay as they are.
//!
//! Invalid lines, truncated gzip files and incomplete last lines are counted and reported with file and line ([`Observer::problem`]). The
//! rest is played. The needed memory does not depend on the size of the files, and the number of open files does not depend on their number.

mod api_records;
mod books;
mod clock;
mod contradiction;
mod json_values;
mod message;
mod naming;
mod reader;
mod recording;
mod source;
mod stream;
#[cfg(test)]
mod tests;
mod timeline;
mod track;
pub(crate) mod warnings;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

pub use naming::{MapOrigin, SymbolMap, UnnamedSource};
pub use recording::RecordingError;
use recording::{Found, Recording, TableOptions};
pub use source::TickSource;
use tickwire_quotes::{Quote, SignedSymbols, Symbol, table::Columns, text::Usage};
use timeline::Timeline;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
pub use track::Problems;
use track::{Track, TrackOptions};
use warnings::Warnings;

use super::{
    QuoteSink, SinkError, Tick,
    books::{Numbering, level_count},
    delivery::{Delivery, RetryLimit},
    pace::{Pacer, Speed},
    played_books::PlayedBooks,
    unix_us,
};

/// The kinds of recordings, for the fuzz targets.
#[cfg(feature = "testing")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `milliseconds since local midnight, bid, ask`.
    QuoteCsv,
    /// Recorded messages of a WebSocket.
    StreamLines,
}

/// The quote in one line of a recording, if there is one.
#[cfg(feature = "testing")]
pub(crate) fn quote_of_line(format: Format, bytes: &[u8], ended: bool, symbol: Symbol) -> Option<Quote> {
    let mut parser = match format {
        Format::QuoteCsv => reader::Parser::Table(Box::new(
            tickwire_quotes::table::Table::detect(&[bytes], Some("x-quote.csv"), None).ok()?.into(),
        )),
        Format::StreamLines => reader::Parser::Stream(stream::StreamParser::default()),
    };
    parser
        .parse(tickwire_quotes::text::Line { number: 1, bytes, ended, too_long: false })
        .ok()??
        .quote(symbol, 0, &SignedSymbols::default())
        .ok()
}

/// The number of ticks in a batch from the reader, and the most quotes in one offer.
const BATCH: usize = 256;
/// A batch also ends with this many levels, because one snapshot can have megabytes.
const BATCH_LEVELS: usize = 100_000;
/// The number of batches that the reader may be ahead of the playback.
const BATCHES_AHEAD: usize = 4;
/// The most tracks that keep their files open.
const OPEN_TRACKS_MAX: usize = 32;

/// The settings of a replay.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplayConfig {
    /// Recorded files, and folders to search for them.
    pub paths: Vec<PathBuf>,
    /// The symbols of the recorded instruments.
    pub symbols: SymbolMap,
    /// The columns of tables that do not name them.
    pub columns: Option<Columns>,
    /// If not empty, only these symbols are played.
    pub only: Vec<Symbol>,
    /// The speed of the playback.
    pub speed: Speed,
    /// Whether every track starts again at its end.
    pub repeat: bool,
    /// The UTC time of day at which quote CSV files start. `None`: at their first quote.
    pub csv_start: Option<Duration>,
    /// Whether quotes keep their recorded times, so that bars are the same at every speed. Otherwise their times are shifted to now.
    pub keep_times: bool,
}

impl ReplayConfig {
    /// 12:30 UTC. London and New York are both open, and US economic data is published.
    pub const BUSY_HOUR: Duration = Duration::from_secs(12 * 3600 + 30 * 60);

    /// Settings that play these paths once at the recorded speed, with the built-in symbols.
    #[must_use]
    pub fn new(paths: Vec<PathBuf>) -> Self {
        Self {
            paths,
            symbols: SymbolMap::default(),
            columns: None,
            only: Vec::new(),
            speed: Speed::RECORDED,
            repeat: false,
            csv_start: Some(Self::BUSY_HOUR),
            keep_times: false,
        }
    }
}

/// The reason why a replay cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A path cannot be opened or is not a recording.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// No recording has a name that is a valid symbol, or two instruments would get the same one.
    #[error(transparent)]
    Unnamed(#[from] UnnamedSource),
    /// The recordings were played to their end, and there was no quote.
    #[error("there was nothing to play: the recordings have no quotes, or none of the wanted symbols{}", first_problem.as_ref().map_or_else(String::new, |problem| format!("; {problem}")))]
    NoQuotes {
        /// The first problem in the recordings.
        first_problem: Option<Problem>,
    },
    /// The sink is gone.
    #[error(transparent)]
    Sink(#[from] SinkError),
}

/// The kinds of input that cannot be played.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadInput {
    /// A line that is malformed or incomplete.
    Line,
    /// A truncated gzip file.
    Truncated,
    /// A file that cannot be read or decompressed.
    Unreadable,
    /// A file without anything to play, or without a symbol.
    Skipped,
}

impl BadInput {
    /// Its name in metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Line => "line",
            Self::Truncated => "truncated",
            Self::Unreadable => "unreadable",
            Self::Skipped => "skipped",
        }
    }
}

/// A problem in a recorded file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The path of the file.
    pub file: Arc<str>,
    /// The line number from 1, or 0 for the whole file.
    pub line: u64,
    /// The kind of problem.
    pub kind: BadInput,
    /// The seen and the expected input.
    pub what: String,
}

impl Problem {
    fn of_skipped(error: &RecordingError) -> Self {
        let file = error.path().map(|path| path.display().to_string()).unwrap_or_default();
        let text = error.to_string();
        let what = text.strip_prefix(&file).map_or(text.as_str(), str::trim_start);
        Self { file: file.as_str().into(), line: 0, kind: BadInput::Skipped, what: format!("skipped: it {what}") }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.file, self.what),
            line => write!(f, "{}:{line}: {}", self.file, self.what),
        }
    }
}

/// The progress of a replay, and its result at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The number of quotes that the sink accepted.
    pub accepted: u64,
    /// The number of quotes that the sink rejected.
    pub rejected: u64,
    /// The number of problems in the first pass.
    pub problems: u64,
    /// The bytes read from the files so far, compressed if the files are compressed. With repeated tracks it exceeds `bytes_total`.
    pub bytes_read: u64,
    /// The total size of all files.
    pub bytes_total: u64,
    /// The position of the playback in recorded time since its start.
    pub position: Duration,
    /// How often all tracks were played to their end.
    pub passes: u64,
}

/// Receives the progress and the problems of a replay. The playback calls it, so it must return quickly.
pub trait Observer: Send + Sync {
    /// Called after each batch.
    fn progress(&self, _progress: &Progress) {}
    /// Called for the first problems of each file. Further ones are only counted in [`Progress::problems`].
    fn problem(&self, _problem: &Problem) {}
}

/// Ignores everything.
impl Observer for () {}

/// Recordings that were found and can be played.
pub struct Replay {
    tracks: Vec<Track>,
    /// Plays instead of the tracks.
    source: Option<Box<dyn TickSource + Send + Sync>>,
    /// The files that are not played.
    skipped: Problems,
    warnings: Warnings,
    files: usize,
    speed: Speed,
    keep_times: bool,
    bytes_read: Arc<AtomicU64>,
    bytes_total: u64,
}

impl std::fmt::Debug for Replay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replay").field("tracks", &self.tracks.len()).field("speed", &self.speed).finish_non_exhaustive()
    }
}

impl Replay {
    /// Finds the recordings and detects their layouts. This blocks on the file system. The `signed` symbols can have
    /// zero and negative prices.
    ///
    /// # Errors
    /// If a path cannot be opened or has no recordings, if a file that is given directly has an unknown layout, if no
    /// name is a valid symbol, or if two files whose names give the same symbol contradict each other. A single file
    /// without a valid name is skipped and reported as a [`Problem`].
    pub fn open(config: ReplayConfig, signed: SignedSymbols) -> Result<Self, ReplayError> {
        Self::open_at_pass(config, signed, 0)
    }

    /// Continues the loop of an earlier run, whose trades must not make the new ones duplicates. Its number of passes
    /// is unknown, so the clock supplies a higher one.
    pub(crate) fn open_again(config: ReplayConfig, signed: SignedSymbols) -> Result<Self, ReplayError> {
        Self::open_at_pass(config, signed, unix_us().unsigned_abs() / 1_000)
    }

    fn open_at_pass(config: ReplayConfig, signed: SignedSymbols, first_pass: u64) -> Result<Self, ReplayError> {
        let Found { recordings, skipped } = recording::discover(
            &config.paths,
            TableOptions {
                columns: config.columns.as_ref(),
                origin: config.symbols.origin(),
                symbols: Some(&config.symbols),
                reads_signs: !signed.is_empty(),
            },
        )?;
        contradiction::check(&recordings, &config.symbols, &config.only)?;

        let bytes_read = Arc::<AtomicU64>::default();
        let sources = by_source(recordings, &config.symbols);
        let options = TrackOptions {
            symbols: Arc::new(config.symbols),
            signed,
            only: config.only.into(),
            csv_start: config.csv_start,
            repeat: config.repeat,
            first_pass,
            keep_times: config.keep_times,
            bytes_read: bytes_read.clone(),
            trade_streams: Arc::default(),
            warnings: Warnings::default(),
            usage: if sources.len() > OPEN_TRACKS_MAX { Usage::Many } else { Usage::Few },
        };
        let mut replay = Self {
            tracks: Vec::new(),
            source: None,
            skipped: Problems { reported: skipped.iter().map(Problem::of_skipped).collect(), total: 0 },
            warnings: options.warnings.clone(),
            files: 0,
            speed: config.speed,
            keep_times: config.keep_times,
            bytes_read,
            bytes_total: 0,
        };
        let mut unnamed = None;
        for recordings in sources {
            let files = recordings.len();
            let size: u64 = recordings.iter().map(|recording| recording.size).sum();
            let shown = recordings.first().map(|recording| recording.shown.clone()).unwrap_or_default();
            match Track::new(recordings, options.clone()) {
                Ok(track) => {
                    replay.tracks.push(track);
                    replay.files += files;
                    replay.bytes_total += size;
                }
                Err(error) => {
                    let what = format!("skipped: {error}");
                    replay.skipped.reported.push(Problem { file: shown, line: 0, kind: BadInput::Skipped, what });
                    replay.skipped.total += files as u64;
                    unnamed.get_or_insert(error);
                }
            }
        }
        match unnamed {
            Some(error) if replay.tracks.is_empty() => Err(error.into()),
            _ => Ok(replay),
        }
    }

    /// The number of recorded files.
    #[must_use]
    pub fn files(&self) -> usize {
        self.files
    }

    /// The sources that a [`SymbolMap`] can map, such as `oanda-eurusd`. `None` if there is a recorded stream, because a stream names its
    /// instruments only during the playback.
    #[must_use]
    pub fn sources(&self) -> Option<Vec<&str>> {
        self.tracks.iter().map(Track::source).collect()
    }

    /// Whether a mapping of this source applies. A file can be mapped under several names.
    #[must_use]
    pub fn has_source(&self, source: &str) -> bool {
        self.tracks.iter().any(|track| track.source().is_none_or(|known| known == source) || track.was_named(source))
    }

    /// The total size of all files in bytes, compressed if the files are compressed.
    #[must_use]
    pub fn bytes_total(&self) -> u64 {
        self.bytes_total
    }

    /// Plays until the end or until cancelled, and returns the progress. `tracker` runs the blocking thread that reads the files. `name` is
    /// the name of the feed in metrics.
    ///
    /// # Errors
    /// If the sink is gone. A busy sink is not an error; the playback waits for it.
    pub async fn play<S: QuoteSink>(
        self,
        name: &str,
        sink: &S,
        observer: &dyn Observer,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<Progress, ReplayError> {
        let Self { mut tracks, source, skipped, speed, keep_times, bytes_read, bytes_total, .. } = self;
        if sink.books().is_some() {
            tracks.iter_mut().for_each(Track::read_depth);
        }
        let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
        let reader = tracker.spawn_blocking(move || match source {
            Some(mut source) => read(&mut *source, &sender),
            None => read(&mut Timeline::new(tracks), &sender),
        });
        let mut playback = Playback {
            delivery: Delivery::new(name, sink, RetryLimit::Unlimited),
            books: PlayedBooks::new(name, sink, Numbering::Venue),
            observer,
            cancel,
            pacer: Pacer::new(speed, Instant::now(), unix_us()),
            keep_times,
            progress: Progress { bytes_total, ..Progress::default() },
            bytes_read,
        };
        playback.report_problems(&skipped);
        let progress = playback.run(receiver).await?;
        // The receiver is dropped, so the reader ends at the latest with its next batch. If the reader panicked, this task panics too.
        if let Err(error) = reader.await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
        Ok(progress)
    }
}

/// Groups recordings by source, ordered by day. Trades and quotes have separate groups, so they play together. The groups are in the order in which their sources were found.
fn by_source(recordings: Vec<Recording>, symbols: &SymbolMap) -> Vec<Vec<Recording>> {
    let mut index = BTreeMap::new();
    let mut tracks: Vec<Vec<Recording>> = Vec::new();
    for recording in recordings {
        let has_one_instrument = recording.has_one_instrument();
        let mapped = if has_one_instrument { symbols.mapping_of(&recording.name) } else { None };
        let is_guessed = has_one_instrument && mapped.is_none();
        let name = if is_guessed { recording.name.instrument() } else { recording.name.source() };

        let key = (name.to_owned(), mapped, has_one_instrument, recording.has_only_trades());
        let track = *index.entry(key).or_insert_with(|| {
            tracks.push(Vec::new());
            tracks.len() - 1
        });
        tracks[track].push(recording);
    }
    for track in &mut tracks {
        // The sort is stable, so two files of the same time play in the given order.
        track.sort_by_key(|recording| (recording.name.day(), recording.name.second()));
    }
    tracks
}

struct Batch {
    ticks: Vec<Tick>,
    problems: Problems,
    passes: u64,
}

/// Reads ahead of the playback, until the end of the time line or of the playback.
fn read(timeline: &mut (impl TickSource + ?Sized), sender: &mpsc::Sender<Batch>) {
    loop {
        let mut ticks = Vec::with_capacity(BATCH);
        let mut levels = 0;
        while ticks.len() < BATCH
            && levels < BATCH_LEVELS
            && let Some(tick) = timeline.next_tick()
        {
            levels += level_count(&tick.quote);
            ticks.push(tick);
        }
        let over = ticks.len() < BATCH && levels < BATCH_LEVELS;
        let batch = Batch { ticks, problems: timeline.take_problems(), passes: timeline.passes() };
        if sender.blocking_send(batch).is_err() || over {
            return;
        }
    }
}

/// The loop that waits until ticks are due and offers them.
struct Playback<'a, S> {
    delivery: Delivery<'a, S>,
    books: PlayedBooks,
    observer: &'a dyn Observer,
    cancel: &'a CancellationToken,
    pacer: Pacer,
    keep_times: bool,
    progress: Progress,
    bytes_read: Arc<AtomicU64>,
}

impl<S: QuoteSink> Playback<'_, S> {
    async fn run(mut self, mut batches: mpsc::Receiver<Batch>) -> Result<Progress, ReplayError> {
        let cancel = self.cancel;
        let played = cancel.run_until_cancelled(async {
            while let Some(batch) = batches.recv().await {
                self.delivery.queued(batches.len(), BATCHES_AHEAD);
                self.report_problems(&batch.problems);
                self.play_batch(batch.ticks).await?;
                self.progress.passes = batch.passes;
                self.report();
            }
            Ok::<_, SinkError>(())
        });
        let outcome = played.await;
        match outcome {
            Some(outcome) => outcome?,
            None => self.books.close(&self.delivery).await,
        }
        self.report();
        Ok(self.progress)
    }

    fn report_problems(&mut self, problems: &Problems) {
        for problem in &problems.reported {
            self.delivery.bad_input(problem.kind.label());
            self.observer.problem(problem);
        }
        self.progress.problems += problems.total;
    }

    async fn play_batch(&mut self, ticks: Vec<Tick>) -> Result<(), SinkError> {
        let mut ticks = ticks.into_iter().peekable();
        while let Some(first) = ticks.peek() {
            if let Some(due) = self.pacer.due(first.at) {
                tokio::time::sleep_until(self.books.wake_at(due)).await;
                self.pacer.shift_start(due, Instant::now());
            }
            let now = Instant::now();
            let mut quotes: Vec<Quote> = Vec::new();
            while let Some(tick) = ticks.next_if(|tick| self.pacer.due(tick.at).is_none_or(|due| due <= now)) {
                self.progress.position = tick.at;
                let quote = tick.quote;
                let quote = if self.keep_times { quote } else { quote.with_ts(self.pacer.stamp(tick.event, now)) };
                match quote.book() {
                    Some(record) => {
                        let is_applied = self.books.apply(&quote, record.fields().clone(), &mut quotes);
                        self.progress.rejected += u64::from(!is_applied);
                    }
                    None => quotes.push(quote),
                }
            }
            let delivered = self.books.deliver(&self.delivery, quotes).await?;
            self.progress.accepted += delivered.accepted;
            self.progress.rejected += delivered.rejected;
            self.report();
        }
        Ok(())
    }

    fn report(&mut self) {
        self.progress.bytes_read = self.bytes_read.load(Ordering::Relaxed);
        self.observer.progress(&self.progress);
    }
}
