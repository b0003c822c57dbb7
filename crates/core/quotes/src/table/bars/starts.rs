//! Reads the time of a row, and finds the start of its bar.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    str::FromStr,
};

use jiff::{Timestamp, tz::TimeZone};

use super::{
    BarColumns, BarTimes, dates,
    days::{BarCalendar, Week},
    layout::{Layout, Row, Vendor, begins_like, is_time},
    names::Role,
    spacing::Spacing,
};
use crate::{
    Interval, parse_whole,
    rejection::excerpt,
    table::{
        RowTime,
        columns::zone_minutes,
        numbers,
        small_times::SmallTime,
        times::{self, Calendar, OrderHint},
        zone,
    },
    timestamp::SERIAL_DAYS,
};

const SECOND: i64 = 1_000_000;
pub(super) const HOUR: i64 = 3_600 * SECOND;
pub(super) const DAY: i64 = 24 * HOUR;

/// The years 1700 to 2200.
const TIMES: Range<i64> = -98_615 * DAY..84_006 * DAY;

/// The years 1900 to 2100 in the Ticks of .NET, which count tenths of microseconds from the year 1.
const DOTNET_TICKS: Range<i64> = 599_266_080_000_000_000..662_380_416_000_000_000;
const DOTNET_TICKS_IN_1970: i64 = 621_355_968_000_000_000;

pub(super) const ADD_ZONE: &str = "add its zone, such as --columns zone=America/New_York or zone=UTC";

/// The clock of a table: a time zone, which can be set ahead. Many servers of MetaTrader run at `America/New_York+7`.
#[derive(Debug, Clone)]
pub(super) struct BarZone {
    zone: TimeZone,
    ahead: i64,
}

impl BarZone {
    const UTC: Self = Self { zone: TimeZone::UTC, ahead: 0 };

    fn wall_time(&self, instant: i64) -> Option<i64> {
        let offset = self.zone.to_offset(Timestamp::from_microsecond(instant).ok()?);
        Some(instant + i64::from(offset.seconds()) * SECOND + self.ahead)
    }

    /// The first and the last instant at which the clock shows this time. `None` if the clock skips it.
    fn instants(&self, wall: i64) -> Option<[i64; 2]> {
        let wall = wall - self.ahead;
        Some(zone::offsets(&self.zone, Timestamp::from_microsecond(wall).ok()?)?.map(|offset| wall - offset * SECOND))
    }
}

impl FromStr for BarZone {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let with_offset = || {
            let (name, offset) = text.split_at(text.rfind(['+', '-']).unwrap_or(0));
            let zone = if matches!(name, "" | "UTC" | "GMT") { TimeZone::UTC } else { zone::named(name)? };
            Some(Self { zone, ahead: zone_minutes(offset)? * 60 * SECOND })
        };
        zone::named(text).map(|zone| Self { zone, ahead: 0 }).or_else(with_offset).ok_or_else(|| {
            format!("--columns: {:?} is not a time zone such as America/New_York or +02:00", excerpt(text.as_bytes()))
        })
    }
}

/// A time as a row has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct WrittenTime {
    /// The date and the time of day in microseconds, as if they were in UTC.
    wall: i64,
    /// The microseconds by which `wall` is ahead of UTC, if the row says it.
    pub(super) offset: Option<i64>,
    pub(super) is_date: bool,
}

impl WrittenTime {
    fn parse(cell: &[u8], calendar: &Calendar) -> Result<Self, String> {
        let respelled = dates::respelled(cell);
        let time = Self::of_any(&respelled, calendar).filter(|time| TIMES.contains(&time.wall));
        time.ok_or_else(|| {
            let is_serial = numbers::value(cell).is_some_and(|number| SERIAL_DAYS.contains(&number.times(1)));
            let reason = match times::order_hint(&respelled) {
                Some(OrderHint::Open(_)) if calendar.order.is_none() => {
                    "can begin with the day or the month; add --columns date=dmy or date=mdy"
                }
                Some(OrderHint::Known(order)) if calendar.order.is_some_and(|table| table != order) => {
                    "has day and month in another order than the table"
                }
                _ if is_serial => "looks like the date of a spreadsheet; if it is one, add --columns time=days",
                _ => "is not a date or time such as 2024-05-01, 2024-05-01T09:30:00Z, or seconds since 1970",
            };
            format!("{:?} {reason}", excerpt(cell))
        })
    }

