//! Tables with a header row.

use std::time::{Duration, Instant};

use tickwire_timing::Throttle;

use super::{BodyError, notes::BodyNotes, push};
use crate::{
    Batch, Decimal, Quote, QuoteFields, Rejected, Rejection, Symbol,
    batch::Indexed,
    named::FieldNames,
    table::{
        FIRST_LINES, Table, TableRecord,
        cells::Delimiter,
        reader::{FileOptions, TableReader},
        records::{ANY_DELIMITER, split_records},
        refused::RefusedRows,
    },
    text::{to_utf8, without_padding},
};

/// Decodes one quote from each row, at most `quotes_max`. A header names the columns in any order; `symbol` is required. An empty cell is an
/// absent field, and an empty row is no record. An invalid row is rejected, and the others are accepted. [`Table`] knows the spellings of
/// names, numbers and times.
///
/// # Errors
/// If no header names the symbol and a price, if a column is repeated, or if there are too many rows.
pub fn decode_csv(body: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
    decode_body(body, quotes_max, &FieldNames::default()).map(|(batch, _)| batch)
}

/// As [`decode_csv`], with these named fields, and with notes for the publisher.
///
/// # Errors
/// As [`decode_csv`].
pub fn decode_body(body: &[u8], quotes_max: usize, fields: &FieldNames) -> Result<(Batch, BodyNotes), BodyError> {
    let body = to_utf8(body);
    let body = without_padding(&body);
    let first_lines: Vec<_> = split_records(body, ANY_DELIMITER).take(FIRST_LINES).collect();
    let mut table =
        Table::with_header(&first_lines, fields).map_err(|error| BodyError::Malformed(error.to_string()))?;
    warn_about(table.ignored());
    let delimiters = [table.delimiter()];
    let (mut batch, mut notes) =
        decode_rows(body, &delimiters, quotes_max, |line, record| table.parse_into(line, record))?;
    notes.warnings.extend(std::iter::from_fn(|| table.next_warning()));
    if !batch.rejected.is_empty() {
        add_notices(&mut batch, &notes, split_records(body, &delimiters), RefusedRows::new(table.into(), None));
    }
    Ok((without_total(batch), notes))
}

/// Decodes a body that has the meaning of a file.
///
/// # Errors
/// If the layout is unknown or ambiguous, if no symbol is known, or if there are too many rows.
pub fn decode_file(body: &[u8], quotes_max: usize, options: &FileOptions) -> Result<(Batch, BodyNotes), BodyError> {
    let refused = |problem: &str| BodyError::Malformed(problem.to_owned());
    let body = to_utf8(body);
    let body = without_padding(&body);
    let first_lines: Vec<_> = split_records(body, ANY_DELIMITER).take(FIRST_LINES).collect();
    let mut reader = TableReader::open(&first_lines, options).map_err(|error| refused(&error.to_string()))?;
    if options.file.name.is_none() {
        reader.set_request();
    }
    if reader.table.is_newest_first(&first_lines) {
        return Err(refused("the newest row is the first; sort the rows by time, oldest first"));
    }
    let symbol = match (reader.table.has_symbols(), &options.symbol, &options.file.symbol) {
        (true, None, _) => None,
        (true, Some(_), _) => return Err(refused("the rows name their symbols; leave out the parameter symbol")),
        (false, None, None) => return Err(refused("the table has no column with symbols; add the parameter symbol")),
        (false, Some(symbol), _) | (false, None, Some(symbol)) => Some(symbol),
    };
    let (mut batch, mut notes) = decode_rows(body, ANY_DELIMITER, quotes_max, |line, record| {
        let Some(read) = reader.read(line)? else { return Ok(false) };
        *record = read;
        record.row.symbol = record.row.symbol.take().or_else(|| symbol.cloned());
        Ok(true)
    })?;
    notes.warnings.extend(std::iter::from_fn(|| reader.next_warning()));
    if !batch.rejected.is_empty() {
        add_notices(&mut batch, &notes, split_records(body, ANY_DELIMITER), RefusedRows::new(reader, symbol.cloned()));
    }
    Ok((without_total(batch), notes))
}

