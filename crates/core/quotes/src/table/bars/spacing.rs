//! Finds the interval of a table, so that weeks never become days, nor half hours minutes.

use std::collections::HashMap;

use super::{
    BarTableError, SAMPLE_ROWS, dates,
    days::Week,
    layout::{Layout, Row, Vendor},
    names::Role,
    starts::{self, BarZone, TimeCells},
};
use crate::{Interval, parse_ts, parse_whole, rejection::excerpt};

const DAY: i64 = 86_400;
const WEEK: i64 = 7 * DAY;
const MONTH: i64 = 30 * DAY;

/// Fewer steps can be equal by chance.
const STEPS_MIN: usize = 3;

/// The distances between the first rows of a table.
#[derive(Debug, Default)]
pub(super) struct Spacing {
    /// The seconds between rows of the same symbol, in ascending order.
    steps: Vec<i64>,
    backward_steps: usize,
    /// The seconds of a bar according to a column.
    stated: Option<i64>,
    /// The local times other than midnight.
    clocks: Vec<i64>,
    rows: usize,
    /// The number of rows at a full hour of UTC.
    full_hours: usize,
    /// Whether the rows have only dates, or are of several symbols.
    may_be_one_day: bool,
    /// Whether the vendor's names of files always have the right interval.
    trusts_name: bool,
}

impl Spacing {
    pub(super) fn of<'a>(
        layout: &Layout,
        times: &TimeCells,
        zone: Option<&BarZone>,
        rows: impl Iterator<Item = Row<'a>>,
    ) -> Result<Self, BarTableError> {
        let mut spacing = Self { trusts_name: layout.vendor == Vendor::LeanDay, ..Self::default() };
        let group = &layout.groups[0];
        let mut latest = HashMap::new();
        let mut error = None;
        for row in rows {
            let time = match times.read(&row) {
                Ok(time) => time,
                Err(message) => {
                    error.get_or_insert(BarTableError::at(row.line, message));
                    continue;
                }
            };
            if latest.is_empty() {
                let end = group.cell(Role::EndTime, &row).and_then(|end| parse_ts(end).ok());
                // Binance ends a bar just before the next one.
                let end = end.filter(|end| end % 1_000_000 >= 999_000 && time.offset.is_some());
                let length = end.map(|end| end / 1_000_000 + 1 - time.seconds()).filter(|_| times.meaning().is_none());
                spacing.stated = group.cell(Role::Interval, &row).and_then(in_cell).or(length.map(rounded));
            }
            spacing.rows += 1;
            spacing.full_hours += usize::from(time.instant(zone).is_some_and(|instant| instant % starts::HOUR == 0));
            spacing.clocks.extend(Some(time.local(zone)).filter(|local| local % starts::DAY != 0));
            let before = latest.insert(group.cell(Role::Symbol, &row), time.seconds());
            spacing.may_be_one_day = time.is_date || latest.len() > 1;
            if let Some(step) = before.map(|before| time.seconds() - before).filter(|step| *step != 0) {
                if rounded(step.abs()) == 12 * MONTH && dates::has_short_year(times.cell(&row)) {
                    let message = "the date may begin with its year; write years with four digits";
                    return Err(BarTableError::at(row.line, message.to_owned()));
                }
                spacing.steps.push(rounded(step.abs()));
                spacing.backward_steps += usize::from(step < 0);
            }
            if spacing.steps.len() == SAMPLE_ROWS {
                break;
            }
        }
        spacing.steps.sort_unstable();
        error.filter(|_| latest.is_empty()).map_or(Ok(spacing), Err)
    }

    pub(super) fn week(&self) -> Week {
        let week = Week::of(&self.clocks);
        if matches!(week, Week::AllDays | Week::Unknown) && 2 * self.clocks.len() < self.rows {
            Week::Midnights
        } else {
            week
        }
    }

    pub(super) fn has_full_hours(&self) -> bool {
        4 * self.full_hours >= 3 * self.rows
    }

    /// Whether there is a bar at the start of China's lunch break, but none at its end, or one at the close of New York, but none at its open.
    pub(super) fn suggests_ends(&self) -> bool {
        let minutes = || self.clocks.iter().map(|time| time.rem_euclid(starts::DAY) * 60 / starts::HOUR);
        let has_lunch_break = minutes().any(|minute| minute == 11 * 60 + 30)
            && minutes().filter(|minute| *minute > 11 * 60 + 30).min() > Some(13 * 60);
        has_lunch_break || (minutes().min() > Some(9 * 60 + 30) && minutes().max() == Some(16 * 60))
    }

    pub(super) fn is_unordered(&self) -> bool {
        (1..self.steps.len()).contains(&self.backward_steps)
    }

    pub(super) fn is_descending(&self) -> bool {
        2 * self.backward_steps > self.steps.len()
    }

    /// The interval, from the user's option, the rows, and the seconds in the name of the file.
    pub(super) fn interval(&self, given: Option<Interval>, named: Option<i64>) -> Result<Interval, String> {
        // `AAPL_1m.csv` can also be a month of days.
        let fits = |named: &i64| match self.steps.get(self.steps.len() / 2) {
            Some(usual) => usual >= named && (!self.clocks.is_empty() || *named >= DAY),
            None => given.is_none(),
        };
        let stated = self.stated.or(named.filter(|_| self.trusts_name));
        let Some(seconds) = stated.or_else(|| self.regular_step()).or(named.filter(fits)) else {
            let open =
                || "the table does not show the interval of its bars; add --interval, such as 1d or 1m".to_owned();
            return given.or_else(|| self.shortest_step()).ok_or_else(open);
        };
        let seen = show(seconds);
        let may_have_gaps = stated.is_none() && given.is_some_and(|given| seconds > given.seconds().into());
        let advice = if may_have_gaps { ". If the rows only have gaps, add a column \"interval\"" } else { "" };
        match (u32::try_from(seconds).ok().and_then(Interval::from_seconds), given) {
            (None, _) => Err(format!(
                "the table has bars of {seen}, but the intervals are 1s, 5s, 1m, 5m, 15m, 1h and 1d; save it with one of them{advice}"
            )),
            (Some(found), Some(given)) if found != given => {
                Err(format!("the table has bars of {seen}, but the interval is {given}; import it as {found}{advice}"))
            }
            (Some(found), _) => Ok(found),
        }
    }

    /// Refuses single prices at irregular times of the day, which are trades rather than bars.
    pub(super) fn check_not_ticks(&self) -> Result<(), String> {
        let is_intraday = self.steps.first().is_some_and(|step| *step < DAY);
        if is_intraday && self.stated.or_else(|| self.regular_step()).is_none() {
            return Err("the table has single prices at irregular times; play trades with `tickwire replay`, or add \
                        --interval if the rows are bars"
                .to_owned());
        }
        Ok(())
    }

    /// The step between most rows, if hardly any is shorter. Yahoo adds the current day to its weeks.
    fn regular_step(&self) -> Option<i64> {
        let count = self.steps.len();
        let usual = *self.steps.get(count / 2)?;
        let shorter = self.steps.partition_point(|step| *step < usual);
        let equal = self.steps.partition_point(|step| *step <= usual) - shorter;
        (equal >= STEPS_MIN && 2 * equal > count && shorter <= 1 + count / 10).then_some(usual)
    }

    /// The interval of a short or sparse table, if no other one is likely.
    fn shortest_step(&self) -> Option<Interval> {
        match self.steps.first().copied().or(self.may_be_one_day.then_some(DAY))? {
            1 => Some(Interval::Second),
            60 => Some(Interval::Minute),
            DAY..WEEK if self.clocks.is_empty() || self.week() != Week::Unknown => Some(Interval::Day),
            _ => None,
        }
    }
}

