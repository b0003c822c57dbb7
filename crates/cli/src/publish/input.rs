//! Reads the quotes to publish and divides them into requests.
//!
//! `json` and `rows` find the quotes of a text. The server validates them.

use std::{
    io::{self, BufRead as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use tickwire_quotes::{
    Decimal, FieldNames,
    table::{CSV_HEADER, CSV_TRADE_COLUMNS, Columns, FIRST_LINES, Table},
    text::{ReadError, Text},
};
use tokio::sync::mpsc;

use super::{json, rows};
use crate::{
    failure::Failure,
    progress::Progress,
    remote::{ContentType, RejectedQuote},
};

/// Largest number of quotes in a request, and of unreadable rows between them.
const BATCH_ITEMS: usize = 500;
/// Largest size of a request, well below the default limit of the server.
const BATCH_BYTES: usize = 1 << 20;
/// Largest number of quotes that wait during a request. Then the reader pauses.
const WAITING_MAX: usize = BATCH_ITEMS;
/// A larger record waits until the queue is empty. Otherwise the snapshots of books could fill gigabytes.
const WAITING_RECORD_BYTES_MAX: usize = 64 << 10;

/// The format of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// JSON objects: one, several, or arrays of them
    Json,
    /// The same as json
    Ndjson,
    /// A table in any known layout
    Csv,
}

/// What to read, besides the text itself.
#[derive(Debug, Clone, Default)]
pub(super) struct ReadOptions {
    pub(super) format: Option<Format>,
    /// The columns of a table that does not name them.
    pub(super) columns: Option<Columns>,
    /// The symbol of quotes that name none.
    pub(super) symbol: Option<String>,
    /// The file. `None` for standard input.
    pub(super) path: Option<PathBuf>,
    /// The named fields that the server reads.
    pub(super) fields: FieldNames,
}

/// One quote, ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InputQuote {
    /// Where it was read, for messages.
    pub(super) location: String,
    pub(super) text: String,
    pub(super) form: Form,
    /// Whether the bid is above the ask.
    pub(super) is_crossed: bool,
}

/// Whether the bid is above the ask. An ask of zero counts only if it is marked as a price, as in the tables of signed symbols.
pub(super) fn is_crossed(bid: Option<Decimal>, ask: Option<Decimal>) -> bool {
    bid.zip(ask).is_some_and(|(bid, ask)| bid > ask && ask.is_price())
}

/// The form of the text of a quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An object on one line.
    Json,
    /// A row of a table with [`CSV_HEADER`].
    Row,
    /// A row that also has the cells of [`CSV_TRADE_COLUMNS`].
    TradeRow,
    /// The row of a trade with a further cell for its auction.
    AuctionRow,
    /// A row with all of these cells, and with a trading status and its reason.
    StatusRow,
    /// Such a row with a further cell for each named field.
    NamedRow,
    /// A row with invalid prices in the place of an unreadable one. It tells the server that it lacks the newest price.
    StandIn,
}

/// What a reader finds.
#[derive(Debug)]
pub(super) enum Found {
    Quote(InputQuote),
    /// A row that cannot be sent, and the reason.
    Unreadable {
        location: String,
        error: String,
        code: String,
    },
    /// Something that the user should know.
    Note(String),
    /// A reason why the input may be misread.
    Warning(String),
    /// The rest cannot be read.
    End(Failure),
}

/// Passes on what a reader finds. Returns `false` if nobody wants more.
pub(super) type Receiver<'a> = dyn FnMut(Found) -> bool + 'a;

/// The quotes of one request.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) items: Vec<InputQuote>,
    /// Rows before or between the quotes that cannot be sent.
    pub(super) unreadable: Vec<(String, RejectedQuote)>,
    pub(super) warnings: Vec<String>,
    fields: FieldNames,
}

impl Batch {
    pub(super) fn has_rows(&self) -> bool {
        self.items.first().is_some_and(|item| item.form != Form::Json)
    }

