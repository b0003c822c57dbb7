//! Finds recorded files and detects their layouts.

use std::{
    collections::HashSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use tickwire_quotes::{
    FileName, FileOptions, Records, TableReader,
    decode::{decode_json, decode_ndjson},
    describe_file, excerpt,
    table::{Columns, FIRST_LINES},
    text::{Lines, ReadError, Text},
};

use super::{
    api_records,
    json_values::JsonValues,
    message::Content,
    naming::{MapOrigin, SymbolMap},
    reader::Reader,
    stream,
};

/// The deepest level of folders that is searched. Each level is a call on the stack.
const DEPTH_MAX: usize = 16;
/// The most bytes of first lines that are kept to detect the layout.
const FIRST_BYTES_MAX: usize = 1 << 20;
/// How many messages without a receive time are searched for a quote. Only a quote shows that they are a recording.
const SEARCHED_MAX: u64 = 100_000;
/// The most bytes of these messages. A folder can have many files of many gigabytes.
const SEARCHED_BYTES_MAX: u64 = 64 << 20;
const COARSE_OFFSETS: &str = "its receive times count from the start of the recording, and not in nanoseconds; write the time since 1970 \
     before each message, in seconds, milliseconds, microseconds or nanoseconds";

const NOT_A_FILE: &str = "it is a pipe or a device, and a replay reads the start of a recording twice; save it as a file, or send it with \
     tickwire publish";

/// The reason why a path cannot be played.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// The path does not exist or cannot be read.
    #[error("{} cannot be opened: {source}", path.display())]
    Open {
        /// The path.
        path: PathBuf,
        /// The reason.
        source: ReadError,
    },
    /// The file has an unknown format.
    #[error("{} has an unknown format: it begins with {seen:?}; {reason}", path.display())]
    UnknownFormat {
        /// The path.
        path: PathBuf,
        /// The start of the content.
        seen: String,
        /// What is wrong with it, and what to change.
        reason: String,
    },
    /// The file is empty.
    #[error("{} is empty; expected recorded quotes", path.display())]
    Empty {
        /// The path.
        path: PathBuf,
    },
    /// The folder has no recordings.
    #[error("{} has no recorded quotes: none of its {files} files is a table of quotes or a recorded stream{}", path.display(), first_reason(skipped))]
    NothingFound {
        /// The path.
        path: PathBuf,
        /// The number of files in the folder.
        files: usize,
        /// The files that look like data, and why they cannot be played.
        skipped: Vec<Self>,
    },
    /// No path was given.
    #[error("no path to replay; name a recorded file or a directory of them")]
    NoPath,
}

impl RecordingError {
    /// The path that cannot be played.
    pub(super) fn path(&self) -> Option<&Path> {
        match self {
            Self::Open { path, .. }
            | Self::UnknownFormat { path, .. }
            | Self::Empty { path }
            | Self::NothingFound { path, .. } => Some(path),
            Self::NoPath => None,
        }
    }
}

fn first_reason(skipped: &[RecordingError]) -> String {
    skipped.first().map_or_else(String::new, |error| format!("; {error}"))
}

/// The layout of a recorded file.
#[derive(Debug, Clone)]
pub(super) enum Layout {
    /// A table of quotes.
    Table(Box<TableReader>),
    /// One message of a WebSocket a line.
    StreamLines,
    /// Messages of a WebSocket in a list or on several lines.
    StreamValues,
    /// One record of `POST /v1/quotes` a line. Some are book records.
    ApiLines,
    /// Such records in a list or on several lines.
    ApiValues,
}

/// A recorded file with a known layout.
#[derive(Debug, Clone)]
pub(super) struct Recording {
    pub(super) path: PathBuf,
    /// The path as it appears in messages.
    pub(super) shown: Arc<str>,
    pub(super) layout: Layout,
    pub(super) name: FileName,
    /// The size of the file in bytes, compressed if the file is compressed.
    pub(super) size: u64,
}

impl Recording {
    /// Whether the file has one instrument, whose name is the file's.
    pub(super) fn has_one_instrument(&self) -> bool {
        matches!(&self.layout, Layout::Table(reader) if !reader.table.has_symbols())
    }

    /// Whether the file is a table of trades.
    pub(super) fn has_only_trades(&self) -> bool {
        matches!(&self.layout, Layout::Table(reader) if reader.table.has_only_trades())
    }
}

/// What the user said about tables.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TableOptions<'a> {
    /// The columns of tables that do not name them.
    pub(super) columns: Option<&'a Columns>,
    /// Where the user can change them.
    pub(super) origin: MapOrigin,
    /// The symbols that the user has given to files.
    pub(super) symbols: Option<&'a SymbolMap>,
    /// Whether some symbols can have zero and negative prices.
    pub(super) reads_signs: bool,
}