    fn of_any(cell: &[u8], calendar: &Calendar) -> Option<Self> {
        let local = |wall, is_date| Some(Self { wall, offset: None, is_date });
        if let Some(day) = date_in_digits(cell) {
            return local(day, true);
        }
        // Smaller numbers are not seconds since 1970. An exponent shows that a spreadsheet has cut digits.
        let number = numbers::value(cell);
        if number.is_some() && cell.len() < 14 && cell.contains(&b'E') {
            return None;
        }
        if let Some(number) = number.filter(|number| number.times(1) < 100_000_000) {
            let RowTime::Local(nanos) = calendar.small.time(number)? else { return None };
            return local((nanos / 1_000 + SECOND / 2) / SECOND * SECOND, number.is_whole());
        }
        match calendar.parse_ts(cell).ok()? {
            RowTime::Utc(nanos) if cell.starts_with(b"-") && nanos % 1_000_000_000 != 0 => None,
            RowTime::Utc(nanos) => {
                let minutes = if number.is_some() { None } else { times::written_zone(cell) };
                let offset = minutes.unwrap_or(0) * 60 * SECOND;
                Some(Self { wall: nanos / 1_000 + offset, offset: Some(offset), is_date: false })
            }
            RowTime::Local(nanos) => local(nanos / 1_000, cell.len() <= "31 Jan 2024".len()),
            _ => None,
        }
    }

    pub(super) fn seconds(self) -> i64 {
        (self.wall - self.offset.unwrap_or(0)).div_euclid(SECOND)
    }

    fn is_midnight(self) -> bool {
        self.wall % DAY == 0
    }

    pub(super) fn near_midnight(self) -> Option<i64> {
        [self.wall - HOUR, self.wall + HOUR].into_iter().find(|time| time % DAY == 0 && self.offset != Some(0))
    }

    /// The time on the clocks of a zone. Midnight stands for its date in any zone.
    pub(super) fn local(self, zone: Option<&BarZone>) -> i64 {
        let zone = zone.filter(|_| !self.is_midnight());
        zone.and_then(|zone| zone.wall_time(self.wall - self.offset?)).unwrap_or(self.wall)
    }

    pub(super) fn instant(self, zone: Option<&BarZone>) -> Option<i64> {
        self.offset.map(|offset| self.wall - offset).or_else(|| Some(zone?.instants(self.wall)?[0]))
    }
}

/// pandas writes the digits of dates and clocks as floats if a column has gaps.
fn whole(cell: &[u8]) -> &[u8] {
    cell.strip_suffix(b".0").unwrap_or(cell)
}

fn integer(cell: &[u8]) -> Option<i64> {
    std::str::from_utf8(cell).ok()?.parse().ok()
}

/// Whether the numbers are Ticks of .NET. They look like nanoseconds around 1990, but bars of that time began at full
/// minutes.
fn are_dotnet_ticks<'a>(cells: impl Iterator<Item = &'a [u8]>) -> bool {
    const MINUTE_NS: i64 = 60_000_000_000;

    let numbers: Vec<_> = cells.filter_map(integer).collect();
    numbers.iter().all(|number| DOTNET_TICKS.contains(number)) && numbers.iter().any(|number| number % MINUTE_NS != 0)
}

/// Midnight of a date such as `20240102`.
pub(super) fn date_in_digits(cell: &[u8]) -> Option<i64> {
    let digits = Some(whole(cell)).filter(|digits| digits.len() == 8)?;
    parse_whole(digits)?;
    crate::parse_ts(&[digits, b"T000000Z"].concat()).ok().filter(|day| TIMES.contains(day))
}

