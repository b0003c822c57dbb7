//! Reads the quotes, trades and book records of one recorded file.

use std::sync::{Arc, atomic::AtomicU64};

use smol_str::{SmolStr, format_smolstr};
use tickwire_quotes::{
    BookRecord, Decimal, Field, Quote, QuoteFields, Records, Rejection, SignedSymbols, Symbol, TableReader,
    TradeAction,
    table::{RowTime, Table, TableRecord, TableRow},
    text::{LINE_MAX, Line, Lines, ReadError, Text, Usage},
};

use super::{
    api_records,
    json_values::JsonValues,
    message::{Content, Message},
    recording::{Layout, Recording},
    stream::{NO_TIME, StreamError, StreamParser, StreamQuote},
};
use crate::{venue_message::VenueMessage, venue_trade::TradeStream};

/// A recorded quote, trade or book record with its times in nanoseconds.
#[derive(Debug, Clone)]
pub(super) struct Row<'a> {
    /// The receive time. Quotes are played in this order.
    pub(super) received_ns: i64,
    /// The venue's time on the same scale, or the receive time if the venue sends none.
    pub(super) venue_ns: i64,
    /// Whether the times are counted from local midnight. Otherwise they are counted from the Unix epoch.
    pub(super) is_time_of_day: bool,
    /// The venue's time with the date of the file and the zone, as far as these are known.
    pub(super) dated: RowTime,
    /// The kind of a trade. `None` for a quote.
    pub(super) trade: Option<TradeStream>,
    values: Values<'a>,
}

#[derive(Debug, Clone)]
enum Values<'a> {
    Table(TableRecord),
    Stream(Message<'a>),
    Api(Box<Quote>),
}

/// The name of a row's instrument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Instrument<'a> {
    /// The file has one instrument, and its name is the file's.
    OfFile,
    /// The cell in the column of symbols.
    Cell(SmolStr),
    /// The venue's name in a message.
    Venue(&'a str),
    /// A snapshot of the venue without a name.
    Unnamed,
}

impl Row<'_> {
    pub(super) fn instrument(&self) -> Instrument<'_> {
        match &self.values {
            Values::Table(record) => record.row.symbol.clone().map_or(Instrument::OfFile, Instrument::Cell),
            Values::Stream(Message::Price(message)) => Instrument::Venue(message.instrument()),
            Values::Stream(Message::Depth(depth)) => {
                depth.instrument.as_deref().map_or(Instrument::Unnamed, Instrument::Venue)
            }
            Values::Api(record) => Instrument::Cell(record.symbol().as_str().into()),
        }
    }

    pub(super) fn has_time(&self) -> bool {
        self.received_ns != NO_TIME
    }

    /// The bid in a row of a table, or else its last price.
    pub(super) fn table_price(&self) -> Option<Decimal> {
        let Values::Table(record) = &self.values else { return None };
        record.row.number(Field::Bid).or_else(|| record.row.number(Field::Last))
    }

    /// Converts the row to a record of this symbol. Its time is set when it is played.
    ///
    /// The ids of trades get the number of the pass, from the second one on. Otherwise a recording that is played again would have only
    /// repeated trades.
    pub(super) fn quote(self, symbol: Symbol, pass: u64, signed: &SignedSymbols) -> Result<Quote, Rejection> {
        let range = signed.range_of(symbol.as_str());
        let in_pass = |id: SmolStr| if pass == 0 { id } else { format_smolstr!("{id}#{}", pass + 1) };
        match self.values {
            Values::Table(record) => {
                let status = record.trading_status().cloned();
                let TableRecord { row, trade, .. } = record;
                // The recorded id of a quote would make its second pass a duplicate.
                let mut fields = QuoteFields { id: None, mark: None, ..row.quote_fields(symbol)? };
                fields.admit(range)?;
                let build = |fields| match trade {
                    Some(trade) => Quote::new_trade(fields, trade.id.map(in_pass), trade.terms),
                    None => Quote::new(fields),
                };
                match status {
                    Some(status) => status.record(fields, build),
                    None => build(fields),
                }
            }
            Values::Api(record) => api_records::played(&record, symbol, record.id().cloned().map(in_pass), range),
            Values::Stream(Message::Depth(depth)) => {
                Quote::new_book(QuoteFields::new(symbol), BookRecord::new(depth.book)?)
            }
            Values::Stream(Message::Price(VenueMessage::Quote(ticker))) => ticker.record(QuoteFields::new(symbol)),
            Values::Stream(Message::Price(VenueMessage::Trade(mut trade))) => {
                trade.id = trade.id.map(in_pass);
                trade.record(QuoteFields::new(symbol))
            }
        }
    }
}

