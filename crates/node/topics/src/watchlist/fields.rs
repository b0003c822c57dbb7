//! The fields that a watchlist can show, and their values as JSON. Pure.

use std::ops::Range;

use smallvec::SmallVec;
use tickwire_market::FieldNames;

/// The members of an update, in the order in which the market writes them.
pub(super) const QUOTE_FIELDS: &[&str] =
    &["bid", "ask", "bid_size", "ask_size", "last", "last_size", "last_ts", "ts", "crossed", "source", "epoch", "seq"];
pub(super) const DAY_FIELDS: &[&str] = &[
    "date",
    "open",
    "high",
    "low",
    "close",
    "volume",
    "previous_close",
    "previous_date",
    "change",
    "change_percent",
    "gap",
    "market_open",
];
const CELLS_MAX: usize = QUOTE_FIELDS.len();
pub(super) const DECLARED_MAX: usize = FieldNames::DECLARED_MAX;

/// A column, with its index in the list of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Quote(usize),
    Day(usize),
    Declared(usize),
    Delay,
    Status,
    Halt,
}

impl Field {
    pub(super) fn all(names: &FieldNames) -> impl Iterator<Item = Self> {
        let quote = (0..QUOTE_FIELDS.len()).map(Self::Quote);
        let day = (0..DAY_FIELDS.len()).map(Self::Day);
        let declared = (0..names.declared().len()).map(Self::Declared);
        quote.chain(day).chain(declared).chain([Self::Status, Self::Halt, Self::Delay])
    }

    pub(super) fn name(self, names: &FieldNames) -> &str {
        match self {
            Self::Quote(index) => QUOTE_FIELDS[index],
            Self::Day(index) => DAY_FIELDS[index],
            Self::Declared(index) => &names.declared()[index],
            Self::Delay => "delay",
            Self::Status => "status",
            Self::Halt => "halt",
        }
    }
}

/// The value of one field.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cell<'a> {
    Null,
    /// A string with its quotation marks, or a boolean.
    Json(&'a [u8]),
    /// A status or the reason for a halt, which still has to be quoted.
    Status(&'a str),
    Number(i64),
}

impl Cell<'_> {
    #[inline(always)]
    pub(super) fn is_same(self, other: Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Number(one), Self::Number(other)) => one == other,
            // The text of an unchanged day or status is shared, and need not be read.
            (Self::Json(one), Self::Json(other)) => std::ptr::eq(one, other) || one == other,
            (Self::Status(one), Self::Status(other)) => std::ptr::eq(one, other) || one == other,
            _ => false,
        }
    }
}

/// A quote or a trading day, divided into its fields once for all lists. Prices stay the text that the owner has
/// written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cells<const COUNT: usize = CELLS_MAX> {
    json: SmallVec<u8, 192>,
    places: [Place; COUNT],
}

#[derive(Debug, PartialEq, Eq, Default)]
enum Place {
    #[default]
    Absent,
    Json(Range<u32>),
    Number(i64),
}

impl<const COUNT: usize> Cells<COUNT> {
    /// Finds the named members of an object that a node has written. It has no spaces, escapes, fractions or nested
    /// values, so this takes a fraction of the time of a JSON parser.
    pub(super) fn of(json: &[u8], names: &[impl AsRef<str>]) -> Self {
        let mut places = [const { Place::Absent }; COUNT];
        let mut end = 0;
        while let Some((name, value)) = member_after(json, end) {
            end = value.end;
            if let Some(index) = names.iter().position(|known| known.as_ref().as_bytes() == name) {
                places[index] = place_of(json, value).unwrap_or_default();
            }
        }
        Self { json: SmallVec::from(json), places }
    }

    /// Reads from the cache lines that a comparison usually needs.
    #[inline]
    pub(super) fn prefetch(&self) -> u8 {
        let is_absent = |index: usize| u8::from(matches!(self.places[index], Place::Absent));
        is_absent(0) ^ is_absent(7) ^ self.json.get(32).copied().unwrap_or_default()
    }

    #[inline(always)]
    pub(super) fn get(&self, index: usize) -> Cell<'_> {
        match &self.places[index] {
            Place::Absent => Cell::Null,
            Place::Json(text) => Cell::Json(&self.json[text.start as usize..text.end as usize]),
            Place::Number(number) => Cell::Number(*number),
        }
    }
}

/// The name and the value of the member after the `{` or `,` at this position.
fn member_after(json: &[u8], position: usize) -> Option<(&[u8], Range<usize>)> {
    let closing_quote = |from: usize| Some(from + json.get(from..)?.iter().position(|byte| *byte == b'"')?);
    let name = position + 2..closing_quote(position + 2)?;
    let start = name.end + 2;
    let end = match json.get(start)? {
        b'"' => closing_quote(start + 1)? + 1,
        _ => start + json[start..].iter().position(|byte| matches!(byte, b',' | b'}'))?,
    };
    Some((&json[name], start..end))
}

fn place_of(json: &[u8], value: Range<usize>) -> Option<Place> {
    Some(match json[value.start] {
        b'"' | b't' | b'f' => Place::Json(value.start.try_into().ok()?..value.end.try_into().ok()?),
        _ => Place::Number(std::str::from_utf8(&json[value]).ok()?.parse().ok()?),
    })
}