/// The columns that have the time of a row, and their notation.
#[derive(Debug)]
pub(super) struct TimeCells {
    /// `None` if all rows are of `day`.
    pub(super) column: Option<usize>,
    /// The column of the time of day, and the number of its digits, because spreadsheets drop zeros at the start.
    clock: Option<(usize, usize)>,
    /// The day of a file that has no times, or counts milliseconds since midnight.
    day: Option<i64>,
    is_end: bool,
    /// Whether other rows show that small numbers are seconds around 1970.
    has_seconds: bool,
    has_dotnet_ticks: bool,
    six_digits: Option<dates::SixDigits>,
    calendar: Calendar,
}

impl TimeCells {
    pub(super) fn find<'a>(
        layout: &Layout,
        sample: &[Row<'_>],
        rows: impl Iterator<Item = Row<'a>>,
        day: Option<i64>,
        options: &BarColumns,
    ) -> Result<Self, String> {
        let cells =
            |column: usize| sample.iter().map(move |row| whole(row.cell(column))).filter(|cell| !cell.is_empty());
        let width = |column: usize| cells(column).map(<[u8]>::len).max().unwrap_or(0);
        let is_clock = |cell: &[u8]| match cell.contains(&b':') {
            true => times::is_clock(cell.split(|byte| *byte == b'-').next().unwrap_or(cell)),
            false => cell.len() <= 6 && parse_whole(cell).is_some(),
        };
        let filled = || layout.times.iter().copied().filter(|column| width(*column) > 0);
        let clock = filled().rfind(|column| cells(*column).take(1).all(is_clock)).filter(|_| filled().count() > 1);
        let mut dated = filled().filter(|column| Some(*column) != clock);
        let is_instant = |cell| WrittenTime::parse(cell, &Calendar::default()).is_ok_and(|time| time.offset.is_some());
        let instant = dated.clone().find(|column| cells(*column).take(1).all(is_instant));
        let with_clock = dated.clone().find(|column| cells(*column).take(1).all(|cell| cell.contains(&b':')));
        let end = layout.groups[0].column(Role::EndTime);
        // The index of pandas and R has any name, or none.
        let index = cells(0).take(1).any(is_time).then_some(0).filter(|_| Role::of(&layout.names[0]).is_none());
        let column = instant.or(with_clock).or(dated.next()).or(end).or(index);
        let day = options.day.or(day.filter(|_| layout.vendor == Vendor::LeanDay || layout.has(Role::Symbol)));
        let column = column.or((day.is_none() && layout.names[0].is_empty()).then_some(0));
        if column.is_none() && day.is_none() {
            return Err("the table has no column of dates or times; give the day of all rows with --columns date=2024-05-01, or name \
                        all columns in their order, such as --columns date,open,high,low,close".to_owned());
        }
        if column.is_some() && options.day.is_some() && layout.vendor != Vendor::LeanDay {
            return Err("the table has its own dates; remove date= from --columns".to_owned());
        }
        let known = |cell: &&[u8]| match times::order_hint(&dates::respelled(cell)) {
            Some(OrderHint::Known(order)) => Some(order),
            _ => None,
        };
        let is_open = |cell: &[u8]| !begins_like(cell, "0000") || cell.len() == 6;
        let open_column = column.filter(|column| layout.vendor != Vendor::LeanDay && cells(*column).any(is_open));
        let mut written: Vec<_> = rows.map_while(|row| Some(row.cell(open_column?))).collect();
        written.dedup();
        if let ([only], None) = (&written[..], options.settings.dates)
            && dates::may_begin_with_year(only)
        {
            return Err(format!(
                "{:?} may begin with its year; write years with four digits, or add --columns date=dmy or date=mdy",
                excerpt(only)
            ));
        }
        let order = options.settings.dates.or_else(|| written.iter().find_map(known));
        let order = order.or_else(|| {
            (with_clock.is_some() && !layout.has(Role::Symbol)).then(|| dates::order_of_intraday(&written))?
        });
        let small = options.settings.small_times.filter(|small| *small == SmallTime::Days).unwrap_or_default();
        let clock = clock.filter(|_| instant.or(with_clock).is_none());
        Ok(Self {
            column,
            clock: clock.map(|clock| (clock, if width(clock) > 4 { 6 } else { 4 })),
            day: day.filter(|_| layout.vendor == Vendor::LeanDay || column.is_none()),
            is_end: (end.is_some() && end == column) || layout.vendor == Vendor::NinjaTrader,
            has_seconds: column.is_some_and(|column| {
                cells(column)
                    .filter_map(integer)
                    .filter(|time| matches!(time, ..0 | 100_000_000..1_000_000_000))
                    .count()
                    * 2
                    > sample.len()
            }),
            has_dotnet_ticks: column.is_some_and(|column| are_dotnet_ticks(cells(column))),
            six_digits: dates::SixDigits::of(&written),
            calendar: Calendar { order, small, ..Calendar::default() },
        })
    }

