//! Recognises tables with one price for each bar, such as the closes of an index or the settlements of a future.

use super::{
    layout::{CellList, find_line, is_time, split},
    names::Role,
};
use crate::table::{cells::Delimiter, header::normalized, numbers};

/// The endings of names that only tables of ticks have, although these have a `price` or a `last` too.
const TICK_COLUMNS: [&str; 10] =
    ["bid", "ask", "offer", "bidprice", "askprice", "size", "qty", "quantity", "side", "tradeid"];

/// The beginning of a table with one price.
pub(super) struct OnePrice<'a> {
    pub(super) delimiter: Delimiter,
    /// The index of the header, or of the first row if there is none.
    pub(super) at: usize,
    pub(super) has_header: bool,
    /// The columns, unless the header names them.
    pub(super) names: CellList<'a>,
}

impl<'a> OnePrice<'a> {
    /// `given` has the names from the user. `None` if the table has no time and price, or has ticks.
    pub(super) fn find(lines: &[&'a [u8]], given: &[&'a [u8]]) -> Option<Self> {
        let Some((first_row, delimiter)) = find_line(lines, has_time_and_number) else {
            return Self::by_header(lines, given);
        };
        let above = || (0..first_row).map(|at| (at, split(lines[at], delimiter)));

        let known = |names: &[&[u8]]| names.iter().filter_map(|name| Role::of(name)).count();
        let headers = above().filter(|(_, names)| names.len() > 1 && names_close(names));
        if let Some((at, names)) = headers.max_by_key(|(_, names)| known(names)) {
            return Self::with_header(at, delimiter, &names, given);
        }

        let is_label = |cells: &CellList<'_>| cells.len() > 1 && !cells.iter().any(|cell| is_time(cell));
        let header = above().rfind(|(_, cells)| is_label(cells));
        let names = match &header {
            _ if names_close(given) => given.into(),
            _ if !given.is_empty() || !is_time_and_one_number(&split(lines[first_row], delimiter)) => return None,
            None => [&b"time"[..], b"close"].into_iter().collect(),
            // FRED and Quandl name the only column after its series.
            Some((_, names)) if Role::of(names[1]).is_none() && !is_of_ticks(names[1]) => {
                [names[0], b"close"].into_iter().collect()
            }
            Some(_) => return None,
        };

        let at = header.as_ref().map_or(first_row, |(at, _)| *at);
        Some(Self { delimiter, at, has_header: header.is_some(), names })
    }

    /// Finds a table without rows, or one whose dates need a setting, such as those of a spreadsheet.
    fn by_header(lines: &[&[u8]], given: &[&'a [u8]]) -> Option<Self> {
        let names_time = |name: &&[u8]| matches!(Role::of(name), Some((Role::Time, _)));
        let (at, delimiter) = find_line(lines, |names| names.iter().any(names_time) && names_close(names))?;
        Self::with_header(at, delimiter, &split(lines[at], delimiter), given)
    }

    fn with_header(at: usize, delimiter: Delimiter, header: &[&[u8]], given: &[&'a [u8]]) -> Option<Self> {
        let has_bars = !given.is_empty() || !header.iter().any(|name| is_of_ticks(name));
        has_bars.then(|| Self { delimiter, at, has_header: true, names: given.into() })
    }
}

fn has_time_and_number(cells: &[&[u8]]) -> bool {
    let Some(time) = cells.iter().position(|cell| is_time(cell)) else { return false };
    let is_comment = cells[0].starts_with(b"#");
    !is_comment && cells.iter().enumerate().any(|(at, cell)| at != time && numbers::is_number(cell))
}

fn is_time_and_one_number(cells: &[&[u8]]) -> bool {
    is_time(cells[0]) && cells.iter().skip(2).all(|cell| cell.is_empty())
}

fn names_close(names: &[&[u8]]) -> bool {
    names.iter().any(|name| matches!(Role::of(name), Some((Role::Price(3) | Role::Settlement, _))))
}

fn is_of_ticks(name: &[u8]) -> bool {
    let name = normalized(name);
    TICK_COLUMNS.iter().any(|ending| name.ends_with(ending.as_bytes()))
}