/// Evens out changes of the clocks and the lengths of months.
fn rounded(seconds: i64) -> i64 {
    match (seconds + DAY / 2) / DAY {
        _ if seconds < DAY - 3_600 => seconds,
        28..=33 => MONTH,
        88..=94 => 3 * MONTH,
        362..=368 => 12 * MONTH,
        days => days * DAY,
    }
}

fn show(seconds: i64) -> String {
    let units = [(MONTH, "month"), (WEEK, "week"), (DAY, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds % length == 0).unwrap_or((1, "second"));
    format!("{} {unit}{}", seconds / length, if seconds == length { "" } else { "s" })
}

/// The seconds of an interval such as `5m`, `M5`, `1wk` or `daily`.
pub(crate) fn named(word: &str) -> Option<i64> {
    let word = word.to_ascii_lowercase();
    let unit = word.trim_matches(|letter: char| letter.is_ascii_digit());
    let digits = word.strip_prefix(unit).or_else(|| word.strip_suffix(unit))?;
    let length = match (unit, digits.is_empty()) {
        ("s" | "sec", false) | ("second", _) => 1,
        ("m" | "min", false) | ("minute", _) => 60,
        ("h", false) | ("hour" | "hourly", _) => 3_600,
        ("day", false) | ("d" | "daily", _) => DAY,
        ("wk" | "week", false) | ("w" | "weekly", _) => WEEK,
        ("mo" | "mn" | "month", false) | ("m" | "monthly", _) => MONTH,
        _ => return None,
    };
    let count = if digits.is_empty() { 1 } else { digits.parse::<u8>().ok().filter(|count| *count > 0)? };
    Some(i64::from(count) * length)
}

/// The seconds in a column of intervals, where a bare number counts minutes.
pub(super) fn in_cell(cell: &[u8]) -> Option<i64> {
    match parse_whole(cell) {
        Some(minutes) => u16::try_from(minutes).ok().filter(|count| *count > 0).map(|count| i64::from(count) * 60),
        // In the name of a file, this would be its range.
        None if [&b"1y"[..], b"1yr", b"yearly"].iter().any(|word| cell.eq_ignore_ascii_case(word)) => Some(12 * MONTH),
        None => named(std::str::from_utf8(cell).ok()?),
    }
}

/// Refuses a row that names another interval than its table.
pub(super) fn check_cell(cell: Option<&[u8]>, interval: Interval) -> Result<(), String> {
    let differs = |cell: &&[u8]| {
        *cell != interval.name().as_bytes() && in_cell(cell).is_some_and(|own| own != i64::from(interval.seconds()))
    };
    cell.filter(differs).map_or(Ok(()), |cell| {
        Err(format!("the row has the interval {:?}, but the table has {interval}; split the table", excerpt(cell)))
    })
}