    /// The meaning of the times, if the layout says it.
    pub(super) fn meaning(&self) -> Option<BarTimes> {
        self.is_end.then_some(BarTimes::End)
    }

    /// The zone in a name such as `Gmt time`. `Time (UTC+8)` does not count.
    pub(super) fn zone(&self, layout: &Layout) -> Option<BarZone> {
        let name = String::from_utf8_lossy(&layout.names[self.column?]).to_lowercase();
        if name == "window_start" {
            // The days of Massive (Polygon) begin at midnight there, or in UTC.
            return "America/New_York".parse().ok();
        }
        ((name.contains("utc") || name.contains("gmt")) && !name.contains(char::is_numeric)).then_some(BarZone::UTC)
    }

    pub(super) fn cell<'a>(&self, row: &Row<'a>) -> &'a [u8] {
        self.column.map_or(&[], |column| whole(row.cell(column)))
    }

    pub(super) fn read(&self, row: &Row<'_>) -> Result<WrittenTime, String> {
        let completed = self.six_digits.and_then(|order| order.complete(self.cell(row)));
        let cell = completed.as_deref().unwrap_or_else(|| self.cell(row));
        if let (Some(wall), None) = (self.day, self.column) {
            return Ok(WrittenTime { wall, offset: None, is_date: true });
        }
        if self.has_seconds
            && let Some(seconds @ -99_999_999..=99_999_999) = integer(cell)
        {
            return Ok(WrittenTime { wall: seconds * SECOND, offset: Some(0), is_date: false });
        }
        if self.has_dotnet_ticks
            && let Some(ticks) = integer(cell).filter(|ticks| DOTNET_TICKS.contains(ticks))
        {
            return Ok(WrittenTime { wall: (ticks - DOTNET_TICKS_IN_1970) / 10, offset: None, is_date: false });
        }
        if let Some(day) = self.day {
            let millis = parse_whole(cell).and_then(|millis| i64::try_from(millis).ok());
            let millis = millis.filter(|millis| *millis < DAY / 1_000);
            let millis = millis.ok_or_else(|| format!("{:?} is not milliseconds since midnight", excerpt(cell)))?;
            return Ok(WrittenTime { wall: day + millis * 1_000, offset: None, is_date: false });
        }
        match self
            .clock
            .map(|(column, digits)| (whole(row.cell(column)), digits))
            .filter(|(clock, _)| !clock.is_empty())
        {
            Some((clock, digits)) => {
                let zeros = if clock.contains(&b':') { 0 } else { digits.saturating_sub(clock.len()) };
                WrittenTime::parse(&[cell, &b" 000000"[..=zeros], clock].concat(), &self.calendar)
            }
            None => WrittenTime::parse(cell, &self.calendar),
        }
    }
}

/// Turns the times of rows into the starts of bars.
#[derive(Debug)]
pub(super) struct Starts {
    interval: Interval,
    meaning: Option<BarTimes>,
    zone: Option<BarZone>,
    is_descending: bool,
    week: Week,
    /// The local times of the first rows, if their days open on the evening before.
    openings: BTreeSet<i64>,
    /// The last instant of each symbol in an hour that the clock repeats.
    repeated: HashMap<Vec<u8>, i64>,
}

