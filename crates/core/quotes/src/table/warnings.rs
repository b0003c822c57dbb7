//! Doubts about a table that refuse no row.

use super::{Table, volume};

/// A reason for a warning. Each is reported once for a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    UnreadColumns,
    UnknownAuction,
    OffsetWithoutDate,
    RunningVolume,
    TotalAsSymbol,
    RepeatedHour,
    PassedMidnight,
    NightSession,
    NoDate,
    NoZone,
    BodyWithoutZone,
    BodyWithoutTrades,
    BodyWithLogicalClock,
    BodyWithEmptySides,
}

/// The doubts so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Doubts {
    all: Vec<Doubt>,
    reported: usize,
}

impl Doubts {
    #[inline]
    pub(super) fn add_if(&mut self, holds: bool, doubt: Doubt) {
        if holds && !self.all.contains(&doubt) {
            self.all.push(doubt);
        }
    }
}

impl Table {
    /// The next warning that has not been reported.
    pub(crate) fn next_warning(&mut self) -> Option<String> {
        let Some(&doubt) = self.doubts.all.get(self.doubts.reported) else { return self.hints.pop() };
        self.doubts.reported += 1;
        let text = match doubt {
            Doubt::UnreadColumns => return Some(format!("these columns are not read: {}", self.ignored.join(", "))),
            Doubt::UnknownAuction => {
                "the column auction has values other than open and close; these trades are not marked"
            }
            Doubt::OffsetWithoutDate => "the offset in a time without a date is not read; zone= sets it",
            Doubt::RunningVolume => volume::RISING,
            Doubt::TotalAsSymbol if self.is_body() => {
                "a row such as Total or Sum is read as a symbol; remove it, or add as=file to the query to skip rows of sums"
            }
            Doubt::TotalAsSymbol => "the row TOTAL is read as a symbol; remove it if it has sums",
            Doubt::RepeatedHour => {
                "some times occur twice, because the clocks were put back; they are read as summer time until the times step back"
            }
            Doubt::PassedMidnight => {
                "the times of day begin again, but all rows get the date in the name of the file; split the file at midnight"
            }
            Doubt::NightSession => {
                "night sessions are read as beginning on the weekday before their TradingDay; if that column has calendar days, name it ActionDay"
            }
            Doubt::NoDate => "the times have no date, so the quotes get the time at which they arrive",
            Doubt::NoZone => {
                "the times have no time zone, so the quotes get the time at which they arrive; add the zone, \
                 for example --columns zone=+00:00 or zone=America/New_York"
            }
            Doubt::BodyWithoutZone => {
                "times without a zone are rejected; name it in the query, such as zone=America/New_York"
            }
            Doubt::BodyWithoutTrades => {
                "the rows only set the last price and add no volume, because a body needs ids for trades; add a column trade_id, or as=file to \
                 the query"
            }
            Doubt::BodyWithLogicalClock => {
                "small numbers are read as a logical clock; for times of day, add as=file, file_name and zone to the query"
            }
            Doubt::BodyWithEmptySides => {
                "an empty bid or ask is read as a side without orders; if it means no change, as in MetaTrader, add as=file to the query"
            }
        };
        Some(text.to_owned())
    }
}