/// The files of a search.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) recordings: Vec<Recording>,
    /// Files in folders that look like data and cannot be played.
    pub(super) skipped: Vec<RecordingError>,
}

/// Finds all recordings in the given paths, in the order of the paths and then of the file names. A file that is given directly must be a
/// recording. Other files in a folder are skipped.
pub(super) fn discover(paths: &[PathBuf], options: TableOptions<'_>) -> Result<Found, RecordingError> {
    if paths.is_empty() {
        return Err(RecordingError::NoPath);
    }
    let mut found = Found::default();
    for path in paths {
        let opened = |error: io::Error| RecordingError::Open { path: path.clone(), source: error.into() };
        if std::fs::metadata(path).map_err(opened)?.is_dir() {
            let Found { recordings, skipped } = discover_folder(path, options)?;
            found.recordings.extend(recordings);
            found.skipped.extend(skipped);
        } else {
            found.recordings.push(examine(path, options)?);
        }
    }
    Ok(found)
}

fn discover_folder(folder: &Path, options: TableOptions<'_>) -> Result<Found, RecordingError> {
    let mut files = Vec::new();
    list_files(folder, DEPTH_MAX, &mut HashSet::new(), &mut files)
        .map_err(|error| RecordingError::Open { path: folder.to_owned(), source: error.into() })?;
    let mut found = Found::default();
    // Documentation may quote rows of the data.
    for file in files.iter().filter(|file| !file.extension().is_some_and(|it| it.eq_ignore_ascii_case("md"))) {
        match examine(file, options) {
            Ok(recording) => found.recordings.push(recording),
            Err(RecordingError::Empty { .. }) => {}
            Err(error) if is_data(file) => found.skipped.push(error),
            Err(error) => tracing::debug!(%error, "skipped file: it is not a recording"),
        }
    }
    let recordings = found.recordings.len();
    tracing::info!(folder = %folder.display(), recordings, passed_over = files.len() - recordings, "found recordings");
    if recordings == 0 {
        return Err(RecordingError::NothingFound {
            path: folder.to_owned(),
            files: files.len(),
            skipped: found.skipped,
        });
    }
    Ok(found)
}

/// Whether people expect a file with this name to be played. A README or a list of checksums is skipped without a word.
fn is_data(path: &Path) -> bool {
    const EXTENSIONS: [&str; 18] = [
        "csv", "tsv", "jsonl", "ndjson", "gz", "zip", "bz2", "zst", "xz", "7z", "rar", "lz4", "tar", "tgz", "parquet",
        "xls", "xlsx", "bi5",
    ];
    let extension = path.extension().map(|extension| extension.to_string_lossy().to_lowercase());
    extension.is_some_and(|extension| EXTENSIONS.contains(&extension.as_str()))
}

/// Lists the files in a folder. They are sorted by name on each level, so that every machine plays the same order. Links can lead to
/// a folder again, so `listed` has the folders that are done.
fn list_files(folder: &Path, depth: usize, listed: &mut HashSet<PathBuf>, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !listed.insert(folder.canonicalize()?) {
        return Ok(());
    }
    let mut entries: Vec<PathBuf> =
        std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<_>>()?;
    entries.sort();
    for path in entries {
        let hidden = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
        if hidden {
            continue;
        }
        // A broken link does not make the folder invalid.
        match std::fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() && depth > 0 => list_files(&path, depth - 1, listed, files)?,
            Ok(metadata) if metadata.is_file() => files.push(path),
            _ => {}
        }
    }
    Ok(())
}

