//! Reads the rows of a table in any known layout, and writes them with the standard names of the columns.

use std::{sync::mpsc, time::Duration};

use tickwire_quotes::{
    Field, FieldNames, FileOptions, Notice, Quote, Records, RefusedRows, Rejection, TableReader, describe_file,
    table::{FIRST_LINES, Table, TableRecord},
    text::{LINE_MAX, Lines, ReadError, Text},
};

use super::input::{Form, Found, InputQuote, ReadOptions, Receiver, is_crossed, shown};
use crate::failure::Failure;

/// Largest number of lines that wait for the table.
const LINES_MAX: usize = 256;
/// Largest row. Only the start of a longer line is kept, so that the lines that wait need little memory.
const ROW_BYTES_MAX: usize = 64 << 10;
/// How long to wait for more lines of a slow pipe before the layout is decided.
const PREVIEW_PAUSE: Duration = Duration::from_millis(200);

struct Line {
    number: u64,
    text: Vec<u8>,
    too_long: bool,
}

/// Reads a table to its end.
pub(super) fn read(text: Text, options: &ReadOptions, receiver: &mut Receiver<'_>) {
    let mut file = options.path.as_deref().map(|path| describe_file(path, text.member())).unwrap_or_default();
    // The name of a pipe, such as /dev/fd/63, is no symbol.
    file.symbol.take_if(|_| !options.path.as_ref().is_some_and(|path| path.is_file()));
    let file = FileOptions {
        file,
        columns: options.columns.clone(),
        symbol: options.symbol.as_deref().map(Into::into),
        fields: Some(options.fields.clone()),
    };
    let lines = lines(text);
    if let Err(failure) = read_lines(&lines, &file, options, receiver) {
        receiver(Found::End(failure));
    }
}

