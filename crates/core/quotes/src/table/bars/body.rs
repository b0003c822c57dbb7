//! Reads the table of bars in the body of a request.

use super::{BarCalendar, BarFile, BarOptions, BarRow, BarTable, BarTableError, BarTimes, TableBar};
use crate::{
    Interval,
    rejection::excerpt,
    table::{
        records::{ANY_DELIMITER, split_records},
        verdicts::Verdicts,
    },
    text::{bare_line, to_utf8, unsupported_format},
};

/// The table in the body of a request.
#[derive(Debug, Default)]
pub struct BarBody {
    /// The bars, oldest first.
    pub bars: Vec<TableBar>,
    /// The starts of the bars that should exist but are skipped, oldest first. None of them is in `bars`.
    pub skipped: Vec<i64>,
    /// The symbol, if the table names it.
    pub symbol: Option<String>,
    /// Whether the table has a column of traded volume.
    pub has_volume: bool,
    /// What the user may not expect.
    pub notes: Vec<String>,
    /// What has happened to the rows.
    pub verdicts: Verdicts,
}

/// Reads the bars of one symbol in the body of a request, and sorts them by their starts.
///
/// # Errors
/// If the layout is unknown, a row is invalid, a time has two different bars, or the table has several symbols.
pub fn read_bar_body(
    body: &[u8],
    interval: Interval,
    columns: Option<&str>,
    times: Option<BarTimes>,
    calendar: &dyn BarCalendar,
) -> Result<BarBody, BarTableError> {
    let is_packed = body.starts_with(b"PK\x03\x04") || body.starts_with(b"\x1f\x8b");
    let packed = is_packed.then(|| "it is compressed; decompress it first, or use `tickwire import`".to_owned());
    if let Some(format) = packed.or_else(|| unsupported_format(body)) {
        return Err(format!("the body is not a table: {format}").into());
    }
    let columns = columns.map(str::parse).transpose()?.unwrap_or_default();
    let options = BarOptions { interval: Some(interval), columns, times };
    let text = to_utf8(body);
    let lines = || split_records(&text, ANY_DELIMITER).map(bare_line);
    let first: Vec<&[u8]> = lines().take(BarTable::FIRST_LINES).collect();
    let Some(mut table) = BarTable::detect(&first, BarFile::default(), &options)? else {
        return match lines().skip(first.len()).all(<[u8]>::is_empty) {
            true => Ok(BarBody::default()),
            false => Err(format!("the first {} lines have no bars", first.len()).into()),
        };
    };
    let ends_within_line = !matches!(text.last(), Some(b'\n' | b'\r'));
    read_rows(&mut table, lines(), ends_within_line, calendar)
}

fn read_rows<'a>(
    table: &mut BarTable,
    lines: impl Iterator<Item = &'a [u8]>,
    ends_within_line: bool,
    calendar: &dyn BarCalendar,
) -> Result<BarBody, BarTableError> {
    let mut body = BarBody { has_volume: table.has_volume(), notes: table.notes(), ..BarBody::default() };
    let mut bars = Vec::new();
    let mut missing = Vec::new();
    let mut own: Option<Vec<u8>> = None;
    let mut lines = (1..).zip(lines).peekable();
    while let Some((number, line)) = lines.next() {
        let mut errors = Vec::new();
        let has_line_end = !ends_within_line || lines.peek().is_some();
        table.read(number, line, has_line_end, calendar, |symbol, row| match row {
            BarRow::Bar(bar, verdict) => {
                bars.push((bar, verdict));
                let Some(symbol) = symbol else { return };
                let own = own.get_or_insert_with(|| symbol.to_vec());
                if own != symbol {
                    let [one, other] = [own, symbol].map(excerpt);
                    let message =
                        format!("the table has the symbols {one:?} and {other:?}; send one, or use `tickwire import`");
                    errors.push(BarTableError::at(number, message));
                }
            }
            BarRow::Skipped(verdict) => body.verdicts.add(verdict, format_args!("line {number}")),
            BarRow::Missing(start) => {
                missing.push((symbol.map(<[u8]>::to_vec), start));
                // `tickwire import` has reported the rows that it marks.
                if memchr::memmem::find(line, b",skipped,").is_none() {
                    body.verdicts.add(BarRow::WITHOUT_PRICES, format_args!("line {number}"));
                }
            }
            BarRow::Invalid(error, _) => errors.push(error),
        });
        errors.into_iter().next().map_or(Ok(()), Err)?;
    }
    bars.sort_by_key(|(bar, _)| bar.start);
    for (bar, mut verdict) in bars {
        match body.bars.last().filter(|last| last.start == bar.start) {
            None => body.bars.push(bar),
            Some(last) if *last == (TableBar { line: last.line, ..bar }) => verdict = BarRow::DUPLICATE,
            Some(last) => {
                let time = TableBar::show_time(bar.start, table.interval());
                return Err(BarTableError::at(bar.line, format!("{time} occurs twice, also in line {}", last.line)));
            }
        }
        body.verdicts.add(verdict, format_args!("line {}", bar.line));
    }
    missing.retain(|(symbol, start)| *symbol == own && body.bars.binary_search_by_key(start, |bar| bar.start).is_err());
    missing.sort_unstable();
    missing.dedup();
    let skipped = missing.into_iter().map(|(_, start)| start).collect();
    Ok(BarBody { skipped, symbol: own.as_deref().map(excerpt), ..body })
}