impl Starts {
    pub(super) fn new(interval: Interval, meaning: Option<BarTimes>, zone: Option<BarZone>, spacing: &Spacing) -> Self {
        Self {
            interval,
            meaning,
            zone,
            is_descending: spacing.is_descending(),
            week: spacing.week(),
            openings: BTreeSet::new(),
            repeated: HashMap::new(),
        }
    }

    pub(super) fn with_openings(mut self, times: impl Iterator<Item = WrittenTime>) -> Self {
        if self.interval == Interval::Day && self.week == Week::FromSunday {
            self.openings = times.map(|time| time.local(self.zone.as_ref())).collect();
        }
        self
    }

    pub(super) fn has_meaning(&self) -> bool {
        self.meaning.is_some()
    }

    pub(super) fn begins_on_sundays(&self) -> bool {
        self.interval == Interval::Day && self.week == Week::FromSunday && self.meaning.is_none()
    }

    pub(super) fn of(
        &mut self,
        time: WrittenTime,
        symbol: Option<&[u8]>,
        calendar: &dyn BarCalendar,
    ) -> Result<i64, String> {
        // A calendar adds a holiday's session to the next day. If that day has its own row, the vendor keeps them apart.
        let is_free = |day: &i64| {
            let later = self.openings.range(time.local(self.zone.as_ref()) + DAY / 2..).next();
            later.is_none_or(|later| *later > day + DAY / 2)
        };
        let day_at = |instant| calendar.trading_day(symbol, instant).filter(is_free);
        let start = match self.interval {
            Interval::Day => self.week.trading_day(time, self.meaning, self.zone.as_ref(), day_at)?,
            _ => self.intraday(time, symbol.unwrap_or_default())?,
        };
        TIMES.contains(&start).then_some(start).ok_or_else(|| format!("{} is out of range", show(time.wall)))
    }

    fn intraday(&mut self, time: WrittenTime, symbol: &[u8]) -> Result<i64, String> {
        if time.is_date {
            return Err(format!("the row has only a date, but bars of {} need a time of day", self.interval));
        }
        let instant = self.instant(time, symbol)?;
        Ok(match self.meaning {
            // An end can be written as 09:30:59.999.
            Some(BarTimes::End) => (instant + SECOND - 1).div_euclid(SECOND) * SECOND - self.interval.micros(),
            _ => instant,
        })
    }

    fn instant(&mut self, time: WrittenTime, symbol: &[u8]) -> Result<i64, String> {
        if let Some(offset) = time.offset {
            return Ok(time.wall - offset);
        }
        let zone = self.zone.as_ref().ok_or_else(|| format!("{} has no time zone; {ADD_ZONE}", show(time.wall)))?;
        let [first, last] = zone.instants(time.wall).ok_or_else(|| {
            format!(
                "{} does not exist in this time zone, because its clocks went forward; check zone=",
                show(time.wall)
            )
        })?;
        if first == last {
            return Ok(first);
        }
        // Only the order of the rows shows which of the two hours is meant.
        let before = self.repeated.get(symbol).filter(|before| (**before - first).abs() < DAY);
        let is_last = match self.is_descending {
            true => before.is_none_or(|before| last < *before),
            false => before.is_some_and(|before| first <= *before),
        };
        let instant = if is_last { last } else { first };
        self.repeated.insert(symbol.to_vec(), instant);
        Ok(instant)
    }
}

/// Reads the limit of a range of bars.
pub(super) fn limit(text: &[u8], side: BarTimes, interval: Interval, zone: Option<BarZone>) -> Result<i64, String> {
    let mut time = WrittenTime::parse(text, &Calendar::default())?;
    if time.is_date && side == BarTimes::End {
        time.wall += DAY;
    }
    match interval {
        Interval::Day if time.is_midnight() => Ok(time.wall),
        Interval::Day => Err(format!("{:?} is not a date such as 2024-05-01, which days need", excerpt(text))),
        _ => Starts::new(interval, None, zone.or(Some(BarZone::UTC)), &Spacing::default()).instant(time, b""),
    }
}

pub(super) fn show(wall: i64) -> String {
    Timestamp::from_microsecond(wall).map_or_else(|_| wall.to_string(), |time| time.strftime("%F %T").to_string())
}