/// Detects the layout of a file from its first lines.
fn examine(path: &Path, options: TableOptions<'_>) -> Result<Recording, RecordingError> {
    let opened = |source| RecordingError::Open { path: path.to_owned(), source };
    let metadata = std::fs::metadata(path).map_err(|error| opened(error.into()))?;
    if !metadata.is_file() {
        return Err(opened(ReadError::Unsupported(NOT_A_FILE.to_owned())));
    }
    let lines = Lines::open(path, Arc::default()).map_err(opened)?;
    let member = lines.member().map(str::to_owned);
    let first_lines = first_lines(Records::new(lines)).map_err(opened)?;
    let Some(first) = first_lines.iter().find(|line| !line.trim_ascii().is_empty()) else {
        return Err(RecordingError::Empty { path: path.to_owned() });
    };
    let unknown = |reason| RecordingError::UnknownFormat { path: path.to_owned(), seen: excerpt(first), reason };
    let mut recording = Recording {
        path: path.to_owned(),
        shown: path.display().to_string().into(),
        layout: Layout::StreamLines,
        name: FileName::parse(path, member.as_deref()),
        size: metadata.len(),
    };
    let is_timed = first_lines.iter().any(|line| stream::is_timed_message(line));
    let has_objects = first_lines.iter().any(|line| line.contains(&b'{'));
    if has_objects && !is_timed && JsonValues::are_in(first) {
        recording.layout = Layout::StreamValues;
    }
    if has_objects && !is_timed && has_book_record(&recording, &first_lines).map_err(opened)? {
        let layout = if JsonValues::are_in(first) { Layout::ApiValues } else { Layout::ApiLines };
        return Ok(Recording { layout, ..recording });
    }
    if is_timed || (has_objects && has_quote(&recording, SEARCHED_BYTES_MAX).map_err(opened)?) {
        return match stream::has_coarse_offsets(&first_lines) {
            true => Err(unknown(COARSE_OFFSETS.to_owned())),
            false => Ok(recording),
        };
    }
    if first_lines.iter().any(|line| matches!(line.trim_ascii().first(), Some(b'{' | b'[')))
        && first_lines.iter().any(|line| api_records::names_book(line))
        && let Some(problem) = problem_of_first_record(path)
    {
        return Err(unknown(format!("it seems to have book records, but the first record is invalid: {problem}")));
    }
    if has_objects && matches!(first.trim_ascii().first(), Some(b'{' | b'[')) {
        return Err(unknown(reason_without_quotes(&first_lines)));
    }
    let mapped = options.symbols.and_then(|symbols| symbols.mapping_of(&recording.name));
    let file = FileOptions {
        file: describe_file(path, member.as_deref()),
        columns: options.columns.cloned(),
        symbol: mapped.map(|symbol| symbol.as_str().into()),
        fields: None,
    };
    let lines: Vec<&[u8]> = first_lines.iter().map(Vec::as_slice).collect();
    let mut reader = TableReader::open(&lines, &file).map_err(|error| match has_objects {
        true => unknown(reason_without_quotes(&first_lines)),
        false => unknown(options.origin.advice_on_columns(&error.to_string())),
    })?;
    if options.reads_signs {
        reader.read_all_signs();
    }
    if reader.table.is_newest_first(&lines) {
        return Err(unknown("its newest row is the first; sort the rows by time".to_owned()));
    }
    recording.layout = Layout::Table(Box::new(reader));
    Ok(recording)
}

/// Whether there is a quote in the first messages of a stream. Only its first `bytes_max` bytes are read.
fn has_quote(recording: &Recording, bytes_max: u64) -> Result<bool, ReadError> {
    let text = Text::open(&recording.path)?.up_to(bytes_max);
    Ok(Reader::new(&recording.layout, text).with_content(Content::PricesAndDepth).finds_quote(SEARCHED_MAX))
}

/// Whether there is a book record in the first messages. The streams of Binance lack the keys of the API, and are not searched.
fn has_book_record(recording: &Recording, first_lines: &[Vec<u8>]) -> Result<bool, ReadError> {
    let has_key = |key: &str| first_lines.iter().any(|line| memchr::memmem::find(line, key.as_bytes()).is_some());
    if !["\"symbol\"", "\"bids\"", "\"asks\""].into_iter().any(has_key) {
        return Ok(false);
    }
    let text = Text::open(&recording.path)?.up_to(SEARCHED_BYTES_MAX);
    Ok(Reader::new(&recording.layout, text).finds_book_record(SEARCHED_MAX))
}

fn problem_of_first_record(path: &Path) -> Option<String> {
    let text = Text::open(path).ok()?.up_to(SEARCHED_BYTES_MAX);
    Reader::new(&Layout::ApiValues, text).next_row().ok()??.err()
}

/// The reason why messages cannot be played.
fn reason_without_quotes(first_lines: &[Vec<u8>]) -> String {
    let is_own = |line: &Vec<u8>| {
        [decode_ndjson, decode_json]
            .iter()
            .any(|decode| decode(line, usize::MAX).is_ok_and(|batch| batch.quotes().len() > 0))
    };
    match first_lines.iter().any(is_own) {
        true => "its messages are quotes in the format of POST /v1/quotes; send them with tickwire publish --file"
            .to_owned(),
        false => "its messages have no best bid and ask, and no trades: expected bookTicker, trade or aggTrade messages of Binance".to_owned(),
    }
}