/// Reads a recorded file record by record, in constant memory.
#[derive(Debug)]
pub(super) struct Reader {
    source: Source,
    parser: Parser,
}

#[derive(Debug)]
enum Source {
    Lines(Lines),
    Records(Records),
    Values(JsonValues),
}

#[derive(Debug)]
pub(super) enum Parser {
    Table(Box<TableReader>),
    Stream(StreamParser),
    Api,
}

impl Reader {
    /// Opens a recording. `bytes_read` counts the bytes from the disk.
    pub(super) fn open(recording: &Recording, bytes_read: Arc<AtomicU64>, usage: Usage) -> Result<Self, ReadError> {
        Ok(Self::new(&recording.layout, Text::open_for(usage, &recording.path, bytes_read)?))
    }

    /// Reads a text with this layout.
    pub(super) fn new(layout: &Layout, text: Text) -> Self {
        match layout {
            Layout::Table(table) => {
                Self { source: Source::Records(Records::new(Lines::of(text))), parser: Parser::Table(table.clone()) }
            }
            Layout::StreamLines => Self::of_stream(Source::Lines(Lines::of(text))),
            Layout::StreamValues => Self::of_stream(Source::Values(JsonValues::new(text))),
            Layout::ApiLines => Self { source: Source::Lines(Lines::of(text)), parser: Parser::Api },
            Layout::ApiValues => Self { source: Source::Values(JsonValues::new(text)), parser: Parser::Api },
        }
    }

    /// Chooses what is read from a stream.
    pub(super) fn with_content(mut self, content: Content) -> Self {
        if let Parser::Stream(parser) = &mut self.parser {
            parser.content = content;
        }
        self
    }

    fn of_stream(source: Source) -> Self {
        Self { source, parser: Parser::Stream(StreamParser::default()) }
    }

    /// The number of the last line that was read, from 1.
    pub(super) fn number(&self) -> u64 {
        match &self.source {
            Source::Lines(lines) => lines.number(),
            Source::Records(records) => records.number(),
            Source::Values(values) => values.number(),
        }
    }

    /// The next warning about the rows so far.
    pub(super) fn next_warning(&mut self) -> Option<String> {
        let Parser::Table(reader) = &mut self.parser else { return None };
        reader.next_warning()
    }

    /// Whether one of the next messages has something to play, even a quote that cannot be played because no time is known.
    pub(super) fn finds_quote(&mut self, messages: u64) -> bool {
        let Parser::Stream(parser) = &mut self.parser else { return false };
        for _ in 0..messages {
            let Ok(Some(line)) = self.source.next() else { return false };
            if matches!(parser.parse(line.bytes), Ok(Some(_)) | Err(StreamError::NoTime)) {
                return true;
            }
        }
        false
    }

    /// Whether one of the next messages is a book record in the format of the API.
    pub(super) fn finds_book_record(&mut self, messages: u64) -> bool {
        for _ in 0..messages {
            let Ok(Some(line)) = self.source.next() else { return false };
            if api_records::is_book_record(line.bytes) {
                return true;
            }
        }
        false
    }

    /// The venue's name of the instrument, if the next messages name exactly one.
    pub(super) fn only_instrument(&mut self, messages: u64) -> Option<SmolStr> {
        let mut only = None;
        for _ in 0..messages {
            let Ok(Some(row)) = self.next_row() else { break };
            if let Ok(Some(row)) = row
                && let Instrument::Venue(name) = row.instrument()
                && only.get_or_insert_with(|| SmolStr::new(name)).as_str() != name
            {
                return None;
            }
        }
        only
    }