/// `parse` returns whether a line has a record.
fn decode_rows(
    body: &[u8],
    delimiters: &[Delimiter],
    quotes_max: usize,
    mut parse: impl FnMut(&[u8], &mut TableRecord) -> Result<bool, Rejection>,
) -> Result<(Batch, BodyNotes), BodyError> {
    let mut batch = Batch::with_capacity(quotes_max.min(body.len() / ROW_BYTES_USUAL + 1));
    let mut notes = BodyNotes::default();
    let mut record = TableRecord::default();
    let mut expected = 0;
    for (number, line) in (1..).zip(split_records(body, delimiters)) {
        match parse(line, &mut record) {
            Ok(false) => continue,
            Ok(true) => push(&mut batch, quotes_max, || quote(&mut record))?,
            Err(rejection) => push(&mut batch, quotes_max, || Err(in_line(number, rejection)))?,
        }
        if std::mem::replace(&mut expected, number + 1) != number {
            notes.starts.push((batch.len() - 1, number));
        }
    }
    Ok((batch, notes))
}

#[cold]
fn add_notices<'a>(batch: &mut Batch, notes: &BodyNotes, lines: impl Iterator<Item = &'a [u8]>, mut rows: RefusedRows) {
    let mut lines = (1..).zip(lines);
    batch.notices.extend(batch.rejected.iter().filter_map(|Rejected { index, rejection }| {
        let wanted = notes.line(*index)?;
        let (_, line) = lines.find(|(number, _)| *number == wanted)?;
        Some(Indexed { index: *index, quote: rows.notice(line, rejection)? })
    }));
}

/// Rejects a last row that a spreadsheet has added. `SUM` can be a symbol, so its price must be the sum of the others too.
fn without_total(mut batch: Batch) -> Batch {
    let price = |indexed: &Indexed| {
        let side = indexed.quote.sides().and_then(|sides| sides.bid.or(sides.ask));
        side.or(indexed.quote.last().map(|last| last.price)).map_or(0.0, Decimal::to_f64)
    };
    let [others @ .., last] = batch.quotes.as_slice() else { return batch };
    let is_named =
        ["total", "totals", "sum"].iter().any(|word| last.quote.symbol().as_str().eq_ignore_ascii_case(word));
    if is_named && others.len() > 1 && (others.iter().map(price).sum::<f64>() / price(last) - 1.0).abs() < 1e-9 {
        let rejection = Rejection::malformed("the last row has the sum of the prices above it; remove it");
        let index = last.index;
        batch.quotes.pop();
        batch.rejected.push(Rejected { index, rejection });
        batch.rejected.sort_by_key(|rejected| rejected.index);
    }
    batch
}

/// A low estimate for the size of a row. It decides the initial capacity of a batch.
const ROW_BYTES_USUAL: usize = 64;

fn quote(record: &mut TableRecord) -> Result<Quote, Rejection> {
    let symbol = record.row.symbol.take().ok_or(Rejection::MissingField("a quote needs symbol"))?;
    let fields = record.row.take_fields(Symbol::new(&symbol)?)?;
    if record.named.is_empty() {
        return with_status(record, fields);
    }
    Quote::with_named_fields(fields, std::mem::take(&mut record.named), |fields| with_status(record, fields))
}

#[inline(always)]
fn with_status(record: &mut TableRecord, fields: QuoteFields) -> Result<Quote, Rejection> {
    match record.status.take() {
        None => quote_or_trade(record, fields),
        Some(status) => status.record(fields, |fields| quote_or_trade(record, fields)),
    }
}

#[inline(always)]
fn quote_or_trade(record: &mut TableRecord, fields: QuoteFields) -> Result<Quote, Rejection> {
    match &mut record.trade {
        None => Quote::new(fields),
        Some(trade) => Quote::new_trade(fields, trade.id.take(), trade.terms),
    }
}

