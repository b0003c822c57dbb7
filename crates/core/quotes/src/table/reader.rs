//! Reads a table with the meaning of a file, for `publish`, `replay` and requests alike.

use jiff::{Timestamp, tz::Offset};
use smol_str::SmolStr;

use super::{Columns, RowTime, Table, TableError, TableRecord, columns::Column, row_ids::RowIds, warnings::Doubt};
use crate::{Rejection, named::FieldNames, signed::SignedSymbols};

const DAY_NS: i64 = 86_400_000_000_000;

const NEEDS_ZONE: &str = "has no time zone, so it would count as the present; add the zone, for example --columns \
     zone=America/New_York or zone=+00:00, or use tickwire replay to move the rows to the present";
const NEEDS_DATE: &str = "has no date, so the trade would count as today's; put the date into the name of the file, or \
     use tickwire replay to move the rows to the present";

/// What the name of a file says.
#[derive(Debug, Clone, Default)]
pub struct FileFacts {
    /// The name, or that of the file within an archive. `None` for a pipe.
    pub name: Option<String>,
    /// The instrument of rows that name none.
    pub symbol: Option<SmolStr>,
    /// The date in days since the Unix epoch.
    pub day: Option<i64>,
}

/// Everything about a table that is not in its text.
#[derive(Debug, Clone, Default)]
pub struct FileOptions {
    /// What its name says.
    pub file: FileFacts,
    /// Its columns and settings.
    pub columns: Option<Columns>,
    /// The instrument that the user has named.
    pub symbol: Option<SmolStr>,
    /// The named fields that the node reads. `None` if the caller cannot pass any on.
    pub fields: Option<FieldNames>,
}

/// A [`Table`] with the date of its file.
#[derive(Debug, Clone)]
pub struct TableReader {
    /// The layout, and the position in the table.
    pub table: Table,
    day: Option<i64>,
    previous_time_of_day: i64,
}

impl From<Table> for TableReader {
    fn from(table: Table) -> Self {
        Self { table, day: None, previous_time_of_day: 0 }
    }
}

impl TableReader {
    /// As [`Table::detect`].
    ///
    /// # Errors
    /// If the layout is unknown or ambiguous.
    pub fn open(first_lines: &[&[u8]], options: &FileOptions) -> Result<Self, TableError> {
        let FileOptions { file, columns, fields, .. } = options;
        let mut table =
            Table::detect_with_fields(first_lines, file.name.as_deref(), columns.as_ref(), fields.as_ref())?;
        if let Some(sole) = &table.sole_instrument
            && (options.symbol.is_some() || (options.file.symbol.is_some() && !sole.is_symbol))
        {
            table.columns[sole.at] = Column::SoleInstrument;
        }
        table.symbol = options.symbol.clone().or_else(|| file.symbol.clone());
        Ok(Self { day: options.file.day, ..table.into() })
    }

    /// Reads the next line for a publisher, which sends only times in UTC.
    ///
    /// # Errors
    /// If the row cannot be read, or if its arrival cannot stand in for an incomplete time.
    pub fn read(&mut self, line: &[u8]) -> Result<Option<TableRecord>, Rejection> {
        let Some(mut record) = self.table.parse_record(line)? else { return Ok(None) };
        record.row.time = record.row.time.map(|time| self.dated(time)).transpose()?;
        check_time(&record)?;

        self.table.doubts.add_if(matches!(record.row.time, Some(RowTime::OfDay(_))), Doubt::NoDate);
        self.table.doubts.add_if(matches!(record.row.time, Some(RowTime::Local(_))), Doubt::NoZone);
        Ok(Some(record))
    }

    /// Whether [`read`](Self::read) has refused a row for what all rows of the table lack: a zone or a date.
    #[must_use]
    pub fn concerns_all_rows(rejection: &Rejection) -> bool {
        matches!(rejection, Rejection::InvalidTs { problem: NEEDS_ZONE | NEEDS_DATE, .. })
    }

    /// Gives a time of day the date of the file and the zone, as far as these are known.
    ///
    /// # Errors
    /// If the zone has no such time, or two of them.
    pub fn dated(&mut self, time: RowTime) -> Result<RowTime, Rejection> {
        let (RowTime::OfDay(time), Some(day)) = (time, self.day) else { return Ok(time) };
        let step_back = std::mem::replace(&mut self.previous_time_of_day, time) - time;
        // The times of a table that is sorted by symbol begin again for each of them.
        let step_max = if self.table.has_symbols() { DAY_NS * 3 / 4 } else { DAY_NS / 12 };
        self.table.doubts.add_if(step_back > step_max, Doubt::PassedMidnight);
        let local = RowTime::Local(day.saturating_mul(DAY_NS).saturating_add(time));
        self.table.in_named_zone(self.table.calendar.in_zone(local))
    }

    /// Reads every price with its sign. The caller must [apply](crate::QuoteFields::admit) the range of its symbol.
    pub fn read_all_signs(&mut self) {
        self.table.read_signs(&SignedSymbols::all());
    }

    /// Says that the rows are those of one request among many.
    pub(crate) fn set_request(&mut self) {
        self.table.row_ids = Some(RowIds::of_request());
    }

    /// The next warning about the lines so far.
    pub fn next_warning(&mut self) -> Option<String> {
        self.table.next_warning()
    }
}

/// A record without a time in UTC gets that of its arrival. This suits only a quote that can be current in some zone. A
/// trade would stay in the wrong bars, and count again if its file is sent again.
fn check_time(record: &TableRecord) -> Result<(), Rejection> {
    let is_trade = record.trade.is_some();
    let may_be_current = |time: i64| (Timestamp::now().as_nanosecond() - i128::from(time)).abs() < i128::from(DAY_NS);
    let wall = |time: i64| {
        let time =
            Timestamp::from_nanosecond(time.into()).expect("64 bits of nanoseconds are within 300 years of 1970");
        Offset::UTC.to_datetime(time)
    };

    match record.row.time {
        Some(RowTime::Local(time)) if is_trade || !may_be_current(time) => {
            Err(Rejection::ts(NEEDS_ZONE, wall(time).to_string().as_bytes()))
        }
        Some(RowTime::OfDay(time)) if is_trade => {
            Err(Rejection::ts(NEEDS_DATE, wall(time).time().to_string().as_bytes()))
        }
        _ => Ok(()),
    }
}