    /// The next record: its quote, `None` if it has none, or the reason why it is invalid. The outer `None` is the end of the file.
    pub(super) fn next_row(&mut self) -> Result<Option<Result<Option<Row<'_>>, String>>, ReadError> {
        let line = self.source.next()?;
        Ok(line.map(|line| self.parser.parse(line)))
    }
}

impl Source {
    fn next(&mut self) -> Result<Option<Line<'_>>, ReadError> {
        match self {
            Self::Lines(lines) => lines.next_line(),
            Self::Records(records) => records.next_line(),
            Self::Values(values) => values.next_value(),
        }
    }
}

impl Parser {
    pub(super) fn parse<'a>(&mut self, line: Line<'a>) -> Result<Option<Row<'a>>, String> {
        if line.too_long {
            return Err(format!("the line is longer than {LINE_MAX} bytes"));
        }
        match self {
            Self::Table(reader) => {
                let table = &mut reader.table;
                let record = table.parse_record(line.bytes).map_err(|rejection| rejection.to_string())?;
                let Some(record) = record.filter(has_content) else { return Ok(None) };
                if table.has_symbols() && record.row.symbol.is_none() {
                    return Err("the cell of the symbol is empty".to_owned());
                }
                if !line.ended
                    && let Some(problem) = cut_price(table, line.bytes, &record.row)
                {
                    return Err(problem);
                }
                table_row(reader, record).map(Some)
            }
            Self::Api => Ok(api_records::parse(line.bytes)?.map(api_row)),
            Self::Stream(parser) => {
                let quote = parser.parse(line.bytes).map_err(|error| error.to_string())?;
                Ok(quote.map(|quote| stream_row(quote, line.number)))
            }
        }
    }
}

/// A row of units or dashes has neither a time nor a number. Neither has a cancellation, which must be reported then.
fn has_content(TableRecord { row, trade, .. }: &TableRecord) -> bool {
    let is_cancellation = trade.as_ref().is_some_and(|trade| trade.terms.action == TradeAction::Cancel);
    row.time.is_some() || row.numbers.iter().any(Option::is_some) || is_cancellation
}

fn api_row(record: Quote) -> Row<'static> {
    let time_ns = record.ts().map_or(NO_TIME, |ts| ts.saturating_mul(1_000));
    Row {
        received_ns: time_ns,
        venue_ns: time_ns,
        is_time_of_day: false,
        dated: RowTime::Utc(time_ns),
        trade: record.trade().map(|_| TradeStream::Single),
        values: Values::Api(Box::new(record)),
    }
}