/// Adds the line to the problem of a row, unless the problem names the field.
fn in_line(number: usize, rejection: Rejection) -> Rejection {
    match rejection {
        Rejection::Malformed(problem) => Rejection::malformed(format!("line {number}: {problem}")),
        rejection => rejection,
    }
}

/// Logs the unknown columns of a table. Publishers often send the same table many times a second, so there is at most one entry a minute.
fn warn_about(ignored: &[String]) {
    static LOGGED: Throttle = Throttle::new(Duration::from_secs(60));
    if !ignored.is_empty() && LOGGED.pass(Instant::now()).is_some() {
        tracing::warn!(columns = ignored.join(", "), "a CSV body has unknown columns, which are ignored");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each record its bid, ask and time, or the reason of its rejection.
    fn decode(body: impl AsRef<[u8]>) -> Vec<String> {
        let batch = decode_csv(body.as_ref(), 100).unwrap_or_else(|error| panic!("{error}"));
        let mut records = vec![String::new(); batch.len()];
        for indexed in &batch.quotes {
            let sides = indexed.quote.sides().copied().unwrap_or_default();
            let side = |price: Option<Decimal>| price.map_or("-".to_owned(), |price| price.to_string());
            let ts = indexed.quote.ts().map_or("-".to_owned(), |ts| ts.to_string());
            records[indexed.index as usize] =
                format!("{} {} {} {ts}", indexed.quote.symbol(), side(sides.bid), side(sides.ask));
        }
        for rejected in batch.rejected() {
            records[rejected.index as usize] = rejected.rejection.to_string();
        }
        records
    }

    #[test]
    fn saved_tables_mean_the_same_as_plain_ones() {
        let plain = "symbol,bid,ask,ts\nACME,1.25,1.5,1714555800250000\nBETA,2.5,,\n";
        let expected = ["ACME 1.25 1.5 1714555800250000", "BETA 2.5 - -"];
        let utf16: Vec<u8> = "\u{feff}".encode_utf16().chain(plain.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(plain), expected);
        assert_eq!(decode(utf16), expected);
        assert_eq!(decode(plain.replace('\n', "\r")), expected);
        for body in [
            "Symbol;Bid;Ask;Timestamp;Note\r\nACME;1,25;1,5;2024-05-01T09:30:00.25+0000;x\r\nBETA;2,5;;;\r\n;;;;\r\n",
            "sep=\t\nTICKER\tBID\tASK\tTS\nACME\t1.25\t1.5\t1714555800.25\nBETA\t2.5\t\t\n",
            "Closing prices\n\nnote,symbol,bid,ask,ts,\n\"two\nlines, one cell\",ACME,1.25,1.5,1714555800250,\n,BETA,2.5,,,\n",
        ] {
            assert_eq!(decode(body), expected, "{body}");
        }
    }

    #[test]
    fn body_can_have_dashes_a_second_time_and_fixed_point_prices() {
        let body =
            "symbol,ts_recv,ts_event,bid_px_00\n--,--,--,--\nACME,1714555800,,1250000000.0\nACME,,1714555801,1.5e9\n";
        assert_eq!(decode(body), ["ACME 1.25 - 1714555800000000", "ACME 1.5 - 1714555801000000"]);
    }

    #[test]
    fn small_numbers_stay_logical_clocks() {
        assert_eq!(decode("symbol,bid,time\nACME,1,7\n"), ["ACME 1 - 7"]);
    }

    #[test]
    fn ambiguous_values_reject_only_their_row() {
        let body = "symbol,bid,ask,time\nACME,1,2,01/02/2024 09:30Z\nACME,\"1,234\",2,\nACME,1,2,2024-05-01 09:30\nACME,1,0825,1,0826\nACME,1,2,\n";
        let records = decode(body);
        let expected = [
            "line 2: the date \"01/02/2024\" can begin with the day or the month",
            "line 3: bid \"1,234\" can mean 1.234 or 1234",
            "needs a date and a time zone",
            "line 5: has 5 cells, the header has 4; a decimal comma needs",
            "ACME 1 2 -",
        ];
        assert_eq!(records.len(), expected.len(), "{records:?}");
        for (record, problem) in records.iter().zip(expected) {
            assert!(record.contains(problem), "{record}");
        }
    }

    #[test]
    fn stray_quotes_do_not_swallow_rows() {
        for (first, second) in [("5\" pipe", ""), ("5\"", "6\""), ("\"5 pipe", "\"x\""), ("\"5 pipe", "\"6\" pipe")] {
            let body = format!("symbol,bid,note\nACME,1,{first}\nBETA,2,{second}\nBETA,x,\n");
            let records = decode(&body);
            assert_eq!(records[..2], ["ACME 1 - -", "BETA 2 - -"], "{body}");
            assert_eq!(records.len(), 3, "{body}");
        }
    }

    #[test]
    fn title_with_several_lines_hides_no_row() {
        assert_eq!(decode("\"Prices\nof May\"\nsymbol,bid\nACME,1\nBETA,2\n"), ["ACME 1 - -", "BETA 2 - -"]);
    }

    #[test]
    fn row_never_gets_a_price_of_another_row() {
        let body = "<TICKER>,<BID>,<ASK>\nACME,1.5,1.6\nBETA,200,\nACME,0,1.7\n";
        assert_eq!(decode(body), ["ACME 1.5 1.6 -", "BETA 200 - -", "ACME - 1.7 -"]);
    }

    #[test]
    fn date_is_never_a_logical_clock() {
        for body in [
            "symbol,date,time,bid\nACME,20240501,93000,1\n",
            "symbol,date,time,bid\nACME,20240501,093000,1\n",
            "symbol,date,bid\nACME,20240501,1\n",
            "symbol,date,bid\nACME,2024-05-01,1\n",
        ] {
            let accepted = decode_csv(body.as_bytes(), 9).map_or(0, |batch| batch.quotes().count());
            assert_eq!(accepted, 0, "{body}");
        }
        assert_eq!(decode("symbol,date,bid\nACME,1714555800250,1\n"), ["ACME 1 - 1714555800250000"]);
    }

    #[test]
    fn symbol_can_be_called_sum() {
        let body = "symbol,bid,ask,ts\nACME,1,2,\nSUM,38.1,38.2,\nTotal,3,4,\n";
        assert_eq!(decode(body), ["ACME 1 2 -", "SUM 38.1 38.2 -", "Total 3 4 -"]);
    }

    #[test]
    fn sum_of_a_spreadsheet_is_rejected() {
        let records = decode("symbol,bid\nACME,1.1\nBETA,2.2\nTotal,3.3\n");
        assert_eq!(records[1..], ["BETA 2.2 - -", "the last row has the sum of the prices above it; remove it"]);
    }

    #[test]
    fn row_above_the_header_is_not_dropped() {
        let refused = decode_csv(b"ACME,1,2\nsymbol,bid,ask\nBETA,1,2\n", 9).unwrap_err().to_string();
        assert_eq!(refused, "line 1 is a row above the names of the columns: \"ACME,1,2\"; the names must come first");
        assert_eq!(decode("Rows,250,\n# ACME,1,2\nsymbol,bid,ask\nBETA,1,2\n"), ["BETA 1 2 -"]);
    }

    #[test]
    fn table_with_too_many_columns_is_refused() {
        let body = |columns: usize| format!("symbol,bid{}\nACME,1\n", ",x".repeat(columns - 2));
        assert_eq!(decode(body(1_000)), ["ACME 1 - -"]);
        let refused = decode_csv(body(1_001).as_bytes(), 9).unwrap_err().to_string();
        assert!(
            refused.starts_with("line 1 is too long for a table of quotes, which can have 1000 columns"),
            "{refused}"
        );
    }

    #[test]
    fn table_without_symbols_is_refused() {
        let refused = |body: &str| decode_csv(body.as_bytes(), 9).unwrap_err().to_string();
        assert!(refused("time,bid,ask\n7,1,2\n").starts_with("the first row must name the columns, including symbol"));
        assert!(refused("ACME,1,2\n").contains("unknown column \"ACME\"; the columns are symbol, bid"));
    }
}