    pub(super) fn content_type(&self) -> ContentType {
        if self.has_rows() { ContentType::Csv } else { ContentType::Ndjson }
    }

    pub(super) fn body(&self) -> Bytes {
        let has = |form| self.items.iter().any(|item| item.form == form);
        let auction = if has(Form::AuctionRow) { ",auction" } else { "" };
        let further = if has(Form::StatusRow) || has(Form::NamedRow) { ",auction,status,reason" } else { auction };
        let trade = if has(Form::TradeRow) || !further.is_empty() { CSV_TRADE_COLUMNS } else { "" };
        let named =
            if has(Form::NamedRow) { self.fields.all().flat_map(|name| [",", name]).collect() } else { String::new() };
        let header = self.has_rows().then(|| [CSV_HEADER, trade, further, &named].concat());
        let lines: Vec<&str> =
            header.as_deref().into_iter().chain(self.items.iter().map(|item| item.text.as_str())).collect();
        Bytes::from(lines.join("\n"))
    }

    /// Keeps only the quotes that are to be sent again, in order.
    pub(super) fn retain(&mut self, again: &[RejectedQuote]) {
        let mut index = 0;
        self.items.retain(|_| {
            index += 1;
            again.iter().any(|rejection| rejection.index + 1 == index)
        });
    }
}

/// Quotes that a thread reads while others are sent.
pub(super) struct Source {
    receiver: mpsc::Receiver<Found>,
    /// Visible only for a regular file.
    pub(super) progress: Progress,
    bytes_read: Arc<AtomicU64>,
    fields: FieldNames,
}

impl Source {
    /// A single quote.
    pub(super) fn one(item: InputQuote) -> Self {
        Self::spawn(move |receiver| {
            receiver(Found::Quote(item));
        })
    }

    /// The quotes of a file or of standard input. Only a table waits for `fields`.
    pub(super) async fn open(
        mut options: ReadOptions,
        fields: impl Future<Output = Result<FieldNames, Failure>>,
    ) -> Result<Self, Failure> {
        let bytes_read = Arc::default();
        let file = options.path.as_ref().and_then(|path| path.metadata().ok()).filter(std::fs::Metadata::is_file);
        let text = match &options.path {
            Some(path) => Text::open_counted(path, Arc::clone(&bytes_read)),
            None => Text::new(io::stdin()),
        };
        let mut text = text.map_err(|error| cannot_read(&options, &error))?;
        if !begins_with_json(&mut text, &options)? {
            options.fields = fields.await?;
        }

        let source = Self::read(text, options)?;
        let Some(file) = file else { return Ok(source) };
        let progress = Progress::new();
        progress.begin("publishing", file.len());
        Ok(Self { progress, bytes_read, ..source })
    }

    pub(super) fn show_progress(&self, counts: impl ToString) {
        self.progress.show(self.bytes_read.load(Ordering::Relaxed), counts);
    }

    fn read(mut text: Text, options: ReadOptions) -> Result<Self, Failure> {
        let is_json = begins_with_json(&mut text, &options)?;
        let fields = options.fields.clone();
        let source = Self::spawn(move |receiver| match is_json {
            true => json::read(text, &options, receiver),
            false => rows::read(text, &options, receiver),
        });
        Ok(Self { fields, ..source })
    }

    /// Starts a thread that reads. A blocked read of a terminal or a pipe cannot be cancelled, but it ends with the process.
    fn spawn(read: impl FnOnce(&mut Receiver<'_>) + Send + 'static) -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let runtime = tokio::runtime::Handle::current();
        let mut send = move |found: Found| {
            if matches!(&found, Found::Quote(quote) if quote.text.len() > WAITING_RECORD_BYTES_MAX) {
                drop(runtime.block_on(sender.reserve_many(WAITING_MAX)));
            }
            sender.blocking_send(found).is_ok()
        };
        std::thread::spawn(move || read(&mut send));
        Self { receiver, progress: Progress::hidden(), bytes_read: Arc::default(), fields: FieldNames::default() }
    }