fn stream_row(StreamQuote { received_ns, mut message }: StreamQuote<'_>, line: u64) -> Row<'_> {
    let venue_ns = message.venue_ns().unwrap_or(received_ns);
    let trade = match &mut message {
        Message::Price(VenueMessage::Quote(_)) | Message::Depth(_) => None,
        Message::Price(VenueMessage::Trade(trade)) => {
            // The time tells the files apart.
            trade.id.get_or_insert_with(|| format_smolstr!("{received_ns:x}-{line}"));
            Some(trade.stream)
        }
    };
    Row {
        received_ns,
        venue_ns,
        is_time_of_day: false,
        dated: RowTime::Utc(venue_ns),
        trade,
        values: Values::Stream(message),
    }
}

/// The problem of a line without a line end whose last price seems to be cut, because its file is still being written.
///
/// A cut number is still a number, so there is no proof. Complete recordings may lack the last line end too. But losing one quote of a file is
/// better than a wrong price.
fn cut_price(table: &mut Table, line: &[u8], row: &TableRow) -> Option<String> {
    let (bid, ask) = (row.number(Field::Bid)?, row.number(Field::Ask)?);
    // One more digit at the end changes only the number in the last cell.
    let longer = table.parse(&[line, b"1"].concat()).ok()??;
    let is_last = |field| longer.number(field) != row.number(field);
    let (side, price, other) = if is_last(Field::Ask) && (ask < bid || ask.scale() < bid.scale()) {
        ("ask", ask, bid)
    } else if is_last(Field::Bid) && bid.scale() < ask.scale() {
        ("bid", bid, ask)
    } else {
        return None;
    };
    Some(format!(
        "incomplete line: it has no line end, and its {side} {price} seems to be cut (the other side is {other})"
    ))
}

fn table_row(reader: &mut TableReader, record: TableRecord) -> Result<Row<'static>, String> {
    let Some(time) = record.row.time else {
        return Err("the row has no time; tickwire publish sends quotes without times".to_owned());
    };
    let is_time_of_day = matches!(time, RowTime::OfDay(_));
    let time_ns = time.nanoseconds();
    let dated = reader.dated(time).map_err(|rejection| rejection.to_string())?;
    let stream = if reader.table.has_aggregated_trades() { TradeStream::Aggregated } else { TradeStream::Single };
    let trade = record.trade.as_ref().map(|_| stream);
    Ok(Row { received_ns: time_ns, venue_ns: time_ns, is_time_of_day, dated, trade, values: Values::Table(record) })
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::table::Columns;

    use super::*;

    fn parsed(line: &str, ended: bool) -> Result<Option<Row<'_>>, String> {
        parsed_as("time,bid,ask", line, ended)
    }

    fn parsed_as<'a>(columns: &str, line: &'a str, ended: bool) -> Result<Option<Row<'a>>, String> {
        let columns: Columns = columns.parse().unwrap();
        let table = Table::detect(&[line.as_bytes()], None, Some(&columns)).unwrap();
        Parser::Table(Box::new(table.into())).parse(Line { number: 1, bytes: line.as_bytes(), ended, too_long: false })
    }

    #[test]
    fn quote_csv_keeps_digits_and_sub_millisecond_times() {
        let row = parsed("42.4312,1290.33,1290.660", true).unwrap().unwrap();
        assert_eq!((row.received_ns, row.is_time_of_day), (42_431_200, true));
        let quote = row.quote("A".parse().unwrap(), 0, &SignedSymbols::default()).unwrap();
        let sides = quote.sides().unwrap();
        assert_eq!(
            (sides.bid.unwrap().to_string(), sides.ask.unwrap().to_string()),
            ("1290.33".into(), "1290.660".into())
        );
    }

    #[test]
    fn cut_last_line_is_rejected() {
        for (text, half_written) in [
            ("86399235,1.38371,1.38374", false),
            ("86399235,1.38371,1.3837", true),
            ("86399235,1.38371,1.4", true),
            ("86399235,1.38371,1", true),
        ] {
            assert_eq!(parsed(text, false).is_err(), half_written, "{text}");
            assert!(parsed(text, true).is_ok(), "{text} is complete if it has a line end");
        }
    }

    #[test]
    fn cut_price_is_rejected_whatever_the_times_and_the_order_are() {
        for (columns, text, half_written) in [
            ("time,bid,ask", "2024-01-02T10:00:00Z,1.0954,1.0", true),
            ("time,bid,ask", "2024-01-02T10:00:00Z,1.0954,1.0955", false),
            ("time,bid,ask", "1704189600000,1.0954,1.0", true),
            ("time,ask,bid", "1704189600000,1.0955,1.0", true),
            ("time,bid,ask,ask_size", "1704189600000,1.0954,1.1,5", false),
            ("bid,ask,time", "1.0954,1.1,1704189600000", false),
        ] {
            assert_eq!(parsed_as(columns, text, false).is_err(), half_written, "{columns}: {text}");
            assert!(parsed_as(columns, text, true).is_ok(), "{text} is complete if it has a line end");
        }
    }

    #[test]
    fn stream_rows_have_receive_time_and_venue_time() {
        let future = r#"1723161257000000001 {"stream":"x@bookTicker","data":{"s":"X","b":"1","B":"2","a":"3","A":"4","T":1723161257465,"E":1723161257476}}"#;
        let line = Line { number: 1, bytes: future.as_bytes(), ended: true, too_long: false };
        let row = Parser::Stream(StreamParser::default()).parse(line).unwrap().unwrap();
        assert_eq!((row.received_ns, row.venue_ns), (1_723_161_257_000_000_001, 1_723_161_257_465_000_000));
        assert_eq!(row.instrument(), Instrument::Venue("X"));
    }
}
