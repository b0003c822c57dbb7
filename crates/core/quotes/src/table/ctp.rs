//! The times and names of CTP, the interface of China's futures exchanges. Its `TradingDay` begins on the evening
//! before.

use super::{RowTime, TableRow, cells::Cells, header::normalized, times::Calendar};
use crate::{Field, Rejection, named::FieldNames, parse_whole};

const MILLISECOND_NS: i64 = 1_000_000;
const SECOND_NS: i64 = 1_000 * MILLISECOND_NS;
const HOUR_NS: i64 = 3_600 * SECOND_NS;
const DAY_NS: i64 = 24 * HOUR_NS;

/// The hours and minutes at which sessions end.
const SESSION_ENDS: [(i64, i64); 7] = [(1, 0), (2, 30), (10, 15), (11, 30), (15, 0), (15, 15), (23, 0)];

/// The columns that are named fields under another name.
const FIELDS: [(&str, &str); 6] = [
    ("presettlementprice", "previous_close"),
    ("openprice", "day_open"),
    ("highestprice", "day_high"),
    ("lowestprice", "day_low"),
    ("upperlimitprice", "upper_limit"),
    ("lowerlimitprice", "lower_limit"),
];

/// The name of the field that a column stands for, if the node reads it. Otherwise the column's own name.
pub(super) fn field_name<'a>(name: &'a [u8], fields: Option<&FieldNames>) -> &'a [u8] {
    let is_read = |field| fields.is_some_and(|fields| fields.contains(field));
    let found = FIELDS.iter().find(|(own, field)| own.as_bytes() == normalized(name).as_slice() && is_read(field));
    found.map_or(name, |(_, field)| field.as_bytes())
}

/// The indexes of the columns.
#[derive(Debug, Clone, Copy)]
pub(super) struct CtpTimes {
    /// `TradingDay`, or else `ActionDay`.
    pub(super) date: usize,
    pub(super) clock: usize,
    pub(super) action_day: Option<usize>,
    pub(super) milliseconds: Option<usize>,
}

impl CtpTimes {
    pub(super) fn find(names: &[&[u8]]) -> Option<Self> {
        let at = |wanted: &[u8]| names.iter().position(|name| normalized(name).as_slice() == wanted);
        let clock = at(b"updatetime")?;
        let action_day = at(b"actionday");
        Some(Self { date: at(b"tradingday").or(action_day)?, clock, action_day, milliseconds: at(b"updatemillisec") })
    }

    /// Moves a row to its calendar day, and adds the milliseconds. Returns whether the day had to be derived from the trading day.
    pub(super) fn correct(self, row: &mut TableRow, cells: &Cells<'_>, calendar: Calendar) -> Result<bool, Rejection> {
        let has_volume = row.number(Field::LastSize).is_some();
        let Some(RowTime::Utc(time) | RowTime::Local(time)) = &mut row.time else { return Ok(false) };
        let cell = |at: usize| cells.clone().nth(at).filter(|cell| !cell.is_empty());
        let calendar = Calendar { zone: None, needs_zone: false, ..calendar };
        let on = |date| calendar.join(date, cell(self.clock).unwrap_or_default()).map(RowTime::nanoseconds);
        let written = on(cell(self.date).unwrap_or_default())?;
        let acted = self.action_day.and_then(cell).map_or(Ok(written), on)?;
        // Dalian writes the trading day into both columns, and Zhengzhou the calendar day.
        let is_calendar_day = acted != written
            || self.action_day == Some(self.date)
            || row.symbol.as_deref().is_some_and(is_of_zhengzhou);
        let days = if is_calendar_day { 0 } else { days_before_trading_day(written) };
        let milliseconds =
            self.milliseconds.and_then(cell).filter(|_| written % SECOND_NS == 0).map_or(Ok(0), milliseconds)?;
        *time = time
            .saturating_add(acted.saturating_sub(written))
            .saturating_add(milliseconds * MILLISECOND_NS - days * DAY_NS);
        // A snapshot reports the trades before it, so the last one of a session is dated slightly after its end.
        if has_volume && ends_session(written) {
            *time = time.saturating_sub(time.rem_euclid(SECOND_NS));
        }
        Ok(days > 0)
    }
}

fn ends_session(local_ns: i64) -> bool {
    let second = local_ns.rem_euclid(DAY_NS) / SECOND_NS;
    SESSION_ENDS.iter().any(|(hour, minute)| second == hour * 3_600 + minute * 60)
}

fn milliseconds(cell: &[u8]) -> Result<i64, Rejection> {
    let number = parse_whole(cell).and_then(|number| i64::try_from(number).ok()).filter(|number| *number < 1_000);
    number.ok_or_else(|| Rejection::ts("must be from 0 to 999 in UpdateMillisec", cell))
}

/// Only the contracts of Zhengzhou have three digits, such as `SR001`.
fn is_of_zhengzhou(symbol: &str) -> bool {
    symbol.bytes().skip_while(|byte| !byte.is_ascii_digit()).take_while(u8::is_ascii_digit).count() == 3
}

/// A night session begins on the weekday before its trading day. There is none before a holiday.
fn days_before_trading_day(local_ns: i64) -> i64 {
    let is_monday = local_ns.div_euclid(DAY_NS).rem_euclid(7) == 4;
    let weekend = if is_monday { 2 } else { 0 };
    match local_ns.rem_euclid(DAY_NS) / HOUR_NS {
        18.. => weekend + 1,
        ..6 => weekend,
        _ => 0,
    }
}