    /// The quotes of the next request, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>, Failure> {
        let mut batch = Batch { fields: self.fields.clone(), ..Batch::default() };
        let mut bytes = 0;
        while batch.items.len().max(batch.unreadable.len()) < BATCH_ITEMS && bytes < BATCH_BYTES {
            // Wait for the first quote. After that, take only quotes that have already arrived, so that they are sent without delay.
            let found = match batch.items.is_empty() {
                true => self.receiver.recv().await,
                false => self.receiver.try_recv().ok(),
            };
            match found {
                None => break,
                Some(Found::Quote(quote)) => {
                    bytes += quote.text.len() + 1;
                    batch.items.push(quote);
                }
                Some(Found::Unreadable { location, error, code }) => {
                    let rejection = RejectedQuote { index: 0, error, code, retryable: false };
                    batch.unreadable.push((location, rejection));
                }
                Some(Found::Warning(warning)) => batch.warnings.push(warning),
                Some(Found::Note(note)) => self.progress.suspend(|| crate::output::print_info(note)),
                Some(Found::End(failure)) => {
                    // What was read before is sent first.
                    if batch.items.is_empty() && batch.unreadable.is_empty() {
                        return Err(failure);
                    }
                    let (sender, receiver) = mpsc::channel(1);
                    let _ = sender.try_send(Found::End(failure));
                    self.receiver = receiver;
                    break;
                }
            }
        }
        Ok((!batch.items.is_empty() || !batch.unreadable.is_empty()).then_some(batch))
    }
}

/// The name of the text for messages.
pub(super) fn shown(options: &ReadOptions) -> String {
    options.path.as_ref().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string())
}

fn cannot_read(options: &ReadOptions, error: &ReadError) -> Failure {
    let flag = if options.path.is_some() { "--file: " } else { "" };
    Failure::usage(format!("{flag}cannot read {}: {error}", shown(options)))
}

fn file_name(options: &ReadOptions) -> Option<String> {
    options.path.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned())
}

fn begins_with_json(text: &mut Text, options: &ReadOptions) -> Result<bool, Failure> {
    let head = text.fill_buf().map_err(|error| cannot_read(options, &error.into()))?;
    is_json(head, options, file_name(options).as_deref())
}

/// Whether a text is JSON and not a table. The content decides, and the name of the file only if the content has another beginning.
fn is_json(head: &[u8], options: &ReadOptions, name: Option<&str>) -> Result<bool, Failure> {
    if let Some(format) = options.format {
        return Ok(format != Format::Csv);
    }
    let begins_object = |line: &[u8]| line.trim_ascii_start().starts_with(b"{");
    let start = head.trim_ascii_start();
    let begins_array = start.strip_prefix(b"[").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"{"));
    if begins_array || start.starts_with(b"\x1e") || head.split(|byte| matches!(byte, b'\n' | b'\r')).any(begins_object)
    {
        return Ok(true);
    }
    let Some(name) = name else { return Ok(false) };
    let name = name.to_ascii_lowercase();
    let name = [".gz", ".zip"].iter().find_map(|packed| name.strip_suffix(packed)).unwrap_or(&name);
    match Path::new(name).extension().and_then(|extension| extension.to_str()) {
        Some("json" | "ndjson" | "jsonl") => Ok(true),
        Some("csv" | "tsv" | "tab" | "txt" | "dat") => Ok(false),
        _ if options.columns.is_some() || begins_table(head, name) => Ok(false),
        _ => Err(Failure::usage(format!(
            "--file {}: the format is unknown; expected JSON (.json, .ndjson) or a table of quotes (.csv); add --format to see why it cannot be read",
            shown(options)
        ))),
    }
}