fn first_lines(mut lines: Records) -> Result<Vec<Vec<u8>>, ReadError> {
    let mut first_lines: Vec<Vec<u8>> = Vec::new();
    let mut size = 0;
    while first_lines.len() < FIRST_LINES && size < FIRST_BYTES_MAX {
        match lines.next_line() {
            Ok(Some(line)) => {
                size += line.bytes.len();
                first_lines.push(line.bytes.to_vec());
            }
            Ok(None) => break,
            // A file that cannot be read up to the end of its first line is damaged, whatever its layout is.
            Err(error) if first_lines.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(first_lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: &str = "8715,1.39101,1.39114\n";
    const STREAM: &str = "1723161256207640365 {\"stream\":\"x@trade\",\"data\":{}}\n";

    fn layout(recording: &Recording) -> &'static str {
        match recording.layout {
            Layout::Table(_) => "table",
            Layout::StreamLines | Layout::ApiLines => "lines",
            Layout::StreamValues | Layout::ApiValues => "values",
        }
    }

    #[test]
    fn folder_search_returns_recordings_in_order_and_skips_other_files() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| std::fs::write(folder.path().join(name), content).unwrap();
        std::fs::create_dir_all(folder.path().join("b/c")).unwrap();
        write("b/c/spot-btcusdt_20240808.jsonl", STREAM);
        write("b/oanda-eurusd-20140508-quote.csv", CSV);
        write("a.csv", &format!("damaged\n{CSV}"));
        write("README.md", &format!("# Data\n{CSV}"));
        write("package.json", "{\n  \"name\": \"x\"\n}\n");
        write("symbols.csv", "market,symbol,type\noanda,EURUSD,forex\n");
        write(".hidden.csv", CSV);
        write("empty.csv", "");
        let found = discover(&[folder.path().to_owned()], TableOptions::default()).unwrap();
        let seen: Vec<_> =
            found.recordings.iter().map(|r| (r.path.strip_prefix(folder.path()).unwrap(), layout(r))).collect();
        assert_eq!(
            seen,
            [
                (Path::new("a.csv"), "table"),
                (Path::new("b/c/spot-btcusdt_20240808.jsonl"), "lines"),
                (Path::new("b/oanda-eurusd-20140508-quote.csv"), "table"),
            ]
        );
        let skipped: Vec<_> = found.skipped.iter().map(ToString::to_string).collect();
        assert!(skipped.len() == 1 && skipped[0].contains("symbols.csv"), "{skipped:?}");
    }

    #[test]
    fn messages_without_receive_times_are_a_recording_if_there_is_a_quote() {
        let folder = tempfile::tempdir().unwrap();
        let quote = r#"{"e":"bookTicker","u":1,"s":"X","b":"1","B":"2","a":"3","A":"4","T":1723161257465}"#;
        let depth = r#"{"e":"depthUpdate","s":"X"}"#;
        for (name, content, expected) in [
            ("raw.jsonl", format!("{depth}\n{quote}\n"), "lines"),
            ("list.json", format!("[{depth},{quote}]"), "values"),
            ("spread.json", format!("[\n  {depth},\n  {quote}\n]\n"), "values"),
            ("wscat.txt", format!("Connected (press CTRL+C to quit)\n< {quote}\n"), "lines"),
        ] {
            let path = folder.path().join(name);
            std::fs::write(&path, content).unwrap();
            let recording = examine(&path, TableOptions::default()).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(layout(&recording), expected, "{name}");
        }
        let path = folder.path().join("depth.jsonl");
        std::fs::write(&path, format!("{depth}\n")).unwrap();
        let error = examine(&path, TableOptions::default()).unwrap_err().to_string();
        assert!(error.contains("no best bid and ask"), "{error}");
    }

    #[test]
    fn unplayable_paths_are_errors_with_the_reason() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("notes.txt"), "hello\n").unwrap();
        let message = |name: &str| discover(&[path(name)], TableOptions::default()).unwrap_err().to_string();
        assert!(message("missing.csv").contains("missing.csv cannot be opened"), "{}", message("missing.csv"));
        std::fs::write(path("empty.csv.gz"), "").unwrap();
        assert!(message("empty.csv.gz").contains("is empty"), "{}", message("empty.csv.gz"));
        std::fs::remove_file(path("empty.csv.gz")).unwrap();
        std::fs::write(path("cut.csv.gz"), [0x1f, 0x8b, 8, 0, 0]).unwrap();
        assert!(message("cut.csv.gz").contains("truncated"), "{}", message("cut.csv.gz"));
        std::fs::write(path("ticks.csv.zst"), [0x28, 0xb5, 0x2f, 0xfd, 0, 0]).unwrap();
        assert!(message("ticks.csv.zst").contains("zstd file; unpack it first"), "{}", message("ticks.csv.zst"));
        let unknown = message("notes.txt");
        assert!(unknown.contains("\"hello\""), "{unknown}");
        let nothing = message("");
        assert!(
            nothing.contains("has no recorded quotes: none of its 3 files") && nothing.contains("cut.csv.gz"),
            "{nothing}"
        );
        assert!(matches!(discover(&[], TableOptions::default()), Err(RecordingError::NoPath)));
    }

    #[test]
    fn links_to_a_folder_do_not_repeat_its_files() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a.csv"), CSV).unwrap();
        std::os::unix::fs::symlink(folder.path(), folder.path().join("latest")).unwrap();
        assert_eq!(discover(&[folder.path().to_owned()], TableOptions::default()).unwrap().recordings.len(), 1);
    }

    #[test]
    fn pipe_or_device_is_refused() {
        let error = examine(Path::new("/dev/zero"), TableOptions::default()).unwrap_err().to_string();
        assert!(error.contains("it is a pipe or a device"), "{error}");
    }

    #[test]
    fn table_with_the_newest_row_first_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("eurusd.csv");
        std::fs::write(&path, "ts,bid,ask\n1704153603,1,2\n1704153602,1,2\n1704153601,1,2\n").unwrap();
        let error = examine(&path, TableOptions::default()).unwrap_err().to_string();
        assert!(error.contains("sort the rows by time"), "{error}");
    }

    #[test]
    fn advice_names_the_option_or_the_setting() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ticks.txt");
        std::fs::write(&path, "1704153601000,5,1.1,x,1.2,y,7\n").unwrap();
        let message =
            |origin| examine(&path, TableOptions { origin, ..TableOptions::default() }).unwrap_err().to_string();
        assert!(message(MapOrigin::Option).contains("--columns"), "{}", message(MapOrigin::Option));
        let setting = message(MapOrigin::Setting);
        assert!(setting.contains("columns") && !setting.contains("--columns"), "{setting}");
    }

    #[test]
    fn messages_of_other_formats_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.ndjson");
        let okx = r#"{"arg": {"channel": "tickers", "instId": "BTC-USDT"}, "data": [{"instType": "SPOT", "instId": "BTC-USDT", "last": "9999.99", "lastSz": "0.1", "askPx": "9999.99", "askSz": "11", "bidPx": "8888.88", "bidSz": "5", "ts": "1597026383085"}]}"#;
        let own = r#"{"symbol":"EURUSD","bid":1.1,"ask":1.2,"ts":1704153601000}"#;
        for (content, reason) in [
            (format!("{okx}\n{okx}\n"), "expected bookTicker, trade or aggTrade messages of Binance"),
            ("[\n{\"symbol\": \"A B\",\n\"book\": \"stale\"}]".to_owned(), "the first record is invalid: symbol"),
            (format!("{own}\n{own}\n"), "send them with tickwire publish --file"),
            (format!("[{own},{own}]\n"), "send them with tickwire publish --file"),
        ] {
            std::fs::write(&path, &content).unwrap();
            let error = examine(&path, TableOptions::default()).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn search_for_a_quote_reads_a_limited_number_of_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.jsonl");
        let depth = r#"{"e":"depthUpdate","s":"X"}"#;
        let quote = r#"{"e":"bookTicker","u":1,"s":"X","b":"1","B":"2","a":"3","A":"4","T":1723161257465}"#;
        std::fs::write(&path, format!("{}{quote}\n", format!("{depth}\n").repeat(100))).unwrap();
        let recording = examine(&path, TableOptions::default()).unwrap();
        assert!(has_quote(&recording, 10_000).unwrap());
        assert!(!has_quote(&recording, 1_000).unwrap());
    }

    #[test]
    fn receive_times_since_the_start_must_be_nanoseconds() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.jsonl");
        let quote = r#"{"stream":"x@bookTicker","data":{"u":1,"s":"X","b":"1","B":"2","a":"3","A":"4"}}"#;
        for (times, is_played) in [
            (["0 ", "250 ", "500 "], false),
            (["0: ", "1000: ", "2000: "], false),
            (["0 ", "250000 ", "500000 "], true),
            (["1704153601 ", "1704153601 ", "1704153602 "], true),
        ] {
            std::fs::write(&path, times.map(|time| format!("{time}{quote}\n")).concat()).unwrap();
            let examined = examine(&path, TableOptions::default()).map(|_| ()).map_err(|error| error.to_string());
            assert_eq!(examined.is_ok(), is_played, "{times:?}: {examined:?}");
            assert!(examined.err().is_none_or(|error| error.contains("the time since 1970")));
        }
    }
}