/// Starts a thread that reads lines, because a read of a pipe cannot have a time limit.
fn lines(text: Text) -> mpsc::Receiver<Result<Line, ReadError>> {
    let (sender, receiver) = mpsc::sync_channel(LINES_MAX);
    std::thread::spawn(move || {
        let mut lines = Records::new(Lines::of(text));
        loop {
            let line = match lines.next_line() {
                Ok(Some(line)) => {
                    let text = line.bytes[..line.bytes.len().min(ROW_BYTES_MAX + 1)].to_vec();
                    Ok(Line { number: line.number, text, too_long: line.too_long })
                }
                Ok(None) => return,
                Err(error) => Err(error),
            };
            let is_last = line.as_ref().map_or(true, |line| line.too_long);
            if sender.send(line).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

fn read_lines(
    lines: &mpsc::Receiver<Result<Line, ReadError>>,
    file: &FileOptions,
    options: &ReadOptions,
    receiver: &mut Receiver<'_>,
) -> Result<(), Failure> {
    let first = preview(lines);
    let texts: Vec<&[u8]> = first.iter().flatten().map(|line| line.text.as_slice()).collect();
    if texts.iter().all(|text| text.trim_ascii().is_empty()) && !first.iter().any(Result::is_err) {
        return Ok(());
    }
    let reader = TableReader::open(&texts, file);
    let mut reader = reader.map_err(|error| Failure::failed(format!("{}: {error}", shown(options))))?;
    // The rows of a pipe can come from several sources at once.
    if options.path.is_some() && reader.table.is_newest_first(&texts) {
        let message = format!("{}: the newest row is the first; sort the rows by time, oldest first", shown(options));
        return Err(Failure::failed(message));
    }
    let symbol = symbol(&reader.table, file, options)?;
    if options.symbol.is_none() && !reader.table.has_symbols() {
        receiver(Found::Note(format!("{}: the rows name no symbol, so the file name does: {symbol}", shown(options))));
    }
    let mut refused = RefusedRows::new(reader.clone(), Some(symbol.as_str().into()));
    for line in first.into_iter().chain(lines) {
        let line = line.map_err(|error| Failure::failed(format!("{}: {error}", shown(options))))?;
        let location = format!("line {}", line.number);
        if line.too_long {
            let message = format!("{}: {location} is longer than {LINE_MAX} bytes", shown(options));
            return Err(Failure::failed(message));
        }
        let found = match parse(&mut reader, &line.text) {
            Ok(None) => continue,
            Ok(Some(record)) => Found::Quote(quote(location, &record, &symbol, &options.fields)),
            Err(rejection) if TableReader::concerns_all_rows(&rejection) => {
                return Err(Failure::failed(format!("{}: {location}: {rejection}", shown(options))));
            }
            Err(rejection) => {
                if let Some(row) = refused.notice(&line.text, &rejection).and_then(|it| stand_in(&location, &it)) {
                    receiver(Found::Quote(row));
                }
                Found::Unreadable { location, error: rejection.to_string(), code: rejection.code().to_owned() }
            }
        };
        while let Some(warning) = reader.next_warning() {
            receiver(Found::Warning(format!("{}: {warning}", shown(options))));
        }
        if !receiver(found) {
            break;
        }
    }
    Ok(())
}

fn parse(reader: &mut TableReader, line: &[u8]) -> Result<Option<TableRecord>, Rejection> {
    if line.len() > ROW_BYTES_MAX {
        return Err(Rejection::malformed(format!("the row is longer than {ROW_BYTES_MAX} bytes")));
    }
    reader.read(line)
}

/// The first lines, which show the layout. A pipe may be slow, so it waits for more lines only a moment once there is a header with a row.
fn preview(lines: &mpsc::Receiver<Result<Line, ReadError>>) -> Vec<Result<Line, ReadError>> {
    let mut first = Vec::new();
    while first.len() < FIRST_LINES {
        let line = if first.len() < 2 { lines.recv().ok() } else { lines.recv_timeout(PREVIEW_PAUSE).ok() };
        let Some(line) = line else { break };
        let is_last = line.is_err();
        first.push(line);
        if is_last {
            break;
        }
    }
    first
}

/// The symbol of a table whose rows name none. The rules for file names are those of a replay.
fn symbol(table: &Table, file: &FileOptions, options: &ReadOptions) -> Result<String, Failure> {
    match (&options.symbol, table.has_symbols()) {
        (None, true) => return Ok(String::new()),
        (Some(symbol), false) => return Ok(symbol.clone()),
        (Some(symbol), true) => {
            let message = format!("{} names the symbol of each row; leave out the argument {symbol}", shown(options));
            return Err(Failure::usage(message));
        }
        (None, false) => {}
    }
    file.file.symbol.as_deref().map(str::to_owned).ok_or_else(|| {
        let file = options.path.as_ref().map_or_else(|| "-".to_owned(), |path| path.display().to_string());
        let file = if file.contains(char::is_whitespace) { format!("'{file}'") } else { file };
        Failure::usage(format!(
            "{} has no column with symbols; name the symbol: tickwire publish SYMBOL --file {file}",
            shown(options)
        ))
    })
}

fn quote(location: String, record: &TableRecord, symbol: &str, fields: &FieldNames) -> InputQuote {
    let row = &record.row;
    let mut text = Vec::new();
    record.write_csv(row.symbol.as_deref().unwrap_or(symbol), &mut text);
    let form = match record.trade.as_ref().map(|trade| trade.terms.auction) {
        _ if record.has_named_fields() => {
            record.write_named_row(fields, &mut text);
            Form::NamedRow
        }
        _ if record.trading_status().is_some() => {
            record.write_status_row(&mut text);
            Form::StatusRow
        }
        None => Form::Row,
        Some(None) => Form::TradeRow,
        Some(Some(auction)) => {
            text.push(b',');
            text.extend_from_slice(auction.as_str().as_bytes());
            Form::AuctionRow
        }
    };
    InputQuote {
        location,
        text: String::from_utf8_lossy(&text).into_owned(),
        form,
        is_crossed: is_crossed(row.number(Field::Bid), row.number(Field::Ask)),
    }
}

/// A row from which the server makes the same notice, so that the previous price does not stay live.
fn stand_in(location: &str, notice: &Quote) -> Option<InputQuote> {
    let Notice::Refused { has_sides, has_last } = *notice.notice()? else { return None };
    let [bid, last] = [has_sides, has_last].map(|is_lost| if is_lost { "unreadable" } else { "" });
    let ts = notice.ts().map(|ts| ts.to_string()).unwrap_or_default();

    let text = format!("{},{bid},,,,{last},,{ts},,,", notice.symbol());
    Some(InputQuote { location: location.to_owned(), text, form: Form::StandIn, is_crossed: false })
}