/// Whether the first lines are a table in a known layout.
fn begins_table(head: &[u8], name: &str) -> bool {
    let lines: Vec<_> = head.split(|byte| *byte == b'\n').take(FIRST_LINES).collect();
    // The last line may be cut.
    let whole = if lines.len() > 2 { &lines[..lines.len() - 1] } else { &lines };
    Table::detect(whole, Some(name), None).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn batches(text: &str, options: ReadOptions) -> Vec<Batch> {
        let text = Text::new(io::Cursor::new(text.as_bytes().to_vec())).unwrap();
        let mut source = Source::read(text, options).unwrap();
        let mut batches = Vec::new();
        while let Some(batch) = source.next().await.unwrap() {
            batches.push(batch);
        }
        batches
    }

    /// The location and text of each quote.
    async fn quotes(text: &str, options: ReadOptions) -> Vec<(String, String)> {
        let batches = batches(text, options).await;
        batches.into_iter().flat_map(|batch| batch.items).map(|item| (item.location, item.text)).collect()
    }

    fn pair(location: &str, text: &str) -> (String, String) {
        (location.to_owned(), text.to_owned())
    }

    #[tokio::test]
    async fn content_decides_between_json_and_tables() {
        let named = |name: &str| ReadOptions { path: Some(name.into()), ..ReadOptions::default() };
        let json = "{\"symbol\":\"A\",\"bid\":1.10}\n";
        for options in [named("a.json"), named("a.csv"), named("a.ndjson"), named("a"), ReadOptions::default()] {
            assert_eq!(quotes(json, options.clone()).await, [pair("line 1", json.trim())], "{options:?}");
        }
        let table = "symbol;bid\nA;1.10\n";
        for options in [named("a.csv"), named("a.txt"), named("a.tick"), named("a.gz"), ReadOptions::default()] {
            assert_eq!(quotes(table, options.clone()).await, [pair("line 2", "A,1.10,,,,,,,,,")], "{options:?}");
        }
        let unknown = Source::read(Text::new(&b"[package]\nname = 1"[..]).unwrap(), named("Cargo.toml")).err().unwrap();
        assert!(matches!(&unknown, Failure::Usage(message) if message.contains("--format")), "{unknown:?}");
    }

    #[tokio::test]
    async fn table_with_the_newest_row_first_is_refused() {
        let text = "time,bid,ask\n2024-01-02 09:30:02,2,3\n2024-01-02 09:30:01,1,2\n";
        let options = ReadOptions { path: Some("a.csv".into()), ..ReadOptions::default() };
        let mut source = Source::read(Text::new(text.as_bytes()).unwrap(), options).unwrap();
        let error = source.next().await.unwrap_err().message().unwrap();
        assert!(error.contains("the newest row is the first"), "{error}");
    }

    #[tokio::test]
    async fn quotes_without_a_symbol_get_the_given_one() {
        let options = ReadOptions { symbol: Some("EURUSD".to_owned()), ..ReadOptions::default() };
        assert_eq!(quotes("bid,ask\n1.1,1.2\n", options.clone()).await, [pair("line 2", "EURUSD,1.1,1.2,,,,,,,,")]);
        let json = quotes("{\"bid\":1.10}\n{\"symbol\":\"A\",\"bid\":2}", options).await;
        assert_eq!(
            json,
            [pair("line 1", "{\"symbol\":\"EURUSD\",\"bid\":1.10}"), pair("line 2", "{\"symbol\":\"A\",\"bid\":2}")]
        );
    }

    #[tokio::test]
    async fn only_requests_with_trades_have_their_columns() {
        let header = "symbol,bid,last,last_size,trade,side\n";
        for (row, expected) in [
            ("A,1,,,,", format!("{CSV_HEADER}\nA,1,,,,,,,,,")),
            ("A,,1.5,2,7,S", format!("{CSV_HEADER},trade,side,effect,action\nA,,,,,1.5,2,,,,,7,sell,,new")),
        ] {
            assert_eq!(batches(&format!("{header}{row}\n"), ReadOptions::default()).await[0].body(), expected);
        }
    }

    #[tokio::test]
    async fn long_input_is_divided_into_requests() {
        let text = "{\"bid\": 1.0}\n".repeat(BATCH_ITEMS + 1);
        let batches = batches(&text, ReadOptions::default()).await;
        assert!(batches.len() > 1 && batches.iter().all(|batch| batch.items.len() <= BATCH_ITEMS));
        assert_eq!(batches.iter().map(|batch| batch.items.len()).sum::<usize>(), BATCH_ITEMS + 1);
    }

    #[tokio::test]
    async fn unreadable_row_is_reported_and_the_others_are_sent() {
        let batches = batches("symbol,bid,ask\nA,1,2\nB,x,2\nC,3,2\n", ReadOptions::default()).await;
        let unreadable: Vec<_> = batches.iter().flat_map(|batch| &batch.unreadable).collect();
        assert_eq!((unreadable.len(), unreadable[0].0.as_str()), (1, "line 3"));
        let items = batches.iter().flat_map(|batch| &batch.items);
        let sent: Vec<_> = items.map(|item| (item.form, item.is_crossed)).collect();
        assert_eq!(sent, [(Form::Row, false), (Form::StandIn, false), (Form::Row, true)]);
    }

    #[tokio::test]
    async fn unreadable_rows_are_passed_on_in_small_batches() {
        let text = format!("symbol,bid,ts\n{}", "A,,x\n".repeat(10 * BATCH_ITEMS));
        let sizes: Vec<_> =
            batches(&text, ReadOptions::default()).await.iter().map(|batch| batch.unreadable.len()).collect();
        assert_eq!(sizes, [BATCH_ITEMS; 10]);
    }

    #[tokio::test]
    async fn long_row_is_unreadable_and_an_endless_one_ends_the_input() {
        let text = format!("symbol,bid\n{}{},1\nB,2\n", "A,1\n".repeat(FIRST_LINES), "A".repeat(100_000));
        let batches = batches(&text, ReadOptions::default()).await;
        let (location, rejection) = batches.iter().find_map(|batch| batch.unreadable.first()).unwrap();
        assert_eq!((location.as_str(), rejection.error.as_str()), ("line 52", "the row is longer than 65536 bytes"));
        assert_eq!(batches.iter().map(|batch| batch.items.len()).sum::<usize>(), FIRST_LINES + 1);

        let mut source = Source::read(Text::new(io::repeat(b'x')).unwrap(), ReadOptions::default()).unwrap();
        let error = source.next().await.unwrap_err().message().unwrap();
        assert!(error.contains("line 1 is too long"), "{error}");
    }

    #[tokio::test]
    async fn zero_byte_at_the_end_is_no_quote() {
        for text in ["{\"symbol\":\"A\",\"bid\":1}\0", "symbol,bid\nA,1\0", "symbol,bid\r\nA,1\r\n\x1a"] {
            let batches = batches(text, ReadOptions::default()).await;
            let count = |count: fn(&Batch) -> usize| batches.iter().map(count).sum::<usize>();
            assert_eq!((count(|batch| batch.items.len()), count(|batch| batch.unreadable.len())), (1, 0), "{text:?}");
        }
    }

    #[test]
    fn only_retryable_quotes_are_kept() {
        let item = |text: &str| InputQuote {
            location: text.to_owned(),
            text: text.to_owned(),
            form: Form::Json,
            is_crossed: false,
        };
        let mut batch = Batch { items: vec![item("a"), item("b"), item("c")], ..Batch::default() };
        let again = |index| RejectedQuote { index, error: String::new(), code: String::new(), retryable: true };
        batch.retain(&[again(0), again(2)]);
        assert_eq!(batch.body(), "a\nc");
    }
}
