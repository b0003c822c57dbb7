//! Rewrites the dates of web pages and spreadsheets, such as `Tuesday, January 16, 2024` or `01/16/24`, for the parser of times.

use std::borrow::Cow;

use crate::table::times::DateOrder;

/// The cell with a year of four digits, and with the name of its month, if any, in the middle.
pub(super) fn respelled(cell: &[u8]) -> Cow<'_, [u8]> {
    let is_usual = cell.get(..4).is_some_and(|year| year.iter().all(u8::is_ascii_digit))
        && cell.iter().take(8).all(u8::is_ascii_graphic);
    let text = if is_usual { None } else { respell(cell) };
    text.map_or(Cow::Borrowed(cell), |text| Cow::Owned(text.into_bytes()))
}

/// Whether any of the date's three numbers could be the year.
pub(super) fn has_short_year(cell: &[u8]) -> bool {
    split(cell).is_some_and(|(parts, _)| parts.iter().all(|part| part.len() <= 2))
}

/// Whether a date such as `24/01/16` is also valid with its year first.
pub(super) fn may_begin_with_year(cell: &[u8]) -> bool {
    let fits = |part: &str, most: u8| part.len() == 2 && part.parse().is_ok_and(|number| (1..=most).contains(&number));
    cell.get(2) != Some(&b'.')
        && split(cell).is_some_and(|([year, month, day], _)| fits(year, 99) && fits(month, 12) && fits(day, 31))
}

/// The order of intraday times on three or more dates, such as 11/5, 11/6 and 11/7: the part that they share is the month. Vendors publish the first
/// day of each month as samples, so a shared 1 shows nothing.
pub(super) fn order_of_intraday(times: &[&[u8]]) -> Option<DateOrder> {
    let mut dates = times.iter().map(|time| Some(split(time)?.0)).collect::<Option<Vec<_>>>()?;
    dates.sort_unstable();
    dates.dedup();
    let is_month = |at: usize| {
        dates[0][at].parse() != Ok(1_u8) && dates.iter().all(|date| date[at] == dates[0][at] && date[2] == dates[0][2])
    };
    let orders = [DateOrder::MonthFirst, DateOrder::DayFirst];
    (dates.len() >= 3 && times.len() >= 4 * dates.len())
        .then(|| (0..2).find(|at| is_month(*at)).map(|at| orders[at]))?
}

/// The order of dates such as `240116`.
#[derive(Debug, Clone, Copy)]
pub(super) enum SixDigits {
    YearFirst,
    DayFirst,
}

impl SixDigits {
    /// The day is the end that changes more often. One above 12 tells the dates from months such as `200101`.
    pub(super) fn of(dates: &[&[u8]]) -> Option<Self> {
        if !dates.iter().all(|date| date.len() == 6 && date.iter().all(u8::is_ascii_digit)) {
            return None;
        }
        let changes = |at: usize| dates.windows(2).filter(|pair| pair[0][at..at + 2] != pair[1][at..at + 2]).count();
        let is_day =
            |at: usize| changes(at) > 4 * changes(4 - at) && dates.iter().any(|date| date[at..at + 2] > b"12"[..]);
        [(4, Self::YearFirst), (0, Self::DayFirst)].into_iter().find(|(at, _)| is_day(*at)).map(|(_, order)| order)
    }

    /// The date as `20240116`.
    pub(super) fn complete(self, date: &[u8]) -> Option<Vec<u8>> {
        let (&[first, month, last], []) = date.as_chunks::<2>() else { return None };
        let (year, day) = if matches!(self, Self::YearFirst) { (first, last) } else { (last, first) };
        Some([if year < *b"50" { *b"20" } else { *b"19" }, year, month, day].concat())
    }
}

fn respell(cell: &[u8]) -> Option<String> {
    let ([first, second, third], clock) = split(cell)?;
    let is_name = |part: &str| part.starts_with(char::is_alphabetic);
    let (first, second) = if is_name(first) { (second, first) } else { (first, second) };
    let second = if is_name(second) { second.get(..3)? } else { second };
    let century = match (first.len(), third.len()) {
        (1 | 2, 2) if third < "50" => "20",
        (1 | 2, 2) => "19",
        _ => "",
    };
    // Points show that the day comes first.
    let sign = if cell.get(first.len()) == Some(&b'.') { '.' } else { '/' };
    let space = if clock.is_empty() || clock.starts_with(['T', 't', 'D']) { "" } else { " " };
    Some(format!("{first}{sign}{second}{sign}{century}{third}{space}{clock}"))
}

/// The three parts of a date without its weekday, and the text after them.
fn split(cell: &[u8]) -> Option<([&str; 3], &str)> {
    let mut rest = std::str::from_utf8(cell).ok()?;
    if ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"].iter().any(|day| rest.starts_with(day)) {
        rest = rest.split_once(' ')?.1;
    }
    let mut next = || {
        let is_number = rest.bytes().next()?.is_ascii_digit();
        let fits = |byte: &u8| if is_number { byte.is_ascii_digit() } else { byte.is_ascii_alphabetic() };
        let (part, after) = rest.split_at(rest.bytes().take_while(fits).count());
        rest = after.trim_start_matches(|sign| " ,-./年月日년월일".contains(sign));
        Some(part).filter(|part| !part.is_empty() && (!is_number || part.len() <= 4))
    };
    Some(([next()?, next()?, next()?], rest))
}
